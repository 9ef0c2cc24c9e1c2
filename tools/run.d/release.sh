#!/usr/bin/env bash
# release: build and test all files of a release, and put them into dist/release
#
# usage: ./run release [--all]
# Runs ./run package, and then the Bazel tests of ./run test --extended with the libraries and compiler options of the
# package. Tests with real processes start the programs of the archive. --all adds the tests tagged slow. Then runs
# ./run image and ./run playground, and packs the Helm chart. dist/release holds these files, the list of the bundled
# libraries, and SHA256SUMS. If a test fails, or is skipped although tests/allowed_skips.txt does not list it, there is
# no dist/release.
# The version is that of the file VERSION, and the programs are for the architecture of this machine. Needs Debian or
# Ubuntu, root, micromamba, Go 1.27 and Node.js 26. Publishes nothing, and creates no tag.
export LAMPPOST_LIBRARIES=current
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/registry_tools.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/steps.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/bazel.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/bazel_tests.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/package_tree.sh"

scope=--extended
if [ "${1:-}" = --all ]; then
  scope=$1
  shift
fi
no_options "$0" "$@"

end_after_a_failure() {
  print_summary >/dev/null || print_summary || die "cannot release, because a check has failed (see above)"
}

build_packages() {
  local packages suffix file
  packages=$(./run package)
  for suffix in .tar.gz .deb .whl; do
    file=$(grep -F "$suffix" <<<"$packages") || die "./run package has skipped the $suffix file: install what it needs (see above)"
    mv "$file" "$release"
  done
}

test_packages() {
  local archive=("$release"/*.tar.gz) package=("$release"/*.deb) tree
  mkdir -p "$LAMPPOST_CACHE"
  tree=$(mktemp -d "$LAMPPOST_CACHE/release.XXXXXX")
  chmod 755 "$tree"
  at_exit rm -rf "$tree"
  tar -xzf "${archive[0]}" -C "$tree" --strip-components=1
  cp "$tree/share/doc/lamppost/libraries.txt" "$release"
  step "archive and Debian package" env LAMPPOST_ARCHIVE="${archive[0]}" LAMPPOST_PACKAGE="${package[0]}" \
    python3 -B -m unittest -v tests.deploy.portable_test
  run_bazel_tests "tests of the release" run_bazel "$(all_targets)" "$(tags_outside "$scope")" --config=release \
    --run_under="$LAMPPOST_TOP/tools/run.d/lib/with_programs.sh $tree/bin"
}

build_other_files() {
  local version image
  version=$(<VERSION)
  image=$(PACKAGE=$(echo "$release"/*.deb) ./run image)
  mv "$image" "$release"

  say "packing the chart"
  "$HELM" package deploy/helm --version "$version" --app-version "$version" --destination "$work" >/dev/null
  mv "$work/lamppost-$version.tgz" "$release/lamppost-$version-chart.tgz"

  ./run playground >/dev/null
  cp -r dist/playground "$work/lamppost-$version-playground"
  tar_of "$work/lamppost-$version-playground" >"$release/lamppost-$version-playground.tar.gz"

  (cd "$release" && sha256sum -- * >"$work/SHA256SUMS")
  mv "$work/SHA256SUMS" "$release"
}

rm -rf dist/release
forbid_skips
find_helm || die "cannot pack the chart without Helm: $WHY_NO_HELM"
need_build_tools
need_packages test extended demo release package image playground
need_python
need_test_tools "$scope"
[ ! -s "$STEP_OUTCOMES" ] || end_after_a_failure # A tool is missing.
umask 022
work=$(mktemp -d)
at_exit rm -rf "$work"
release=$work/release
mkdir "$release"

build_packages
test_packages
end_after_a_failure
build_other_files
step "files of the release" env LAMPPOST_RELEASE="$release" python3 -B -m unittest -v tests.deploy.release_test
end_after_a_failure
mv "$release" dist/
printf '%s\n' dist/release/*
print_summary
