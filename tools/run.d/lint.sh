#!/usr/bin/env bash
# lint: check layout and layering, and look for bugs in new files; lint --fix formats
#
# usage: ./run lint [--fix]
# Installs missing tools and runs the checks in tests/lint. With --fix, the formatters (buf, buildifier,
# clang-format) rewrite the files first. The last line is "N passed, N failed[, N skipped]".
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/registry_tools.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/steps.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/lint_checks.sh"

mode=check
if [ "${1:-}" = --fix ]; then
  mode=fix
  shift
fi
no_options "$0" "$@"

need_packages lint
need_python
run_lint_checks "$mode"
print_summary
