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

# Parsing takes most of the time, so a header is checked with its source file, if that is new, too.
units=()
for file in "${files[@]}"; do
  [[ $file == *.h && " ${files[*]} " == *" ${file%.h}.cc "* ]] || units+=("$file")
done
headers=$(printf '%s\n' "${files[@]}" | sed 's/[.]/[.]/g' | paste -sd '|')
printf '%s\0' "${units[@]}" |
  xargs -0 -n 1 -P "$(nproc)" "$CLANG_TIDY" --quiet -p . --config-file=tests/lint/tidy.yaml \
    --header-filter="(^|/)($headers)\$" --extra-arg="$(clang_option_for "$gcc")" || exit 1
