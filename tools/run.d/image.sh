#!/usr/bin/env bash
# image: build a container image into dist/
#
# usage: ./run image [--from-sources]
# As root: installs missing packages, builds the Debian package (or uses $PACKAGE), and builds the Dockerfile with the
# programs of that package. --from-sources compiles them as `docker build` does, with Debian's libraries.
# Writes dist/lamppost-VERSION-ARCH-image.tar for `docker load` and `podman load`, with the names lamppost:VERSION
# and lamppost:latest. Needs neither a container engine nor a registry.
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"

programs=package
if [ "${1:-}" = --from-sources ]; then
  programs=sources
  shift
fi
no_options "$0" "$@"

[ "$(id -u)" = 0 ] || die "./run image needs root. With Docker, use: docker build --tag lamppost ."
need_packages image
umask 022
work=$(mktemp -d)
at_exit rm -rf "$work"
buildah=(buildah --root "$work/storage" --runroot "$work/run" --storage-driver vfs)
options=()
version=$(<VERSION)

if [ "$programs" = package ]; then
  package=${PACKAGE:-$(./run package | sed -n '/\.deb$/p')}
  [ -n "$package" ] ||
    die "the image needs the Debian package: build it on Debian or Ubuntu, and set PACKAGE to its path"
  version=$(dpkg-deb -f "$package" Version | tr '~' -)
  mkdir "$work/programs"
  dpkg-deb --extract "$package" "$work/programs/image"
  touch "$work/programs/image/packages" # The package brings its libraries.
  options=(--build-context "programs=$work/programs")
fi

base=$(awk '$1 == "FROM" { print $2; exit }' Dockerfile)
say "creating a minimal Debian in place of $base"
mmdebstrap --quiet --variant=minbase --dpkgopt='path-exclude=/usr/share/doc/*' \
  --dpkgopt='path-exclude=/usr/share/locale/*' --dpkgopt='path-exclude=/usr/share/man/*' \
  --dpkgopt='path-include=/usr/share/doc/*/copyright' bookworm "$work/base.tar" >&2
container=$("${buildah[@]}" from scratch)
"${buildah[@]}" add --quiet "$container" "$work/base.tar" /
"${buildah[@]}" config --env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$container"
"${buildah[@]}" commit --quiet --rm "$container" "$base" >/dev/null

say "building the Dockerfile"
# Only Docker's format has a health check.
if ! "${buildah[@]}" build --format docker --isolation chroot --pull-never "${options[@]}" \
  --tag "docker-archive:$work/image.tar" . >"$work/log" 2>&1; then
  tail -n 40 "$work/log" >&2
  die "the image could not be built (the last lines of the log are above)"
fi

say "packing"
mkdir -p "$work/image" dist
tar --extract --file "$work/image.tar" --directory "$work/image"
# buildah cannot give an archive two names.
sed -i -E "s/(\"RepoTags\":)(null|\[\])/\1[\"lamppost:$version\",\"lamppost:latest\"]/" "$work/image/manifest.json"
output=dist/lamppost-$version-$(dpkg --print-architecture)-image.tar
# Without compression, because the buildah of Debian 12 cannot load a compressed archive.
(cd "$work/image" && tar --create -- *) >"$output"
echo "$output"
