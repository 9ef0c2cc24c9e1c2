"""Runs the services of a compose file from an image, without a container engine.

Docker Compose reads the file. Each container gets its own processes, mounts and network, Docker's default capabilities,
and the image as a read-only root. A setting that is not imitated here fails an assertion. Needs root.
"""

import itertools
import json
import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import hosts

CAPABILITIES = (
    "audit_write chown dac_override fowner fsetid kill mknod net_bind_service net_raw setfcap setgid setpcap "
    "setuid sys_chroot"
).split()
IMITATED = set(
    "cap_drop command depends_on entrypoint environment healthcheck image init network_mode networks user "
    "volumes".split()
)
IGNORED = {"build", "ports", "pull_policy", "restart", "stop_grace_period"}
LIMIT_S = 120
_numbers = itertools.count()


def _ip(*words):
    subprocess.run(["ip", *words], check=True)


class Image:
    """A file of ./run image, unpacked into a directory."""

    def __init__(self, path, directory):
        self.root = directory / "root"
        self.root.mkdir()
        subprocess.run(["tar", "-xf", path, "-C", directory], check=True)
        [manifest] = json.loads((directory / "manifest.json").read_bytes())
        self.names = manifest["RepoTags"]
        self.config = json.loads((directory / manifest["Config"]).read_bytes())["config"]
        for layer in manifest["Layers"]:
            subprocess.run(["tar", "-xpf", directory / layer, "--numeric-owner", "-C", self.root], check=True)


class Container:
    def __init__(self, project, name, service):
        assert set(service) <= IMITATED | IGNORED, set(service) - IMITATED - IGNORED
        assert service["image"].removesuffix(":latest") + ":latest" in project.image.names, service["image"]
        self.name = name
        self.service = service
        self._project = project
        self._config = project.image.config
        self._log = project.directory / f"{name}.log"
        self._process = None
        self._pid = None

    def start(self):
        service, root = self.service, self._project.image.root
        options = ["--unshare-pid", "--unshare-ipc", "--unshare-uts", "--hostname", f"{next(_numbers):012x}"]
        options += ["--cap-add", "ALL", "--ro-bind", root, "/", "--proc", "/proc", "--dev", "/dev"]
        options += ["--ro-bind", self._project.directory / "hosts", "/etc/hosts", "--chdir", self._config["WorkingDir"]]
        options += [] if service.get("init") else ["--as-pid-1"]
        anonymous = {path: {"source": f"{self.name}-anonymous", "target": path} for path in self._config["Volumes"]}
        for target, mount in (anonymous | {mount["target"]: mount for mount in service.get("volumes", [])}).items():
            assert target.startswith("/"), mount
            source = self._project.volume(mount["source"], like=root / target[1:])
            (root / target[1:]).mkdir(parents=True, exist_ok=True)
            options += ["--ro-bind" if mount.get("read_only") else "--bind", source, target]
        command = service["command"] or ([] if service["entrypoint"] else self._config["Cmd"])
        command = (service["entrypoint"] or self._config["Entrypoint"]) + command
        command = self._as_user([word.replace("$$", "$") for word in command])
        reader, writer = os.pipe()
        sandbox = ["nsenter", f"--net=/run/netns/{self._project.network_of(self.name)}", "bwrap", *options]
        with open(self._log, "ab") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, "pass_fds": [writer]}
            self._process = subprocess.Popen([*sandbox, "--info-fd", str(writer), *command], **streams)
        os.close(writer)
        with open(reader, encoding="utf-8") as info:
            self._pid = json.load(info)["child-pid"]
        hosts.wait_for(
            f"the mounts of {self.name}",
            lambda: not self.is_running() or os.path.exists(f"/proc/{self._pid}/root/usr/local/bin/entry-point"),
        )

    def _as_user(self, command, variables=()):
        user = self.service.get("user")
        ids = [f"--reuid={user}", "--regid=0", "--clear-groups"] if user else []
        own = [f"{name}={value.replace('$$', '$')}" for name, value in self.service.get("environment", {}).items()]
        assert self.service.get("cap_drop") in (None, ["ALL"])
        kept = [] if self.service.get("cap_drop") else CAPABILITIES
        limits = ["--bounding-set=-all" + "".join(",+" + name for name in kept), "--inh-caps=-all"]
        return ["setpriv", *limits, *ids, "env", "-i", *self._config["Env"], *own, *variables, *command]

    def is_running(self):
        return self._process is not None and self._process.poll() is None

    def wait(self):
        """Returns the exit status."""
        return self._process.wait(LIMIT_S)

    def stop(self, number=signal.SIGTERM):
        pid = self._pid
        # Unlike the first process of Docker, that of bwrap forwards no signal.
        if self.service.get("init") and number != signal.SIGKILL:
            pid = int(Path(f"/proc/{pid}/task/{pid}/children").read_text().split()[0])
        os.kill(pid, number)
        return self.wait()

    def log(self):
        return self._log.read_text()

    def execute(self, *command, variables=()):
        """As `docker exec`, which skips the entry point."""
        return subprocess.run(
            ["nsenter", f"--target={self._pid}", "--all", "--root", "--wd", *self._as_user(command, variables)],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )

    def output(self, *command, variables=()):
        result = self.execute(*command, variables=variables)
        assert result.returncode == 0, f"{command} in {self.name} exits with {result.returncode}: {result.stdout}"
        return result.stdout

    def is_healthy(self):
        check = self.service.get("healthcheck") or {"test": self._config["Healthcheck"]["Test"]}
        assert self.is_running(), f"{self.name} has ended: {self.log()}"
        if check.get("disable"):
            return True
        assert check["test"][0] == "CMD"
        return self.execute(*check["test"][1:]).returncode == 0

    def await_health(self):
        hosts.wait_for(f"{self.name} to be healthy", self.is_healthy, LIMIT_S)


