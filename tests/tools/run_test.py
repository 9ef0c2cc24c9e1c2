#!/usr/bin/env python3
"""Tests the scripts of ./run: summary, progress, build cache, memory, conda, lint, the release and coverage."""

import json
import os
import pathlib
import select
import shutil
import subprocess
import sys
import tempfile
import textwrap
import unittest

FORBIDDEN = "skipped, and not in tests/allowed_skips.txt"


class ScriptTest(unittest.TestCase):
    """Runs a copy of the scripts in an empty project."""

    def setUp(self):
        self.top = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory(dir=os.environ.get("TEST_TMPDIR"))))
        shutil.copy("run", self.top)
        shutil.copy(".python-version", self.top)
        shutil.copytree("tools/run.d", self.top / "tools/run.d")
        self.write("tests/allowed_skips.txt", "# A comment.\n\nSuite.Allowed\n")

    def write(self, name, text):
        path = self.top / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(textwrap.dedent(text))
        path.chmod(0o755)

    def override(self, library, text):
        with open(self.top / f"tools/run.d/lib/{library}.sh", "a") as script:
            print(text, file=script)

    def write_gcc(self, name, version, root=""):
        self.write(f"bin/{name}", f"""#!/bin/bash
            case $1 in -print-sysroot) echo {root} ;; --version) echo {version} ;; *) echo {int(version)} ;; esac""")

    def run_verb(self, verb, exit_code, **variables):
        """Returns the lines of the standard output."""
        variables.update(PATH=f"{self.top}/bin:{os.environ['PATH']}", HOME=self.top, TMPDIR=self.top)
        result = subprocess.run([self.top / "run", verb], env=variables, capture_output=True, text=True, check=False)
        self.assertEqual(result.returncode, exit_code, result.stdout + result.stderr)
        self.errors = result.stderr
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


