# Strict mode, messages to the user and cleanup, for all scripts of ./run. Sourced by a script that ./run has
# started, with LAMPPOST_TOP set to the project's directory.
# shellcheck shell=bash
set -euo pipefail

: "${LAMPPOST_TOP:?is not set: start this script with ./run}"
# The directory for tools and other files that ./run creates. git ignores it.
export LAMPPOST_CACHE=$LAMPPOST_TOP/.cache

# Uses colours only on a terminal.
if [ -t 2 ] && [ -z "${NO_COLOR:-}" ]; then
  _bold=$'\e[1m' _red=$'\e[31m' _plain=$'\e[0m'
else
  _bold='' _red='' _plain=''
fi

# say TEXT: announces a step.
say() {
  printf '%s\n' "${_bold}==> $*${_plain}" >&2
  note_step "$*"
}
# Names the present step for _report_progress.
note_step() { [ ! -w "${LAMPPOST_STEP_FILE:-}" ] || echo "$EPOCHSECONDS $*" >"$LAMPPOST_STEP_FILE"; }
complain() { printf '%s\n' "${_red}$*${_plain}" >&2; }
die() {
  complain "./run: $*"
  exit 1
}

# Prints the comment at the top of the script.
show_help() {
  sed -n '2,/^[^#]/{/^#/!q;s/^# \{0,1\}//p}' "$1"
}

# no_options FILE ARG…: accepts only -h and --help. For scripts without other options.
no_options() {
  local file=$1
  shift
  case ${1:-} in
    '') return 0 ;;
    -h | --help)
      show_help "$file"
      exit 0
      ;;
  esac
  complain "${file##*/}: unknown option '$1'"
  show_help "$file" >&2
  exit 2
}

# at_exit COMMAND ARG…: runs the command when the script ends, even after an error or a signal. Commands run in
# reverse order.
_at_exit=()
at_exit() { _at_exit=("$(printf '%q ' "$@")" "${_at_exit[@]}"); }
_run_at_exit() {
  local status=$? command
  for command in "${_at_exit[@]}"; do eval "$command" || true; done
  exit "$status"
}
trap _run_at_exit EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

# Prints the latest step and its duration every 30 seconds, for as long as the script is the parent of this process.
_report_progress() {
  local start step self=$BASHPID
  # Unlike sleep, a read from a silent pipe leaves no process behind.
  while ! read -r -t 30 && grep -qsx "PPid:.$$" "/proc/$self/status"; do
    if read -r start step <"$LAMPPOST_STEP_FILE"; then
      echo "    still running after $((EPOCHSECONDS - start)) s: $step" >&2
    fi
  done <> <(:)
}

# In a log, a silent step looks like a hang. The outermost script also reports the steps of the scripts that it starts.
if [ ! -t 2 ] && [ -z "${LAMPPOST_STEP_FILE:-}" ]; then
  LAMPPOST_STEP_FILE=$(mktemp)
  export LAMPPOST_STEP_FILE
  at_exit rm -f "$LAMPPOST_STEP_FILE"
  echo "$EPOCHSECONDS $(basename "$0" .sh)" >"$LAMPPOST_STEP_FILE"
  _report_progress >/dev/null &
  at_exit kill -KILL $!
  disown
fi

as_root() {
  if [ "$(id -u)" = 0 ]; then
    "$@"
  elif command -v sudo >/dev/null; then
    sudo "$@"
  else
    die "this command needs root, and sudo is not installed: $*"
  fi
}

# project_git ARG…: runs git, also in a checkout that belongs to another user.
project_git() { git -c safe.directory="$LAMPPOST_TOP" -C "$LAMPPOST_TOP" "$@"; }

# project_files PATHSPEC…: prints the tracked files and the new files that git does not ignore, separated by NUL.
project_files() {
  project_git ls-files -z --cached --others --exclude-standard -- "$@" |
    while IFS= read -r -d '' file; do
      # git also lists deleted files until the deletion is committed.
      [ ! -f "$LAMPPOST_TOP/$file" ] || printf '%s\0' "$file"
    done
}
