"""Test hosts on one machine, each with its own systemd: systemd-nspawn containers on a bridge.

Needs root. Directories, processes and the bridge are removed at the end, also after a failure. Not
thread-safe, except for Host.run.
"""

import os
import select
import shutil
import signal
import subprocess
import tempfile
import time
import zlib

SUITE = "bookworm"
# Added to a minimal Debian: systemd, the usual tools of a cloud image, and a Redis, because a test host cannot
# reach a repository.
PACKAGES = "systemd,systemd-sysv,dbus,iproute2,bash-completion,curl,openssh-server,sudo,redis-tools"
NETWORK = "10.77.{}."


class Unusable(Exception):
    """This machine cannot run test hosts. The message is the reason."""


def _run(command, **options):
    return subprocess.run(command, check=True, text=True, **options)


def _quiet(command):
    return subprocess.run(command, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, stdin=subprocess.DEVNULL)


def check_usable():
    """Raises Unusable if this machine lacks the permissions or tools for test hosts."""
    if os.geteuid() != 0:
        raise Unusable("test hosts need root")
    for tool in ["debootstrap", "systemd-nspawn", "nft", "ip", "nsenter"]:
        if shutil.which(tool) is None:
            raise Unusable(f"{tool} is not installed")
    name = _bridge_name(0)
    tried = _quiet(["ip", "link", "add", name, "type", "bridge"])
    if tried.returncode != 0:
        raise Unusable("cannot create a network bridge: " + tried.stdout.strip())
    _quiet(["ip", "link", "del", name])


def check_boots(cache):
    """Raises Unusable unless a test host boots and supports what the systemd units need.

    A machine may have all tools and still not permit mounts or namespaces in a container.
    """
    try:
        with Hosts(["lp-probe"], cache, data_bytes=16 << 20, device_bytes=1 << 20, boot_limit_s=60) as probe:
            host = probe["lp-probe"]
            host.run(
                "systemd-run --wait --quiet -p PrivateUsers=yes -p ProtectSystem=strict -p PrivateDevices=yes "
                "-p ProtectProc=invisible -p SetCredential=key:value true"
            )
            host.network(["nft", "add", "table", "inet", "probe"])
    except (AssertionError, OSError, subprocess.SubprocessError) as reason:
        raise Unusable("cannot boot a test host: " + " ".join(str(reason).split())[-300:]) from reason


def wait_for(what, condition, limit_s=30):
    """Polls `condition` until its result is true, and returns it. Raises AssertionError after the limit."""
    end = time.monotonic() + limit_s
    while True:
        got = condition()
        if got:
            return got
        if time.monotonic() > end:
            raise AssertionError(f"timed out after {limit_s} s waiting for {what}")
        time.sleep(0.1)


def base_image(cache):
    """Returns the directory of the system that all hosts are copied from. Creates it on first use."""
    base = os.path.join(cache, f"{SUITE}-{zlib.crc32(PACKAGES.encode()):08x}")
    if os.path.exists(os.path.join(base, ".complete")):
        return base
    shutil.rmtree(base, ignore_errors=True)
    os.makedirs(cache, exist_ok=True)
    made = _quiet(["debootstrap", "--variant=minbase", "--include=" + PACKAGES, SUITE, base])
    if made.returncode != 0:
        raise Unusable("debootstrap failed: " + made.stdout.strip().splitlines()[-1])
    units = os.path.join(base, "etc/systemd/system/multi-user.target.wants")
    os.makedirs(units, exist_ok=True)
    os.symlink("/lib/systemd/system/systemd-networkd.service", os.path.join(units, "systemd-networkd.service"))
    os.remove(os.path.join(units, "ssh.service"))  # Only Host.admit starts it.
    with open(os.path.join(base, ".complete"), "w", encoding="utf-8"):
        pass
    return base


def _bridge_name(number):
    return f"lamppost{os.getpid() % 100000}{number}"[:15]


