#!/usr/bin/env bash
# Tests the wheel with $GRPC_PYTHON, a Python with grpcio and setuptools. The tests mostly wait, so they run together.
#
# usage: client_test.sh TEST…
# TEST is the name of a module in this folder.
set -euo pipefail
if [ -z "${GRPC_PYTHON:-}" ]; then
  echo 'SKIPPED all cases: $GRPC_PYTHON is not set; ./run test --extended installs grpcio'
  exit 0
fi
wheel=$(clients/python/build_wheel.sh "$GRPC_PYTHON" "$TEST_TMPDIR")
"$GRPC_PYTHON" -m zipfile -e "$wheel" "$TEST_TMPDIR/package"
export PYTHONPATH=$TEST_TMPDIR/package:$PWD PYTHONDONTWRITEBYTECODE=1

own_mounts=(unshare --map-root-user --mount env HAS_OWN_MOUNTS=1)
"${own_mounts[@]}" true 2>/dev/null || own_mounts=()

pids=()
# start COMMAND…: prints the output at the end, so that the outputs of the commands do not mix.
start() {
  ("${own_mounts[@]}" "$@" >"$TEST_TMPDIR/${#pids[@]}.log" 2>&1) &
  pids+=($!)
}
for test in "$@"; do start "$GRPC_PYTHON" "clients/python/tests/$test.py" -v; done
failed=()
for i in "${!pids[@]}"; do
  if wait "${pids[i]}"; then cat "$TEST_TMPDIR/$i.log"; else failed+=("$TEST_TMPDIR/$i.log"); fi
done
# Failures come last, because the summary of the tests shows only the end of a log.
[ "${#failed[@]}" = 0 ] || { cat "${failed[@]}" && exit 1; }
