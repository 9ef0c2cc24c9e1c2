"""Installs, upgrades, removes and purges the Debian package on a host with systemd, and installs the archive."""

import os
import re
import subprocess
import tempfile
import unittest

import hosts
from procedures import blocks_of

PACKAGE = os.environ["LAMPPOST_PACKAGE"]
ARCHIVE = os.environ["LAMPPOST_ARCHIVE"]
CACHE = os.environ["LAMPPOST_HOSTS"]
DEB = "/root/lamppost.deb"
NEWER = "/root/lamppost-newer.deb"
NODE = "LAMPPOST_KV_PORT=8000\n"
BACKUPS = "/var/lib/lamppost-backups"


def newer_package(target):
    """Writes a copy of the package with a higher version to `target`, for testing upgrades."""
    with tempfile.TemporaryDirectory() as work:
        tree = os.path.join(work, "tree")
        subprocess.run(["dpkg-deb", "-R", PACKAGE, tree], check=True)
        control = os.path.join(tree, "DEBIAN", "control")
        with open(control, encoding="utf-8") as file:
            text = re.sub(r"(?m)^Version: (.*)$", r"Version: \1+later", file.read())
        with open(control, "w", encoding="utf-8") as file:
            file.write(text)
        subprocess.run(["dpkg-deb", "--root-owner-group", "-b", tree, target], check=True, stdout=subprocess.DEVNULL)


class PackageTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        try:
            hosts.check_usable()
            cls.hosts = hosts.Hosts(["lp-package"], CACHE).__enter__()
        except hosts.Unusable as reason:
            raise unittest.SkipTest(str(reason))
        cls.addClassCleanup(cls.hosts.__exit__, None, None, None)
        cls.host = cls.hosts["lp-package"]
        cls.host.copy_in(PACKAGE, DEB)
        newer_package(os.path.join(cls.host.directory, NEWER.lstrip("/")))

    def setUp(self):
        self.host.run("dpkg --purge lamppost 2>&1; rm -rf /etc/lamppost /var/lib/lamppost*; systemctl reset-failed")

    def install(self):
        self.host.run(f"dpkg -i {DEB}")

    def start_node(self, name="A", settings=NODE):
        self.host.write(f"/etc/lamppost/kv-{name}.env", settings)
        self.host.run(f"systemctl enable --now lamppost-kv@{name}")

    def test_install_adds_manuals_and_completion_but_starts_no_service(self):
        self.install()
        self.assertEqual(self.host.ask("systemctl list-units --no-legend 'lamppost*'").strip(), "")
        self.assertIn("lamppost", self.host.run("getent passwd lamppost"))
        for page in ["man1/lamppost.1.gz", "man8/lamppost-kv.8.gz", "man8/lamppost-rpc.8.gz"]:
            self.host.run(f"zcat /usr/share/man/{page} | grep -q '^.SH NAME'")
        self.host.run("test -s /usr/share/doc/lamppost/examples/kv.env")
        offered = self.host.run(
            "source /usr/share/bash-completion/bash_completion; _load_comp lamppost 2>/dev/null || _completion_loader lamppost;"
            "COMP_WORDS=(lamppost fault del) COMP_CWORD=2; _lamppost; echo ${COMPREPLY[@]}"
        )
        self.assertEqual(offered.strip().splitlines()[-1], "delay")

    def test_start_waits_until_the_unprivileged_node_serves(self):
        self.install()
        self.start_node()
        # The node serves already, because systemctl has waited for it.
        self.host.run("lamppost put x 10")
        self.assertEqual(self.host.run("lamppost get x").strip(), "10")
        self.assertIn("serving", self.host.run("systemctl show -p StatusText lamppost-kv@A"))
        pid = self.host.run("systemctl show -P MainPID lamppost-kv@A").strip()
        self.assertEqual(self.host.run(f"stat -c %U /proc/{pid}").strip(), "lamppost")
        self.assertRegex(self.host.run(f"cat /proc/{pid}/status"), r"CapEff:\s+0+\n")
        self.assertEqual(self.host.run("stat -c '%U %a' /var/lib/lamppost/kv-A").strip(), "lamppost 700")

    def test_invalid_settings_are_logged_without_restarts(self):
        self.install()
        self.host.write("/etc/lamppost/kv-A.env", "LAMPPOST_KV_PORT=70000\n")
        self.host.ask("systemctl start lamppost-kv@A")
        self.assertEqual(self.host.run("systemctl show -P NRestarts lamppost-kv@A").strip(), "0")
        self.assertEqual(self.host.ask("systemctl is-failed lamppost-kv@A").strip(), "failed")
        log = self.host.run("journalctl -u lamppost-kv@A --no-pager")
        self.assertIn("LAMPPOST_KV_PORT", log)

    def test_systemd_restarts_a_killed_or_frozen_node(self):
        self.install()
        # The default watchdog timeout of half a minute would slow down the test.
        self.host.write("/etc/systemd/system/lamppost-kv@.service.d/test.conf", "[Service]\nWatchdogSec=3\n")
        self.start_node()
        self.host.run("lamppost put x 10")
        for harm in ["kill -s KILL", "kill -s STOP"]:
            before = self.host.run("systemctl show -P MainPID lamppost-kv@A").strip()
            self.host.run(f"systemctl {harm} lamppost-kv@A")
            hosts.wait_for(
                "the node to be active after " + harm,
                lambda: self.host.ask("systemctl show -P MainPID lamppost-kv@A").strip() not in ("0", before)
                and self.host.ask("systemctl is-active lamppost-kv@A").strip() == "active",
            )
            self.assertEqual(self.host.run("lamppost get x").strip(), "10")
        self.assertIn("watchdog", self.host.run("journalctl -u lamppost-kv@A --no-pager").lower())
        self.host.run("rm -r /etc/systemd/system/lamppost-kv@.service.d; systemctl daemon-reload")

    def test_units_wait_for_an_address_that_appears_late(self):
        def show(name, unit):
            return self.host.run(f"systemctl show -P {name} {unit}").strip()

        self.install()
        address, servers = "192.0.2.1", ["lamppost-kv@A", "lamppost-rpc"]
        self.host.write("/etc/lamppost/kv-A.env", f"{NODE}LAMPPOST_KV_LISTEN={address}\nLAMPPOST_KV_INSECURE=true\n")
        self.host.write("/etc/lamppost/rpc.env",
                        f"LAMPPOST_RPC_PORT=5000\nLAMPPOST_RPC_LISTEN={address}\nLAMPPOST_RPC_INSECURE=true\n")
        self.host.write("/etc/lamppost/backup.env", f"LAMPPOST_NODE={address}:8000\n")
        self.host.ask(f"systemctl start {' '.join(servers)}; systemctl start --no-block lamppost-backup")
        for unit in servers:
            hosts.wait_for(f"{unit} to keep trying", lambda: int(show("NRestarts", unit)) > 12, 60)
        self.host.run(f"ip address add {address}/32 dev lo")
        self.addCleanup(self.host.run, f"ip address del {address}/32 dev lo")
        for unit in servers:
            hosts.wait_for(f"{unit} to serve", lambda: show("ActiveState", unit) == "active")
        self.host.run(f"lamppost --node {address}:8000 put x 10 && lamppost --server {address}:5000 call add a=1 b=2")
        hosts.wait_for("the backup to end", lambda: show("ActiveState", "lamppost-backup") != "activating")
        self.assertEqual(len(self.backups()), 1)

    def test_only_the_group_reaches_the_unix_socket(self):
        self.install()
        self.start_node()
        self.addCleanup(self.host.ask, "gpasswd -d www-data lamppost; umount /mnt")
        (commands,) = blocks_of("pair/packages", "A Unix socket for Redis clients")
        self.assertEqual(self.host.run("set -e\n" + commands).strip(), "PONG")
        # A container mounts the directory once, and needs the socket of each later process.
        self.host.run("mount --bind /run/lamppost/kv-A /mnt && systemctl restart lamppost-kv@A")
        ping = "redis-cli -s /mnt/redis.sock PING"
        self.assertEqual(self.host.run(f"runuser -u www-data -- {ping}").strip(), "PONG")
        for user, command in ("nobody", ping), ("www-data", "ls /var/lib/lamppost/kv-A"):
            self.assertIn("Permission denied", self.host.ask(f"runuser -u {user} -- {command} 2>&1"))

    def test_upgrade_restarts_running_nodes_and_keeps_data(self):
        self.install()
        self.start_node("A")
        self.start_node("B", "LAMPPOST_KV_PORT=8001\nLAMPPOST_KV_PEERS=http://127.0.0.1:8000\n")
        self.host.write("/etc/lamppost/kv-C.env", "LAMPPOST_KV_PORT=8002\n")
        self.host.run("lamppost put x 10")
        before = {name: self.host.run(f"systemctl show -P MainPID lamppost-kv@{name}").strip() for name in "AB"}
        self.host.run(f"dpkg -i {NEWER}")
        for name in "AB":
            self.assertEqual(self.host.ask(f"systemctl is-active lamppost-kv@{name}").strip(), "active")
            now = self.host.run(f"systemctl show -P MainPID lamppost-kv@{name}").strip()
            self.assertNotEqual(now, before[name], name)
        # C did not run before the upgrade, so the upgrade must not start it.
        self.assertEqual(self.host.ask("systemctl is-active lamppost-kv@C").strip(), "inactive")
        self.assertEqual(self.host.run("lamppost get x").strip(), "10")

    def test_upgrade_checks_each_unit_with_its_own_user_arguments_and_credentials(self):
        self.install()
        for port, name in enumerate("ABC", 8000):
            self.start_node(name, f"LAMPPOST_KV_PORT={port}\n")
        self.host.run("lamppost secret new >/etc/lamppost/secret && chmod 600 /etc/lamppost/secret")
        self.host.write("/etc/lamppost/kv-A.env", NODE + "LAMPPOST_KV_SECRET_FILE=/etc/lamppost/secret\n")
        tls = "/etc/lamppost/tls"
        self.host.run(f"""set -e
            lamppost tls init /etc/lamppost/ca node/C=localhost
            install -D -m 644 -t {tls} /etc/lamppost/ca/{{ca,node-C}}.crt
            install -m 600 /etc/lamppost/ca/node-C.key {tls}/kv-C.key
            printf 'LAMPPOST_KV_TLS_%s\\n' CA={tls}/ca.crt CERT={tls}/node-C.crt \\
              KEY=/run/credentials/lamppost-kv@C.service/tls.key >>/etc/lamppost/kv-C.env
            systemctl restart lamppost-kv@C""")
        self.addCleanup(self.host.run, "rm -r /etc/systemd/system/lamppost-kv@B.service.d")
        self.host.write("/etc/systemd/system/lamppost-kv@B.service.d/override.conf",
                        "[Service]\nExecStart=\nExecStart=/usr/bin/lamppost-kv --id %i \\\n  --listen 0.0.0.0\n")
        show_pids = "systemctl show -P MainPID lamppost-kv@{A,B,C}"
        before = self.host.run(show_pids).split()
        output = self.host.run(f"dpkg -i {NEWER}")
        self.assertRegex(output, "(?s)secret: .*Permission denied.*lamppost-kv@A.service still runs the old release"
                                 ".*--listen 0.0.0.0 would.*lamppost-kv@B.service still runs the old release")
        after = self.host.run(show_pids).split()
        self.assertEqual([old == new for old, new in zip(before, after)], [True, True, False])
        self.assertEqual(self.host.run("systemctl show -P CanReload lamppost-kv@{A,B,C}").split(), ["no"] * 3)

    def test_remove_keeps_data_and_purge_deletes_it(self):
        self.install()
        self.start_node()
        self.host.run("lamppost put x 10")
        self.host.run("systemctl enable --now lamppost-backup.timer && systemctl start lamppost-backup")
        self.host.run("dpkg --remove lamppost")
        self.assertEqual(self.host.ask("systemctl is-active lamppost-backup.timer").strip(), "inactive")
        self.assertEqual(self.host.ask("cat /proc/[0-9]*/comm | grep lamppost").strip(), "")
        self.host.run("test -d /var/lib/lamppost/kv-A && test -s /etc/lamppost/kv-A.env")
        self.install()
        self.host.run("lamppost health --wait 1m && systemctl is-active lamppost-backup.timer")
        self.assertEqual(self.host.run("lamppost get x").strip(), "10")
        self.host.run("dpkg --purge lamppost")
        self.host.run("test ! -e /var/lib/lamppost && test ! -e /etc/lamppost")
        self.assertEqual(self.host.ask("find /etc/systemd/system -name 'lamppost*'").strip(), "")
        self.assertEqual(len(self.backups()), 1)

    def test_purge_empties_a_volume(self):
        self.host.run("mkdir -p /var/lib/lamppost && mount -t tmpfs none /var/lib/lamppost")
        self.addCleanup(self.host.run, "umount /var/lib/lamppost")
        self.install()
        self.host.run("mkdir /var/lib/lamppost/kv-A && dpkg --purge lamppost")
        self.assertEqual(self.host.run("ls -A /var/lib/lamppost"), "")

    def backups(self):
        return self.host.run(f"ls {BACKUPS}").split()

    def test_backup_keeps_the_newest_files_and_deletes_none_if_it_fails(self):
        self.install()
        self.start_node()
        self.host.run("lamppost put x 10")
        old = [f"2020-01-0{day}T000000Z.snapshot" for day in (1, 2, 3)]
        foreign = "1-before-upgrade.snapshot"
        self.host.run(f"install -d -o lamppost {BACKUPS} && cd {BACKUPS} && touch {foreign} {' '.join(old)}")

        for settings, reason in [
            ("LAMPPOST_BACKUP_KEEP=2\nLAMPPOST_NODE=127.0.0.1:8009\n", "cannot connect"),
            ("LAMPPOST_BACKUP_KEEP=0\n", "must be 1 or more"),
        ]:
            self.host.write("/etc/lamppost/backup.env", settings)
            self.host.ask("systemctl reset-failed; systemctl start lamppost-backup")
            self.assertIn("lamppost-backup.service", self.host.run("systemctl --failed"))
            hosts.wait_for("the reason in the log", lambda: reason in self.host.run("journalctl -u lamppost-backup"))
            self.assertEqual(self.backups(), [foreign, *old, "FAILED"])
            self.assertIn("the latest backup of A has failed", self.host.ask("lamppost health"))
            self.host.run(f"rm {BACKUPS}/FAILED")

        self.host.write("/etc/lamppost/backup.env", "LAMPPOST_BACKUP_KEEP=2\n")
        self.host.run("systemctl start lamppost-backup")
        *kept, new = self.backups()
        self.assertEqual(kept, [foreign, old[-1]])
        self.assertEqual(self.host.run(f"lamppost snapshot verify {BACKUPS}/{new} -o raw").strip(), "1")
        self.assertEqual(self.host.run(f"stat -c %a {BACKUPS} {BACKUPS}/{new}").split(), ["700", "600"])

    def test_function_server_runs_programs_and_restarts_after_a_crash(self):
        self.install()
        self.host.write("/usr/local/lib/functions/who.sh", """#!/bin/sh\nprintf '"%s"' "$(id -un)"\n""")
        self.host.write("/usr/local/lib/functions/who.json", """{"name": "who", "command": ["./who.sh"]}""")
        self.host.run("chmod -R a+rX /usr/local/lib/functions; chmod 755 /usr/local/lib/functions/who.sh")
        self.host.write("/etc/lamppost/rpc.env", "LAMPPOST_RPC_PORT=5000\nLAMPPOST_RPC_FUNCTIONS_DIR=/usr/local/lib/functions\n")
        self.host.run("systemctl enable --now lamppost-rpc")
        self.assertIn("3", self.host.run("lamppost call add a=1 b=2"))
        self.assertIn('"lamppost-rpc"', self.host.run("lamppost call who -o json"))
        before = self.host.run("systemctl show -P MainPID lamppost-rpc").strip()
        self.host.run("systemctl kill -s KILL lamppost-rpc")
        hosts.wait_for(
            "the function server to restart",
            lambda: self.host.ask("systemctl show -P MainPID lamppost-rpc").strip() not in ("0", before)
            and self.host.ask("systemctl is-active lamppost-rpc").strip() == "active",
        )
        self.assertIn("3", self.host.run("lamppost call add a=1 b=2"))

    def test_documented_commands_work(self):
        self.host.copy_in(PACKAGE, "/root/" + os.path.basename(PACKAGE))
        commands = "".join(blocks_of("pair/packages", "A node") + blocks_of("pair/packages", "A function server"))
        # A test host cannot reach package repositories, but it already has the package's dependencies.
        output = self.host.run("cd /root; set -e\n" + commands.replace("apt-get install", "dpkg -i"))
        self.assertRegex(output, r"OK \d+@A\.1\n")
        self.assertEqual(self.host.run("lamppost get x").strip(), "10")

    def test_documented_commands_install_the_archive(self):
        self.host.copy_in(ARCHIVE, "/root/" + os.path.basename(ARCHIVE))
        self.host.ask("userdel lamppost")
        self.addCleanup(self.host.ask, "systemctl disable --now lamppost-kv@A; find /usr/local -name '*lamppost*' | xargs rm -rf")
        for block in blocks_of("pair/packages", "The archive as a service"):
            self.host.run("cd /root; set -e\n" + block)
        self.assertEqual(self.host.run("/usr/local/bin/lamppost get x").strip(), "10")
        self.host.run("systemctl cat lamppost-backup.timer && systemctl start lamppost-backup")
        self.assertEqual(len(self.backups()), 1)

    def test_setup_works_with_the_archive_and_a_strict_umask(self):
        self.host.copy_in(ARCHIVE, "/root/" + os.path.basename(ARCHIVE))
        self.addCleanup(self.host.ask, """systemctl disable --now lamppost-kv@A lamppost-backup.timer
            find /usr/local -name '*lamppost*' | xargs rm -rf""")
        (block,) = blocks_of("pair/packages", "The archive as a service")
        self.host.run("cd /root; set -e\n" + block[:block.index("install -D")])
        self.host.run(f"umask 077; /usr/local/bin/lamppost setup {self.host.address}:8100 --cluster")
        self.host.run("/usr/local/bin/lamppost health --wait 1m")

    def test_units_are_valid_and_hardened(self):
        self.install()
        units = "lamppost-kv@A.service lamppost-rpc.service lamppost-backup.service"
        self.assertEqual(self.host.run(f"systemd-analyze verify --man=no {units} lamppost-backup.timer").strip(), "")
        for unit in units.split():
            rating = self.host.ask(f"systemd-analyze security --no-pager {unit} | tail -n 1")
            exposure = float(re.search(r": ([0-9.]+) ", rating).group(1))
            self.assertLessEqual(exposure, 1.2, unit)


if __name__ == "__main__":
    unittest.main()
