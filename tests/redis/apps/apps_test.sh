#!/usr/bin/env bash
# Runs unmodified Redis clients and frameworks against two nodes. tools/run.d/lib/registry_tools.sh installs them and
# sets $REDIS_PYTHON, $REDIS_NODE and $REDIS_GO. If the software of a suite is missing, the suite is skipped.
#
# usage: apps_test.sh cli|python|javascript|cable|go LAMPPOST_KV LAMPPOST
set -euo pipefail
tests=$PWD/tests/redis/apps
export LAMPPOST_KV=$2 LAMPPOST=$3 PYTHONPATH=$PWD:$tests PYTHONDONTWRITEBYTECODE=1

skip() {
  echo "SKIPPED all cases: $1"
  exit 0
}

need() { [ -n "${!1:-}" ] || skip "\$$1 is not set; ./run test --extended or --all installs the software"; }

with_nodes() { python3 "$tests/cluster.py" "$@"; }

# Node.js imports packages only from a folder node_modules beside or above the real path of a script.
copy_scripts() {
  export SCRIPTS=$TEST_TMPDIR/scripts
  mkdir "$SCRIPTS"
  cp "$tests"/*.mjs "$SCRIPTS"
  ln -s "${REDIS_NODE%/*}/node_modules" "$SCRIPTS"
}

case $1 in
  cli)
    command -v redis-cli >/dev/null || skip "redis-cli is not installed"
    with_nodes python3 -m unittest -v redis_cli_test
    ;;
  python)
    need REDIS_PYTHON
    with_nodes "$REDIS_PYTHON" -m unittest -v redis_py_test django_test flask_test
    ;;
  javascript)
    need REDIS_NODE
    copy_scripts
    with_nodes "$REDIS_NODE" --test-reporter=tap "$SCRIPTS/clients_test.mjs"
    ;;
  cable)
    need REDIS_NODE
    copy_scripts
    python3 -m unittest -v cable_test
    ;;
  go)
    need REDIS_GO
    with_nodes "$REDIS_GO" -test.v
    ;;
  *)
    echo "there is no suite $1: use cli, python, javascript, cable or go" >&2
    exit 2
    ;;
esac
