# Collects the files of a release in one tree, and packs the tree as a tar archive and as a Debian package. The tree
# has the layout of /usr/local. The results depend neither on the time nor on the user. Sourced after common.sh.
# shellcheck shell=bash

_deploy=$LAMPPOST_TOP/deploy
# The version and the date of the latest entry in the changelog.
_version=$(sed -n '1s/^lamppost (\(.*\)).*/\1/p' "$_deploy/debian/changelog")
_date=$(sed -n '/^ -- /{s/.*>  //p;q}' "$_deploy/debian/changelog")

# _write FILE: copies standard input into FILE, and creates its directory.
_write() { mkdir -p "${1%/*}" && cat >"$1"; }

# _write_man_page TREE PROGRAM SECTION SUMMARY
_write_man_page() {
  local tree=$1 program=$2 section=$3 summary=$4
  "$LAMPPOST_TOP/tools/run.d/lib/man_page.sh" "$tree/bin/$program" "$section" "$(date -u -d "$_date" +%F)" "$summary" |
    _write "$tree/share/man/man$section/$program.$section"
}

# complete_tree TREE: adds libraries, documents and units to the programs in TREE/bin, which were built in the conda
# environment $LAMPPOST_PREFIX.
complete_tree() {
  local tree=$1 share=$1/share
  python3 "$LAMPPOST_TOP/tools/run.d/lib/bundle_libraries.py" "$LAMPPOST_PREFIX" "$tree"
  [ "$("$tree/bin/lamppost" --version | sed -n 1p)" = "lamppost $_version" ] ||
    die "deploy/debian/changelog has version $_version, but services/common/version.h has another one: update both"

  _write_man_page "$tree" lamppost 1 "reads and writes a Lamppost cluster, and calls functions"
  _write_man_page "$tree" lamppost-kv 8 "node of a replicated key-value store"
  _write_man_page "$tree" lamppost-rpc 8 "server that runs functions at most once"
  "$tree/bin/lamppost" completion bash | _write "$share/bash-completion/completions/lamppost"
  "$tree/bin/lamppost" completion zsh | _write "$share/zsh/site-functions/_lamppost"
  "$tree/bin/lamppost" completion fish | _write "$share/fish/vendor_completions.d/lamppost.fish"

  install -D -t "$tree/lib/systemd/system" "$_deploy"/systemd/*.service
  install -D "$_deploy/debian/lamppost.sysusers" "$tree/lib/sysusers.d/lamppost.conf"
  install -D -t "$share/doc/lamppost" "$LAMPPOST_TOP/LICENSE"
  install -D -t "$share/doc/lamppost/examples" "$_deploy"/examples/*.env "$_deploy/prometheus/prometheus.yaml"
  install -D -t "$share/lamppost/grafana" "$_deploy/grafana/lamppost.json"
  install -D -t "$share/lamppost/prometheus" "$_deploy/prometheus/alerts.yaml"
  find "$tree" -type f -exec chmod 644 {} +
  chmod 755 "$tree"/bin/*
}

# pack_archive TREE DIR: writes the tar archive into DIR and prints its path.
pack_archive() {
  local tree=$1 dir=$2 name=lamppost-$_version-linux-x86_64
  local copy=$tree-archive/$name
  mkdir -p "$copy"
  cp -r "$tree"/. "$copy"
  sed -i 's|^ExecStart=/usr/bin/|ExecStart=/usr/local/bin/|' "$copy"/lib/systemd/system/*.service
  LC_ALL=C tar --create --format=ustar --sort=name --mtime="$_date" --owner=0 --group=0 --numeric-owner \
    --mode=u=rwX,go=rX,a-s --directory="${copy%/*}" "$name" | gzip --no-name >"$copy.tar.gz"
  mv -f "$copy.tar.gz" "$dir/"
  echo "$dir/$name.tar.gz"
}

# pack_debian TREE DIR: writes the Debian package into DIR and prints its path.
pack_debian() {
  local tree=$1 dir=$2 name=lamppost_${_version}_amd64.deb
  local work=$tree-debian
  mkdir -p "$work/lamppost"
  cp -r "$tree"/. "$_deploy/debian" "$work/lamppost"
  if ! (cd "$work/lamppost" && LC_ALL=C.UTF-8 TZ=UTC dpkg-buildpackage --build=binary --no-sign --no-check-builddeps) \
    >"$work/log" 2>&1; then
    tail -n 40 "$work/log" >&2
    die "the package could not be built (the last lines of the log are above)"
  fi
  mv -f "$work/$name" "$dir/"
  echo "$dir/$name"
}
