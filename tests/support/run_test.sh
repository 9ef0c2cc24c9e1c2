#!/usr/bin/env bash
# usage: run_test.sh MODULE LAMPPOST_KV LAMPPOST
# Bazel starts this script in the folder with its copy of the project. Its option --test_filter selects tests by name.
set -euo pipefail
export LAMPPOST_KV=$2 LAMPPOST=$3
exec python3 -B -m unittest --verbose -k "${TESTBRIDGE_TEST_ONLY:-test}" "$1"
