#!/usr/bin/env bash
# usage: run_test.sh MODULE
# Bazel starts this script in the folder with its copy of the project.
exec python3 -B -m unittest --verbose "tests.files.$1"
