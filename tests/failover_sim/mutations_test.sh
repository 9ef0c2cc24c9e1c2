#!/usr/bin/env bash
# Checks that the simulator detects each deliberate bug of the fail-over. main.cc lists the checks that must find it.
#
# usage: mutations_test.sh SIM_MUTATED
set -euo pipefail
exec "$1" --mutations --jobs 2
