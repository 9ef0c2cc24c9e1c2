# Runs Bazel tests and reports each target as a step. Sourced after bazel.sh, steps.sh and registry_tools.sh.
# shellcheck shell=bash

_tool_options=()

# _need_tool NAME: finds or installs the tool, and passes its path to the tests. Reports a missing tool as skipped.
_need_tool() {
  local variable=${1^^} reason=WHY_NO_${1^^}
  "find_$1" || note_outcome skipped "tests with $1" "${!reason}"
  _tool_options+=("--test_env=$variable=${!variable}")
}

# need_test_tools SCOPE: provides the tools of the Bazel tests. SCOPE is empty, --extended or --all.
need_test_tools() {
  local tool tools=()
  find_grpcurl || note_outcome failed grpcurl "$WHY_NO_GRPCURL"
  [ -z "$1" ] || tools+=(buf redis_server grpc_python redis_python redis_node luajit porcupine clang_format ruff mypy eslint)
  if [ "$1" = --all ]; then
    need_packages all chaos
    tools+=(redis_8 valkey redis_go redis_java go_load)
  fi
  for tool in "${tools[@]}"; do _need_tool "$tool"; done
}

# tags_outside SCOPE: prints the tags of the tests that do not belong to the scope.
tags_outside() {
  case $1 in
    '') echo by_name slow extended ;;
    --extended) echo by_name slow ;;
    --all) echo by_name ;;
  esac
}

# Fails if a test is in none of the suites of the top BUILD file.
check_test_suites() {
  local all missing
  all="set($(all_targets))"
  missing=$(run_bazel query "tests($all) except attr(tags, by_name, $all) except tests(//:all)")
  [ -z "$missing" ] || die "these tests are in no suite:
$missing
End their BUILD file with test_suites(), and list their package in the top BUILD.bazel."
}

# run_bazel_tests NAME BAZEL "TARGETS…" "EXCLUDED TAG…" ARG…: BAZEL is run_bazel or run_bazel_with_clang.
run_bazel_tests() {
  local name=$1 bazel=$2 targets=$3 tags=$4 work status=0 expression
  local -a labels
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
  mapfile -t labels <"$work/expected" # A pattern would omit the long tests.
  # Most tests mostly wait, so each processor runs two tests and one compiler, which has a lower priority (.bazelrc).
  # An action occupies a job while it waits for its turn. With few jobs, waiting tests would keep the compilers idle.
  timed "$name" "$bazel" test --keep_going --jobs=200 --local_test_jobs="HOST_CPUS*2" --nocache_test_results \
    "${_tool_options[@]}" --build_event_json_file="$work/events" "$@" -- "${labels[@]}" || status=$?
  python3 -B "$LAMPPOST_TOP/tools/run.d/lib/bazel_results.py" --name="$name" --exit-status="$status" \
    --expected="$work/expected" --events="$work/events" >>"$STEP_OUTCOMES"
}
