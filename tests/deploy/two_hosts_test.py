"""Sets up two hosts with the commands of docs/two-hosts.md, and uses them like an application, through HAProxy."""

import os
import shutil
import unittest

import hosts
from cluster import CACHE, NAMES, PACKAGE
from procedures import blocks_of, perform

NODES = "AB"
PROXY_PORT = 6381
NODE_PORT = 6380
LIMIT_S = 120


class TwoHosts:
    """Two hosts with the package in their working directory, and the application's old Redis on A."""

    def __init__(self, test_hosts):
        self.hosts = test_hosts
        for host in test_hosts:
            host.copy_in(PACKAGE, "/" + os.path.basename(PACKAGE))
            host.write("/etc/apt/apt.conf.d/offline", 'APT::Install-Recommends "false";\n')
        # In Debian, redis-server is a link to this program of redis-tools.
        self.host("A").run("ln -s /usr/bin/redis-check-rdb /root/redis-server && systemd-run /root/redis-server")
        hosts.wait_for("the old Redis", lambda: self.host("A").ask("redis-cli PING") == "PONG\n", LIMIT_S)
        self.host("A").run("redis-cli SET session:1 alice EX 86400 && redis-cli HSET cart:1 apples 3")

    def host(self, node):
        return self.hosts[NAMES[node]]

    def follow(self, section):
        return perform(self, "".join(blocks_of("two-hosts", section)), NODES)

    def set_up(self):
        self.follow("Install")
        self.host("A").run("rm /root/tls/ca.key")
        shutil.copytree(*[os.path.join(self.host(node).directory, "root/tls") for node in NODES])
        for section in ["Start the nodes", "Put HAProxy in front", "Move the data", "Back up every day"]:
            self.follow(section)

    def redis(self, node, *commands, port=PROXY_PORT):
        """Sends the commands on one connection from the node's host. Returns the replies."""
        lines = " ".join(f"'{command}'" for command in commands)
        client = f"REDISCLI_AUTH=$(cat /root/tls/user-app.token) timeout 30 redis-cli -p {port}"
        return self.host(node).ask(f"printf '%s\\n' {lines} | {client}").splitlines()

    def await_reply(self, node, command, reply, port=PROXY_PORT):
        hosts.wait_for(
            f"{command} at {node}:{port} to return {reply!r}",
            lambda: self.redis(node, command, port=port) == [reply],
            LIMIT_S,
        )

    def await_everywhere(self, command, reply):
        for port in [NODE_PORT, PROXY_PORT]:
            for node in NODES:
                self.await_reply(node, command, reply, port)

    def await_proxies_use_a(self):
        """Waits until each proxy passes a new connection on to node A."""
        connect = f"exec 3<>/dev/tcp/127.0.0.1/{PROXY_PORT} && echo PING >&3 && read -r -t 10 _ <&3"
        show = f"ss -Htn state established dst {self.host('A').address}:{NODE_PORT}"
        for node in NODES:
            hosts.wait_for(f"{node}'s proxy to use A", lambda: self.host(node).ask(f"{connect} && {show}"), LIMIT_S)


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
        self.pair.await_proxies_use_a()
        self.pair.await_reply("A", "WAIT 1 1000", "1")

    def test_application_finds_the_data_of_its_old_redis(self):
        for node in NODES:
            session, apples, ttl = self.pair.redis(node, "GET session:1", "HGET cart:1 apples", "TTL session:1")
            self.assertEqual([session, apples], ["alice", "3"])
            self.assertGreater(int(ttl), 0)

    def test_no_port_serves_a_client_without_a_token(self):
        host, address = self.pair.host("B"), self.pair.host("A").address
        for target in [f"-p {PROXY_PORT}", f"-h {address} -p {NODE_PORT}"]:
            self.assertIn("NOAUTH", host.ask(f"redis-cli {target} GET session:1"))
        refused = host.ask(f"lamppost --node {address}:8000 --tls-ca /root/tls/ca.crt get session:1 2>&1")
        self.assertIn("UNAUTHENTICATED", refused)

    def test_writes_survive_the_loss_of_either_host(self):
        pair = self.pair
        for lost, other in ["AB", "BA"]:
            with self.subTest(lost=lost):
                self.assertEqual(pair.redis(lost, f"SET before:{lost} 1", "WAIT 1 0"), ["OK", "1"])
                pair.host(lost).power_off()
                try:
                    pair.await_reply(other, f"SET without:{lost} 2", "OK")
                    self.assertEqual(pair.redis(other, f"GET before:{lost}"), ["1"])
                finally:
                    pair.host(lost).boot()
                pair.await_everywhere(f"GET without:{lost}", "2")
                pair.await_proxies_use_a()

    def test_both_hosts_write_during_a_cut_and_merge_afterwards(self):
        pair = self.pair
        self.addCleanup(pair.hosts.heal)
        pair.hosts.cut(NAMES["A"], NAMES["B"])
        for node in NODES:
            pair.await_reply(node, f"SET color {node}", "OK")
            self.assertEqual(pair.redis(node, "INCRBY visits 5"), ["5"])
        pair.hosts.heal()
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
        pair.await_proxies_use_a()
        self.assertEqual(pair.redis("B", "FLUSHALL", "SET later 1", "WAIT 1 0", "GET saved"), ["OK", "OK", "1", ""])

        pair.follow("Restore a backup")
        pair.await_everywhere("GET saved", "1")
        pair.await_everywhere("HGET cart:1 apples", "3")
        pair.await_everywhere("EXISTS later", "0")
        pair.await_proxies_use_a()
        self.assertEqual(pair.redis("B", "SET restored 1", "WAIT 1 0"), ["OK", "1"])


if __name__ == "__main__":
    unittest.main()
