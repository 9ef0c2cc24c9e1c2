#!/usr/bin/env bash
# upgrade: test a rolling upgrade from an older package, and the downgrade, under load
#
# usage: ./run upgrade OLD_PACKAGE
# Starts clusters of two and three nodes from OLD_PACKAGE, a Debian package or a tar archive. Replaces one node after
# the other with this checkout's package (or with $PACKAGE), and then downgrades. No request of the retrying clients may
# fail, and every node must have every acknowledged write. Installs neither package.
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
find_grpc_python || die "cannot run the Python client without grpcio: $WHY_NO_GRPC_PYTHON"
LAMPPOST_PACKAGE=${PACKAGE:-$(./run package | sed -n '/\.tar\.gz$/p')}
export LAMPPOST_PACKAGE LAMPPOST_OLD_PACKAGE=$1 PYTHONPATH=clients/python
"$GRPC_PYTHON" -B -m unittest -v tests.deploy.upgrade_test
