#!/usr/bin/env bash
# fuzz: test every decoder with random input
#
# usage: ./run fuzz [--runs N] [--seconds S] [--seed N] [TARGET…]
#        ./run fuzz --input FILE TARGET
#
#   --runs N      inputs for each target (1000000)
#   --seconds S   the time limit for each target
#   --seed N      repeat the same mutations; without it, every run differs
#   --input FILE  run a single input, for example a finding
#
# Installs missing packages (clang with libFuzzer), builds the targets in tests/fuzz and runs them on all
# CPU cores. The corpus grows in .cache/fuzz/corpus. Findings are saved in .cache/fuzz/findings, and the summary
# prints the command that repeats each one. The last line is "N passed, N failed".
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/steps.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/bazel.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/fuzz_targets.sh"

wrong_usage() {
  complain "fuzz.sh: $1"
  show_help "$0" >&2
  exit 2
}

runs=1000000 seconds='' seed='' input='' targets=()
while [ $# -gt 0 ]; do
  case $1 in
    -h | --help)
      show_help "$0"
      exit 0
      ;;
    --runs | --seconds | --seed)
      [[ ${2:-} =~ ^[0-9]+$ ]] || wrong_usage "$1 takes a number"
      printf -v "${1#--}" %s "$2"
      shift
      ;;
    --input)
      [ -f "${2:-}" ] || wrong_usage "--input takes a file"
      input=$2
      shift
      ;;
    -*) wrong_usage "unknown option '$1'" ;;
    *)
      fuzz_target_names | grep -qxF -- "$1" ||
        wrong_usage "unknown target '$1'; the targets are: $(fuzz_target_names | paste -sd ' ')"
      targets+=("$1")
      ;;
  esac
  shift
done
[ -z "$input" ] || [ ${#targets[@]} = 1 ] || wrong_usage "--input takes one target"
[ ${#targets[@]} -gt 0 ] || mapfile -t targets < <(fuzz_target_names)

need_build_tools
need_packages fuzz
say "building"
build_fuzz_targets
if [ -n "$input" ]; then
  LAMPPOST_FUZZ_TARGET=${targets[0]} "$FUZZ_DIR/fuzz" "$input"
  exit
fi
say "fuzzing: $runs inputs each${seconds:+, at most $seconds s}"
run_fuzz_targets "-runs=$runs ${seconds:+-max_total_time=$seconds} ${seed:+-seed=$seed}" "${targets[@]}"
print_summary
