#!/usr/bin/env bash
# Runs a command in its own network, mount, PID, IPC, UTS and cgroup namespaces, for tests that start a container
# runtime. Exits with the status of the command. Needs root, and the packages of the group "containers".
#
# usage: isolated.sh COMMAND ARG…
# The command sees the machine's files, but only a loopback interface, an empty /run and its own cgroup v2 hierarchy.
# The kernel's settings in /sys and /proc/sys are read-only, except those of the new network namespace.
# All processes, mounts and interfaces end when the command exits, or when this script exits for any reason.
# Calls can be nested.
set -euo pipefail

prepare_namespaces() {
  mount --bind /proc/sys/net /proc/sys/net
  mount --rbind /proc/sys /proc/sys
  mount -o remount,bind,ro /proc/sys
  umount --recursive --lazy /sys
  mount -t sysfs -o ro sysfs /sys
  mount -t cgroup2 cgroup2 /sys/fs/cgroup
  mount -t tmpfs -o mode=755 tmpfs /run
  # A cgroup that contains processes cannot delegate controllers to its children.
  mkdir /sys/fs/cgroup/init
  echo $$ >/sys/fs/cgroup/init/cgroup.procs
  ip link set lo up
}

is_empty() { grep -qsx 'populated 0' "$1/cgroup.events"; }
remove_cgroup() { find "$1" -depth -type d -delete; }

clean_up() {
  local deadline=$((SECONDS + 60))
  # shellcheck disable=SC2046
  kill -KILL $(jobs -p) 2>/dev/null || true
  until is_empty "$cgroup" || ((SECONDS > deadline)); do sleep 0.1; done 2>/dev/null
  remove_cgroup "$cgroup"
}

if [ $$ = 1 ] && [ "$1" = --inside ]; then
  prepare_namespaces
  exec tini -- "${@:2}"
fi

hierarchy=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET) || {
  echo "cannot create a cgroup, because cgroup v2 is not mounted" >&2
  exit 1
}
# SIGKILL leaves an empty cgroup behind. A recent one may belong to a call that is just starting.
while read -r old; do
  ! is_empty "$old" || remove_cgroup "$old" || true
done < <(find "$hierarchy" -maxdepth 1 -name 'lamppost.*' -mmin +1)

cgroup=$(mktemp --directory "$hierarchy/lamppost.XXXXXX")
trap clean_up EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM
chmod 755 "$cgroup"
# In the background, so that a signal interrupts the wait. env undoes that bash ignores SIGINT in such a job.
(
  echo "$BASHPID" >"$cgroup/cgroup.procs"
  exec env --default-signal setpriv --pdeathsig KILL \
    unshare --net --mount --pid --ipc --uts --cgroup --fork --kill-child --mount-proc "$BASH" "$0" --inside "$@"
) <&0 &
wait $!
