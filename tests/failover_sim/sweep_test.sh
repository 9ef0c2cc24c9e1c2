#!/usr/bin/env bash
# Runs the first 600 seeds. Also checks that the same seeds give the same events in two processes.
#
# usage: sweep_test.sh SIM
set -euo pipefail
"$1" --seeds 600 --jobs 2
diff <("$1" --seeds 20 | tail -n 1) <("$1" --seeds 20 | tail -n 1)
