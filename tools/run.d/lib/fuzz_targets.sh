# Builds the fuzz targets and runs them. Sourced after bazel.sh and steps.sh; needs the packages of the groups
# build and fuzz.
# shellcheck shell=bash

# The corpus, the logs and the findings of all runs. Each run starts with the corpus of the previous one.
FUZZ_DIR=$LAMPPOST_CACHE/fuzz

# As in .bazelrc.
export ASAN_OPTIONS=allow_user_poisoning=0

# Prints the names of all targets, one per line.
fuzz_target_names() {
  local file
  for file in "$LAMPPOST_TOP"/tests/fuzz/*_fuzz.cc; do
    file=${file##*/}
    echo "${file%_fuzz.cc}"
  done
}

# Builds the program that contains all targets. Copies it, so that a later build does not change it.
build_fuzz_targets() {
  local bin
  run_bazel_with_clang build --config=fuzz //tests/fuzz:fuzz || return
  bin=$(run_bazel_with_clang info --config=fuzz bazel-bin 2>/dev/null) || return
  mkdir -p "$FUZZ_DIR/findings"
  cp -f "$bin/tests/fuzz/fuzz" "$FUZZ_DIR/fuzz"
}

# _fuzz_one NAME ARG…: replaces the shell with the target. Uses its two corpora, and writes a log.
_fuzz_one() {
  local name=$1
  shift
  mkdir -p "$FUZZ_DIR/corpus/$name"
  export LAMPPOST_FUZZ_TARGET=$name
  exec "$FUZZ_DIR/fuzz" -print_final_stats=1 -max_len=4096 -timeout=20 -rss_limit_mb=4096 "$@" \
    -artifact_prefix="$FUZZ_DIR/findings/$name-" \
    "$FUZZ_DIR/corpus/$name" "$LAMPPOST_TOP/tests/fuzz/corpus/$name" >"$FUZZ_DIR/$name.log" 2>&1
}

# _fuzz_report NAME STATUS SECONDS: prints one line about the run and records its outcome, for a finding with the
# command that repeats it.
_fuzz_report() {
  local name=$1 status=$2 seconds=$3 log=$FUZZ_DIR/$1.log runs edges finding
  runs=$(sed -n 's/^stat::number_of_executed_units: *//p' "$log")
  edges=$(sed -n 's/.* cov: \([0-9]*\) .*/\1/p' "$log" | tail -n 1)
  printf '%-16s %9s inputs %6s edges %5s s %8s/s   %s\n' "$name" "${runs:-?}" "${edges:-?}" "$seconds" \
    "$((${runs:-0} / (seconds > 0 ? seconds : 1)))" "$([ "$status" = 0 ] && echo passed || echo FAILED)"
  if [ "$status" = 0 ]; then
    note_outcome passed "fuzz $name"
    return
  fi
  grep -v '^#' "$log" | tail -n 40 >&2
  finding=$(sed -n 's/.*Test unit written to //p' "$log" | tail -n 1)
  [ -z "$finding" ] || finding="repeat with ./run fuzz --input ${finding#"$LAMPPOST_TOP/"} $name"
  note_outcome failed "fuzz $name" "${finding:-exit status $status; see $log}"
}

_fuzzers=()
_end_fuzzers() { [ ${#_fuzzers[@]} = 0 ] || kill "${_fuzzers[@]}" 2>/dev/null; }

# run_fuzz_targets "ARG…" NAME…: runs the targets with these libFuzzer arguments, one per processor at a time.
run_fuzz_targets() {
  local -a arguments
  local name running=0
  read -r -a arguments <<<"$1"
  shift
  at_exit _end_fuzzers
  for name in "$@"; do
    if [ "$running" -ge "$(nproc)" ]; then
      wait -n || true
      running=$((running - 1))
    fi
    (
      start=$SECONDS status=0
      _fuzz_one "$name" "${arguments[@]}" &
      trap 'kill $!; exit 143' TERM
      wait $! || status=$?
      _fuzz_report "$name" "$status" "$((SECONDS - start))"
    ) &
    _fuzzers+=($!)
    running=$((running + 1))
  done
  wait
  _fuzzers=()
}
