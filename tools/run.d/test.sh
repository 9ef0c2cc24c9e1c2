#!/usr/bin/env bash
# test: run lint, the tests and the demo; --extended and --all add longer tests
#
# usage: ./run test [--extended | --all]
# Installs missing packages and runs, also after a failure:
#   1. the checks of ./run lint
#   2. the Bazel tests: unit tests, 400 simulated clusters, and the main tests with real processes
#   3. ./run demo
# --extended adds the other steps that CI runs (about 15 minutes more on 2 cores):
#   4. the Bazel tests tagged extended, such as TLS, snapshots, watches and rarer faults of real processes; the
#      tests and examples that use grpcurl; those of the Python client and of docs/clients.md; and those with
#      Redis clients and frameworks for Python and Node.js
#   5. the unit tests of the pure folders, and 200 seeds of each simulator, with AddressSanitizer and
#      UndefinedBehaviorSanitizer
# --all also adds, for releases and large changes (about two hours more on 2 cores; needs Debian's libraries):
#   6. the Bazel tests tagged slow: deliberate bugs, chaos, bulk writes of a gigabyte, health under load, diagrams in a
#      browser, go-redis, and replays of the fuzzing corpus; ./run soak with 1,000 further seeds
#   7. all Bazel tests with the current libraries, and clusters with nodes of both builds
#   8. ./run playground, tested in Chromium and Firefox; ./run package, twice, with identical results; ./run release
#   9. a build that compiles each file by itself
#  10. all unit tests and the main tests with real processes, with the sanitizers in all files
#  11. every fuzz target for 30 seconds or 20,000 inputs
# With LAMPPOST_LIBRARIES=current, the tests use the current libraries instead of Debian's (third_party/README.md).
# Tests that use buf, grpcurl, grpcio or a Redis client are skipped if it is missing. Without an option, only buf is
# installed. The logs of failed tests are printed and stay in bazel-testlogs/, or .cache/bazel-current/testlogs/.
# The last line is "N passed, N failed[, N skipped]".
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/registry_tools.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/steps.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/lint_checks.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/bazel.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/bazel_tests.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/fuzz_targets.sh"

