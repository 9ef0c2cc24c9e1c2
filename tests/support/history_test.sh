#!/usr/bin/env bash
# usage: history_test.sh MODULE LAMPPOST_KV LAMPPOST
# Like run_test.sh, but with $GRPC_PYTHON, a Python that has grpcio, and with the library of clients/python.
set -euo pipefail
if [ -z "${GRPC_PYTHON:-}" ]; then
  echo 'SKIPPED all cases: $GRPC_PYTHON is not set; ./run test --extended installs grpcio'
  exit 0
fi
export LAMPPOST_KV=$2 LAMPPOST=$3 PYTHONPATH=$PWD/clients/python
exec "$GRPC_PYTHON" -B -m unittest --verbose -k "${TESTBRIDGE_TEST_ONLY:-test}" "$1"
