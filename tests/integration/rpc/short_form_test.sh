#!/usr/bin/env bash
# Bazel starts this script in the folder with its copy of the project.
exec python3 -B tests/integration/rpc/short_form_test.py "$@"
