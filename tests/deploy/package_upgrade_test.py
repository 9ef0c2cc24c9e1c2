"""Upgrades hosts from the previous release with apt, and downgrades them, as the manual says.

OLD_PACKAGE names the Debian package of the previous release. `lamppost setup` of that release prepares the hosts.
"""

import os
import subprocess
import unittest

import hosts
from cluster import PACKAGE
from two_hosts_test import LIMIT_S, NODES, TwoHosts

OLD_PACKAGE = os.path.realpath(os.environ["OLD_PACKAGE"])
# Logs each id that the counter issues, until /root/stop exists.
ISSUE_IDS = "until [ -e /root/stop ]; do lamppost --timeout 100s incr ids >>/root/ids || exit; sleep 0.05; done"


class OldHosts(TwoHosts):
    package = OLD_PACKAGE


class PackageUpgradeTest(unittest.TestCase):
    def issued_ids(self, node):
        return list(map(int, self.pair.host(node).ask("cat /root/ids").split()))

    def await_more_ids(self):
        for node in NODES:
            count = len(self.issued_ids(node))
            hosts.wait_for(f"{node} to get more ids", lambda: len(self.issued_ids(node)) > count + 2, LIMIT_S)

    def install(self, node, package):
        host = self.pair.host(node)
        host.copy_in(package, "/next.deb")
        host.run("apt-get install --yes --allow-downgrades /next.deb")
        version = subprocess.check_output(["dpkg-deb", "--field", package, "Version"], text=True).strip()
        self.assertIn(version, host.run(f"/proc/$(systemctl show -P MainPID lamppost-kv@{node})/exe --version"))

    def test_pair_with_a_witness(self):
        self.assert_no_id_is_lost_or_issued_twice("ABW")

    def test_pair_without_a_witness(self):
        self.assert_no_id_is_lost_or_issued_twice("AB")

    def assert_no_id_is_lost_or_issued_twice(self, servers):
        pair = self.pair = OldHosts(len(servers), self.addCleanup)
        pair.move_from_redis()
        for node in NODES:
            pair.host(node).write("/root/issue", ISSUE_IDS)
            pair.host(node).run("systemd-run --unit issue sh /root/issue")
        for package in PACKAGE, OLD_PACKAGE:
            pair.follow("Back up every day")
            for node in servers:
                pair.await_safety()
                self.install(node, package)
                self.await_more_ids()
        pair.await_safety()
        for node in NODES:
            pair.host(node).run("touch /root/stop")
            hosts.wait_for("the last id", lambda: pair.host(node).ask("systemctl is-active issue") == "inactive\n")
        ids = sorted(self.issued_ids("A") + self.issued_ids("B"))
        self.assertEqual(ids, list(range(1, len(ids) + 1)))
        pair.await_everywhere("GET ids", str(len(ids)))
        pair.await_everywhere("GET session:1", "alice")

    def test_servers_that_the_new_release_would_refuse_keep_running(self):
        host = OldHosts(1, self.addCleanup).host("A")
        units = "lamppost-kv@A lamppost-rpc"
        host.run(f"dpkg -i /{os.path.basename(OLD_PACKAGE)}")
        host.write("/etc/lamppost/kv-A.env", "LAMPPOST_KV_PORT=8000\nLAMPPOST_KV_LISTEN=0.0.0.0\n")
        host.write("/etc/lamppost/rpc.env", "LAMPPOST_RPC_PORT=5000\nLAMPPOST_RPC_LISTEN=0.0.0.0\n")
        host.run(f"systemctl start {units} && lamppost put x 10")
        old_pids = host.run(f"systemctl show -P MainPID {units}").split()

        host.copy_in(PACKAGE, "/next.deb")
        output = host.run("apt-get install --yes /next.deb")
        for unit, variable in zip(units.split(), ["LAMPPOST_KV_INSECURE", "LAMPPOST_RPC_INSECURE"]):
            self.assertIn(f"{unit}.service still runs the old release", output)
            self.assertIn(variable, output)
        self.assertEqual(host.run(f"systemctl show -P MainPID {units}").split(), old_pids)
        self.assertEqual(host.run("lamppost get x && lamppost call add a=5 b=7").split(), ["10", "12"])

        host.run("sed -i /LISTEN/d /etc/lamppost/kv-A.env /etc/lamppost/rpc.env")
        self.assertNotIn("old release", host.run("dpkg-reconfigure lamppost"))
        self.assertFalse(set(host.run(f"systemctl show -P MainPID {units}").split()) & set(old_pids))
        self.assertEqual(host.run("lamppost get x && lamppost call add a=5 b=7").split(), ["10", "12"])
