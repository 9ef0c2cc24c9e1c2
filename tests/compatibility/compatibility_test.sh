#!/usr/bin/env bash
# Without $GRPC_PYTHON, a Python that has grpcio, the tests of messages are skipped.
set -euo pipefail
exec "${GRPC_PYTHON:-python3}" -B -m unittest --verbose tests.compatibility.compatibility_test
