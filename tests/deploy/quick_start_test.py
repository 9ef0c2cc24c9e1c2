"""Runs the scheduled job of docs/coming-from.md on hosts."""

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
            host.copy_in(PACKAGE, "/lamppost_0.deb")
            host.write("/etc/apt/apt.conf.d/offline", 'APT::Install-Recommends "false";\n')

    def host(self, node):
        return self.hosts[NAMES[node]]

    def test_two_hosts_request_a_job_that_runs_once(self):
        (node,) = blocks_of("packages", "A node")
        for host in self.hosts:
            host.run("dpkg -i lamppost_*.deb")
        self.host("A").run("set -e\n" + node)

        job, schedule = blocks_of("coming-from", "Run a job once a day")
        perform(self, job + schedule)
        results = []
        for node in "BC":
            command = self.host(node).run("sed 's/.* root //' /etc/cron.d/backup").replace("\\%", "%")
            results.append(self.host(node).run(command.replace("call", "-o raw call")))
        self.assertNotIn("replayed", results[0])
        self.assertTrue(results[1].startswith(results[0] + "replayed"), results)


if __name__ == "__main__":
    unittest.main()
