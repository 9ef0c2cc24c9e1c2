#!/usr/bin/env bash
# hosts: test the package on hosts with systemd
#
# usage: ./run hosts [TEST…]
# As root: installs missing packages, builds the package and the archive (or uses $PACKAGE and the archive next to
# it), and boots containers with systemd. Tests installing, upgrading and removing, lamppost setup, docs/pair/set-up.md,
# a witness, lost hosts, restores, three nodes with network partitions, crashes, power loss and a full disk, TLS, the
# EC2 template, and the labs on EC2.
# TEST is the name of a test, such as two_hosts_test or package_test.PackageTest.test_units_are_valid_and_hardened.
# Exit status 77: this system cannot boot containers.
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/registry_tools.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/steps.sh"
case ${1:-} in -*) no_options "$0" "$@" ;; esac

[ "$(id -u)" = 0 ] || {
  echo "./run hosts needs root to boot test hosts"
  exit 77
}
need_packages hosts
need_python
find_yaml_python || die "cannot read the EC2 template without PyYAML: $WHY_NO_YAML_PYTHON"
export PYTHONPATH=$LAMPPOST_TOP/tests/deploy PYTHONDONTWRITEBYTECODE=1
export LAMPPOST_HOSTS=$LAMPPOST_CACHE/hosts
mkdir -p "$LAMPPOST_HOSTS"
python3 - <<'PYTHON'
import os
import sys

import hosts

try:
    hosts.check_usable()
    hosts.base_image(os.environ["LAMPPOST_HOSTS"])
    hosts.check_boots(os.environ["LAMPPOST_HOSTS"])
except hosts.Unusable as reason:
    print(reason)
    sys.exit(77)
PYTHON
if [ -z "${PACKAGE:-}" ]; then
  PACKAGE=$(./run package | sed -n '/\.deb$/p')
fi
LAMPPOST_PACKAGE=$(realpath "$PACKAGE")
version=$(dpkg-deb -f "$PACKAGE" Version | tr '~' -)
LAMPPOST_ARCHIVE=${LAMPPOST_PACKAGE%/*}/lamppost-$version-linux-$(uname -m).tar.gz
export LAMPPOST_PACKAGE LAMPPOST_ARCHIVE
[ $# -gt 0 ] || set -- package_test setup_test two_hosts_test witness_test recovery_test backup_test \
  restore_test cluster_test operations_test tls_test ec2_test abuse_test
if [[ $* == *setup_test* ]]; then
  find_grpcurl || die "cannot run the tests without grpcurl: $WHY_NO_GRPCURL"
fi
step hosts "$YAML_PYTHON" -m unittest -v "$@"
print_summary
