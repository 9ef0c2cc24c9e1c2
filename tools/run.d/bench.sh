#!/usr/bin/env bash
# bench: measure the throughput and latency of both servers, and compare them with Redis, etcd and others
#
# usage: ./run bench [--quick] [--json FILE] [OPTION…]      ./run bench --help lists all options
# Installs missing packages, builds, starts all servers on loopback, measures and stops them.
# docs/reference/benchmarks.md explains the results. Redis and HAProxy are measured, too, if they are installed, and
# Valkey and Kvrocks if micromamba can install them. The first run builds etcd from its Go module, which takes about
# 3 minutes. The bullmq benchmark needs Node.js 26 or later, with npm.
# The run shown on that page takes about 30 minutes; a run with the default options takes more than twice as long.
# The data is in TMPDIR or /var/tmp, which should be on a real disk.
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/bazel.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/registry_tools.sh"

node=//services/kv/server:lamppost-kv
rpc=//services/rpc/server:lamppost-rpc
bench=//tests/bench:bench
disk=//tests/support:libdisk.so

need_build_tools
need_python
say "building"
run_bazel build --config=opt "$node" "$rpc" "$bench" "$disk"
bin=$(bazel_bin)

# This script owns the directory, so it is removed even if the program is interrupted. The programs are copies,
# so that a simultaneous build does not change them.
work=$(mktemp -d -p "${TMPDIR:-/var/tmp}" lamppost-bench.XXXXXX)
at_exit rm -rf "$work"
cp "$bin"/{services/kv/server/lamppost-kv,services/rpc/server/lamppost-rpc,tests/bench/bench,tests/support/libdisk.so} "$work"
find_current_etcd || complain "cannot compare with etcd: $WHY_NO_CURRENT_ETCD"
find_valkey && ln -s "$VALKEY" "$work"
find_kvrocks && ln -s "$KVROCKS" "$work"
find_redis_node && cp tests/bench/bullmq.mjs "$work" && ln -s "${REDIS_NODE%/*}/node_modules" "$work"
say "measuring: do not use the machine for anything else"
PATH=$PATH:/usr/sbin:$work "$work/bench" --node-program "$work/lamppost-kv" --rpc-program "$work/lamppost-rpc" \
  --etcd-program "$CURRENT_ETCD" --disk-library "$work/libdisk.so" --work-dir "$work" "$@"
