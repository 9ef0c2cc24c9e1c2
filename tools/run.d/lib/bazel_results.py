"""Converts Bazel's build event file into outcome lines (see steps.sh), one for each test target and skipped case.

These count as failed, too: an expected test without a result, a target that did not build, a run without
any test, and a run that Bazel reports as failed although no target has failed.
"""

import argparse
import json
import os
import re
import sys
from urllib.parse import unquote, urlparse

import skips

# Bazel's exit status if the build succeeded and some tests failed.
TESTS_FAILED = 3
PASSED = {"PASSED", "FLAKY"}
# How much is read from the end of a failed test's log, and how much of that is shown.
READ_BYTES = 1000000
SHOWN_CHARACTERS = 6000
# The maximum length of a test's first failure in the summary.
REASON_CHARACTERS = 300
# Lines with this text are messages of Bazel's sandbox, which are not shown.
SANDBOX = "src/main/tools/linux-sandbox"
# The case, the innermost line of its traceback that is in a test, and the exception.
UNITTEST_FAILURE = re.compile(
    r'^(?:FAIL|ERROR): (\w+) (?:.*\n)+?Traceback .*\n'
    r'(?:  .*\n)*  File \S*/(\S+_test.py)", (line \d+).*\n(?:  .*\n)*(\S.*)',
    re.MULTILINE)


def read_events(path):
    """Yields the events. If a crash has truncated the file, yields those before the damage."""
    try:
        with open(path, encoding="utf-8") as lines:
            for line in lines:
                try:
                    yield json.loads(line)
                except ValueError:
                    return
    except OSError:
        return


def path_of(file):
    return unquote(urlparse(file.get("uri", "")).path)


def all_logs(events):
    """Returns {test label: the logs of all its shards}. Bazel also names them if a result comes from a cache."""
    logs = {}
    for event in events:
        if "testResult" in event:
            files = {file["name"]: file for file in event["testResult"].get("testActionOutput", [])}
            logs.setdefault(event["id"]["testResult"]["label"], []).append(path_of(files.get("test.log", {})))
    return logs


def collect(events):
    """Returns ({test label: status}, {labels that did not build}, {test label: logs of its failed runs})."""
    tests, broken, logs = {}, set(), {}
    for event in events:
        event_id = event.get("id", {})
        if "testSummary" in event_id:
            label = event_id["testSummary"]["label"]
            tests[label] = event.get("testSummary", {}).get("overallStatus", "NO_STATUS")
            for failed in event.get("testSummary", {}).get("failed", []):
                logs.setdefault(label, []).append(path_of(failed))
        elif "targetCompleted" in event_id:
            if not event.get("completed", {}).get("success", False):
                broken.add(event_id["targetCompleted"]["label"])
    return tests, broken, logs


def read_log(path):
    """Returns the log of a failed test, or the reason why it cannot be read."""
    try:
        with open(path, "rb") as log:
            log.seek(max(0, os.path.getsize(path) - READ_BYTES))
            lines = log.read().decode("utf-8", "replace").splitlines()
    except OSError as error:
        return str(error)
    return "\n".join(line for line in lines if SANDBOX not in line)


def first_failure(text):
    """Returns the first failure in one line: unittest's or GoogleTest's message, or else the last line of the log."""
    if found := UNITTEST_FAILURE.search(text):
        return " ".join(" ".join(found.groups()).split())[:REASON_CHARACTERS]
    failures = re.split(r"^(?=\S+:\d+: Failure$)", text, flags=re.MULTILINE)[1:]
    lines = text.strip().splitlines()
    failure = re.split(r"^(?:\[|----)", failures[0], flags=re.MULTILINE)[0] if failures else "".join(lines[-1:])
    names = re.findall(r"^\[  FAILED  \] (\S+) \(", text, flags=re.MULTILINE)
    line = " ".join(" ".join(names[:1] + [failure]).split())
    return line[:REASON_CHARACTERS]


def outcomes(expected, tests, broken, reasons, exit_status):
    """Yields (outcome, label, reason). `reasons` contains the first failures by label, for tests with a log."""
    failures = 0
    for label in sorted(expected | set(tests)):
        status = tests.get(label)
        if status in PASSED:
            yield "passed", label, ""
            continue
        failures += 1
        if label in broken and status in (None, "NO_STATUS", "FAILED_TO_BUILD"):
            yield "failed", label, "does not build"
        else:
            result = status.lower() if status else "did not run"
            yield "failed", label, ": ".join([result] + reasons.get(label, []))
    for label in sorted(broken - expected - set(tests)):
        failures += 1
        yield "failed", label, "does not build"
    if not expected and not tests:
        yield "failed", "", "no test ran"
    elif exit_status not in (0, TESTS_FAILED) and not failures:
        yield "failed", "", "Bazel failed with exit status %d" % exit_status
    elif exit_status == TESTS_FAILED and not failures:
        yield "failed", "", "Bazel reports a failed test without its name"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--name", required=True, help="name of the test run, printed before each label")
    parser.add_argument("--exit-status", type=int, required=True)
    parser.add_argument("--expected", required=True, help="file with the labels of the tests that must have a result")
    parser.add_argument("--events", required=True, help="file written by --build_event_json_file")
    options = parser.parse_args()
    with open(options.expected, encoding="utf-8") as lines:
        expected = {line.strip() for line in lines if line.strip()}
    tests, broken, logs = collect(read_events(options.events))
    reasons = {}
    for label, paths in sorted(logs.items()):
        texts = [read_log(path) for path in paths]
        for text in texts:
            # CI does not keep the log files.
            sys.stderr.write("---- end of the log of %s\n%s\n" % (label, text[-SHOWN_CHARACTERS:]))
        reasons[label] = list(filter(None, map(first_failure, texts)))
    for outcome, label, reason in outcomes(expected, tests, broken, reasons, options.exit_status):
        name = "%s: %s" % (options.name, label) if label else options.name
        sys.stdout.write("%s\t%s\t%s\n" % (outcome, name, reason))
    for label, paths in sorted(all_logs(read_events(options.events)).items()):
        sys.stdout.writelines(skips.outcome_lines("%s: %s" % (options.name, label), paths))


if __name__ == "__main__":
    main()