scope=${1:-}
packages=(lint test demo)
case $scope in
  '')
    tests="lint, tests and demo: about 15 minutes"
    skipped_tags=(manual slow extended)
    ;;
  --extended)
    tests="lint, extended tests and demo: about 30 minutes"
    skipped_tags=(manual slow)
    shift
    ;;
  --all)
    tests="lint, all tests and demo: about two and a half hours"
    [ "$LAMPPOST_LIBRARIES" = debian ] || die "--all starts with Debian's libraries; use --extended for the current ones"
    skipped_tags=(manual)
    packages+=(all playground package image fuzz chaos)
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
  local language=$1 probe=$2 bin
  if ! (cd "$(mktemp -d)" && timeout 60 bash -c "$probe" >/dev/null 2>&1); then
    echo "the tools for $language are not installed, or their registry cannot be reached"
    return 77
  fi
  run_bazel build --config=opt //clients/cli:lamppost //services/kv/server:lamppost-kv //services/rpc/server:lamppost-rpc
  bin=$(bazel_bin)
  PATH=$PATH:${BUF%/*} \
    tests/docs/docs_test.sh "$bin/services/kv/server/lamppost-kv" "$bin/services/rpc/server/lamppost-rpc" \
    "$bin/clients/cli/lamppost" tools/run.d "docs/clients.md#$language"
}

# The Bazel tests have run the first 400 seeds of clusters, and the first 1,000 of function servers.
soak_with_sanitizers() {
  ./run soak --sanitize --first 401 --seeds 200
  ./run soak --sanitize --replay 7 --brief >/dev/null
  ./run soak --sanitize --functions --first 1001 --seeds 200
}

# A subshell with its own cleanup, because bazel.sh serves one set of libraries.
test_with_current_libraries() (
  debian_bin=$(bazel_bin)
  _at_exit=() LAMPPOST_LIBRARIES=current
  trap _run_at_exit EXIT
  source "$LAMPPOST_TOP/tools/run.d/lib/bazel.sh"
  need_build_tools
  run_bazel_tests "tests with the current libraries" run_bazel "$(all_targets)" manual --config=opt "${tools[@]}"
  step "nodes of both builds" tests/integration/two_builds_test.sh "$debian_bin" "$(bazel_bin)"
)

playground() {
  ./run playground
  run_bazel build --config=opt //tests/sim:sim_mutated
  python3 -B tests/diagram/playground_test.py bazel-bin/tests/sim/sim_mutated
}

# Builds the archive and the packages twice in different environments, compares the results, and tests them.
package_twice() {
  local files checksums
  files=$(./run package)
  checksums=$(xargs sha256sum <<<"$files")
  (umask 077 && TZ=Asia/Tokyo LC_ALL=C ./run package)
  sha256sum --check --quiet <<<"$checksums" || die "./run package is not reproducible: the second build differs from the first"
  LAMPPOST_ARCHIVE=$(sed -n '/\.tar\.gz$/p' <<<"$files") LAMPPOST_PACKAGE=$(sed -n '/\.deb$/p' <<<"$files") \
    PYTHONPATH=tests/deploy python3 -B -m unittest -v portable_test
}

release() {
  ./run release
  PYTHONPATH=tests/deploy python3 -B -m unittest -v release_test
}

# If the script is interrupted, ends the build that runs in the background. Only jobs that still run are listed.
end_build() {
  local job
  for job in $(jobs -p); do pkill -P "$job" || true; done
}

start=$SECONDS
say "$tests on 2 cores the first time, then only what has changed"
need_build_tools
need_packages "${packages[@]}"
# While lint downloads its tools, the processors build the libraries that most tests need.
run_bazel build --config=opt //services/kv/core/replication //services/server >/dev/null 2>&1 &
at_exit end_build
run_lint_checks check
wait
need_tool buf
[ -z "$scope" ] || need_tool grpc_python
[ -z "$scope" ] || need_tool oldest_grpc_python
[ -z "$scope" ] || need_tool redis_python
[ -z "$scope" ] || need_tool redis_node
[ "$scope" != --all ] || need_tool redis_go
# Installing grpcurl can take minutes, so the main tests use it only if it is already there.
if [ -n "$scope" ] || command -v grpcurl >/dev/null || compgen -G "$LAMPPOST_CACHE/*/grpcurl-*" >/dev/null; then
  need_tool grpcurl
fi
tools=("--test_env=BUF=$BUF" "--test_env=GRPCURL=$GRPCURL" "--test_env=GRPC_PYTHON=$GRPC_PYTHON"
  "--test_env=OLDEST_GRPC_PYTHON=$OLDEST_GRPC_PYTHON" "--test_env=REDIS_PYTHON=$REDIS_PYTHON"
  "--test_env=REDIS_NODE=$REDIS_NODE" "--test_env=REDIS_GO=$REDIS_GO")
run_bazel_tests "tests" run_bazel "$(all_targets)" "${skipped_tags[*]}" --config=opt "${tools[@]}"
if [ -n "$scope" ]; then
  step "Python example" client_example Python '[ -n "$GRPC_PYTHON" ]'
  step "JavaScript example" client_example JavaScript 'npm view @connectrpc/connect version'
fi
step demo ./run demo
if [ "$scope" = --all ]; then
  step soak ./run soak --first 601 --seeds 1000
  test_with_current_libraries
  step "Go example" client_example Go 'go mod init x && go get google.golang.org/grpc@v1.62.1'
  step "Java example" client_example Java 'mvn -q dependency:get -Dartifact=io.grpc:grpc-api:1.71.0'
  step playground playground
  step package package_twice
  step release release
  read -r -a targets < <(all_targets)
  step "each file by itself" run_bazel build --config=separate --keep_going -- "${targets[@]}"
  # With the sanitizers, tests take up to ten times as long.
  run_bazel_tests "tests with sanitizers" run_bazel_with_clang "${targets[*]}" "manual noasan" --config=fuzz \
    --test_timeout=1800
  fuzz_briefly
fi
# Last, because these programs replace those of --config=opt.
if [ -n "$scope" ]; then
  run_bazel_tests "pure folders with sanitizers" run_bazel \
    "//services/clock:all //services/kv/core/... //services/rpc/core:all //clients/diagram:all" manual --config=asan \
    --test_timeout=1800
  step "soak with sanitizers" soak_with_sanitizers
fi
say "total: $((SECONDS - start)) s"
print_summary
