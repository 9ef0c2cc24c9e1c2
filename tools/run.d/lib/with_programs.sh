#!/usr/bin/env bash
# For Bazel's option --run_under: runs a test with the programs in DIRECTORY in place of those that Bazel has built.
#
# usage: with_programs.sh DIRECTORY TEST ARG…
set -euo pipefail
directory=$1
shift
# The test's files are symbolic links. They are copied, because Bazel reuses those of a test without a sandbox.
cp -a . "$TEST_TMPDIR/runfiles"
cd "$TEST_TMPDIR/runfiles"
for program in clients/cli/lamppost services/kv/server/lamppost-kv services/rpc/server/lamppost-rpc; do
  [ ! -e "$program" ] || ln -sf "$directory/${program##*/}" "$program"
done
exec "$@"