class Host:
    """A test host. `run` executes commands in it as root."""

    def __init__(self, name, address, directory, bridge, binds, boot_limit_s):
        self.name = name
        self.address = address
        self.directory = directory
        self._bridge = bridge
        self._binds = binds
        self._boot_limit_s = boot_limit_s
        self._nspawn = None
        self._init = None
        self._write("etc/hostname", name + "\n")
        self._write("etc/hosts", "127.0.0.1 localhost\n")
        self._write(
            "etc/systemd/network/10-host0.network",
            f"[Match]\nName=host0\n[Network]\nAddress={address}/24\nLinkLocalAddressing=no\nIPv6AcceptRA=no\n",
        )

    def _write(self, path, text):
        path = os.path.join(self.directory, path)
        os.makedirs(os.path.dirname(path), exist_ok=True)
        with open(path, "w", encoding="utf-8") as file:
            file.write(text)

    def boot(self, *kernel_options):
        """In a container, systemd and its generators take the arguments of init for the kernel's options."""
        command = ["systemd-nspawn", "--quiet", "-D", self.directory, "-M", self.name, "--boot", "--register=no"]
        command += ["--keep-unit", "--console=pipe", "--network-bridge=" + self._bridge, "--timezone=off"]
        command += [f"--bind={outside}:{inside}" for outside, inside in self._binds] + list(kernel_options)
        with open(self.directory + ".console", "ab") as console:
            self._nspawn = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=console, stderr=console, start_new_session=True
            )
        wait_for(self.name + " to boot", self._is_up, self._boot_limit_s)

    def _children(self):
        with open(f"/proc/{self._nspawn.pid}/task/{self._nspawn.pid}/children", encoding="utf-8") as file:
            return [int(child) for child in file.read().split()]

    def _is_up(self):
        if self._nspawn.poll() is not None:
            with open(self.directory + ".console", encoding="utf-8", errors="replace") as console:
                raise AssertionError(f"{self.name} failed to boot:\n{console.read()[-2000:]}")
        # The first child only starts the second one, which is the host's init.
        children = self._children()
        if not children:
            return False
        self._init = children[-1]
        return self.ask("systemctl is-system-running").strip() in ("running", "degraded")

    def _shell(self, script):
        enter = ["nsenter", "-t", str(self._init), "-m", "-p", "-n", "-u", "-i"]
        environment = ["env", "-C", "/", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "LC_ALL=C.UTF-8"]
        return enter + environment + ["DEBIAN_FRONTEND=noninteractive", "bash", "-c", script]

    def run(self, script, limit_s=120):
        """Returns the output of the script. Raises AssertionError if it fails."""
        done = subprocess.run(
            self._shell(script), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, stdin=subprocess.DEVNULL,
            text=True, timeout=limit_s, check=False,
        )
        if done.returncode != 0:
            raise AssertionError(f"{self.name}: '{script}' failed with exit status {done.returncode}:\n{done.stdout}")
        return done.stdout

    def converse(self, script, prompt, answer, limit_s=120):
        """As run, but in a terminal, where the answer is typed after each prompt. Returns all that it shows."""
        terminal, device = os.openpty()
        shown, end = b"", time.monotonic() + limit_s
        with subprocess.Popen(self._shell(script), stdin=device, stdout=device, stderr=device) as process:
            os.close(device)
            try:
                while select.select([terminal], [], [], max(0, end - time.monotonic()))[0]:
                    shown += os.read(terminal, 4096)
                    if shown.endswith(prompt.encode()):
                        os.write(terminal, answer.encode() + b"\n")
                process.kill()
            except OSError:
                pass  # The script has ended, and has closed the terminal.
            finally:
                os.close(terminal)
        text = shown.decode().replace("\r\n", "\n")
        if process.returncode != 0:
            raise AssertionError(f"{self.name}: '{script}' failed with exit status {process.returncode}:\n{text}")
        return text

    def interrupt(self, command, program, word):
        """Runs the command, and kills it when it calls the program with that word. Raises AssertionError otherwise."""
        self.write(f"/root/trap/{program}",
                   f'#!/bin/sh\ncase "$*" in *{word}*) kill -9 $PPID; exit;; esac\nexec /usr/bin/{program} "$@"\n')
        output = self.run(f"chmod +x /root/trap/*; export PATH=/root/trap:$PATH; {command}; echo $?; rm /root/trap/*")
        if not output.endswith("137\n"):
            raise AssertionError(f"{self.name}: '{command}' has not called {program} with {word}:\n{output}")

    def ask(self, script, limit_s=120):
        """Returns the stdout of the script, whether it succeeds or not."""
        return subprocess.run(
            self._shell(script), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, stdin=subprocess.DEVNULL,
            text=True, timeout=limit_s, check=False,
        ).stdout

    def copy_in(self, source, target):
        shutil.copy(source, os.path.join(self.directory, target.lstrip("/")))

    def write(self, path, text):
        self._write(path.lstrip("/"), text)

    def admit(self, user, public_key):
        """Creates a user who logs in with ssh and may use sudo, as the first start of a cloud image does."""
        self.write("/etc/sudoers.d/cloud", f"{user} ALL=(ALL) NOPASSWD:ALL\n")
        self.run(f"""set -e
            useradd --create-home --shell /bin/bash {user}
            install -D /dev/stdin /home/{user}/.ssh/authorized_keys <<<'{public_key}'
            systemctl start ssh""")

    def network(self, command):
        """Runs a command of this machine, such as nft, in the host's network namespace."""
        _run(["nsenter", "-t", str(self._init), "-n"] + command)

    def is_on(self):
        return self._init is not None

    def power_off(self):
        """Simulates a power failure: kills all processes without a shutdown."""
        if self._nspawn is None or self._nspawn.poll() is not None:
            return
        for pid in self._children() + [self._nspawn.pid]:
            try:
                os.kill(pid, signal.SIGKILL)
            except ProcessLookupError:
                pass
        self._nspawn.wait(30)
        self._init = None
        # Otherwise the host's network interface on the bridge would remain for a while.
        _quiet(["ip", "link", "del", f"vb-{self.name}"[:15]])


