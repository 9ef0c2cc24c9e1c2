# Tests that another Bazel workspace can depend on this one. Sourced after bazel.sh.
# shellcheck shell=bash

# The libraries that only the servers, the command line client and the tests need.
_not_for_clients='rocksdb|lua|hiredis|tcmalloc|prometheus|gtest|gmock|boost|CLI'

# _write_pkg_config FILE REAL: writes a pkg-config that knows all libraries except for those above.
_write_pkg_config() {
  cat >"$1" <<END
#!/usr/bin/env bash
libraries='$_not_for_clients'
! [[ \$* =~ \$libraries ]] && exec '$2' "\$@"
END
  chmod +x "$1"
}

# Runs the section "C++" of docs/reference/clients.md. The options below only select the compiler and the cache, and
# hide the libraries. REQUIRES: the programs are built, and the caller is a subshell.
cpp_example() {
  local bin work options path=$PATH
  bin=$(bazel_bin)
  work=$(mktemp -d)
  # shellcheck disable=SC2064 # The variable is local.
  trap "chmod -R u+w '$work'; rm -rf '$work'" EXIT
  mkdir "$work/bin" "$work/again"
  ln -s "$LAMPPOST_TOP" "$work/lamppost"
  # shellcheck disable=SC2154 # bazel.sh sets the variables.
  options=("${_bazel_quiet[@]}" "${_bazel_options[@]}" --symlink_prefix=bazel- "--repo_env=CC=$GCC")
  if [ "$LAMPPOST_LIBRARIES" = current ]; then # As third_party/README.md says.
    path=$LAMPPOST_PREFIX/bin:$path
    options+=(--copt=-DNDEBUG)
  fi
  _write_pkg_config "$work/bin/pkg-config" "$(PATH=$path command -v pkg-config)"
  options+=("--repo_env=PATH=$work/bin:$path")
  # shellcheck disable=SC2154 # bazel.sh sets _bazel.
  cat >"$work/bin/bazel" <<END
#!/usr/bin/env bash
[ "\$PWD" = '$work/again' ] || cp WORKSPACE .bazelrc '$work/again'
exec env $(printf '%q ' "PATH=$path" "${_bazel[@]}") \\
  --batch --output_base='$work/output' "\$@" ${options[*]@Q}
END
  chmod +x "$work/bin/bazel"
  TEST_TMPDIR=$work PATH=$work/bin:$PATH tests/docs/docs_test.sh --check-output "$bin/services/kv/server/lamppost-kv" \
    "$bin/services/rpc/server/lamppost-rpc" "$bin/clients/cli/lamppost" tools/run.d 'docs/reference/clients.md#C++'

  cd "$work/again" || return
  # The headers of the hidden libraries are still installed. GCC lists each header that it has read.
  find "$work/output/execroot" -name '*.d' -exec cat {} + >headers
  grep -q clients/cpp/client.h headers || die "the list of the example's headers is incomplete"
  ! grep -E "/($_not_for_clients)[^/ ]*/|/lua[^/ ]*\.h" headers || die "the C++ client includes the headers above"
  "$work/bin/bazel" build @lamppost//proto/lamppost/{clock/v1:clock,kv/v1:kv,rpc/v1:rpc}_proto
  ! "$work/bin/bazel" build --nobuild --keep_going @lamppost//services/kv/server:lamppost-kv 2>log ||
    die "the node builds, so its libraries were not hidden"
  grep -o 'does not find the library rocksdb' log
  grep -o 'include no Lua' log
}
