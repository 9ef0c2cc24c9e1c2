# Runs Bazel with little output and stops its servers at the end. Sourced after common.sh and packages.sh.
# LAMPPOST_BAZEL_STARTUP: additional startup options, such as --host_jvm_args=-Xmx2g.
# shellcheck shell=bash
source "$LAMPPOST_TOP/tools/run.d/lib/libraries.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/build_cache.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/memory.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/python.sh"

read -r -a _bazel_startup <<<"${LAMPPOST_BAZEL_STARTUP:-}"
_bazel_quiet=(--ui_event_filters=-info --show_result=0)
[ -t 2 ] || _bazel_quiet+=(--show_progress_rate_limit=30 --color=no --curses=no)

# Bazel detects the compiler only once for each output base, so every other compiler than the system's GCC gets its own.
# _output_base NAME
_output_base() {
  echo "${XDG_CACHE_HOME:-$HOME/.cache}/bazel/lamppost-$1-$(sha256sum <<<"$LAMPPOST_TOP" | cut -c 1-8)"
}

_bazel_options=()
if [ "$LAMPPOST_LIBRARIES" = current ]; then
  _bazel_startup+=("--output_base=$(_output_base current)")
  # Links such as bazel-bin would make //... search this output base, too.
  _bazel_options+=(--symlink_prefix=.cache/bazel-current/)
fi

# At the end, the script stops the Bazel server that it has started. A server that was already running stays.
_bazel_server_runs() {
  local argument=--workspace_directory=$LAMPPOST_TOP
  [ "$LAMPPOST_LIBRARIES" = debian ] || argument=${_bazel_startup[-1]}
  # grep's own argument has a different form, so that grep does not find itself.
  # shellcheck disable=SC2062
  grep -qszxF --regexp="$argument" /proc/[0-9]*/cmdline
}
_stop_bazel() { "${_bazel[@]}" "${_bazel_startup[@]}" shutdown >/dev/null 2>&1; }
_bazel_server_runs || at_exit _stop_bazel

# keep_bazel_server: leaves the server running, so that the next command starts faster.
keep_bazel_server() { _stop_bazel() { :; }; }

_test_path() { echo "--test_env=PATH=$PYTHON_BIN:${LAMPPOST_PROGRAMS:+$LAMPPOST_PROGRAMS:}/usr/local/bin:/usr/bin:/bin"; }

# Gives a plain `bazel` the same options. Otherwise it would build everything again, or run out of memory. Every version
# of Bazel must know these options, so that one that is too new gets as far as the message in MODULE.bazel.
_share_options() {
  local file=$LAMPPOST_CACHE/toolchain.bazelrc
  [ "$LAMPPOST_LIBRARIES" = debian ] || return 0
  mkdir -p "$LAMPPOST_CACHE"
  link_system_python || true # A build needs no Python.
  {
    printf 'build %q\n' "${_bazel_options[@]/#--local_cpu_resources=/--jobs=}" "$(_test_path)"
    printf '%s %q\n' build "--repo_env=CC=$GCC" query "--repo_env=CC=$GCC"
  } >"$file.$$"
  mv "$file.$$" "$file"
}

# need_build_tools: provides everything that run_bazel needs. For the current libraries, exports LAMPPOST_PREFIX.
need_build_tools() {
  local compilers
  compilers=$(compilers_that_fit)
  _need_toolchain
  _use_build_cache
  _bazel_options+=("--local_cpu_resources=$compilers")
  _share_options
}

# run_bazel COMMAND ARG…: call need_build_tools first.
run_bazel() {
  local command=$1
  shift
  case $command in
    build | test | run | aquery | info) set -- "${_bazel_quiet[@]}" "${_bazel_options[@]}" "$(_test_path)" "$@" ;;
    query) set -- --noshow_progress "$@" ;;
  esac
  if [ "$command" != shutdown ]; then
    set -- "--repo_env=CC=$GCC" "$@"
    # Bazel finds the linker and pkg-config on this PATH.
    [ "$LAMPPOST_LIBRARIES" = debian ] || set -- "--repo_env=PATH=$LAMPPOST_PREFIX/bin:/usr/bin:/bin" "$@"
  fi
  "${_bazel[@]}" "${_bazel_startup[@]}" "$command" "$@"
}

# bazel_bin [CONFIG]: prints the directory of the programs that --config=opt, or another one, has built.
# shellcheck disable=SC2120
bazel_bin() { run_bazel info "--config=${1:-opt}" bazel-bin 2>/dev/null; }

# all_targets: prints patterns for all targets, in one line. In another output base, //... would follow the links
# such as bazel-bin.
all_targets() {
  find . -name '.?*' -prune -o -path './*/*' -name BUILD.bazel -print | cut -d / -f 2 | sort -u | sed 's|.*|//&/...|' |
    paste -sd ' '
}

# run_bazel_with_clang COMMAND ARG…: for --config=clang and fuzz, which need Debian's libraries. Uses no server.
run_bazel_with_clang() {
  [ "$LAMPPOST_LIBRARIES" = debian ] ||
    die "the build with clang needs GCC $GCC_VERSION on the PATH, and the libraries of Debian or Ubuntu"
  command -v "$CLANG" >/dev/null || die "the build with clang needs $CLANG on the PATH"
  local library
  library=$(clang_option_for "$GCC")
  local _bazel_startup=("${_bazel_startup[@]}" --batch "--output_base=$(_output_base clang)")
  local _bazel_options=("${_bazel_options[@]}" --symlink_prefix=.cache/bazel-clang/
    "--repo_env=BAZEL_CXXOPTS=$library" "--linkopt=$library"
    "--action_env=LAMPPOST_CLANG=$("$CLANG" --version | head -n 1)")
  run_bazel "$@"
}
