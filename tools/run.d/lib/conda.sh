# Creates environments from conda-forge for the tools that a verb cannot do without. Sourced after common.sh.
# shellcheck shell=bash

# need_environment DIRECTORY WHAT ARG…: creates an environment from a file or from packages, unless it exists.
need_environment() {
  local directory=$1 what=$2 conda log
  shift 2
  [ ! -e "$directory/installed" ] || return 0
  # In an interactive shell, these programs are often functions, and the variables name their files.
  conda=$(command -v micromamba mamba conda "${MAMBA_EXE:-}" "${CONDA_EXE:-}" | head -n 1 || true)
  [ -n "$conda" ] || die "needs micromamba, mamba or conda, to install $what from conda-forge.
Install micromamba, which needs no root: https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html"
  say "installing $what from conda-forge into ${directory#"$LAMPPOST_TOP"/}"
  rm -rf "$directory"
  mkdir -p "${directory%/*}"
  log=$(mktemp)
  at_exit rm -f "$log"
  if ! CONDA_ALWAYS_YES=true MAMBA_ALWAYS_YES=true "$conda" "$@" --prefix "$directory" >"$log" 2>&1; then
    tail -n 40 "$log" >&2
    die "${conda##*/} could not install $what (the last lines of its log are above)"
  fi
  touch "$directory/installed"
}

# need_conda_packages DIRECTORY WHAT PACKAGE…
need_conda_packages() { need_environment "$1" "$2" create --override-channels --channel conda-forge "${@:3}"; }

# write_environment_file FILE: adapts environment.yml to this machine. conda has one package of glibc for each
# architecture, and an environment file has no conditions.
write_environment_file() {
  local platform
  platform=linux-$(uname -m)
  sed "s/sysroot_linux-64/sysroot_${platform/x86_/}/" "$LAMPPOST_TOP/environment.yml" >"$1"
}
