#!/usr/bin/env bash
# Replaces Bazel in run_test.py. Its only test, //a:test, starts the command line client in the second of two shards.
set -euo pipefail
[[ " $* " != *" query "* ]] || echo //a:test
[[ " $* " == *" test --"* ]] || exit 0
for argument in "$@"; do
  case $argument in
    --build_event_json_file=*) events=${argument#*=} ;;
    --run_under=*) run_under=${argument#*=} ;;
  esac
done

TEST_TMPDIR=$(mktemp -d)
export TEST_TMPDIR
cd "$(mktemp -d)"
mkdir -p clients/cli
ln -s /bin/true clients/cli/lamppost
touch 1.log
status=PASSED
bash -c "${run_under:-} clients/cli/lamppost" >2.log || status=FAILED

for shard in 1 2; do
  printf '{"id": {"testResult": {"label": "//a:test"}}, '
  printf '"testResult": {"testActionOutput": [{"name": "test.log", "uri": "file://%s"}]}}\n' "$PWD/$shard.log"
done >"$events"
printf '{"id": {"testSummary": {"label": "//a:test"}}, "testSummary": {"overallStatus": "%s"}}\n' "$status" >>"$events"
[ "$status" = PASSED ] || exit 3
