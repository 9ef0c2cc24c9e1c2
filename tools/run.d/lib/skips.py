"""Finds the skipped cases in the output of tests, and converts them into outcome lines (see steps.sh).

usage: skips.py NAME LOG

Understands GoogleTest, `unittest --verbose`, `go test -v` and TAP, which Node.js can write. Any other test prints
the line "SKIPPED CASE: REASON".
"""

import re
import sys

ONE_LINE_FORMS = [
    re.compile(r"^ *SKIPPED (.+?): (.*)$", re.MULTILINE),
    re.compile(r"^ *(?:not )?ok \d+ - (.+?) # [A-Z]{4}\b ?(.*)$", re.MULTILINE),  # Both directives of TAP.
]


def googletest_skips(log):
    for case in log.split("[ RUN      ] ")[1:]:
        name = case.partition("\n")[0]
        output, is_skipped, _ = case.partition(f"[  SKIPPED ] {name} (")
        if is_skipped:
            yield name, output.partition(": Skipped\n")[2].partition("\n")[0]
    for name in re.findall(r"(?m)^\[ DISABLED \] (.+)$", log):
        yield name, "the test is disabled"


def unittest_skips(log):
    name, count = "", 0
    for line in log.splitlines():
        # The output of a case can stand between its name and its result.
        if found := re.match(r" *\w+ \((\w[\w. -]*)\)", line):
            name = found[1]
        if found := re.search(r"""(?:^|\.\.\. )skipped (['"])(.*)\1$""", line):
            count += 1
            yield name, found[2]
    total = sum(map(int, re.findall(r"(?m)^(?:OK|FAILED) \(.*skipped=(\d+)", log)))
    if total > count:
        yield f"{total - count} without a name", "run unittest with --verbose"


def go_skips(log):
    for name in re.findall(r"(?m)^ *--- SKIP: (\S+)", log):
        output = log.partition(f"=== RUN   {name}\n")[2].partition("=== RUN")[0]
        yield name, "".join(re.findall(r"\.go:\d+: (.*)", output)[-1:])


def outcome_lines(name, paths):
    """Returns a line for each case that the logs report as skipped. A log that cannot be read is a failure."""
    skips = set()
    for path in paths:
        try:
            with open(path, encoding="utf-8", errors="replace") as file:
                log = file.read()
        except OSError as error:
            return [f"failed\t{name}\tcannot search the log for skipped cases: {error}\n"]
        skips.update(googletest_skips(log), unittest_skips(log), go_skips(log))
        skips.update(*(form.findall(log) for form in ONE_LINE_FORMS))
    return [f"skipped\t{name}: {case.expandtabs(1)}\t{reason or 'no reason given'}\n" for case, reason in sorted(skips)]


if __name__ == "__main__":
    sys.stdout.writelines(outcome_lines(sys.argv[1], sys.argv[2:]))
