#!/usr/bin/env bash
# Runs unmodified Redis clients and frameworks against two nodes. tools/run.d/lib/registry_tools.sh installs them and
# sets $REDIS_PYTHON, $REDIS_NODE, $REDIS_GO and $REDIS_JAVA. If the software of a suite is missing, it is skipped.
#
# usage: apps_test.sh SUITE LAMPPOST_KV LAMPPOST
set -euo pipefail
tests=$PWD/tests/redis/apps
export LAMPPOST_KV=$2 LAMPPOST=$3 PYTHONPATH=$PWD:$tests
# Without a cache, each worker would compile its libraries again.
export PYTHONPYCACHEPREFIX=$TEST_TMPDIR/bytecode

skip() {
  echo "SKIPPED all cases: $1"
  exit 0
}

need() { [ -n "${!1:-}" ] || skip "\$$1 is not set; ./run test --extended or --all installs the software"; }

with_nodes() { python3 "$tests/cluster.py" nodes "$@"; }

# A real Redis goes first, so that a fault of the test or of the software is not taken for one of the nodes.
with_control() {
  python3 "$tests/cluster.py" redis "$@"
  with_nodes "$@"
}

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
    with_control "$REDIS_PYTHON" -m unittest -v python_software_test
    ;;
  javascript)
    need REDIS_NODE
    copy_scripts
    with_nodes "$REDIS_NODE" --test-reporter=tap "$SCRIPTS/clients_test.mjs"
    with_control "$REDIS_NODE" --test-reporter=tap "$SCRIPTS/software_test.mjs"
    ;;
  php_ruby)
    command -v php >/dev/null && command -v sidekiq >/dev/null || skip "PHP or Sidekiq is not installed"
    with_control python3 -m unittest -v php_ruby_test
    ;;
  queue_faults)
    need REDIS_PYTHON
    need REDIS_NODE
    copy_scripts
    python3 -m unittest -v queue_faults_test
    ;;
  witness_clients | witness_clients_long)
    need REDIS_PYTHON
    need REDIS_NODE
    copy_scripts
    [ "$1" = witness_clients ] && cases=ShortTest || cases=LongTest
    python3 -m unittest -v "witness_clients_test.$cases"
    ;;
  streams)
    need REDIS_PYTHON
    command -v php >/dev/null || skip "PHP is not installed"
    with_control python3 -m unittest -v streams_test.PlainTest
    python3 -m unittest -v streams_test.WitnessTest
    ;;
  sentinel_clients)
    for tool in REDIS_PYTHON REDIS_NODE REDIS_GO REDIS_JAVA; do need "$tool"; done
    command -v php >/dev/null || skip "PHP is not installed"
    copy_scripts
    export CLASSPATH="$SCRIPTS:${REDIS_JAVA%/*}/*"
    "${REDIS_JAVA}c" -d "$SCRIPTS" "$tests/Sentinel.java"
    python3 -m unittest -v sentinel_clients_test
    ;;
  backlog)
    need REDIS_PYTHON
    need REDIS_NODE
    command -v php >/dev/null || skip "PHP is not installed"
    copy_scripts
    "$REDIS_PYTHON" -m unittest -v -k "${TESTBRIDGE_TEST_ONLY:-test}" backlog_test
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
    echo "there is no suite $1: BUILD.bazel lists them" >&2
    exit 2
    ;;
esac