class ProgressTest(ScriptTest):
    def test_reports_a_silent_step_of_a_nested_verb_within_a_minute(self):
        self.write("tools/run.d/outer.sh", "source tools/run.d/lib/common.sh; ./run inner 2>/dev/null; wait")
        self.write("tools/run.d/inner.sh", "source tools/run.d/lib/common.sh; say downloading; cat")
        with subprocess.Popen([self.top / "run", "outer"], env={"PATH": os.environ["PATH"], "TMPDIR": self.top},
                              stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as script:
            self.assertTrue(select.select([script.stderr], [], [], 60)[0], "silent for a minute")
            self.assertRegex(script.stderr.readline(), r"still running after \d+ s: downloading")
            script.communicate(timeout=60)
        self.assertEqual(script.returncode, 0)


class BazelTest(ScriptTest):
    """Checks the options with which the main tests call Bazel."""

    def setUp(self):
        super().setUp()
        self.cache = self.top / ".cache/lamppost/build-cache"
        self.write("third_party/packages.txt", "libraries libabsl-dev bash a library")
        self.write("bin/bazel", """[ "$1" != test ] || printf '%s\\n' "$@" """)
        self.write_gcc("gcc", 16.1)
        self.override("libraries", "_bazel=(bazel); _need_bazel() { :; }")
        self.write("bin/dpkg-query", "echo libabsl-dev 1")
        self.write("tools/run.d/sample.sh", """
            for name in common packages registry_tools steps bazel bazel_tests; do source tools/run.d/lib/$name.sh; done
            _find() { printf -v "$1" %s found; }
            need_build_tools
            need_test_tools ''
            run_bazel_tests tests run_bazel //a:test manual""")

    def options(self, prefix, **variables):
        lines = self.run_verb("sample", 0, LAMPPOST_LIBRARIES="debian", **variables)
        return [line.removeprefix(prefix) for line in lines if line.startswith(prefix)]

    def test_never_reuses_a_result(self):
        self.assertIn("nocache_test_results", self.options("--"))

    def test_the_cache_can_be_moved_or_turned_off(self):
        self.assertEqual(self.options("--disk_cache="), [str(self.cache)])
        self.assertEqual(self.options("--disk_cache=", LAMPPOST_BUILD_CACHE=self.top), [f"{self.top}/build-cache"])
        self.assertEqual(self.options("--disk_cache=", LAMPPOST_BUILD_CACHE="off"), [""])

    def test_only_an_upgrade_changes_the_actions(self):
        before = self.options("--action_env=")
        self.assertEqual(self.options("--action_env="), before)
        for upgrade in lambda: self.write_gcc("gcc", 16.2), lambda: self.write("bin/dpkg-query", "echo libabsl-dev 2"):
            upgrade()
            after = self.options("--action_env=")
            self.assertNotEqual(after, before)
            before = after

    def test_the_tests_get_the_current_python(self):
        [path] = self.options("--test_env=PATH=")
        version = subprocess.check_output(["python3", "--version"], env={"PATH": path}, text=True)
        self.assertRegex(version, rf"^Python {(self.top / '.python-version').read_text().strip()}")
        self.assertIn(f"build --test_env=PATH={path}\n", (self.top / ".cache/toolchain.bazelrc").read_text())

    def test_empties_only_a_cache_that_is_too_large(self):
        entry = self.cache / "cas/entry"
        self.write(entry, "")
        for gibibytes, is_kept in (5, True), (7, False):
            os.truncate(entry, gibibytes << 30)
            self.options("")
            self.assertEqual(entry.exists(), is_kept)


class MemoryTest(ScriptTest):
    def compilers(self, memory_mib, swap_mib=0, exit_code=0):
        self.write("bin/nproc", "echo 4")
        self.write("tools/run.d/sample.sh", f"""
            source tools/run.d/lib/common.sh
            source tools/run.d/lib/memory.sh
            _memory_mib() {{ echo {memory_mib}; }}
            _mib_of() {{ echo {swap_mib}; }}
            compilers_that_fit""")
        return self.run_verb("sample", exit_code)

    def test_starts_only_the_compilers_that_fit(self):
        # Machines with 4, 8 and 64 GiB, of which the kernel keeps a part.
        self.assertEqual([self.compilers(mib) for mib in (3800, 7800, 63000)], [["1"], ["2"], ["4"]])

    def test_refuses_a_small_machine_unless_it_has_swap(self):
        self.assertEqual(self.compilers(1900, exit_code=1), [])
        self.assertEqual(self.compilers(1900, swap_mib=2048), ["1"])


class ToolchainTest(ScriptTest):
    """A Debian with all libraries, and with a Bazel on the PATH that is too new. Bazel prints its arguments."""

    def setUp(self):
        super().setUp()
        self.write("third_party/packages.txt", "")
        self.write("environment.yml", "")
        self.write("bin/bazel", "exit 1")
        self.write("bin/micromamba", """#!/bin/sh
            set -eu
            until [ "$1" = --prefix ]; do shift; done
            mkdir -p "$2/bin"
            for name in g++ grpcurl bazel-real python3.15; do cp "$HOME/arguments" "$2/bin/$name"; done""")
        self.write("arguments", """#!/bin/sh\nprintf '%s\\n' "$0" "$@" """)
        self.write_gcc("gcc", 12.2)
        self.write("bin/gcc-16", "exit 127")
        self.override("packages", "can_install_packages() { true; }")
        self.override("libraries", "_bazel=(./arguments)")
        self.write("tools/run.d/sample.sh", "./run bazel test 'two words'")

    def assert_compiler(self, pattern):
        self.assertRegex("\n".join(self.run_verb("sample", 0)), rf"(?m)^--repo_env=CC={pattern}$")

    def test_takes_gcc_16_from_the_path_under_either_name(self):
        self.write_gcc("gcc-16", 16.2)
        self.assert_compiler(f"{self.top}/bin/gcc-16")
        self.write_gcc("gcc", 17.1, root="/")
        self.assert_compiler(f"{self.top}/bin/gcc")

    def test_takes_the_compiler_of_the_environment_file_otherwise(self):
        self.assert_compiler(r".*/conda/libraries-\w+/bin/gcc")
        self.write_gcc("gcc", 16.2, root="/opt/conda/sysroot")
        self.assert_compiler(r".*/conda/libraries-\w+/bin/gcc")

    def test_says_in_two_lines_what_to_install(self):
        self.override("conda", 'command() { [ "$2" != micromamba ] && builtin command "$@"; }')
        self.run_verb("sample", 1)
        self.assertRegex(self.errors, r"\A.*needs micromamba.*GCC 16.*\nInstall micromamba.*\n\Z")
        self.run_verb("sample", 1, LAMPPOST_LIBRARIES="debian")
        self.assertRegex(self.errors, r"\A.*need GCC 16.*\nInstall it.*\n\Z")

    def test_takes_python_from_conda_if_that_of_the_system_is_old(self):
        for name in "python3", "python3.15":
            self.write(f"bin/{name}", "exit 1")
        self.run_verb("sample", 0)
        self.assertEqual((self.top / ".cache/bin/python3").resolve(), self.top / ".cache/conda/python-3.15/bin/python3.15")

    def test_takes_bazel_and_the_programs_of_the_tests_from_conda_on_another_system(self):
        self.override("packages", "can_install_packages() { false; }")
        self.override("libraries", "_bazel=(/no/such/bazel)")
        arguments = "\n".join(self.run_verb("sample", 0))
        self.assertRegex(arguments, r"(?m)^/.*/bazel-6[.\d]+/bin/bazel-real$")
        self.assertRegex(arguments, r"(?m)^--test_env=PATH=.*/conda/programs-\w+/bin:")
        self.assertRegex(arguments, r"(?m)^two words$")


class ToolsTest(ScriptTest):
    def script(self, text):
        self.write("tools/run.d/sample.sh",
                   f"for name in common packages registry_tools; do source tools/run.d/lib/$name.sh; done\n{text}")
        return self.run_verb("sample", 0)

    def test_tells_an_unreachable_pypi_from_a_package_that_does_not_install(self):
        self.write("bin/python3", """[ "$1" != --version ] && install -D "$HOME/pip" "$3/bin/pip" || echo Python 3""")
        for pip, reason in ("false", "PyPI cannot be reached"), ('[[ $* == *" index "* ]]', "PyPI answers, but cfn-lint"):
            self.write("pip", f"#!/bin/bash\n{pip}")
            self.assertIn(reason, self.script('find_cfn_lint || echo "$WHY_NO_CFN_LINT"')[0])

    def test_refuses_an_old_go(self):
        for version, lines in ("1.9.7", ["Go 1.27 or later is not on the PATH, which has Go 1.9.7"]), ("1.27.0", []):
            self.write("bin/go", f"#!/bin/sh\necho go version go{version} linux/amd64")
            self.assertEqual(self.script("has_go || true"), lines)

    def test_installs_the_other_packages_if_the_system_lacks_one(self):
        self.write("third_party/packages.txt", "all firefox-none - a browser\nall virtual - a name\nall offered - a tool\n")
        self.write("bin/apt-cache", r"printf 'virtual:\n  Candidate: (none)\noffered:\n  Candidate: 1:2\n'")
        self.script('can_install_packages() { true; }; _apt() { echo "$*" >>calls; }; need_packages all')
        self.assertEqual((self.top / "calls").read_text(), "update\ninstall --no-install-recommends offered\n")
        self.assertIn("no package firefox-none", self.errors)


class NamespaceTest(unittest.TestCase):
    def test_skips_if_a_user_namespace_has_no_rights(self):
        # A root without capabilities can create a user namespace, but cannot map itself into it, as under AppArmor.
        powerless = ["unshare", "--map-root-user", "setpriv", "--bounding-set=-all"]
        if subprocess.run([*powerless, "true"], check=False).returncode != 0:
            self.skipTest("cannot create namespaces (run as root)")
        script = """
            import os, unittest
            from tests.support.nodes import NEW_NETWORK, enter_namespace
            before = os.readlink("/proc/self/ns/net")
            with unittest.TestCase().assertRaises(unittest.SkipTest):
                enter_namespace(NEW_NETWORK)
            assert os.readlink("/proc/self/ns/net") == before"""
        subprocess.run([*powerless, sys.executable, "-B", "-c", textwrap.dedent(script)], check=True)


class LintTest(ScriptTest):
    def check(self, name, source, exit_code):
        shutil.copytree("tests/lint", self.top / "tests/lint", dirs_exist_ok=True)
        self.write("a.h", source)
        self.write("tools/run.d/sample.sh", f"""
            source tools/run.d/lib/common.sh
            source tools/run.d/lib/lint_checks.sh
            project_files() {{ printf a.h; }}
            source tests/lint/{name}.sh""")
        self.run_verb("sample", exit_code)

    def test_finds_scrambled_tables(self):
        self.check("comment_tables", "// Either a | b.\n// | from | to |\n// | µs   | b  |\n", 0)
        self.check("comment_tables", "// | from | to\n", 1)
        self.check("comment_tables", "// | from | to |\n// | a | b |\n", 1)
        self.check("comment_tables", "// Text. | from | to | | a\n", 1)

    def test_finds_a_patch_that_no_longer_applies(self):
        self.write("tests/mutations/a.patch", "--- a/a.h\n+++ b/a.h\n@@ -1,3 +1,3 @@\n one\n-two\n+bug\n three\n")
        self.check("mutations", "zero\none\ntwo\nthree\n", 0)
        self.check("mutations", "renamed\ntwo\nthree\n", 1)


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
        self.override("registry_tools", '_find() { printf -v "$1" %s "${1,,}"; }')
        self.override("libraries", "_bazel=(bazel); _need_bazel() { :; }")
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


class CoverageReportTest(ScriptTest):
    def report(self, *counts):
        """Each argument is the list of counts that one object file has for the lines of a/b/x.cc."""
        self.write("a/b/x.cc", "void F() {\nG();\nH([] {\nI();\n});\n}\nvoid J() {\nK();\n}\n")
        functions = [{"demangled_name": name, "start_line": first, "end_line": last} for name, first, last in
                     [("lamppost::F(int)", 1, 6), ("lambda", 3, 5), ("lamppost::(anonymous namespace)::J()", 7, 9)]]
        documents = ""
        for each in counts:
            lines = [{"line_number": number, "count": count} for number, count in enumerate(each, 1)]
            files = [{"file": name, "functions": functions, "lines": lines} for name in ("a/b/x.cc", "a/x.h", "c/y.cc")]
            documents += json.dumps({"files": files}) + "\n"
        output = subprocess.check_output([sys.executable, "tools/run.d/lib/coverage_report.py", "out", "a"],
                                         input=documents, text=True, cwd=self.top)
        return [" ".join(line.split()) for line in output.splitlines()]

    def test_names_the_largest_parts_first_and_ends_each_with_its_function(self):
        lines = self.report([1, 0, 0, 0, 0, 0, 0, 0, 0])
        self.assertEqual(lines[1], "6 1 16.7 % a/b")
        self.assertEqual(lines[-2:], ["3 a/b/x.cc:2-4 F", "2 a/b/x.cc:7-8 J"])

    def test_adds_the_counts_of_all_object_files(self):
        self.assertEqual(self.report([1, 1, 1, 0], [2, 0, 0, 0])[-1], "1 a/b/x.cc:4-4 F")
        marks = [line.split()[0] for line in (self.top / "out/a/b/x.cc.txt").read_text().splitlines()]
        self.assertEqual(marks[:4], ["3", "1", "1", "#####"])


if __name__ == "__main__":
    unittest.main(verbosity=2)
