#!/usr/bin/env bash
# test: run the unit tests, the labs and one short test of each other part; --extended and --all add the rest
#
# usage: ./run test [--extended | --all]
# Installs missing packages and runs, also after a failure:
#   1. the tests of `bazel test //...`: //:unit_tests, //:labs, which includes grpcurl, and //:smoke_tests;
#      the simulator runs ten seeds of each mode
# --extended adds the other steps that CI runs (40 to 70 minutes in all on 2 cores, with an empty cache):
#   2. the checks of ./run lint
#   3. the Bazel tests tagged extended, such as the simulators, crashes, TLS, and failovers of a pair, whose histories
#      Porcupine checks
#   4. the Python examples of docs/reference/python.md; ./run demo; ./run playground --check
# --all also adds, for releases and large changes (about seven hours in all on 2 cores; needs Debian's libraries):
#   5. the Bazel tests tagged slow; the request store's tests again, with the current etcd
#   6. the C++ example of docs/reference/clients.md; the generated clients of examples/; ./run shop;
#      ./run soak with 1,000 further seeds of a cluster, and with 10,000 of a pair without a witness and with one
#   7. ./run playground, tested in Chromium and Firefox
#   8. ./run release --all, which runs the Bazel tests with the current libraries and prints a summary of its own;
#      ./run package again, with identical results; clusters with nodes of both builds;
#      ./run chart and ./run docker, with the image of that release
#   9. a build that compiles each file separately
#  10. all unit tests and the main tests with real processes, with the sanitizers in all files; the I/O-free code, the
#      shorter Python tests and some seeds of each simulator with GCC's sanitizers; tests/threads with ThreadSanitizer
#  11. every fuzz target for 30 seconds or 20,000 inputs
# The tests always run; only the build is cached (./run build -h).
# With LAMPPOST_LIBRARIES=current, the tests use the current libraries instead of Debian's (third_party/README.md).
# A case that lacks a tool or a permission is skipped, and the summary names it with the reason. With CI=true, a skip
# is a failure, unless tests/allowed_skips.txt lists it.
# The logs of failed tests are printed and stay in bazel-testlogs/, or .cache/bazel-current/testlogs/.
# The last line is "N passed, N failed[, N skipped]".
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/registry_tools.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/steps.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/lint_checks.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/bazel.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/bazel_tests.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/cpp_example.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/fuzz_targets.sh"

programs=(//clients/cli:lamppost //services/kv/server:lamppost-kv //services/rpc/server:lamppost-rpc)
scope=${1:-}
packages=(lint extended playground)
case $scope in
  '')
    tests="the short tests: about 5 minutes on 2 cores, and 5 more if the programs are not built yet"
    ;;
  --extended)
    tests="lint, extended tests and demo: 40 to 70 minutes on 2 cores"
    shift
    ;;
  --all)
    tests="lint, all tests and demo: about seven hours on 2 cores"
    [ "$LAMPPOST_LIBRARIES" = debian ] || die "--all starts with Debian's libraries, which need GCC $GCC_VERSION on the PATH. Use --extended for the current ones."
    packages+=(fuzz package image release containers docker)
    shift
    ;;
esac
no_options "$0" "$@"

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

# The other tests use Debian's etcd, which is the oldest supported version.
test_with_current_etcd() {
  local name="request store with the current etcd"
  if ! find_current_etcd; then
    note_outcome skipped "$name" "$WHY_NO_CURRENT_ETCD"
    return 0
  fi
  run_bazel_tests "$name" run_bazel "$(echo //services/rpc/storage:etcd_{connection,request_store}_test)" by_name \
    --config=opt --test_env=ETCD="$CURRENT_ETCD"
}

# python_example PAGE: runs the commands of a page or section that installs the Python client.
python_example() {
  local bin
  if [ -z "${GRPC_PYTHON:-}" ]; then
    echo "grpcio is not installed, or its registry cannot be reached"
    return 77
  fi
  run_bazel build --config=opt "${programs[@]}"
  bin=$(bazel_bin)
  tests/docs/docs_test.sh --check-output "$bin/services/kv/server/lamppost-kv" \
    "$bin/services/rpc/server/lamppost-rpc" "$bin/clients/cli/lamppost" tools/run.d "$1"
}

