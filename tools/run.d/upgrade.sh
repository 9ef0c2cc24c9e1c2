#!/usr/bin/env bash
# upgrade: test a rolling upgrade from an older package, and the downgrade, under load
#
# usage: ./run upgrade OLD_PACKAGE
# Starts pairs, a cluster and function servers from OLD_PACKAGE, a Debian package or a tar archive. Replaces one server
# after the other with this checkout's package (or with $PACKAGE), and then downgrades. Function servers that share
# etcd are replaced together, and not downgraded. No request of the old and new clients may fail, every node must have
# every acknowledged write, no lock may have two holders, and no function may run twice. A pair with one node of each
# version must survive crashes, hangs and partitions. Installs neither package on this machine.
# To upgrade test hosts with apt, run: OLD_PACKAGE=FILE.deb ./run hosts package_upgrade_test
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/registry_tools.sh"
case ${1:-} in -*) no_options "$0" "$@" ;; esac
if [ $# != 1 ]; then
  show_help "$0" >&2
  exit 2
fi

[ -f "$1" ] || die "cannot find the old package $1: give its path from $LAMPPOST_TOP, or an absolute one"
need_packages upgrade
need_python
find_grpc_python || die "cannot run the Python client without grpcio: $WHY_NO_GRPC_PYTHON"
LAMPPOST_PACKAGE=${PACKAGE:-$(./run package | sed -n '/\.tar\.gz$/p')}
export LAMPPOST_PACKAGE LAMPPOST_OLD_PACKAGE=$1 PYTHONPATH=clients/python
say "upgrading and downgrading"
"$GRPC_PYTHON" -B -m unittest -v tests.deploy.upgrade_test
