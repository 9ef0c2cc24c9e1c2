#!/usr/bin/env python3
"""The summary of ./run names every skipped case, and ./run release produces nothing after a failure."""

import os
import pathlib
import shutil
import subprocess
import tempfile
import textwrap
import unittest

FORBIDDEN = "skipped, and not in tests/allowed_skips.txt"


class ScriptTest(unittest.TestCase):
    """Runs a copy of the scripts in an empty project."""

    def setUp(self):
        self.top = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory(dir=os.environ.get("TEST_TMPDIR"))))
        shutil.copy("run", self.top)
        shutil.copytree("tools/run.d", self.top / "tools/run.d")
        self.write("tests/allowed_skips.txt", "# A comment.\n\nSuite.Allowed\n")

    def write(self, name, text):
        path = self.top / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(textwrap.dedent(text))
        path.chmod(0o755)

    def run_verb(self, verb, exit_code, **variables):
        """Returns the lines of the standard output."""
        variables.update(PATH=f"{self.top}/bin:{os.environ['PATH']}", HOME=self.top, TMPDIR=self.top)
        result = subprocess.run([self.top / "run", verb], env=variables, capture_output=True, text=True, check=False)
        self.assertEqual(result.returncode, exit_code, result.stdout + result.stderr)
        return result.stdout.splitlines()


class SummaryTest(ScriptTest):
    def summary_of(self, command, exit_code=0, **variables):
        self.write("tools/run.d/sample.sh", """
            source tools/run.d/lib/common.sh
            source tools/run.d/lib/steps.sh
            step first true
            step second bash -c "$COMMAND"
            print_summary""")
        return self.run_verb("sample", exit_code, COMMAND=command, **variables)

    def assert_skips(self, command, *skips):
        self.assertEqual(self.summary_of(command),
                         [*(f"skipped second: {skip}" for skip in skips), f"2 passed, 0 failed, {len(skips)} skipped"])

    def test_names_the_skips_of_googletest(self):
        self.assert_skips(os.path.abspath("tests/tools/skipping_cases"), "All/Stores.Share/0: no reason given",
                          "Sample.DISABLED_Waits: the test is disabled", "Sample.Skips: no tool")

    def test_names_the_skips_of_unittest(self):
        self.write("sample.py", """
            import unittest
            class A(unittest.TestCase):
                @unittest.skip("it isn't there")
                def test_described(self): "Has a description."
                def test_noisy(self): print("noise", flush=True); self.skipTest("no root")
                def test_passes(self): pass
            class B(A):
                @classmethod
                def setUpClass(cls): raise unittest.SkipTest("no hosts")""")
        self.assert_skips("python3 -m unittest -v sample", "sample.A.test_described: it isn't there",
                          "sample.A.test_noisy: no root", "sample.B: no hosts")
        self.assert_skips("python3 -m unittest sample", "3 without a name: run unittest with --verbose")

    def test_names_the_skips_of_go_and_node(self):
        self.write("log", """
            === RUN   TestA
                a_test.go:9: no proxy
            --- SKIP: TestA (0.00s)
            ok 1 - passes
                ok 2 - sends a command # SKIP no client
            """)
        self.assert_skips("cat log", "TestA: no proxy", "sends a command: no client")

    def test_names_the_skips_of_a_script(self):
        self.assert_skips("echo 'SKIPPED zsh: not found: install it'", "zsh: not found: install it")

    def test_ci_fails_for_a_skipped_case(self):
        self.assertEqual(self.summary_of("echo 'SKIPPED Suite.Allow: no tool'", 1, CI="true"),
                         [f"failed  second: Suite.Allow: {FORBIDDEN}: no tool", "2 passed, 1 failed"])

    def test_ci_fails_for_a_skipped_step(self):
        self.assertEqual(self.summary_of("echo no tool; exit 77", 1, CI="true"),
                         [f"failed  second: {FORBIDDEN}: no tool", "1 passed, 1 failed"])

    def test_ci_only_reports_an_allowed_skip(self):
        self.assertEqual(self.summary_of("echo 'SKIPPED Suite.Allowed: no tool'", CI="true"),
                         ["skipped second: Suite.Allowed: no tool", "2 passed, 0 failed, 1 skipped"])


class ReleaseTest(ScriptTest):
    """Replaces everything that compiles or installs. The folder `tree` becomes the archive."""

    def setUp(self):
        super().setUp()
        for name, text in {
            "VERSION": "1",
            "CHANGELOG.md": "## 1 - 2026-01-01",
            "bin/bazel": pathlib.Path("tests/tools/fake_bazel.sh").read_text(),
            "bin/g++": "",
            "bin/helm": 'touch "${!#}/lamppost-1.tgz"',
            "dist/release/stale": "",
            "third_party/packages.txt": "",
            "tools/run.d/package.sh": "tar -czf dist/a.tar.gz tree; touch dist/a.deb dist/a.whl; ls dist/a.*",
            "tools/run.d/image.sh": "touch dist/image.tar; ls dist/image.tar",
            "tools/run.d/playground.sh": "mkdir dist/playground",
            "tree/bin/lamppost": "true",
            "tree/share/doc/lamppost/libraries.txt": "",
        }.items():
            self.write(name, text)
        with open(self.top / "tools/run.d/lib/registry_tools.sh", "a") as script:
            script.write('_find() { printf -v "$1" %s "${1,,}"; }\n')
        self.write_test("portable_test", "pass")
        self.write_test("release_test", "pass")

    def write_test(self, name, body):
        self.write(f"tests/deploy/{name}.py", f"import unittest\nclass A(unittest.TestCase):\n def test(self): {body}")

    def assert_no_release(self, failure):
        self.assertIn(f"failed  {failure}", self.run_verb("release", 1, LAMPPOST_PREFIX=self.top))
        self.assertLessEqual(set(os.listdir(self.top / "dist")), {"playground"})

    def test_replaces_the_release_if_all_tests_pass(self):
        self.assertEqual(self.run_verb("release", 0, LAMPPOST_PREFIX=self.top)[-1], "3 passed, 0 failed")
        self.assertCountEqual(os.listdir(self.top / "dist/release"),
                              ["SHA256SUMS", "a.deb", "a.tar.gz", "a.whl", "image.tar", "lamppost-1-chart.tgz",
                               "lamppost-1-playground.tar.gz", "libraries.txt"])

    def test_produces_nothing_if_only_the_packaged_program_fails(self):
        self.write("tree/bin/lamppost", "false")
        self.assert_no_release("tests of the release: //a:test: failed")

    def test_produces_nothing_if_a_passing_target_skips_a_case(self):
        self.write("tree/bin/lamppost", "echo 'SKIPPED Suite.Case: no tool'")
        self.assert_no_release(f"tests of the release: //a:test: Suite.Case: {FORBIDDEN}: no tool")

    def test_produces_nothing_if_the_test_of_the_packages_fails(self):
        self.write_test("portable_test", "self.fail()")
        self.assert_no_release("archive and Debian package: exit status 1")

    def test_produces_nothing_if_the_test_of_all_files_fails(self):
        self.write_test("release_test", "self.fail()")
        self.assert_no_release("files of the release: exit status 1")


if __name__ == "__main__":
    unittest.main(verbosity=2)
