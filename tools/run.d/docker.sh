#!/usr/bin/env bash
# docker: test the image, the compose files and the Dockerfile on a Docker engine
#
# usage: ./run docker [TEST…]
# As root: installs missing tools, and starts Debian 13's Docker engine in its own namespaces. The machine's network,
# firewall and Docker stay untouched. Tests with Compose 2 and Compose 5:
#   image_test       builds the image (or uses $IMAGE, a file of ./run image), and tests the commands of
#                    docs/pair/docker.md, passwords, volumes, and failovers of the pair
#   dockerfile_test  builds the whole Dockerfile with the commands of that page, which compiles the sources
# TEST is one of these, or a part such as image_test.PairWithCompose5Test.
# Exit status 77: this system lacks the permissions or the tools.
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/registry_tools.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/steps.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/base_image.sh"
case ${1:-} in -*) no_options "$0" "$@" ;; esac

skip() {
  echo "./run docker $1"
  exit 77
}

# fill_conda_cache DIRECTORY: downloads what ./run package installs from conda-forge. The archives stay packed.
fill_conda_cache() {
  local download=(--yes --download-only --prefix "$LAMPPOST_WORK/unused")
  say "downloading the packages from conda-forge that the Dockerfile installs"
  write_environment_file "$LAMPPOST_WORK/environment.yml"
  CONDA_PKGS_DIRS=$1 micromamba env create "${download[@]}" --file "$LAMPPOST_WORK/environment.yml" >/dev/null
  CONDA_PKGS_DIRS=$1 micromamba create "${download[@]}" --override-channels --channel conda-forge \
    "python=$(<.python-version)" >/dev/null
  find "$1" -path '*/info/index.json' -printf '%h/..\0' | xargs -0 -r realpath -z | xargs -0 -r rm -r
}

# The engine has no route out. So the base image contains all packages that the Dockerfile installs: a repository for
# apt, and a filled cache for micromamba.
# shellcheck disable=SC2016
create_offline_base_image() {
  fill_conda_cache "$LAMPPOST_WORK/conda"
  create_base_image "$1" \
    --customize-hook='mkdir -p "$1/packages/partial"' \
    --customize-hook='chroot "$1" apt-get -qq -o Dir::Cache::Archives=/packages --download-only \
      --no-install-recommends install bazel-bootstrap ca-certificates redis-tools' \
    --customize-hook='cd "$1/packages" && dpkg-scanpackages . >Packages' \
    --customize-hook='echo "deb [trusted=yes] file:/packages ./" >"$1/etc/apt/sources.list"' \
    --customize-hook='mv "$LAMPPOST_WORK/conda" "$1/packages"' \
    --customize-hook='echo "{offline: true, pkgs_dirs: [/packages/conda]}" >"$1/root/.mambarc"'
}

# The Dockerfile copies only this file from micromamba's image.
create_micromamba_image() {
  install -D -t "$LAMPPOST_WORK/micromamba/bin" "$(command -v micromamba)"
  tar --create --file "$1" --directory "$LAMPPOST_WORK/micromamba" bin
}

isolated=$LAMPPOST_TOP/tools/run.d/lib/isolated.sh
[ "$(id -u)" = 0 ] || skip "needs root"
command -v micromamba >/dev/null || skip "needs micromamba"
need_packages containers docker image
need_python
"$isolated" ip link add test type bridge || skip "cannot create namespaces with a cgroup and a network bridge"
for tool in containerd dockerd docker debian_compose debian_buildx compose buildx; do
  reason=WHY_NO_${tool^^}
  "find_$tool" || skip "needs $tool: ${!reason}"
done

LAMPPOST_WORK=$(mktemp -d)
at_exit rm -rf "$LAMPPOST_WORK"
export LAMPPOST_WORK BUILDX_VERSION PYTHONPATH=$LAMPPOST_TOP/tests/deploy PYTHONDONTWRITEBYTECODE=1
# The commands of the documentation run in a copy of the checkout, because they write files.
mkdir "$LAMPPOST_WORK/checkout"
project_files | xargs -0 cp --parents --target-directory "$LAMPPOST_WORK/checkout"
[ $# -gt 0 ] || set -- image_test dockerfile_test
if [[ $* == *image_test* ]]; then
  LAMPPOST_IMAGE=${IMAGE:-$(./run image)}
  LAMPPOST_IMAGE=$(realpath "$LAMPPOST_IMAGE")
  export LAMPPOST_IMAGE
fi
if [[ $* == *dockerfile_test* ]]; then
  export BASE_IMAGE MICROMAMBA_IMAGE LAMPPOST_BASE=$LAMPPOST_WORK/base.tar LAMPPOST_MICROMAMBA=$LAMPPOST_WORK/micromamba.tar
  create_offline_base_image "$LAMPPOST_BASE"
  create_micromamba_image "$LAMPPOST_MICROMAMBA"
fi
step docker "$isolated" python3 -m unittest -v "$@"
print_summary
