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
        self.write("bin/gcc", "echo 12.1")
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
        for program, text in ("gcc", "echo 12.2"), ("dpkg-query", "echo libabsl-dev 2"):
            self.write(f"bin/{program}", text)
            after = self.options("--action_env=")
            self.assertNotEqual(after, before, program)
            before = after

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


class OtherSystemTest(ScriptTest):
    """A system whose packages ./run cannot use, with a Bazel on the PATH that is too new."""

    def test_takes_bazel_and_the_programs_of_the_tests_from_conda(self):
        self.write("third_party/packages.txt", "bazel no-such-package - Bazel")
        self.write("environment.yml", "")
        self.write("bin/bazel", "exit 1")
        self.write("bin/micromamba", """
            mkdir -p "${!#}/bin"
            for name in g++ grpcurl bazel-real; do cp "$HOME/arguments" "${!#}/bin/$name"; done""")
        self.write("arguments", """#!/bin/sh\nprintf '%s\\n' "$@" """)
        with open(self.top / "tools/run.d/lib/packages.sh", "a") as script:
            script.write("_system_is_known() { false; }\n")
        self.write("tools/run.d/sample.sh", "./run bazel test 'two words'")
        arguments = "\n".join(self.run_verb("sample", 0))
        self.assertRegex(arguments, r"(?m)^--repo_env=CC=.*/conda/libraries-\w+/bin/gcc$")
        self.assertRegex(arguments, r"(?m)^--test_env=PATH=.*/conda/programs-\w+/bin:")
        self.assertRegex(arguments, r"(?m)^two words$")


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
