#!/usr/bin/env bash
# coverage: report the lines that the unit tests and the simulators reach
#
# usage: ./run coverage [--seeds N] [DIRECTORY…]
# Compiles the directories with coverage counters, and reuses all other object files of ./run test. The defaults are
# services/clock, services/kv/core and services/rpc/core. Runs the unit tests that use them, N seeds of each simulator
# that uses them (default: 150), and the stored plans. Prints a summary by directory, and the largest blocks that
# never ran. .cache/coverage/FILE.txt shows how often each line of FILE has run; ##### means never.
# Only .cc files count, because the tests have their own copies of inline functions, without counters.
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/bazel.sh"

seeds=150
folders=()
while [ $# -gt 0 ]; do
  case $1 in
    --seeds)
      [[ ${2:-} =~ ^[1-9][0-9]*$ ]] || die "--seeds needs a number, such as 150"
      seeds=$2
      shift
      ;;
    -*) no_options "$0" "$1" ;;
    *)
      [[ $1 =~ ^(services|clients)(/|$) && -d $1 ]] || die "$1 is not a directory in services or clients; try services/clock"
      folders+=("${1%/}")
      ;;
  esac
  shift
done
[ ${#folders[@]} -gt 0 ] || folders=(services/clock services/kv/core services/rpc/core)

need_build_tools
need_python
counters=$(mktemp -d)
at_exit rm -rf "$counters"

# Bazel keeps only the object file of a compiler, so GCC writes its notes to a directory outside of the sandbox. The
# programs add their counts there. The directory is new in each run, so no cache offers an object file without notes.
# Without early inlining, each function keeps its own counters.
flags='--coverage,-fprofile-update=prefer-atomic,-fprofile-filter-files=[.]cc$,-O1,-fno-early-inlining'
options=(--config=opt --linkopt=--coverage "--sandbox_writable_path=$counters")
libraries=$(run_bazel query "attr(testonly, 0, kind(cc_library, set($(printf '//%s/... ' "${folders[@]}"))))")
[ -n "$libraries" ] || die "${folders[*]} has no library of its own; name the directory with the BUILD file"
for package in $(cut -d : -f 1 <<<"$libraries" | sort -u); do
  mkdir -p "$counters/${package#//}"
  options+=("--per_file_copt=^$package:,-_test\\.@$flags,-dumpdir,$counters/${package#//}/")
done

# users_among TARGETS: prints the targets that depend on the folders.
users_among() { run_bazel query "($1) intersect rdeps($1, set($libraries))"; }
mapfile -t tests < <(users_among 'kind(cc_test, tests(//:unit_tests))')
mapfile -t simulators < <(users_among '//tests/sim:sim + //tests/rpc_sim:sim')
[ ${#tests[@]} -gt 0 ] || die "no unit test uses ${folders[*]}"

say "building"
run_bazel build "${options[@]}" "${tests[@]}" "${simulators[@]}" >&2
say "running the unit tests"
run_bazel test "${options[@]}" --nocache_test_results --test_summary=terse "${tests[@]}" >&2
bin=$(bazel_bin)
for simulator in "${simulators[@]}"; do
  folder=${simulator#//}
  folder=${folder%:sim}
  say "running $folder"
  # Threads would compete for the counters.
  "$bin/$folder/sim" --seeds "$seeds" --jobs 1 >/dev/null || die "a seed of $folder fails; ./run soak shows it"
  while IFS= read -r -d '' plan; do
    "$bin/$folder/sim" --replay "$plan" --brief >/dev/null || die "a plan fails; try ./run soak --replay $plan"
  done < <(find "$folder" -name '*.plan' -print0)
done

gcov=${GCC%/*}/gcov${GCC##*/gcc}
rm -rf "$LAMPPOST_CACHE/coverage"
find "$counters" -name '*.gcno' -exec "$gcov" --json-format --stdout {} + 2>"$counters/gcov.log" |
  python3 -B tools/run.d/lib/coverage_report.py "$LAMPPOST_CACHE/coverage" "${folders[@]}" ||
  die "the counters cannot be read: $(tail -n 3 "$counters/gcov.log")"
echo
echo "The lines of each file: .cache/coverage/FILE.txt"
