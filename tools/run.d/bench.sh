#!/usr/bin/env bash
# bench: measure the nodes, beside Redis and other servers
#
# usage: ./run bench [--quick] [--json FILE] [OPTION…]      ./run bench --help lists all options
# Installs missing packages, builds, starts all servers on loopback, measures and stops them.
# docs/reference/benchmarks.md explains the results. etcd, Redis and HAProxy are measured, too, if they are installed,
# and Valkey and Kvrocks if micromamba can install them. The part bullmq needs Node.js 20 or later, with npm.
# The run of that page takes about 25 minutes, and the defaults take more than twice as long.
# The data is in TMPDIR or /var/tmp, which should be on a real disk.
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/bazel.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/registry_tools.sh"

node=//services/kv/server:lamppost-kv
bench=//tests/bench:bench
disk=//tests/support:libdisk.so

need_build_tools
say "building"
run_bazel build --config=opt "$node" "$bench" "$disk"
bin=$(bazel_bin)

# This script owns the directory, so it is removed even if the program is interrupted. The programs are copies,
# so that a simultaneous build does not change them.
work=$(mktemp -d -p "${TMPDIR:-/var/tmp}" lamppost-bench.XXXXXX)
at_exit rm -rf "$work"
cp "$bin/services/kv/server/lamppost-kv" "$bin/tests/bench/bench" "$bin/tests/support/libdisk.so" "$work"
find_valkey && ln -s "$VALKEY" "$work"
find_kvrocks && ln -s "$KVROCKS" "$work"
find_redis_node && cp tests/bench/bullmq.mjs "$work" && ln -s "${REDIS_NODE%/*}/node_modules" "$work"
say "measuring: do not use the machine for anything else"
PATH=$PATH:/usr/sbin:$work "$work/bench" --node-program "$work/lamppost-kv" --disk-library "$work/libdisk.so" \
  --work-dir "$work" "$@"
