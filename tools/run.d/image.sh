#!/usr/bin/env bash
# image: build a container image into dist/
#
# usage: ./run image
# Installs missing packages, builds the Debian package (or uses $PACKAGE), installs it into a minimal Debian 12, and packs
# that as dist/lamppost-VERSION-ARCH-image.tar for `docker load` and `podman load`, with the names lamppost:VERSION and
# lamppost:latest. Needs no container engine.
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
no_options "$0" "$@"

need_packages image
package=${PACKAGE:-$(./run package | sed -n '/\.deb$/p')}
[ -n "$package" ] || die "the image needs the Debian package: build it on Debian or Ubuntu, and set PACKAGE to its path"
version=$(dpkg-deb -f "$package" Version | tr '~' -)
architecture=$(dpkg-deb -f "$package" Architecture)
work=$(mktemp -d)
at_exit rm -rf "$work"
cp "$package" "$work/lamppost.deb"

say "installing the package into a minimal Debian"
# The user gets a fixed id, so that volumes stay readable with later images.
mmdebstrap --quiet --variant=minbase --include=ca-certificates,systemd-standalone-sysusers \
  --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
  --dpkgopt='path-exclude=/usr/share/man/*' --dpkgopt='path-include=/usr/share/doc/*/copyright' \
  --dpkgopt='path-include=/usr/share/doc/lamppost/*' \
  --customize-hook="copy-in '$work/lamppost.deb' /tmp" \
  --customize-hook='chroot "$1" useradd --system --uid 800 --home-dir /var/lib/lamppost lamppost' \
  --customize-hook='chroot "$1" install --directory --owner=lamppost --mode=700 /var/lib/lamppost' \
  --customize-hook='chroot "$1" dpkg --install /tmp/lamppost.deb' \
  --customize-hook='rm "$1/tmp/lamppost.deb"' bookworm "$work/root.tar" >&2

say "packing"
mkdir -p dist
output=dist/lamppost-$version-$architecture-image.tar
python3 tools/run.d/lib/image_archive.py "$work/root.tar" deploy/image/config.json "$architecture" "$output" \
  "lamppost:$version" lamppost:latest
echo "$output"
