#!/usr/bin/env bash
# Bazel starts this script in the folder with its copy of the project.
exec python3 -B -m unittest --verbose tests.integration.rpc.full_store_test
