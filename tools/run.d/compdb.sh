#!/usr/bin/env bash
# compdb: write compile_commands.json for editors
#
# usage: ./run compdb
# Installs missing packages, generates headers such as those of the .proto files, and lists the command that compiles each source
# file. Editors with clangd read this list. Run it again after you add a file or change a .proto file.
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/bazel.sh"
no_options "$0" "$@"

need_build_tools
need_python
targets="set($(all_targets))"
mapfile -t generators < <(run_bazel query "attr(outs, '\.h[],]', $targets) except //third_party/precompiled/...")
say "generating headers"
run_bazel build --config=opt --config=separate "${generators[@]}"
root=$(run_bazel info --config=opt execution_root 2>/dev/null)
run_bazel aquery --config=opt --config=separate --output=jsonproto --noinclude_artifacts --build_manual_tests \
  "mnemonic(CppCompile, $targets)" | python3 tools/run.d/lib/compile_commands.py "$root" compile_commands.json
echo compile_commands.json
