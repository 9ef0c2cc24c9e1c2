"""A team's own certificates on three hosts (docs/reference/cluster.md), and the rejection of unauthorized nodes."""

import os
import re
import shutil
import subprocess
import unittest

import hosts
from cluster import NAMES, ClusterTestCase
from procedures import blocks_of, perform


class OwnCertificatesTest(ClusterTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cluster = cls.cluster
        cluster.put("A", "before", "tls", "--replicas", "3")
        subjects = " ".join(f"node/{node}={cluster.host(node).address}" for node in NAMES)
        cluster.host("A").run(f"lamppost tls init /root/tls {subjects} user/ops=admin")
        made = os.path.join(cluster.host("A").directory, "root/tls")
        for node in "BC":
            shutil.copytree(made, os.path.join(cluster.host(node).directory, "root/tls"))
        (install,) = blocks_of("reference/cluster", "Use your own certificates")
        perform(cluster, install)
        cluster.tls_directory = made

    def journal(self, node):
        return self.cluster.host(node).run(f"journalctl -u lamppost-kv@{node} -o cat")

    def test_data_survives_and_new_writes_replicate(self):
        self.assertEqual(self.cluster.get("C", "before"), "tls")
        self.cluster.put("B", "after", "tls", "--replicas", "3")
        for node in NAMES:
            self.assertEqual(self.cluster.get(node, "after"), "tls")
            self.assertIn("Active: active", self.cluster.host(node).run(f"systemctl status lamppost-kv@{node}"))

    def test_service_user_cannot_read_the_private_key_file(self):
        host = self.cluster.host("B")
        self.assertEqual(host.run("stat -c '%a %U' /etc/lamppost/tls/kv-B.key").strip(), "600 root")
        self.assertNotIn("PRIVATE", host.ask("runuser -u lamppost -- cat /etc/lamppost/tls/kv-B.key 2>&1"))

    def test_certificate_renewal_needs_no_restart(self):
        cluster = self.cluster
        host = cluster.host("A")
        pid = host.run("systemctl show -P MainPID lamppost-kv@A").strip()
        renew = """openssl x509 -x509toreq -in node-A.crt -key node-A.key -copy_extensions copy |
            openssl x509 -req -copy_extensions copy -CA ca.crt -CAkey ca.key -days 30 -out renewed.crt"""
        subprocess.run(renew, shell=True, cwd=cluster.tls_directory, check=True)
        host.run("cd /etc/lamppost/tls && cp /root/tls/renewed.crt new && mv new kv-A.crt")
        hosts.wait_for("A to reload its certificate", lambda: "reloaded certificates and users" in self.journal("A"))
        cluster.put("A", "renewed", "1", "--replicas", "3")
        self.assertEqual(host.run("systemctl show -P MainPID lamppost-kv@A").strip(), pid)

    def test_cluster_excludes_a_host_while_it_uses_another_authority(self):
        cluster = self.cluster
        host = cluster.host("C")
        host.run(f"lamppost tls init /root/other node/C={host.address} user/ops=admin")
        host.run("mkdir /root/kept && cp -p /etc/lamppost/tls/* /root/kept")
        back = "cp -p /root/kept/* /etc/lamppost/tls && systemctl restart lamppost-kv@C"
        try:
            host.run("cd /root/other && cp ca.crt /etc/lamppost/tls/ca.crt && "
                     "cp node-C.crt /etc/lamppost/tls/kv-C.crt && cp node-C.key /etc/lamppost/tls/kv-C.key && "
                     "systemctl restart --no-block lamppost-kv@C")
            hosts.wait_for("A to reject C", lambda: "TLS handshake failed" in self.journal("A"))
            cluster.put("A", "without-c", "1", "--replicas", "2")
            peers = {peer["node_id"]: peer for peer in cluster.status("A")["peers"]}
            self.assertNotEqual(peers["C"]["state"], "PEER_STATE_LIVE")
        finally:
            host.run(back)
        cluster.await_converged()
        self.assertEqual(cluster.get("C", "without-c"), "1")

    def test_secrets_appear_in_no_log_or_command_line(self):
        secrets = []
        made = self.cluster.tls_directory
        for name in os.listdir(made):
            if name.endswith((".key", ".token")):
                with open(os.path.join(made, name), encoding="utf-8") as file:
                    secrets += re.findall(r"[A-Za-z0-9+/_-]{40,}", file.read())
        self.assertGreater(len(secrets), 4)
        for node in NAMES:
            seen = self.cluster.host(node).run("journalctl -o export; ps axeww; cat /proc/*/cmdline | tr '\\0' ' '")
            for secret in secrets:
                self.assertNotIn(secret, seen)
            self.assertEqual(self.cluster.host(node).run(f"systemctl show -P LimitCORE lamppost-kv@{node}").strip(), "0")


if __name__ == "__main__":
    unittest.main()
