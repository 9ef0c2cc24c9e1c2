#!/usr/bin/env bash
# usage: compatibility_test.sh LAMPPOST LAMPPOST_KV LAMPPOST_RPC
# Without $GRPC_PYTHON, a Python that has grpcio, the test of Sync messages is skipped.
set -euo pipefail
export LAMPPOST_PROGRAMS=$1:$2:$3
exec "${GRPC_PYTHON:-python3}" -B -m unittest --verbose tests.compatibility.compatibility_test
