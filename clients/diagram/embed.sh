#!/usr/bin/env bash
# Prints a C++ header that holds files as text: a constant for each, and the table kEmbeddedFiles by file name.
#
# usage: embed.sh NAMESPACE FILE…      The constant for viewer.css is kViewerCss.
set -euo pipefail
namespace=$1
shift
printf '#pragma once\n\n#include <utility>\n\nnamespace %s {\n' "$namespace"
table=''
for file; do
  name=${file##*/}
  stem=${name%.*} ending=${name##*.}
  constant=k${stem^}${ending^}
  printf '\ninline constexpr char %s[] = R"asset(' "$constant"
  cat "$file"
  printf ')asset";\n'
  table+="{\"$name\", $constant},"
done
printf '\ninline constexpr std::pair<const char*, const char*> kEmbeddedFiles[] = {%s};\n' "$table"
printf '\n}  // namespace %s\n' "$namespace"
