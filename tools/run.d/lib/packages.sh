# Installs missing Debian packages. third_party/packages.txt lists them by group. Sourced after common.sh.
# shellcheck shell=bash

_package_list=$LAMPPOST_TOP/third_party/packages.txt

# _packages_of GROUP…: prints "package command reason…" for each package of the groups.
_packages_of() {
  awk -v groups=" $* " '!/^#/ && NF && index(groups, " " $1 " ") && !seen[$2]++ { $1 = ""; print substr($0, 2) }' "$_package_list"
}

# _is_there PACKAGE COMMAND: succeeds if the package is installed, or if its command is on the PATH, because tools
# such as Go may come from another source.
_is_there() {
  local package=$1 command=$2
  [ "$command" = - ] || ! command -v "$command" >/dev/null || return 0
  [ "$(dpkg-query -W -f='${db:Status-Status}' "$package" 2>/dev/null)" = installed ]
}

_system_is_known() {
  local id version
  [ -r /etc/os-release ] || return 1
  id=$(. /etc/os-release && echo "${ID:-}")
  version=$(. /etc/os-release && echo "${VERSION_ID:-}")
  case "$id $version" in "debian 12" | "debian 13" | "ubuntu 24.04") ;; *) return 1 ;; esac
}

# has_packages GROUP…: succeeds if no package of the groups is missing.
has_packages() {
  local package command _
  while read -r package command _; do _is_there "$package" "$command" || return 1; done < <(_packages_of "$@")
}

# sudo may ask for a password. Its usual groups tell whether the user has the right to use it.
can_install_packages() {
  _system_is_known || return 1
  [ "$(id -u)" != 0 ] || return 0
  command -v sudo >/dev/null && { [[ " $(id -nG) " =~ \ (sudo|admin)\  ]] || sudo -n true 2>/dev/null; }
}

# _apt ARG…: waits up to five minutes for the locks of another updater. apt itself can wait only for those of dpkg, and
# not for those of its lists and downloads.
_apt() {
  local output deadline=$((SECONDS + 300))
  until output=$(as_root env LC_ALL=C DEBIAN_FRONTEND=noninteractive apt-get -qq -y -o Dpkg::Use-Pty=0 "$@" 2>&1); do
    echo "$output"
    [[ $output == *"Could not get lock"* ]] && ((SECONDS < deadline)) || return 1
    sleep 2
  done
}

# _offered PACKAGE…: prints the packages that the system's repositories have. Ubuntu lacks firefox-esr, for example.
_offered() {
  LC_ALL=C apt-cache policy -- "$@" | awk '/^[^ ]/ { sub(/:.*/, ""); name = $0 } $1 == "Candidate:" && $2 != "(none)" { print name }'
}

# Some packages are installed only for a tool, so their service must not start. It is masked before the
# installation, and remains masked until the user unmasks it.
_mask_service_of() {
  local unit=/etc/systemd/system/$1.service
  case $1 in
    prometheus | haproxy | nginx | redis-server) [ -e "$unit" ] || as_root sh -c "mkdir -p '${unit%/*}' && ln -s /dev/null '$unit'" ;;
  esac
}

# _apt_or_die ARG…
_apt_or_die() {
  local output
  output=$(_apt "$@" 2>&1) && return 0
  tail -n 40 <<<"$output" >&2
  die "the packages could not be installed (the last lines of the log are above)"
}

# need_packages GROUP…: lists and installs the missing packages of the groups. If it cannot install a package, it says
# so and succeeds, because the tools and libraries may come from another source, and tests without a tool are skipped.
_apt_updated=no
need_packages() {
  local missing=() offered=() package command reason
  while read -r package command reason; do
    _is_there "$package" "$command" && continue
    [ ${#missing[@]} -gt 0 ] || say "missing Debian packages:"
    printf '  %-26s %s\n' "$package" "$reason" >&2
    missing+=("$package")
  done < <(_packages_of "$@")
  [ ${#missing[@]} -gt 0 ] || return 0
  if ! can_install_packages; then
    complain "./run installs packages only as root or with sudo, on Debian 12, Debian 13 and Ubuntu 24.04."
    complain "It continues without them. If a step fails, install what it needs."
    return 0
  fi

  say "installing them"
  [ "$_apt_updated" = yes ] || _apt_or_die update
  _apt_updated=yes
  mapfile -t offered < <(_offered "${missing[@]}")
  for package in "${missing[@]}"; do
    [[ " ${offered[*]} " == *" $package "* ]] || complain "This system has no package $package. ./run continues without it."
  done
  [ ${#offered[@]} -gt 0 ] || return 0
  for package in "${offered[@]}"; do _mask_service_of "$package"; done
  _apt_or_die install --no-install-recommends "${offered[@]}"
}
