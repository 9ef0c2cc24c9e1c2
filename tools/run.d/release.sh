#!/usr/bin/env bash
# release: build all files of a release into dist/release
#
# usage: ./run release
# Runs ./run package, ./run image and ./run playground, and packs the Helm chart. dist/release then holds these files,
# the list of the bundled libraries, and SHA256SUMS. The version is that of the file VERSION, and the programs are for
# the architecture of this machine. Needs Debian or Ubuntu, and micromamba. Publishes nothing, and creates no tag.
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/registry_tools.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/package_tree.sh"
no_options "$0" "$@"

find_helm || die "cannot pack the chart without Helm: $WHY_NO_HELM"
version=$(<VERSION)
umask 022
work=$(mktemp -d)
at_exit rm -rf "$work"
release=$work/release
mkdir "$release"

packages=$(./run package)
for suffix in .tar.gz .deb .whl; do
  file=$(grep -F "$suffix" <<<"$packages") || die "./run package has skipped the $suffix file: install what it needs (see above)"
  cp "$file" "$release"
done
tar -xzOf "$release"/*.tar.gz --wildcards '*/share/doc/lamppost/libraries.txt' >"$release/libraries.txt"

image=$(PACKAGE=$(echo "$release"/*.deb) ./run image)
cp "$image" "$release"

say "packing the chart"
"$HELM" package deploy/helm --version "$version" --app-version "$version" --destination "$work" >/dev/null
mv "$work/lamppost-$version.tgz" "$release/lamppost-$version-chart.tgz"

./run playground >/dev/null
cp -r dist/playground "$work/lamppost-$version-playground"
tar_of "$work/lamppost-$version-playground" >"$release/lamppost-$version-playground.tar.gz"

(cd "$release" && sha256sum -- * >"$work/SHA256SUMS")
mv "$work/SHA256SUMS" "$release"
rm -rf dist/release
mv "$release" dist/
printf '%s\n' dist/release/*
