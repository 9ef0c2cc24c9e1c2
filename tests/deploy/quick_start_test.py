"""Runs the commands of docs/coming-from.md and docs/redis.md on hosts."""

import unittest

import hosts
from cluster import CACHE, NAMES, PACKAGE
from procedures import blocks_of, perform


class QuickStartTest(unittest.TestCase):
    def setUp(self):
        try:
            hosts.check_usable()
            self.hosts = hosts.Hosts(list(NAMES.values()), CACHE).__enter__()
        except hosts.Unusable as reason:
            self.skipTest(str(reason))
        self.addCleanup(self.hosts.__exit__, None, None, None)
        for host in self.hosts:
            host.copy_in(PACKAGE, "/lamppost_0_amd64.deb")
            host.write("/etc/apt/apt.conf.d/offline", 'APT::Install-Recommends "false";\n')

    def host(self, node):
        return self.hosts[NAMES[node]]

    def test_three_hosts_share_data_and_run_a_job_once(self):
        install, use = blocks_of("coming-from", "Start a node on each host")
        perform(self, install)
        self.assertIn("10\n", perform(self, use))

        job, schedule = blocks_of("coming-from", "Run a job once a day")
        perform(self, job + schedule)
        results = []
        for node in "BC":
            command = self.host(node).run("sed 's/.* root //' /etc/cron.d/backup").replace("\\%", "%")
            results.append(self.host(node).run(command.replace("call", "-o raw call")))
        self.assertNotIn("replayed", results[0])
        self.assertTrue(results[1].startswith(results[0] + "replayed"), results)

    def test_two_hosts_serve_redis_clients(self):
        (install,) = blocks_of("redis", "A node beside each application")
        perform(self, install)

        def redis(node, command):
            script = f'exec 3<>/dev/tcp/127.0.0.1/6379 && printf "{command}\\r\\nQUIT\\r\\n" >&3 && cat <&3'
            return self.host(node).ask(f"bash -c '{script}'").split()

        hosts.wait_for("A to accept a write", lambda: redis("A", "SET x 10") == ["+OK", "+OK"])
        hosts.wait_for("B to have the write", lambda: redis("B", "GET x") == ["$2", "10", "+OK"])


if __name__ == "__main__":
    unittest.main()
