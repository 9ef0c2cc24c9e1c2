# Selects and installs the libraries, the compiler and Bazel; see third_party/README.md. Sourced after packages.sh.
#
# LAMPPOST_LIBRARIES  debian or current. If it is not set: debian, unless GCC 16 is missing, or Debian's packages are
#                     missing and cannot be installed.
# LAMPPOST_PREFIX     for the current libraries: an environment that you have created from environment.yml. If it is
#                     not set, need_build_tools creates one in .cache/.
# shellcheck shell=bash
source "$LAMPPOST_TOP/tools/run.d/lib/conda.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/compilers.sh"

_conda_bazel=bazel=6.6.0
_conda_programs=(redis-server=8.8 curl procps-ng)

# The command that starts Bazel, which _need_toolchain may change. A `bazel` on the PATH may be too new to read a
# WORKSPACE, so this is the program of Debian's package.
_bazel=(/usr/bin/bazel-4)

# The path of the compiler. For the current libraries, _need_toolchain sets it.
GCC=$(system_gcc) || true

if [ -z "${LAMPPOST_LIBRARIES:-}" ]; then
  LAMPPOST_LIBRARIES=current
  if [ -n "$GCC" ] && { can_install_packages || has_packages libraries; }; then LAMPPOST_LIBRARIES=debian; fi
fi
case $LAMPPOST_LIBRARIES in
  debian | current) export LAMPPOST_LIBRARIES ;;
  *) die "LAMPPOST_LIBRARIES is '$LAMPPOST_LIBRARIES'; set it to debian or current" ;;
esac

_need_libraries() {
  local file
  file=$(mktemp --suffix=.yml)
  at_exit rm -f "$file"
  write_environment_file "$file"
  need_environment "$LAMPPOST_PREFIX" "GCC $GCC_VERSION and the current libraries" env create --file "$file"
}

# Takes Debian's Bazel or conda's.
_need_bazel() {
  ! can_install_packages || need_packages bazel
  [ ! -x "${_bazel[0]}" ] || return 0
  # An environment of its own, because Bazel needs other versions of gRPC and Abseil. It holds Bazel's caches,
  # which must be outside of the project.
  local directory=${XDG_CACHE_HOME:-$HOME/.cache}/lamppost/${_conda_bazel/=/-}
  need_conda_packages "$directory" Bazel "$_conda_bazel"
  # conda's script bin/bazel runs the same command, but splits each argument at its spaces.
  _bazel=(env "JAVA_HOME=$directory/lib/jvm" "$directory/bin/bazel-real" "--output_user_root=$directory/share/bazel")
}

# Installs the libraries, the compiler and Bazel.
_need_toolchain() {
  if [ "$LAMPPOST_LIBRARIES" = debian ]; then
    [ -n "$GCC" ] || die "Debian's libraries need GCC $GCC_VERSION, but neither gcc nor gcc-$GCC_VERSION on the PATH is that compiler.
Install it, or unset LAMPPOST_LIBRARIES to take the compiler and the libraries from conda-forge."
    need_packages libraries
    _need_bazel
    return 0
  fi
  [[ $LAMPPOST_TOP != *[[:space:]]* ]] ||
    die "conda's programs do not work in '$LAMPPOST_TOP', because the path has a space. Move the checkout."
  if [ -z "${LAMPPOST_PREFIX:-}" ]; then
    # Bazel does not notice changed libraries, but it notices a compiler in another directory.
    LAMPPOST_PREFIX=$LAMPPOST_CACHE/conda/libraries-$(sed 's/ *#.*//; /^$/d' environment.yml | sha256sum | cut -c 1-8)
    _need_libraries
  fi
  [ -x "$LAMPPOST_PREFIX/bin/g++" ] ||
    die "LAMPPOST_PREFIX is $LAMPPOST_PREFIX, which has no compiler. Unset it, or create it from environment.yml."
  LAMPPOST_PREFIX=$(realpath "$LAMPPOST_PREFIX")
  export LAMPPOST_PREFIX
  GCC=$LAMPPOST_PREFIX/bin/gcc
  _need_bazel
}

# need_programs GROUP…: installs the packages of the groups. Where conda-forge replaces Debian, it installs the programs
# that the demo and the short tests call. Then LAMPPOST_PROGRAMS is their folder, which is first on the PATH.
need_programs() {
  if can_install_packages || [ "$LAMPPOST_LIBRARIES" = debian ]; then
    need_packages "$@"
    return 0
  fi
  local directory
  directory=$LAMPPOST_CACHE/conda/programs-$(sha256sum <<<"${_conda_programs[*]}" | cut -c 1-8)
  need_conda_packages "$directory" "Redis, curl and ps" "${_conda_programs[@]}"
  export LAMPPOST_PROGRAMS=$directory/bin PATH=$directory/bin:$PATH
}
