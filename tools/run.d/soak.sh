#!/usr/bin/env bash
# soak: run deterministic simulations of clusters, pairs or function servers with faults, one for each seed
#
# usage: ./run soak [--seeds N] [--minutes M] [--first SEED] [--jobs J] [--shape cluster|pair|witness]
#        ./run soak --replay SEED|FILE [--brief]      run one seed and print all events
#                   [--draw FILE [--from-ms N] [--until-ms N]]   and draw it: .svg .html .shiviz .jsonl .playground
#        ./run soak --shrink SEED|FILE [--out FILE]   make a failed run as small as possible
#        ./run soak --functions [OPTION…]             function servers instead of nodes
#        ./run soak --sanitize [--functions] …        with AddressSanitizer and UBSan in the I/O-free code
#        ./run soak [--functions] --help              list all options
# Installs missing packages, builds, and runs 1,000 seeds on all CPU cores. docs/internals/testing.md describes the
# faults and the checks. The summary shows how often each fault and each check occurred. Exit status 0: no check failed.
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/bazel.sh"

case ${1:-} in
  -h)
    show_help "$0"
    exit 0
    ;;
esac
config=opt
if [ "${1:-}" = --sanitize ]; then
  config=asan
  shift
fi
simulator=tests/sim
options=("$@")
if [ "${1:-}" = --functions ]; then
  simulator=tests/rpc_sim
  options=(--jobs "$(nproc)" "${@:2}")
fi
need_build_tools
say "building"
run_bazel build --config="$config" "//$simulator:sim" >&2
bin=$(bazel_bin "$config")
# Runs a copy, so that a simultaneous build does not change it.
work=$(mktemp -d)
at_exit rm -rf "$work"
cp "$bin/$simulator/sim" "$work"
say "simulating"
"$work/sim" "${options[@]}"