class Project:
    """The containers, volumes and network of a compose file. The network has no link to this machine."""

    def __init__(self, image, parent):
        self.image = image
        self.directory = Path(tempfile.mkdtemp(dir=parent))
        self.containers = {}
        self._namespaces = {}
        self._switch = self._add_namespace("")
        _ip("-n", self._switch, "link", "add", "switch", "up", "type", "bridge")
        (self.directory / "hosts").write_text("127.0.0.1 localhost\n")
        (image.root / "etc/hosts").touch()

    def __getitem__(self, name):
        return self.containers[name]

    def _add_namespace(self, name):
        namespace = self._namespaces[name] = f"lamppost-{os.getpid()}-{next(_numbers)}"
        _ip("netns", "add", namespace)
        _ip("-n", namespace, "link", "set", "lo", "up")
        return namespace

    def _connect(self, name, service):
        if name in self._namespaces or service.get("network_mode", "").startswith("service:"):
            return
        namespace, number = self._add_namespace(name), len(self._namespaces)
        if service.get("network_mode") == "none":
            return
        _ip(*f"-n {self._switch} link add port{number} up master switch type veth peer eth0 netns {namespace}".split())
        _ip("-n", namespace, "address", "add", f"10.78.0.{number}/24", "dev", "eth0")
        _ip("-n", namespace, "link", "set", "eth0", "up")
        with open(self.directory / "hosts", "a", encoding="utf-8") as file:
            file.write(f"10.78.0.{number} {name}\n")

    def network_of(self, name):
        return (
            self._namespaces.get(name) or self._namespaces[self[name].service["network_mode"].removeprefix("service:")]
        )

    def volume(self, name, like=None):
        """Returns the directory of a volume. A new one gets the owner and the mode of `like`, if that exists."""
        path = self.directory / "volumes" / name
        if not path.exists():
            path.mkdir(parents=True)
            if like and like.exists():
                shutil.copymode(like, path)
                os.chown(path, like.stat().st_uid, like.stat().st_gid)
        return path

    def create(self, file, **variables):
        """Adds the services of the file, and replaces those with the same names. Returns their containers."""
        read = subprocess.run(
            [os.environ["COMPOSE"], "--file", file, "config", "--format", "json"],
            env=variables,
            capture_output=True,
            text=True,
            check=False,
        )
        assert (read.returncode, read.stderr) == (0, ""), read.stderr
        services = json.loads(read.stdout)["services"]
        return [self._create(name, service) for name, service in services.items()]

    def _create(self, name, service):
        if name in self.containers and self[name].is_running():
            self[name].stop(signal.SIGKILL)
        self.containers[name] = Container(self, name, service)
        self._connect(name, service)
        return self[name]

    def add(self, name, **service):
        """Starts a container of the image with further settings, and returns it."""
        container = self._create(name, {"image": "lamppost", "command": None, "entrypoint": None, **service})
        container.start()
        return container

    def up(self, file, **variables):
        """As `docker compose up --wait`."""
        waiting = {container.name: container for container in self.create(file, **variables)}
        servers = dict(waiting)
        while waiting:
            ready = [
                each for each in waiting.values() if not waiting.keys() & each.service.get("depends_on", {}).keys()
            ]
            for container in ready:
                for name, dependency in container.service.get("depends_on", {}).items():
                    if dependency["condition"] == "service_healthy":
                        self[name].await_health()
                    elif dependency["condition"] == "service_completed_successfully":
                        assert self[name].wait() == 0, self[name].log()
                        servers.pop(name, None)
                waiting.pop(container.name).start()
        for container in servers.values():
            container.await_health()

    def close(self):
        for container in self.containers.values():
            if container.is_running():
                container.stop(signal.SIGKILL)
        while self._namespaces:
            _ip("netns", "del", self._namespaces.popitem()[1])
        shutil.rmtree(self.directory, ignore_errors=True)
