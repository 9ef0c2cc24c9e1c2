# ruff finds no bug in the new Python files, including tests.
# shellcheck shell=bash
need_tool ruff
new_files '*.py' '*.pyi' | xargs -0 -r "$RUFF" check --no-cache --config tests/lint/ruff.toml || exit 1
