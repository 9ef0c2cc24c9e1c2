# Finds the compilers for Debian's libraries. Sourced after common.sh.
# shellcheck shell=bash

GCC_VERSION=16
# As in .bazelrc and third_party/packages.txt. Only other scripts read these variables.
# shellcheck disable=SC2034
CLANG=clang-22 CLANG_TIDY=clang-tidy-22

# Prints the path of a GCC that is recent enough and compiles C++, or fails. The compiler of an active conda environment
# does not count, because it has a root directory of its own, without Debian's libraries.
system_gcc() {
  local command version
  for command in gcc "gcc-$GCC_VERSION"; do
    version=$("$command" -xc++ -E -P - <<<__GNUC__ 2>/dev/null) || continue
    ((version >= GCC_VERSION)) && [[ $("$command" -print-sysroot) =~ ^/?$ ]] && command -v "$command" && return 0
  done
  return 1
}

# clang_option_for GCC: prints the option with which clang uses the C++ library of that compiler.
clang_option_for() { echo "--gcc-install-dir=$(realpath "$(dirname "$("$1" -print-libgcc-file-name)")")"; }
