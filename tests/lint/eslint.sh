# ESLint finds no bug in the new JavaScript files, including tests.
# shellcheck shell=bash
need_tool eslint
# The configuration imports packages that are installed beside ESLint.
new_files '*.js' '*.mjs' '*.cjs' |
  NODE_PATH=${ESLINT%/.bin/*} xargs -0 -r "$ESLINT" --max-warnings=0 --config tests/lint/eslint.config.cjs || exit 1
