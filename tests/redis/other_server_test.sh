#!/usr/bin/env bash
# Runs the tests that need Redis with another server than that of the system.
#
# usage: other_server_test.sh VARIABLE     the variable has the path of the server; ./run test --all sets it
set -euo pipefail
export REDIS_SERVER=${!1:-}
exec python3 -B -m unittest --verbose tests.redis.comparison_test tests.redis.import_test \
  tests.redis.hyperloglog_test tests.redis.moving_test.FindingsTest tests.redis.moving_test.ExportTest
