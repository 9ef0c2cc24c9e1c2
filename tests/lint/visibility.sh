# Other Bazel workspaces see exactly the targets that docs/reference/compatibility.md lists.
# shellcheck shell=bash
project_files '*BUILD.bazel' '*.bzl' | xargs -0 python3 tests/lint/visibility.py || exit 1
