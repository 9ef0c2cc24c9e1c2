#!/usr/bin/env bash
# chart: test the Helm chart
#
# usage: ./run chart [TEST…]
# As root: installs missing tools, builds the image (or uses $IMAGE), and starts a Kubernetes cluster with three nodes
# in its own namespaces. Installs the chart there, and tests the commands of docs/pair/kubernetes.md, restarts, lost
# volumes and lost hosts. Changes neither the machine's network nor its kernel settings.
# TEST is the name of a test, such as chart_test.ManifestTest.
# Exit status 77: this system lacks the permissions or the tools.
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/registry_tools.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/steps.sh"
case ${1:-} in -*) no_options "$0" "$@" ;; esac

skip() {
  echo "./run chart $1"
  exit 77
}

isolated=$LAMPPOST_TOP/tools/run.d/lib/isolated.sh
[ "$(id -u)" = 0 ] || skip "needs root"
need_packages containers chart
need_python
"$isolated" ip link add hosts type bridge || skip "cannot create namespaces with a network bridge"
find_helm || skip "needs Helm: $WHY_NO_HELM"
find_kubectl || skip "needs kubectl: $WHY_NO_KUBECTL"
find_kubelet || skip "needs Kubernetes: $WHY_NO_KUBELET"
find_coredns || skip "needs CoreDNS: $WHY_NO_COREDNS"
find_containerd || skip "needs containerd: $WHY_NO_CONTAINERD"
find_cni_plugins || skip "needs the CNI plugins: $WHY_NO_CNI_PLUGINS"

LAMPPOST_IMAGE=${IMAGE:-$(./run image)}
LAMPPOST_WORK=$(mktemp -d)
at_exit rm -rf "$LAMPPOST_WORK"
export LAMPPOST_IMAGE LAMPPOST_WORK PYTHONPATH=$LAMPPOST_TOP/tests/deploy PYTHONDONTWRITEBYTECODE=1
# The control plane and kube-proxy are beside the kubelet, and ctr is beside containerd.
PATH=${HELM%/*}:${KUBECTL%/*}:${KUBELET%/*}:${COREDNS%/*}:${CONTAINERD%/*}:$PATH
[ $# -gt 0 ] || set -- chart_test
step chart "$isolated" timeout --foreground 1h python3 -m unittest -v "$@"
print_summary
