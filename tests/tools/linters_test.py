#!/usr/bin/env python3
"""Tests that the linters find mistakes in new files, and only in those. Each case has a small project of its own."""

import json
import os
import pathlib
import shutil
import subprocess
import tempfile
import unittest

EXEMPT = "tests/lint/exempt.txt"
SKIPPED = 77
USE_AFTER_MOVE = """#include <string>
#include <utility>
inline size_t Size(std::string text) {
  const std::string taken = std::move(text);
  return text.size() + taken.size();
}
"""


class LintersTest(unittest.TestCase):
    def setUp(self):
        self.top = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory(dir=os.environ.get("TEST_TMPDIR"))))
        shutil.copy("run", self.top)
        for folder in "tools/run.d", "tests/lint":
            shutil.copytree(folder, self.top / folder)
        self.write(".gitignore", "/tools/\n/tests/lint/*.py\n/.cache/\n")
        self.write(EXEMPT, "")
        self.write("tools/run.d/compdb.sh", "")
        command = {"directory": str(self.top), "file": "a.cc", "arguments": ["gcc", "-std=c++23", "-I.", "-c", "a.cc"]}
        self.write("compile_commands.json", json.dumps([command]))
        self.write("tools/run.d/sample.sh", """
            # ./run test passes the tools that it has installed, and registry_tools.sh resets their variables.
            tools=$(declare -p CLANG_FORMAT ESLINT MYPY RUFF 2>/dev/null)
            for name in common registry_tools lint_checks; do source tools/run.d/lib/$name.sh; done
            eval "$tools"
            LINT_MODE=check
            source "tests/lint/$1.sh" """)
        self.git("init")

    def write(self, name, text):
        (self.top / name).parent.mkdir(parents=True, exist_ok=True)
        (self.top / name).write_text(text)

    def git(self, *words):
        subprocess.run(["git", "-c", "user.name=Test", "-c", "user.email=test@example.com", *words], cwd=self.top,
                       stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=True)

    def commit_list(self, *names):
        self.write(EXEMPT, "".join(f"{name}\n" for name in names))
        self.git("add", "--all")
        self.git("commit", "--message", "Change the list")

    def check(self, name, finding=None):
        """Asserts that the check fails with the finding. Without a finding, asserts that the check passes."""
        result = subprocess.run([self.top / "run", "sample", name], env=os.environ | {"HOME": str(self.top)},
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
        if result.returncode == SKIPPED:
            self.skipTest(result.stdout.splitlines()[-1])
        self.assertEqual(result.returncode, 1 if finding else 0, result.stdout)
        self.assertIn(finding or "", result.stdout)

    def assert_only_new_file_fails(self, check, name, text, finding):
        self.write(name, text)
        self.check(check, finding)
        self.write(EXEMPT, f"{name}\n")
        self.check(check)

    def test_cpp_test(self):
        self.assert_only_new_file_fails("tidy", "tests/a_test.cc", USE_AFTER_MOVE, "bugprone-use-after-move")

    def test_cpp_header_without_a_source(self):
        self.assert_only_new_file_fails("tidy", "b/b.h", USE_AFTER_MOVE, "bugprone-use-after-move")

    def test_cpp_header_of_a_new_source(self):
        self.write("b/b.cc", '#include "b/b.h"\n')
        self.assert_only_new_file_fails("tidy", "b/b.h", USE_AFTER_MOVE, "bugprone-use-after-move")

    def test_the_static_analyzer_reads_each_file_of_a_component(self):
        self.write("b/a.cc", "int One() { return 1; }\n")
        text = "int Read() {\n  int* place = nullptr;\n  return *place;\n}\n"
        self.assert_only_new_file_fails("tidy", "b/b.cc", text, "clang-analyzer-core.NullDereference")

    def test_python_test(self):
        self.assert_only_new_file_fails("ruff", "tests/a_test.py", "print(misspelled)\n", "misspelled")

    def test_python_source_needs_types(self):
        self.assert_only_new_file_fails("mypy", "clients/a.py", "def f(x):\n    return x\n", "no-untyped-def")

    def test_python_tests_and_imported_exempt_modules_need_no_types(self):
        for name in "tests/a.py", "clients/python/tests/b.py", "clients/c_test.py", "clients/python/package/old.py":
            self.write(name, "def f(x):\n    return x\nLIMIT = 1\n")
        self.write(EXEMPT, "clients/python/package/old.py\n")
        self.write("clients/python/package/new.py", "from package.old import LIMIT\nlimit: int = LIMIT\n")
        self.check("mypy")
        self.write("clients/python/package/new.py", "from package.old import LIMIT\nlimit: str = LIMIT\n")
        self.check("mypy", "[assignment]")

    def test_javascript_of_a_page(self):
        self.assert_only_new_file_fails("eslint", "clients/a.js", "document.title = process.title;\n", "'process'")

    def test_javascript_of_a_test(self):
        self.assert_only_new_file_fails("eslint", "tests/a.mjs", "process.title = document.title;\n", "'document'")

    def test_only_new_and_changed_files_need_the_current_layout(self):
        self.write("old.h", "int  a;\n")
        self.commit_list("old.h")
        self.check("cpp_layout")
        self.write("new.h", "int  b;\n")
        self.check("cpp_layout", "  new.h")
        self.write("old.h", "int  c;\n")
        self.commit_list("old.h")
        self.check("cpp_layout", "  old.h")

    def test_the_list_only_shrinks(self):
        for name in "a.py", "b.py", "c.py":
            self.write(name, "")
        self.commit_list("a.py", "b.py")
        self.commit_list("a.py")
        self.check("exempt")
        for name in "b.py", "c.py":
            self.commit_list("a.py", name)
            self.check("exempt", name)
        self.commit_list("a.py")
        self.check("exempt")
        (self.top / "a.py").unlink()
        self.check("exempt", "no longer exist")


if __name__ == "__main__":
    unittest.main(verbosity=2)
