# clang-format has formatted all C++ files that have changed since the list of exempt files was added. The others keep
# the layout of an older clang-format, which differs in a few lines.
# shellcheck shell=bash
need_tool clang_format
first=$(project_git log --format=%H --diff-filter=A -- "$EXEMPT_LIST" | tail -n 1)
mapfile -d '' files < <(
  project_git diff -z --name-only --diff-filter=d "${first:-HEAD}" -- '*.cc' '*.h' | grep -zxFf "$EXEMPT_LIST" || true
  new_files '*.cc' '*.h'
)
[ ${#files[@]} -gt 0 ] || exit 0
[ "$LINT_MODE" = check ] || "$CLANG_FORMAT" -i "${files[@]}"
if ! found=$("$CLANG_FORMAT" --dry-run -Werror --ferror-limit=3 "${files[@]}" 2>&1); then
  head -n 60 <<<"$found"
  echo "./run lint --fix formats these files:"
  sed -nE 's/^([^: ]+):[0-9]+:[0-9]+: error:.*/  \1/p' <<<"$found" | sort -u
  exit 1
fi
