# Creates a replacement for the base image of the Dockerfile from Debian's packages, so that a build needs no registry.
# Sourced after common.sh. Needs root, and the packages of the group "image".
# shellcheck shell=bash

BASE_IMAGE=$(awk '$1 == "FROM" { image = $2 } END { print image }' "$LAMPPOST_TOP/Dockerfile")
# Only ./run docker reads this variable.
# shellcheck disable=SC2034
MICROMAMBA_IMAGE=$(awk '$1 == "FROM" && $4 == "micromamba" { print $2 }' "$LAMPPOST_TOP/Dockerfile")

# create_base_image FILE [MMDEBSTRAP_OPTION…]: writes the root directory as a tar archive.
create_base_image() {
  say "creating a minimal Debian in place of $BASE_IMAGE"
  mmdebstrap --quiet --variant=minbase --dpkgopt='path-exclude=/usr/share/doc/*' \
    --dpkgopt='path-exclude=/usr/share/locale/*' --dpkgopt='path-exclude=/usr/share/man/*' \
    --dpkgopt='path-include=/usr/share/doc/*/copyright' "${@:2}" bookworm "$1" >&2
}
