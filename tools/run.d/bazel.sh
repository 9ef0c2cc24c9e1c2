#!/usr/bin/env bash
# bazel: run Bazel with the compiler and the libraries of ./run, as in ./run bazel test //...
#
# usage: ./run bazel COMMAND [ARG…]
# Installs what is missing, and passes all arguments to Bazel. Paths are relative to the project's root directory.
# Use it if the compiler and the libraries come from conda-forge, or if the `bazel` on your PATH is version 7 or later.
# With GCC 16 and Debian's packages, Debian's `bazel` does the same.
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/registry_tools.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/bazel.sh"

case ${1:-} in
  '' | -*) no_options "$0" "${1:--h}" ;;
esac

need_build_tools
if [ "$1" = test ]; then
  need_programs demo test
  need_python
  find_grpcurl || die "cannot run the tests without grpcurl: $WHY_NO_GRPCURL"
fi
keep_bazel_server
note_step "bazel $1"
run_bazel "$@"
