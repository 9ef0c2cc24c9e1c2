#!/usr/bin/env bash
# chart: test the Helm chart
#
# usage: ./run chart [TEST…]
# As root: installs missing tools, builds the archive (or uses $ARCHIVE), and starts the control plane of Kubernetes in
# its own namespaces. Installs the chart there, runs its pods as processes, and tests the commands of
# docs/pair/kubernetes.md, restarts and lost volumes. TEST is the name of a test, such as chart_test.ManifestTest.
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

# All processes, mounts and links of the tests end with these namespaces.
isolated=(unshare --net --mount --pid --fork --kill-child --mount-proc)
[ "$(id -u)" = 0 ] || skip "needs root"
need_packages chart
"${isolated[@]}" ip link add pods type bridge || skip "cannot create namespaces with a network bridge"
find_helm || skip "needs Helm: $WHY_NO_HELM"
find_kubectl || skip "needs kubectl: $WHY_NO_KUBECTL"
find_kube_apiserver || skip "needs kube-apiserver: $WHY_NO_KUBE_APISERVER"

LAMPPOST_ARCHIVE=${ARCHIVE:-$(./run package | sed -n '/-linux-.*\.tar\.gz$/p')}
LAMPPOST_WORK=$(mktemp -d)
at_exit rm -rf "$LAMPPOST_WORK"
export LAMPPOST_ARCHIVE LAMPPOST_WORK PYTHONPATH=$LAMPPOST_TOP/tests/deploy PYTHONDONTWRITEBYTECODE=1
[ $# -gt 0 ] || set -- chart_test
# timeout is process 1, because Python would ignore signals in that place.
step chart "${isolated[@]}" timeout --foreground 1h python3 -m unittest -v "$@"
print_summary
