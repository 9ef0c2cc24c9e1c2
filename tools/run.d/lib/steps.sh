# Runs steps, and prints a summary of their outcomes at the end. Sourced after common.sh.
#
# $STEP_OUTCOMES has one line for each step and each skipped case: passed|failed|skipped, a tab, the name, a tab,
# the reason.
# shellcheck shell=bash

STEP_OUTCOMES=$(mktemp)
at_exit rm -f "$STEP_OUTCOMES"

# forbid_skips: from now on, a skip counts as a failure, unless tests/allowed_skips.txt lists it. This is the rule in CI.
_are_skips_forbidden=${CI:-false}
forbid_skips() { _are_skips_forbidden=true; }

# note_outcome OUTCOME NAME [REASON]
note_outcome() { printf '%s\t%s\t%s\n' "$1" "$2" "${3:-}" >>"$STEP_OUTCOMES"; }

# timed NAME COMMAND ARG…: runs the command below a heading and prints its duration. Returns its exit status.
timed() {
  local name=$1 start=$SECONDS status=0
  shift
  say "$name"
  set +e
  (
    set -e
    "$@"
  )
  status=$?
  set -e
  printf '    %s: %d s\n' "$name" $((SECONDS - start)) >&2
  return "$status"
}

# step NAME COMMAND ARG…: runs the command and records its outcome. Exit status 0 means passed, 77 skipped (the last
# line of its output is the reason), all others failed. Also records the skipped cases in the output (skips.py).
# Always succeeds, so that the script continues.
step() {
  local name=$1 status=0 output
  output=$(mktemp)
  # Not in a condition, because bash would ignore -e there.
  set +e
  timed "$@" 2>&1 | tee "$output" >&2
  status=${PIPESTATUS[0]}
  set -e
  case $status in
    0) note_outcome passed "$name" ;;
    77) note_outcome skipped "$name" "$(tail -n 2 "$output" | head -n 1)" ;; # the last line is the time
    *) note_outcome failed "$name" "exit status $status" ;;
  esac
  python3 -B "$LAMPPOST_TOP/tools/run.d/lib/skips.py" "$name" "$output" >>"$STEP_OUTCOMES"
  rm -f "$output"
}

_is_skip_allowed() {
  [ "$_are_skips_forbidden" != true ] ||
    grep -qxF -e "$1" -e "${1##*: }" <(grep '^[^#]' "$LAMPPOST_TOP/tests/allowed_skips.txt")
}

# Prints the failures and skips, and the counts in the last line. Fails if a step has failed or none has passed.
print_summary() {
  local outcome name reason
  local -A count=([passed]=0 [failed]=0)
  while IFS=$'\t' read -r outcome name reason; do
    if [ "$outcome" = skipped ] && ! _is_skip_allowed "$name"; then
      outcome=failed reason="skipped, and not in tests/allowed_skips.txt: $reason"
    fi
    count[$outcome]=$((${count[$outcome]:-0} + 1))
    [ "$outcome" = passed ] || printf '%-8s%s%s\n' "$outcome" "$name" "${reason:+: $reason}"
  done < <(sort -s -k1,1r "$STEP_OUTCOMES")
  echo "${count[passed]} passed, ${count[failed]} failed${count[skipped]:+, ${count[skipped]} skipped}"
  [ "${count[failed]}" = 0 ] && [ "${count[passed]}" -gt 0 ]
}
