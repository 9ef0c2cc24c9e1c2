"""A real Docker engine for tests, with two versions of Compose. It has no route out, so it cannot pull images.

The engine changes the firewall and the interfaces of its network namespace, so it starts only inside the namespaces of
./run docker. It ends with those namespaces. Not thread-safe.
"""

import functools
import json
import os
import pty
import re
import shutil
import subprocess
from pathlib import Path

import hosts

WORK = Path(os.environ["LAMPPOST_WORK"])
LIMIT_S = 180
_SOCKET = "unix:///run/docker.sock"
_PROGRAMS = WORK / "bin"
# The paths of Compose and Buildx, by the major version of Compose. Compose 5 refuses to build with Debian's Buildx.
_PLUGINS = {
    2: (os.environ["DEBIAN_COMPOSE"], os.environ["DEBIAN_BUILDX"]),
    5: (os.environ["COMPOSE"], _PROGRAMS / "buildx"),
}
# conda-forge's Buildx reports its version as 0.0.0, which Compose 5 also refuses. This script reports the true version.
_BUILDX_SCRIPT = """#!/bin/sh
[ "$1" = docker-cli-plugin-metadata ] || exec "{BUILDX}" "$@"
"{BUILDX}" "$@" | sed 's/v0.0.0+unknown/v{BUILDX_VERSION}/'
""".format_map(os.environ)
_PATH = os.pathsep.join(
    [
        str(_PROGRAMS),
        *(os.path.dirname(os.environ[tool]) for tool in ("DOCKER", "DOCKERD", "CONTAINERD")),
        os.environ["PATH"],
    ]
)


def _start_daemon(*command):
    with open(WORK / f"{command[0]}.log", "wb") as log:
        return os.posix_spawn(
            os.environ[command[0].upper()],
            [str(word) for word in command],
            {"PATH": _PATH},
            file_actions=[(os.POSIX_SPAWN_DUP2, log.fileno(), stream) for stream in (1, 2)],
        )


@functools.cache
def start():
    """Starts the engine, unless it is running. No setting of this machine's Docker applies to it."""
    assert not Path("/proc/net/route").read_text().splitlines()[1:], "start these tests with ./run docker"
    _PROGRAMS.mkdir()
    (_PROGRAMS / "docker-init").symlink_to(shutil.which("tini-static"))
    (_PROGRAMS / "buildx").write_text(_BUILDX_SCRIPT)
    (_PROGRAMS / "buildx").chmod(0o755)
    for version, (compose, buildx) in _PLUGINS.items():
        plugins = WORK / f"compose-{version}/cli-plugins"
        plugins.mkdir(parents=True)
        (plugins / "docker-compose").symlink_to(compose)
        (plugins / "docker-buildx").symlink_to(buildx)
    # The plugin "opt" would write to /opt, and "cri" to /etc/cni.
    (WORK / "containerd.toml").write_text(
        'version = 2\ndisabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.grpc.v1.cri"]\n'
    )
    (WORK / "daemon.json").write_text(
        json.dumps(
            {
                "containerd": "/run/containerd/containerd.sock",
                "data-root": str(WORK / "docker"),
                "exec-opts": ["native.cgroupdriver=cgroupfs"],
                "hosts": [_SOCKET],
            }
        )
    )
    daemons = {
        "containerd": _start_daemon("containerd", "--config", WORK / "containerd.toml", "--root", WORK / "containerd"),
        "dockerd": _start_daemon("dockerd", "--config-file", WORK / "daemon.json"),
    }

    def is_ready():
        for name, pid in daemons.items():
            assert os.waitpid(pid, os.WNOHANG)[0] == 0, f"{name} has exited: {(WORK / f'{name}.log').read_text()}"
        return Docker().run("info").returncode == 0

    hosts.wait_for("the Docker engine", is_ready, LIMIT_S)


def _as_displayed(output):
    """Removes a terminal's escape sequences, and the lines of progress that later output has overwritten."""
    text = re.sub(r"\x1b\[[0-9;?]*[A-Za-z]|\r+(?=\n)", "", output)
    return re.sub(r"(?m)^.*\r", "", text)


class Docker:
    """The command `docker` in a working directory, with one major version of Compose."""

    def __init__(self, compose_version=5, directory=WORK):
        self._directory = directory
        self._variables = {
            "PATH": _PATH,
            "HOME": str(WORK),
            "DOCKER_HOST": _SOCKET,
            "DOCKER_CONFIG": str(WORK / f"compose-{compose_version}"),
        }

    def run(self, *words, variables=None, stdin=""):
        """Returns the finished process. Its `stdout` includes the standard error."""
        return subprocess.run(
            ["docker", *words],
            cwd=self._directory,
            env=self._variables | (variables or {}),
            input=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )

    def output(self, *words, **options):
        """As `run`, but asserts success, and returns the output."""
        result = self.run(*words, **options)
        assert result.returncode == 0, f"docker {words} exits with {result.returncode}: {result.stdout}"
        return result.stdout

    def type(self, command, limit_s=LIMIT_S):
        """Runs a shell command on a terminal, and asserts success. Returns its output and its standard error."""
        screen, terminal = pty.openpty()
        with open(screen, "rb", buffering=0) as reader, open(WORK / "stderr", "w+", encoding="utf-8") as errors:
            process = subprocess.Popen(
                ["timeout", "--kill-after=10", str(limit_s), "bash", "-c", command],
                cwd=self._directory,
                env=self._variables | {"TERM": "dumb"},
                stdin=terminal,
                stdout=terminal,
                stderr=errors,
            )
            os.close(terminal)
            output = b""
            try:
                while data := reader.read(65536):
                    output += data
            except OSError:  # Linux reports EIO after the last process has closed the terminal.
                pass
            status = process.wait()
            errors.seek(0)
            stderr = errors.read()
        stdout = _as_displayed(output.decode())
        assert status == 0, f"{command} exits with {status}: {stdout[-5000:]}{stderr[-5000:]}"
        return stdout, stderr

    def volume(self, name):
        """Creates the volume unless it exists, and returns its directory."""
        self.output("volume", "create", name)
        return Path(self.output("volume", "inspect", "--format", "{{.Mountpoint}}", name).strip())

    def remove_all_but_images(self):
        if containers := self.output("ps", "--all", "--quiet").split():
            self.output("rm", "--force", *containers)
        self.output("network", "prune", "--force")
        # `volume prune` would keep the volumes that have options.
        if volumes := self.output("volume", "ls", "--quiet").split():
            self.output("volume", "rm", *volumes)


class Container:
    """A container of the engine, given by its name. It need not exist yet."""

    def __init__(self, name):
        self.name = name
        self._docker = Docker()

    def inspect(self):
        return json.loads(self._docker.output("container", "inspect", self.name))[0]

    def log(self):
        return self._docker.output("logs", self.name)

    def execute(self, *command, variables=()):
        return self._docker.run("exec", *(f"--env={each}" for each in variables), self.name, *command)

    def output(self, *command, variables=()):
        return self._docker.output("exec", *(f"--env={each}" for each in variables), self.name, *command)

    def wait(self):
        """Returns the exit status."""
        return int(self._docker.output("wait", self.name))

    def stop(self):
        """Returns the exit status."""
        self._docker.output("stop", self.name)
        return self.wait()

    def await_health(self, status="healthy"):
        """Waits until the engine's health check reports the status."""

        def has_status():
            state = self.inspect()["State"]
            assert state["Running"], f"{self.name} has exited: {self.log()}"
            return state["Health"]["Status"] == status

        hosts.wait_for(f"{self.name} to be {status}", has_status, LIMIT_S)
