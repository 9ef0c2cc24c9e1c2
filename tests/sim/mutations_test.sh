#!/usr/bin/env bash
# Checks that the simulator detects each deliberate bug. mutation_table.cc lists the checks that must find it.
# Also checks that an unknown bug or a missing plan is an error.
#
# usage: mutations_test.sh SIM_MUTATED
set -euo pipefail
for wrong in "--mutation typo" "--mutation full-sync-halfway --plans no/such/folder"; do
  read -ra options <<<"$wrong"
  if output=$("$1" --mutations "${options[@]}" 2>&1) ||
    [[ $output != *"does not contain the mutation"* && $output != *"cannot open the plan file"* ]]; then
    echo "FAILED: sim --mutations $wrong: expected an error message, got: $output"
    exit 1
  fi
done
exec "$1" --mutations
