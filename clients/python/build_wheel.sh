#!/usr/bin/env bash
# Builds the wheel of the Python client without a network, and prints its path. Run it from the project's root.
#
# usage: clients/python/build_wheel.sh PYTHON DIRECTORY
# PYTHON has the setuptools that pyproject.toml requires. The result depends neither on the time nor on the umask.
set -euo pipefail
umask 022
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cp -rL --no-preserve=mode clients/python/{VERSION,pyproject.toml,lamppost} "$work"
SOURCE_DATE_EPOCH=1700000000 "$1" -m pip wheel --quiet --disable-pip-version-check --no-cache-dir --no-index --no-deps \
  --no-build-isolation --check-build-dependencies --wheel-dir "$work/dist" "$work" >&2
install -D -m 644 -t "$2" "$work"/dist/*.whl
echo "$2/$(ls "$work/dist")"