# Builds the generated clients of examples/, and leads them through the faults of a pair.
generated_clients() {
  local bin
  has_go && has_java && has_node || return
  if ! (cd "$(mktemp -d)" && timeout 180 bash -c 'go mod init x && go get google.golang.org/grpc@v1.86.0 &&
    mvn -q dependency:get -Dartifact=io.grpc:grpc-api:1.86.0 && npm view @grpc/grpc-js version' >/dev/null 2>&1); then
    echo "the registry of Go, Maven or npm cannot be reached, or lacks gRPC"
    return 77
  fi
  if ! unshare --net --map-root-user true 2>/dev/null; then
    echo "cannot create namespaces (run as root)"
    return 77
  fi
  run_bazel build --config=opt "${programs[@]}"
  bin=$(bazel_bin)
  LAMPPOST=$bin/clients/cli/lamppost LAMPPOST_KV=$bin/services/kv/server/lamppost-kv \
    LAMPPOST_RPC=$bin/services/rpc/server/lamppost-rpc python3 -B -m unittest -v tests.docs.generated_clients_test
}

# The Bazel tests have run the first 900 seeds of nodes, and 1,000 of function servers.
soak_with_sanitizers() {
  ./run soak --sanitize --first 901 --seeds 300
  ./run soak --sanitize --replay 7 --brief >/dev/null
  ./run soak --sanitize --functions --first 1001 --seeds 200
}

playground() {
  ./run playground
  run_bazel build --config=opt //tests/sim:sim_mutated
  python3 -B tests/diagram/playground_test.py bazel-bin/tests/sim/sim_mutated
}

# Builds the packages again in another environment, and compares them with those of the release. Then mixes their nodes
# with those of Debian's libraries.
package_again() {
  local files file
  [ -d dist/release ] || die "cannot compare the packages, because ./run release has failed"
  files=$(umask 077 && TZ=Asia/Tokyo LC_ALL=C ./run package)
  for file in $files; do
    cmp "$file" "dist/release/${file##*/}" || die "./run package is not reproducible: the second build differs from the first"
  done
  ./run build
  tests/integration/two_builds_test.sh dist dist/release/*-linux-*.tar.gz
}

# If the script is interrupted, ends the build that runs in the background. Only jobs that still run are listed.
end_build() {
  local job
  for job in $(jobs -p); do pkill -P "$job" || true; done
}

start=$SECONDS
say "$tests"
# These packages can bring a newer C library, after which everything would be compiled again.
[ -z "$scope" ] || need_packages "${packages[@]}"
need_build_tools
need_python
# The processors compile a first part during the downloads and lint. If that fails, the tests report it. The rest is
# compiled later, while tests wait.
run_bazel build --config=opt --curses=no --show_progress_rate_limit=30 "${programs[@]}" //services/kv/core/... &
at_exit end_build
need_programs demo test
[ -z "$scope" ] || run_lint_checks check
need_test_tools "$scope"
say "building the programs and the first tests"
wait
step "each test is in a suite" check_test_suites
run_bazel_tests "tests" run_bazel "$(all_targets)" "$(tags_outside "$scope")" --config=opt
if [ -n "$scope" ]; then
  step "page on Python" python_example docs/reference/python.md
  step demo ./run demo
fi
if [ "$scope" = --extended ]; then
  step "sources of the playground" ./run playground --check
fi
if [ "$scope" = --all ]; then
  step "C++ example" cpp_example
  test_with_current_etcd
  step "soak of clusters" ./run soak --shape cluster --first 901 --seeds 1000
  step "soak of pairs" ./run soak --shape pair --seeds 10000
  step "soak with a witness" ./run soak --shape witness --seeds 10000
  step shop python3 -B -m unittest -v tests.deploy.shop_test
  step "generated clients" generated_clients
  step playground playground
  step release ./run release --all
  step chart env IMAGE="$(compgen -G 'dist/release/*-image.tar')" ./run chart
  step "second package, and nodes of both builds" package_again
  step docker env IMAGE="$(compgen -G 'dist/release/*-image.tar')" ./run docker
  read -r -a targets < <(all_targets)
  # The option includes all manual targets. But only clang can link the fuzzer, and a precompiled header is no library.
  step "each file separately" run_bazel build --config=separate --keep_going --build_manual_tests -- "${targets[@]}" \
    -//tests/fuzz:fuzz -//third_party/precompiled/...
  # With the sanitizers, tests take up to ten times as long.
  run_bazel_tests "tests with sanitizers" run_bazel_with_clang "${targets[*]}" "by_name noasan" --config=fuzz \
    --test_timeout=1800 --local_test_jobs=HOST_CPUS
  fuzz_briefly
  # Last, because these programs replace those of --config=opt.
  python_tests=(//tests/{cli,operations,pair,recovery,redis,security,witness}:all)
  run_bazel_tests "I/O-free code and Redis port with sanitizers" run_bazel \
    "$(echo //services/{clock:all,kv/core/...,kv/redis/...,rpc/core:all}) //clients/diagram:all ${python_tests[*]}" \
    "by_name noasan long_with_asan" --config=asan --test_timeout=1800 --local_test_jobs=HOST_CPUS
  step "soak with sanitizers" soak_with_sanitizers
  run_bazel_tests "threads with ThreadSanitizer" run_bazel //tests/threads:threads_test slow --config=tsan
fi
say "total: $((SECONDS - start)) s"
print_summary
