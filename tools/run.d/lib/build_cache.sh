# The build cache, which all checkouts of a user share. Sourced by bazel.sh.
#
# LAMPPOST_BUILD_CACHE  the directory that takes the cache, or "off". The default is ~/.cache/lamppost.
# shellcheck shell=bash

_build_cache_bytes_max=$((6 << 30))

# Prints the versions of the compiler and the libraries.
_toolchain_versions() {
  local packages
  if [ "$LAMPPOST_LIBRARIES" = current ]; then
    printf '%s\n' "$LAMPPOST_PREFIX"/conda-meta/*.json
    return 0
  fi
  mapfile -t packages < <(_packages_of libraries | cut -d ' ' -f 1 | grep -vx ca-certificates)
  "$GCC" --version
  # dpkg-query fails if a pattern matches nothing. It also lists packages that are not installed, without a version.
  { dpkg-query --show "${packages[@]}" binutils libc6-dev 'libstdc++-*-dev' 'libboost1*-dev' 2>/dev/null || true; } |
    awk 'NF > 1'
}

# Bazel does not notice a new compiler or library. So their versions become an input of every action.
_depend_on_toolchain() {
  _bazel_options+=("--action_env=LAMPPOST_TOOLCHAIN=$(LC_ALL=C _toolchain_versions | sha256sum | cut -c 1-16)")
}

# Adds the options for the cache to run_bazel. REQUIRES: the compiler and the libraries are installed.
_use_build_cache() {
  local cache=${LAMPPOST_BUILD_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/lamppost}/build-cache
  _depend_on_toolchain
  if [ "${LAMPPOST_BUILD_CACHE:-}" = off ]; then
    _bazel_options+=(--disk_cache=)
    return 0
  fi
  mkdir -p "$cache"
  # Bazel 4 neither removes entries nor records their use. The folders stay, because another build may write to them.
  if (($(du --summarize --bytes "$cache" 2>/dev/null | cut -f 1) > _build_cache_bytes_max)); then
    say "emptying $cache, which has grown beyond $((_build_cache_bytes_max >> 30)) GiB"
    find "$cache" -ignore_readdir_race -type f -delete
  fi
  _bazel_options+=("--disk_cache=$cache")
}
