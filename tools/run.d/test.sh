#!/usr/bin/env bash
# test: run lint, the tests and the demo; --extended and --all add longer tests
#
# usage: ./run test [--extended | --all]
# Installs missing packages and runs, also after a failure:
#   1. the checks of ./run lint
#   2. the Bazel tests: unit tests, 400 simulated clusters, and the main tests with real processes
#   3. ./run demo
# --extended adds the other steps that CI runs (about 10 minutes more on 2 cores):
#   4. the Bazel tests tagged extended, such as TLS, snapshots, watches and rarer faults of real processes; the
#      tests and examples that use grpcurl; and those of the Python client and of docs/clients.md
#   5. ./run soak with 1,000 seeds
# --all also adds, for releases and large changes (about 40 minutes more on 2 cores):
#   6. the Bazel tests tagged slow: deliberate bugs, chaos, bulk writes of a gigabyte, diagrams in a browser, and replays
#      of the fuzzing corpus
#   7. ./run playground, tested in Chromium and Firefox; ./run package, twice, with identical results
#   8. the unit tests with AddressSanitizer and UndefinedBehaviorSanitizer
#   9. every fuzz target for 30 seconds or 20,000 inputs
# Tests that use buf, grpcurl or grpcio are skipped if it is missing. Only --extended and --all install the last two. The
# logs of failed tests are printed and stay in bazel-testlogs/. The last line is "N passed, N failed[, N skipped]".
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/registry_tools.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/steps.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/lint_checks.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/bazel.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/bazel_tests.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/fuzz_targets.sh"

scope=${1:-}
packages=(build lint test)
case $scope in
  '')
    tests="lint, tests and demo: about 15 minutes"
    skipped_tags=(manual slow extended)
    ;;
  --extended)
    tests="lint, extended tests and demo: about 25 minutes"
    skipped_tags=(manual slow)
    shift
    ;;
  --all)
    tests="lint, all tests and demo: about 70 minutes"
    skipped_tags=(manual)
    packages+=(all playground package fuzz chaos)
    shift
    ;;
esac
no_options "$0" "$@"

# need_tool NAME: finds or installs the tool. If this fails, reports why; the tests that use it skip themselves.
need_tool() {
  local name=$1 status=0 reason
  "find_$name" || status=$?
  reason="WHY_NO_${name^^}"
  case $status in
    0) ;;
    77) note_outcome skipped "tests with $name" "${!reason}" ;;
    *) note_outcome failed "$name" "${!reason}" ;;
  esac
}

# Reports each fuzz target as a step, or a single failed step if the build fails.
fuzz_briefly() {
  local targets
  mapfile -t targets < <(fuzz_target_names)
  if ! timed "building the fuzz targets" build_fuzz_targets; then
    note_outcome failed "fuzz targets" "the build failed"
    return 0
  fi
  say "fuzzing"
  run_fuzz_targets "-runs=20000 -max_total_time=30 -seed=1" "${targets[@]}" >&2
}

# client_example LANGUAGE PROBE: runs a section of docs/clients.md, or skips it if the command PROBE fails.
client_example() {
  local language=$1 probe=$2
  if ! (cd "$(mktemp -d)" && timeout 60 bash -c "$probe" >/dev/null 2>&1); then
    echo "the tools for $language are not installed, or their registry cannot be reached"
    return 77
  fi
  run_bazel build --config=opt //clients/cli:lamppost //services/kv/server:lamppost-kv //services/rpc/server:lamppost-rpc
  PATH=$PATH:${BUF%/*} \
    tests/docs/docs_test.sh bazel-bin/services/kv/server/lamppost-kv bazel-bin/services/rpc/server/lamppost-rpc \
    bazel-bin/clients/cli/lamppost tools/run.d "docs/clients.md#$language"
}

soak() {
  ./run soak --seeds 1000
  ./run soak --replay 7 --brief >/dev/null
  ./run soak --functions --seeds 50
}

playground() {
  ./run playground
  run_bazel build --config=opt //tests/sim:sim_mutated
  python3 -B tests/diagram/playground_test.py bazel-bin/tests/sim/sim_mutated
}

# Builds the package twice in different environments and compares the results.
package_twice() {
  local first package
  package=$(./run package)
  first=$(sha256sum "$package")
  (umask 077 && TZ=Asia/Tokyo LC_ALL=C ./run package)
  [ "$(sha256sum "$package")" = "$first" ] || die "the package is not reproducible: the second build differs from the first"
  LAMPPOST_PACKAGE=$LAMPPOST_TOP/$package PYTHONPATH=tests/deploy PYTHONDONTWRITEBYTECODE=1 \
    python3 -m unittest -v portable_test
}

# If the script is interrupted, ends the build that runs in the background. Only jobs that still run are listed.
end_build() {
  local job
  for job in $(jobs -p); do pkill -P "$job" || true; done
}

start=$SECONDS
say "$tests on 2 cores the first time, then only what has changed"
need_packages "${packages[@]}"
# While lint downloads its tools, the processors build the libraries that most tests need.
run_bazel build --config=opt //services/kv/core //services/server >/dev/null 2>&1 &
at_exit end_build
run_lint_checks check
wait
need_tool buf
[ -z "$scope" ] || need_tool grpc_python
[ -z "$scope" ] || need_tool oldest_grpc_python
# Building grpcurl takes two minutes of processor time, so the main tests use it only if it is already there.
if [ -n "$scope" ] || command -v grpcurl >/dev/null || [ -x "$LAMPPOST_CACHE/go/grpcurl-$GRPCURL_VERSION" ]; then
  need_tool grpcurl
fi
tools=("--test_env=BUF=$BUF" "--test_env=GRPCURL=$GRPCURL" "--test_env=GRPC_PYTHON=$GRPC_PYTHON"
  "--test_env=OLDEST_GRPC_PYTHON=$OLDEST_GRPC_PYTHON")
run_bazel_tests "tests" run_bazel opt "${skipped_tags[*]}" "${tools[@]}" --build_tests_only
if [ -n "$scope" ]; then
  step "Python example" client_example Python '[ -n "$GRPC_PYTHON" ]'
  step "JavaScript example" client_example JavaScript 'npm view @connectrpc/connect version'
fi
step demo ./run demo
[ -z "$scope" ] || step soak soak
if [ "$scope" = --all ]; then
  step "Go example" client_example Go 'go mod init x && go get google.golang.org/grpc@v1.62.1'
  step "Java example" client_example Java 'mvn -q dependency:get -Dartifact=io.grpc:grpc-api:1.71.0'
  step playground playground
  step package package_twice
  # With the sanitizers, tests take up to ten times as long.
  run_bazel_tests "unit tests under ASan and UBSan" "run_bazel_apart fuzz" fuzz \
    "${skipped_tags[*]} integration noasan" --build_tests_only --symlink_prefix=/ --test_timeout=1800
  fuzz_briefly
fi
say "total: $((SECONDS - start)) s"
print_summary
