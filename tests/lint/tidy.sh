# clang-tidy finds no bug in the new C++ files, including tests. tidy.yaml has the checks.
# shellcheck shell=bash
mapfile -d '' files < <(new_files '*.cc' '*.h')
[ ${#files[@]} -gt 0 ] || exit 0
need_command "$CLANG_TIDY"
if ! gcc=$(system_gcc); then
  echo "GCC $GCC_VERSION, whose C++ library clang-tidy reads, is not on the PATH"
  exit 77
fi
LAMPPOST_LIBRARIES=debian ./run compdb >/dev/null

# Parsing the libraries' headers takes most of the time. So the new files of a component, such as services/kv, form one
# translation unit, and its new tests form another. Names in unnamed namespaces must be unique within a unit.
# The static analyzer examines included files only if the unit's name contains "UnifiedSource".
units=$(mktemp -d)
trap 'rm -rf "$units"' EXIT
for file in "${files[@]}"; do
  unit=$(dirname "$file" | cut -d / -f 1,2 | tr / _)
  [[ $file != *_test.cc && $file != */testing/* ]] || unit+=_test
  echo "#include \"$file\"  // NOLINT(bugprone-suspicious-include)" >>"$units/UnifiedSource_$unit.cc"
done
python3 -B tests/lint/all_flags.py <compile_commands.json >"$units/compile_flags.txt"
filter=$(printf '%s\n' "${files[@]}" | sed 's/[.]/[.]/g' | paste -sd '|')
# The largest units come first, so that no processor idles at the end.
find "$units" -name '*.cc' -printf '%s %p\0' | sort -zrn | cut -z -d ' ' -f 2- |
  xargs -0 -n 1 -P "$(nproc)" "$CLANG_TIDY" --quiet --config-file=tests/lint/tidy.yaml \
    --header-filter="(^|/)($filter)\$" --extra-arg="$(clang_option_for "$gcc")" --extra-arg="-working-directory=$PWD" ||
  exit 1
