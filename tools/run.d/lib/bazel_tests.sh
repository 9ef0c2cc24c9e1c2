# Runs Bazel tests and reports each target as a step. Sourced after bazel.sh and steps.sh.
# shellcheck shell=bash

# run_bazel_tests NAME BAZEL "TARGETS…" "SKIPPED TAG…" ARG…: BAZEL is run_bazel or run_bazel_with_clang.
run_bazel_tests() {
  local name=$1 bazel=$2 targets=$3 tags=$4 work status=0 expression processors=--local_resources=cpu
  local -a patterns
  read -r -a patterns <<<"$targets"
  shift 4
  work=$(mktemp -d)
  at_exit rm -rf "$work"
  # Lists the tests that must have a result, so that a test that silently did not run counts as failed.
  # The query matches a tag list as the text "[a, b]".
  expression="tests(set($targets)) except attr(tags, \"[\\[ ](${tags// /|})[,\\]]\", set($targets))"
  if ! run_bazel query "$expression" >"$work/expected" 2>"$work/query.log"; then
    tail -n 20 "$work/query.log" >&2
    note_outcome failed "$name" "Bazel cannot read a BUILD file (see above)"
    return 0
  fi
  if [[ $(run_bazel help test 2>/dev/null) == *--local_cpu_resources* ]]; then processors=--local_cpu_resources; fi
  # Many tests mostly wait, so three actions run at the same time on two processors. Tests that need both have the tag
  # cpu:3.
  timed "$name" "$bazel" test --keep_going --build_tests_only --test_tag_filters="-${tags// /,-}" \
    --jobs="HOST_CPUS*1.5" "$processors=HOST_CPUS*1.5" \
    --build_event_json_file="$work/events" "$@" -- "${patterns[@]}" || status=$?
  python3 "$LAMPPOST_TOP/tools/run.d/lib/bazel_results.py" --name="$name" --exit-status="$status" \
    --expected="$work/expected" --events="$work/events" >>"$STEP_OUTCOMES"
}
