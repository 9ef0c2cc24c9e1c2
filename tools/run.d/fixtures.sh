#!/usr/bin/env bash
# fixtures: record the data and messages of a release, which later versions must read
#
# usage: ./run fixtures
# Builds the package (or uses $PACKAGE, a Debian package or a tar archive), and runs its programs on the ports 7901 to
# 7909. Writes the stores, backups and messages of a cluster and a pair, and their expected contents, into
# tests/compatibility/VERSION. Replaces those of candidates (1.2.0-rc.1), but never those of a release. The protos of
# this checkout become the baseline of buf breaking, tests/compatibility/protos.binpb. Commit both before you tag.
# Also records the stable options, exit codes, JSON fields, reasons and metrics in tests/compatibility/interface.txt.
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/registry_tools.sh"
no_options "$0" "$@"

need_packages fixtures
need_python
find_buf || die "cannot record the protos without buf: $WHY_NO_BUF"
find_grpc_python || die "cannot record Sync messages without grpcio: $WHY_NO_GRPC_PYTHON"
find_redis_server || die "cannot record the JSON of import and export without redis-server: $WHY_NO_REDIS_SERVER"
package=${PACKAGE:-$(./run package | sed -n '/\.tar\.gz$/p')}
folder=$("$GRPC_PYTHON" -B -m tests.compatibility.record "$package")
python3 -B -m tests.compatibility.interface "$package"
"$BUF" build --exclude-source-info --output tests/compatibility/protos.binpb
echo "$folder"