class Hosts:
    """Context manager for several test hosts on one bridge."""

    def __init__(self, names, cache, data_bytes=None, device_bytes=None, boot_limit_s=120):
        """Sets the sizes of each host's disk for /var/lib/lamppost and of its empty block device.

        None: the host has no such disk or device.
        """
        self._names = names
        self._cache = cache
        self._data_bytes = data_bytes
        self._device_bytes = device_bytes
        self._boot_limit_s = boot_limit_s
        self.bridge = None
        self._mounts = []
        self._devices = {}
        self._by_name = {}

    def __enter__(self):
        base = base_image(self._cache)
        self._work = tempfile.mkdtemp(prefix="hosts.", dir=self._cache)
        try:
            self._make_bridge()
            for i, name in enumerate(self._names):
                directory = os.path.join(self._work, name)
                _run(["cp", "-a", "--reflink=auto", base, directory])
                binds = self._make_disk(name) + self._make_device(name)
                host = Host(name, f"{self._network}{i + 1}", directory, self.bridge, binds, self._boot_limit_s)
                self._by_name[name] = host
                host.boot()
        except BaseException:
            self.__exit__(None, None, None)
            raise
        return self

    def __exit__(self, kind, error, trace):
        for host in self._by_name.values():
            host.power_off()
        for mount in self._mounts:
            _quiet(["umount", mount])
        for device in self._devices.values():
            _quiet(["losetup", "-d", device])
        if self.bridge:
            _quiet(["ip", "link", "del", self.bridge])
        shutil.rmtree(self._work, ignore_errors=True)

    def _make_bridge(self):
        """Creates a bridge with a network that this machine does not use yet."""
        for number in range(250):
            self._network = NETWORK.format(number)
            if self._network in _quiet(["ip", "-4", "addr"]).stdout:
                continue
            if _quiet(["ip", "link", "add", _bridge_name(number), "type", "bridge"]).returncode != 0:
                continue
            self.bridge = _bridge_name(number)
            _run(["ip", "addr", "add", self._network + "254/24", "dev", self.bridge])
            _run(["ip", "link", "set", self.bridge, "up"])
            return
        raise Unusable("cannot create a bridge with a free network")

    def _make_disk(self, name):
        if self._data_bytes is None:
            return []
        disk = os.path.join(self._work, name + ".disk")
        os.makedirs(disk)
        _run(["mount", "-t", "tmpfs", "-o", f"size={self._data_bytes},mode=0755", "lamppost", disk])
        self._mounts.append(disk)
        return [(disk, "/var/lib/lamppost")]

    def _make_device(self, name):
        if self._device_bytes is None:
            return []
        file = os.path.join(self._work, name + ".device")
        with open(file, "wb") as empty:
            empty.truncate(self._device_bytes)
        made = _quiet(["losetup", "--find", "--show", file])
        if made.returncode != 0:
            raise Unusable("cannot create a loop device: " + made.stdout.strip())
        self._devices[name] = made.stdout.strip()
        return [(self._devices[name], self._devices[name])]

    def replace(self, name):
        """Destroys a host without a disk of its own, and boots a fresh one with its address."""
        old = self._by_name[name]
        old.power_off()
        shutil.rmtree(old.directory)
        _run(["cp", "-a", "--reflink=auto", base_image(self._cache), old.directory])
        self._by_name[name] = Host(name, old.address, old.directory, self.bridge, [], self._boot_limit_s)
        self._by_name[name].boot()

    def device(self, name):
        """Returns the path of the host's block device. It is the same on the host and on this machine."""
        return self._devices[name]

    @property
    def outside(self):
        """The address of this machine on the hosts' network."""
        return self._network + "254"

    def add_outside_address(self):
        """Gives this machine a second address on the hosts' network, and returns it. Call it once."""
        address = self._network + "253"
        _run(["ip", "addr", "add", address + "/24", "dev", self.bridge])
        return address

    def disk(self, name):
        """Returns the directory on this machine that holds the host's disk."""
        return os.path.join(self._work, name + ".disk")

    def __getitem__(self, name):
        return self._by_name[name]

    def __iter__(self):
        return iter(self._by_name.values())

    def cut(self, one, other):
        """Drops all packets between the two hosts."""
        for here, there in [(one, other), (other, one)]:
            host, address = self[here], self[there].address
            host.network(["nft", "add", "table", "inet", "cut"])
            host.network(["nft", "add", "chain", "inet", "cut", "in", "{ type filter hook input priority 0; }"])
            host.network(["nft", "add", "rule", "inet", "cut", "in", "ip", "saddr", address, "drop"])

    def heal(self):
        for host in self:
            if host.is_on():
                host.network(["nft", "flush", "ruleset"])
