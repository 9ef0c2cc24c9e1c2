# Creates a replacement for the base image of the Dockerfile from Debian's packages, so that a build needs no registry.
# Sourced after common.sh. Needs root, and the packages of the group "image".
# shellcheck shell=bash

BASE_IMAGE=$(awk '$1 == "FROM" { print $2; exit }' "$LAMPPOST_TOP/Dockerfile")

# create_base_image FILE [MMDEBSTRAP_OPTION…]: writes the root directory as a tar archive.
create_base_image() {
  say "creating a minimal Debian in place of $BASE_IMAGE"
  mmdebstrap --quiet --variant=minbase --dpkgopt='path-exclude=/usr/share/doc/*' \
    --dpkgopt='path-exclude=/usr/share/locale/*' --dpkgopt='path-exclude=/usr/share/man/*' \
    --dpkgopt='path-include=/usr/share/doc/*/copyright' "${@:2}" bookworm "$1" >&2
}
