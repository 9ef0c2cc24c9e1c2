# buildifier has formatted all BUILD, WORKSPACE and .bzl files, and reports none of the warnings below.
# shellcheck shell=bash
need_tool buildifier
warnings=$(printf '%s,' load unused-variable uninitialized duplicated-name \
  integer-division positional-args unreachable return-value no-effect dict-concatenation \
  constant-glob module-docstring function-docstring-args)
mapfile -d '' files < <(project_files '*BUILD.bazel' '*BUILD' WORKSPACE MODULE.bazel '*.bzl')
[ "$LINT_MODE" = check ] || "$BUILDIFIER" -mode=fix "${files[@]}"
"$BUILDIFIER" -mode=check -lint=warn -warnings="${warnings%,}" "${files[@]}"
