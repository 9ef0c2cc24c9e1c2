# Runs the checks of tests/lint as steps. Sourced after steps.sh and registry_tools.sh.
#
# A check is a file tests/lint/NAME.sh. It is sourced in a subshell, in the project's directory. It can use
# project_files, new_files and $LINT_MODE (check or fix). Its exit status is 0 if it passed, 1 if it failed, or 77 if it was
# skipped; in this case, its last line of output is the reason.
# shellcheck shell=bash
source "$LAMPPOST_TOP/tools/run.d/lib/compilers.sh"

# The files that are older than the linters. The list can only shrink (tests/lint/exempt.sh).
EXEMPT_LIST=tests/lint/exempt.txt

# new_files PATHSPEC…: as project_files, but without the exempt files and those that protoc has generated.
new_files() { project_files "$@" ':!*_pb2.py' ':!*_pb2.pyi' | grep -zvxFf "$EXEMPT_LIST" || true; }

# need_command NAME: skips the check if the command is missing, as on a system where ./run cannot install packages.
need_command() {
  command -v "$1" >/dev/null && return 0
  echo "$1 is not installed"
  exit 77
}

# need_tool NAME: skips the check unless find_NAME of registry_tools.sh succeeds.
need_tool() {
  local reason=WHY_NO_${1^^}
  "find_$1" && return 0
  echo "${!reason}"
  exit 77
}

_run_check() {
  # shellcheck source=/dev/null
  source "$1"
}

# run_lint_checks check|fix
run_lint_checks() {
  local file
  # Only the checks read this variable.
  # shellcheck disable=SC2034
  LINT_MODE=$1
  for file in "$LAMPPOST_TOP"/tests/lint/*.sh; do
    step "lint: $(basename "$file" .sh)" _run_check "$file"
  done
}
