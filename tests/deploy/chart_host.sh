#!/usr/bin/env bash
# Boots a host of chart_cluster.py: runs containerd, kube-proxy and the kubelet, and exits when one of them exits.
#
# usage: isolated.sh bash chart_host.sh NAME ADDRESS
# The working directory is the host's disk, and contains its configuration. Standard input is the network namespace that
# has the bridge "hosts". The host's link to that bridge is called NAME.
set -euo pipefail
name=$1 address=$2 disk=$PWD

# The host can write only to its disk and to the empty /run.
mount --bind "$disk" "$disk"
cd "$disk"
mount -o remount,bind,ro /
for directory in /var/lib /var/log; do
  mkdir -p ".$directory"
  mount --bind ".$directory" "$directory"
done
mount --make-rshared /
export TMPDIR=/run

# The kubelet sets these global parameters, unless they already have its values. /proc/sys is read-only here, so
# ordinary files show those values, and the kernel keeps its own.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
  kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
  file=$(mktemp)
  echo "${setting#*=}" >"$file"
  mount --bind "$file" "/proc/sys/${setting%=*}"
done

hostname "$name"
echo 1 >/proc/sys/net/ipv4/ip_forward
ip link add eth0 type veth peer name "$name" netns /proc/self/fd/0
ip -batch network
nsenter --net=/proc/self/fd/0 ip link set "$name" master hosts up

containerd --config containerd.toml >>containerd.log 2>&1 &
until ctr version >/dev/null 2>&1; do
  kill -0 $!
  sleep 0.2
done
if [ -e images.tar ]; then
  ctr --namespace k8s.io images import images.tar
  rm images.tar
fi
kube-proxy --config kube-proxy.json >>kube-proxy.log 2>&1 &
kubelet --config kubelet.json --kubeconfig kubeconfig --node-ip "$address" >>kubelet.log 2>&1 &
wait -n
