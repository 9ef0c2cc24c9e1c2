"""The files of ./run release: they are complete, match their checksums, and all carry the version of VERSION.

LAMPPOST_RELEASE names their directory.
"""

import json
import os
import re
import subprocess
import tarfile
import unittest
import zipfile
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
RELEASE = Path(os.environ["LAMPPOST_RELEASE"])
VERSION = (CHECKOUT / "VERSION").read_text().strip()


def output_of(*command):
    return subprocess.run(command, check=True, text=True, stdout=subprocess.PIPE, cwd=RELEASE).stdout


def file_named(pattern):
    [path] = RELEASE.glob(pattern)
    return path


def text_in(archive_pattern, member):
    with tarfile.open(file_named(archive_pattern)) as archive:
        return archive.extractfile(member).read().decode()


class ReleaseTest(unittest.TestCase):
    def test_checksums_cover_every_file(self):
        checked = re.findall(r"(?m)^(.*): OK$", output_of("sha256sum", "--check", "SHA256SUMS"))
        self.assertCountEqual(checked + ["SHA256SUMS"], [path.name for path in RELEASE.iterdir()])

    def test_list_of_libraries_is_that_of_the_archive(self):
        archive = file_named(f"lamppost-{VERSION}-linux-*.tar.gz").name
        bundled = text_in(archive, archive.removesuffix(".tar.gz") + "/share/doc/lamppost/libraries.txt")
        self.assertRegex(bundled, r"(?m)^openssl \d")
        self.assertEqual((RELEASE / "libraries.txt").read_text(), bundled)

    def test_apt_upgrades_a_release_candidate_to_the_release(self):
        version = output_of("dpkg-deb", "-f", file_named(f"lamppost_{VERSION}_*.deb"), "Version").strip()
        self.assertEqual(version.replace("~", "-"), VERSION)
        output_of("dpkg", "--compare-versions", version, "le", VERSION.partition("-")[0])

    def test_wheel_has_the_version_in_the_spelling_of_python(self):
        version = VERSION.replace("-rc.", "rc")
        with zipfile.ZipFile(file_named(f"lamppost-{version}-py3-none-any.whl")) as wheel:
            self.assertIn(f"\nVersion: {version}\n", wheel.read(f"lamppost-{version}.dist-info/METADATA").decode())

    def test_chart_and_image_have_the_same_version(self):
        chart = text_in(f"lamppost-{VERSION}-chart.tgz", "lamppost/Chart.yaml").splitlines()
        self.assertIn(f"version: {VERSION}", chart)
        self.assertIn(f"appVersion: {VERSION}", chart)
        [manifest] = json.loads(text_in(f"lamppost-{VERSION}-*-image.tar", "manifest.json"))
        self.assertIn(f"lamppost:{VERSION}", manifest["RepoTags"])

    def test_playground_has_its_page(self):
        name = f"lamppost-{VERSION}-playground"
        self.assertIn("playground.js", text_in(f"{name}.tar.gz", f"{name}/index.html"))


if __name__ == "__main__":
    unittest.main()
