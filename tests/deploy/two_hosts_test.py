"""Sets up two hosts with the commands of docs/two-hosts.md, and uses them like an application on each host."""

import os
import re
import shutil
import unittest

import hosts
from cluster import CACHE, NAMES, PACKAGE
from procedures import blocks_of, perform

NODES = "AB"
LIMIT_S = 120
OLD_REDIS_UNIT = """[Service]
Type=notify
ExecStart=/root/redis-server /etc/redis/redis.conf --supervised systemd
[Install]
WantedBy=multi-user.target
"""
OLD_PASSWORD = "old-password"


class TwoHosts:
    """Two hosts with the package in their working directory, and the application's old Redis on A."""

    def __init__(self, test_hosts):
        self.hosts = test_hosts
        for host in test_hosts:
            host.copy_in(PACKAGE, "/" + os.path.basename(PACKAGE))
            host.write("/etc/apt/apt.conf.d/offline", 'APT::Install-Recommends "false";\n')
        # In Debian, redis-server is a link to this program of redis-tools.
        self.host("A").write("/etc/systemd/system/redis-server.service", OLD_REDIS_UNIT)
        self.host("A").run("mkdir -p /etc/redis")
        self.host("A").write("/etc/redis/redis.conf", "port 6379\n")
        self.host("A").run("ln -s /usr/bin/redis-check-rdb /root/redis-server && systemctl enable --now redis-server")
        self.host("A").run("redis-cli SET session:1 alice EX 86400 && redis-cli HSET cart:1 apples 3")
        self.host("A").run(f"redis-cli CONFIG SET requirepass {OLD_PASSWORD}")
        self.host("A").run(f"echo requirepass {OLD_PASSWORD} >>/etc/redis/redis.conf")

    def host(self, node):
        return self.hosts[NAMES[node]]

    def follow(self, section):
        block = "".join(blocks_of("two-hosts", section))
        return perform(self, re.sub(r"(?m)^# at .*\n", rf"\g<0>export REDISCLI_AUTH={OLD_PASSWORD}\n", block), NODES)

    def set_up(self):
        self.follow("Install")
        self.host("A").run("mv /root/tls/ca.key /root")
        shutil.copytree(*[os.path.join(self.host(node).directory, "root/tls") for node in NODES])
        for section in ["Check your Redis", "Keep the password", "Free the port", "Start the nodes", "Move the data",
                        "Back up every day"]:
            self.follow(section)

    def redis(self, node, *commands):
        """Sends the commands on one connection from the node's host. Returns the replies."""
        lines = " ".join(f"'{command}'" for command in commands)
        client = "REDISCLI_AUTH=$(cat /root/tls/user-app.token) timeout 30 redis-cli -h localhost"
        return self.host(node).ask(f"printf '%s\\n' {lines} | {client}").splitlines()

    def await_reply(self, node, command, reply):
        hosts.wait_for(f"{reply!r} for {command} at {node}", lambda: self.redis(node, command) == [reply], LIMIT_S)

    def await_everywhere(self, command, reply):
        for node in NODES:
            self.await_reply(node, command, reply)

    def await_in_sync(self):
        for node in NODES:
            hosts.wait_for(
                f"both nodes to be in sync at {node}",
                lambda: "lamppost_in_sync:A,B" in self.redis(node, "INFO replication"),
                LIMIT_S,
            )


class TwoHostsTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        try:
            hosts.check_usable()
            test_hosts = hosts.Hosts([NAMES[node] for node in NODES], CACHE).__enter__()
        except hosts.Unusable as reason:
            raise unittest.SkipTest(str(reason))
        cls.addClassCleanup(test_hosts.__exit__, None, None, None)
        cls.pair = TwoHosts(test_hosts)
        cls.pair.set_up()

    def setUp(self):
        self.pair.await_in_sync()

    def test_application_finds_the_data_of_its_old_redis(self):
        for node in NODES:
            session, apples, ttl = self.pair.redis(node, "GET session:1", "HGET cart:1 apples", "TTL session:1")
            self.assertEqual([session, apples], ["alice", "3"])
            self.assertGreater(int(ttl), 0)

    def test_application_keeps_its_password(self):
        for node in NODES:
            reply = self.pair.host(node).ask(f"REDISCLI_AUTH={OLD_PASSWORD} redis-cli GET session:1")
            self.assertEqual(reply, "alice\n")

    def test_both_hosts_see_one_redis(self):
        self.assertEqual([self.pair.redis(node, f"SET lock {node} NX") for node in NODES], [["OK"], [""]])
        self.assertEqual([self.pair.redis(node, "INCR orders") for node in "ABAB"], [["1"], ["2"], ["3"], ["4"]])

    def test_no_port_serves_a_client_without_a_token(self):
        host, address = self.pair.host("B"), self.pair.host("A").address
        for target in ["localhost", address]:
            self.assertIn("NOAUTH", host.ask(f"redis-cli -h {target} GET session:1"))
        refused = host.ask(f"lamppost --node {address}:8000 --tls-ca /root/tls/ca.crt get session:1 2>&1")
        self.assertIn("UNAUTHENTICATED", refused)

    def test_writes_survive_the_loss_of_either_host(self):
        pair = self.pair
        for lost, other in ["AB", "BA"]:
            with self.subTest(lost=lost):
                self.assertEqual(pair.redis(lost, f"SET before:{lost} 1"), ["OK"])
                pair.host(lost).power_off()
                try:
                    pair.await_reply(other, f"SET without:{lost} 2", "OK")
                    self.assertEqual(pair.redis(other, f"GET before:{lost}"), ["1"])
                finally:
                    pair.host(lost).boot()
                pair.await_everywhere(f"GET without:{lost}", "2")
                pair.await_in_sync()

    def test_both_hosts_write_during_a_cut_and_merge_afterwards(self):
        pair = self.pair
        self.addCleanup(pair.hosts.heal)
        pair.hosts.cut(NAMES["A"], NAMES["B"])
        for node in NODES:
            pair.await_reply(node, f"SET color {node}", "OK")
            self.assertEqual(pair.redis(node, "INCRBY visits 5"), ["5"])
        pair.hosts.heal()
        pair.await_in_sync()
        pair.await_everywhere("GET visits", "10")
        pair.await_everywhere("GET color", "B")

    def test_node_with_an_empty_disk_copies_everything(self):
        pair = self.pair
        pair.host("A").run("systemctl stop lamppost-kv@A && rm -r /var/lib/lamppost/kv-A")
        pair.follow("Start the nodes")
        pair.await_everywhere("GET session:1", "alice")

    def test_backup_of_the_timer_undoes_a_flush(self):
        pair, host = self.pair, self.pair.host("A")
        self.assertEqual(pair.redis("B", "SET saved 1"), ["OK"])
        self.assertEqual(host.run("systemctl is-enabled lamppost-backup.timer").strip(), "enabled")
        # The timer catches up on a backup that is overdue after a boot.
        host.run("rm /var/lib/lamppost-backups/* && touch -d '2 days ago' /var/lib/systemd/timers/stamp-lamppost-*")
        host.power_off()
        host.boot()
        hosts.wait_for("the timer's backup", lambda: host.ask("ls /var/lib/lamppost-backups"), LIMIT_S)
        pair.await_in_sync()
        self.assertEqual(pair.redis("B", "FLUSHALL", "SET later 1", "GET saved"), ["OK", "OK", ""])

        pair.follow("Restore a backup")
        pair.await_everywhere("GET saved", "1")
        pair.await_everywhere("HGET cart:1 apples", "3")
        pair.await_everywhere("EXISTS later", "0")
        pair.await_in_sync()
        self.assertEqual(pair.redis("B", "SET restored 1", "WAIT 1 0"), ["OK", "1"])

    def test_application_returns_to_its_redis(self):
        pair, host = self.pair, self.pair.host("A")
        self.assertEqual(pair.redis("B", "SET moved back", "HDEL cart:1 apples"), ["OK", "1"])
        pair.follow("Return to Redis")
        replies = host.run(f"export REDISCLI_AUTH={OLD_PASSWORD}; redis-cli GET moved; redis-cli EXISTS cart:1")
        self.assertEqual(replies.split(), ["back", "0"])

        host.run("systemctl disable --now redis-server")
        for node in NODES:
            pair.host(node).run(f"systemctl enable --now --no-block lamppost-kv@{node} lamppost-backup.timer")
        pair.await_in_sync()
        self.assertEqual(pair.redis("B", "HSET cart:1 apples 3"), ["1"])


if __name__ == "__main__":
    unittest.main()
