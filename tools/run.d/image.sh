#!/usr/bin/env bash
# image: build a container image into dist/
#
# usage: ./run image
# As root: installs missing packages, builds the Debian package (or uses $PACKAGE), and builds the Dockerfile with the
# programs of that package.
# Writes dist/lamppost-VERSION-ARCH-image.tar for `docker load` and `podman load`, with the names lamppost:VERSION
# and lamppost:latest. Needs neither a container engine nor a registry.
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/base_image.sh"
no_options "$0" "$@"

[ "$(id -u)" = 0 ] || die "./run image needs root. With Docker, use: docker build --tag lamppost ."
need_packages image
umask 022
work=$(mktemp -d)
at_exit rm -rf "$work"
buildah=(buildah --root "$work/storage" --runroot "$work/run" --storage-driver vfs)

package=${PACKAGE:-$(./run package | sed -n '/\.deb$/p')}
[ -n "$package" ] || die "the image needs the Debian package: build it on Debian or Ubuntu, and set PACKAGE to its path"
version=$(dpkg-deb -f "$package" Version | tr '~' -)
mkdir "$work/programs"
dpkg-deb --extract "$package" "$work/programs/image"

create_base_image "$work/base.tar"
container=$("${buildah[@]}" from scratch)
"${buildah[@]}" add --quiet "$container" "$work/base.tar" /
"${buildah[@]}" config --env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$container"
"${buildah[@]}" commit --quiet --rm "$container" "$BASE_IMAGE" >/dev/null

say "building the Dockerfile"
# Only Docker's format has a health check.
if ! "${buildah[@]}" build --format docker --isolation chroot --pull-never --build-context "programs=$work/programs" \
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
