"""Runs the scheduled pods of a namespace as processes, and reports their status, as a kubelet does.

Each pod has a network namespace with another address than its predecessor, often one that another pod has just had.
A container sees this machine's /usr read-only, the programs of the archive, and its volumes. The kubelet also
provisions a directory for each volume claim.
"""

import base64
import datetime
import http.client
import itertools
import json
import os
import re
import shlex
import signal
import socket
import subprocess
import threading
import time
import traceback

from chart_control_plane import BRIDGE, NETWORK, ApiError, ip, write
from chart_dns import DOMAIN, resolv_conf

TICK_S = 0.5
PROGRAMS = "/opt/lamppost"
# For pods that name no ids, as on OpenShift.
ASSIGNED_IDS = {"runAsUser": 1000680000, "runAsGroup": 0, "fsGroup": 1000680000}
with open(os.path.join(os.environ["LAMPPOST_TOP"], "Dockerfile"), encoding="utf-8") as _file:
    _LAST_STAGE = _file.read().rpartition("\nFROM ")[2]
IMAGE_ENVIRONMENT = dict(re.findall(r"(?m)^ENV (\w+)=(.*)", _LAST_STAGE))
[IMAGE_DIRECTORY] = re.findall(r"(?m)^WORKDIR (.*)", _LAST_STAGE)


def make_volume(path, group):
    os.makedirs(path, exist_ok=True)
    os.chown(path, 0, group)
    os.chmod(path, 0o2775)


class Container:
    """One run of a container. Its command is process 1."""

    def __init__(self, pod, spec):
        self.spec = spec
        self._pod = pod
        self.environment = {**IMAGE_ENVIRONMENT, "PATH": f"{PROGRAMS}/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
        declared = {}
        for variable in spec["env"]:
            if "valueFrom" in variable:
                declared[variable["name"]] = pod.fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            else:
                declared[variable["name"]] = self._expand(variable["value"], declared)
        self.environment.update(declared)
        self._declared = declared
        reader, writer = os.pipe()
        with open(pod.log, "ab") as log:
            self.process = subprocess.Popen(
                ["nsenter", f"--net=/run/netns/{pod.link}", "bwrap", "--info-fd", str(writer), *self._sandbox(),
                 *self._as_user(spec["command"])],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, pass_fds=[writer])
        os.close(writer)
        with open(reader, encoding="utf-8") as info:
            self._pid = json.load(info)["child-pid"]

    def signal(self, number):
        if self.process.poll() is None:
            try:
                os.kill(self._pid, number)
            except ProcessLookupError:
                pass

    def command_inside(self, command):
        return ["nsenter", f"--target={self._pid}", "--all", "--root", "--wd", *self._as_user(command)]

    def passes(self, action):
        """Runs a probe or a hook once."""
        limit_s = action.get("timeoutSeconds", 60)
        try:
            if "exec" in action:
                # nsenter does not forward a signal, so the limit applies inside.
                command = self.command_inside(["timeout", str(limit_s), *action["exec"]["command"]])
                return subprocess.run(command, capture_output=True, check=False).returncode == 0
            if "tcpSocket" in action:
                socket.create_connection((self._pod.address, self.port(action["tcpSocket"]["port"])), limit_s).close()
                return True
            request = action["httpGet"]
            assert request["scheme"] == "HTTP"
            connection = http.client.HTTPConnection(self._pod.address, self.port(request["port"]), timeout=limit_s)
            try:
                connection.request("GET", request["path"])
                return connection.getresponse().status == 200
            finally:
                connection.close()
        except (OSError, http.client.HTTPException):
            return False

    def port(self, name):
        return next(port["containerPort"] for port in self.spec["ports"] if port["name"] == name)

    @staticmethod
    def _expand(text, variables):
        return re.sub(r"\$\((\w+)\)", lambda match: variables.get(match[1], match[0]), text)

    def _as_user(self, command):
        context = self._pod.spec["securityContext"]
        return ["setpriv", f"--reuid={context['runAsUser']}", f"--regid={context['runAsGroup']}",
                f"--groups={context['fsGroup']}", "--no-new-privs", "--bounding-set=-all", "--inh-caps=-all",
                "env", "-i", *[f"{name}={value}" for name, value in self.environment.items()],
                *[self._expand(word, self._declared) for word in command]]

    def _sandbox(self):
        pod = self._pod
        options = ["--unshare-pid", "--as-pid-1", "--unshare-uts", "--hostname", pod.name, "--cap-add", "ALL",
                   "--proc", "/proc", "--dev", "/dev", "--bind", f"{pod.directory}/shm", "/dev/shm",
                   "--ro-bind", f"{pod.directory}/etc", "/etc"]
        for path in ["/usr", "/bin", "/sbin", "/lib", "/lib64"]:
            options += ["--ro-bind-try", path, path]
        options += ["--perms", "0755", "--dir", os.path.dirname(PROGRAMS), "--ro-bind", pod.programs, PROGRAMS]
        for mount in self.spec["volumeMounts"]:
            path = mount["mountPath"]
            if path.startswith("/etc/"):
                os.makedirs(pod.directory + path, exist_ok=True)
            else:
                options += ["--perms", "0755", "--dir", os.path.dirname(path)]
            options += ["--ro-bind" if mount.get("readOnly") else "--bind", pod.volumes[mount["name"]], path]
        return [*options, "--remount-ro", "/", "--chdir", IMAGE_DIRECTORY]


class Pod(threading.Thread):
    """Runs the init containers and then the single container of a pod, until the pod is deleted."""

    def __init__(self, kubelet, manifest, address):
        super().__init__(daemon=True)
        self.name = manifest["metadata"]["name"]
        self.uid = manifest["metadata"]["uid"]
        self.spec = manifest["spec"]
        self.spec["securityContext"] = ASSIGNED_IDS | self.spec["securityContext"]
        self.address = address
        self.fields = {"metadata.name": self.name, "status.podIP": address}
        self.link = "pod" + self.uid[:8]
        self.directory = f"{kubelet.work}/{self.uid}"
        self.log = f"{kubelet.work}/{self.name}.log"
        self.programs = kubelet.programs
        self.volumes = {}
        self.container = None
        self.restarts = 0
        self.is_ready = False
        self.was_ready = False
        self.is_deleted = threading.Event()
        self._kubelet = kubelet
        self._api = kubelet.api
        self._path = f"{kubelet.path}/pods/{self.name}"

    def run(self):
        try:
            self._create_sandbox()
            self._report("Pending", False)
            for spec in self.spec.get("initContainers", []):
                self._run_container(spec, is_init=True)
            (spec,) = self.spec["containers"]
            self._run_container(spec, is_init=False)
            ip(f"link del {self.link}")
            ip(f"netns del {self.link}")
            self._call("DELETE", self._path, {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})
        except Exception:
            self._kubelet.errors.append(traceback.format_exc())

    def _call(self, method, path, body):
        """Ignores that the pod is gone or replaced."""
        try:
            self._api.call(method, path, body)
        except ApiError as error:
            if error.status not in (404, 409):
                raise

    def _create_sandbox(self):
        # The hardware address follows from the IP address, so that the neighbours' caches stay valid.
        hardware = f"02:00:00:00:00:{int(self.address.split('.')[3]):02x}"
        ip(f"netns add {self.link}")
        ip(f"link add {self.link} up master {BRIDGE} type veth peer eth0 address {hardware} netns {self.link}")
        for words in ["link set lo up", f"addr add {self.address}/24 dev eth0", "link set eth0 up"]:
            ip(f"-n {self.link} {words}")
        group = self.spec["securityContext"]["fsGroup"]
        make_volume(f"{self.directory}/shm", group)
        os.makedirs(f"{self.directory}/etc")
        namespace = self._kubelet.namespace
        full_name = f"{self.name}.{self.spec['subdomain']}.{namespace}.{DOMAIN}" if "subdomain" in self.spec else ""
        write(f"{self.directory}/etc/hosts", f"127.0.0.1 localhost\n{self.address} {full_name} {self.name}\n")
        write(f"{self.directory}/etc/resolv.conf", resolv_conf(namespace))
        write(f"{self.directory}/etc/nsswitch.conf", "hosts: files dns\n")
        for volume in self.spec["volumes"]:
            if "persistentVolumeClaim" in volume:
                path = self._kubelet.directory_of(volume["persistentVolumeClaim"]["claimName"])
            else:
                path = f"{self.directory}/volumes/{volume['name']}"
            make_volume(path, group)
            self.volumes[volume["name"]] = path
        self.write_files()

    def write_files(self):
        """Fills the volumes of Secrets and ConfigMaps."""
        for volume in self.spec["volumes"]:
            if source := volume.get("secret"):
                data = self._api.call("GET", f"{self._kubelet.path}/secrets/{source['secretName']}")["data"]
                files = {key: base64.b64decode(value).decode() for key, value in data.items()}
            elif source := volume.get("configMap"):
                files = self._api.call("GET", f"{self._kubelet.path}/configmaps/{source['name']}")["data"]
            else:
                continue
            if "items" in source:
                files = {item["path"]: files[item["key"]] for item in source["items"]
                         if item["key"] in files or not source.get("optional")}
            for name, text in files.items():
                path = f"{self.volumes[volume['name']]}/{name}"
                write(path, text)
                os.chmod(path, source["defaultMode"])

    def _report(self, phase, is_ready):
        self.is_ready = is_ready
        self.was_ready |= is_ready
        now = datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        status = {"phase": phase, "podIP": self.address, "podIPs": [{"ip": self.address}], "conditions": [ready]}
        self._call("PATCH", self._path + "/status", {"metadata": {"uid": self.uid}, "status": status})

    def _run_container(self, spec, is_init):
        """Restarts the container until the pod is deleted, or until an init container has succeeded."""
        while not self.is_deleted.is_set():
            container = self.container = Container(self, spec)
            if is_init:
                while container.process.poll() is None and not self.is_deleted.wait(TICK_S):
                    pass
            else:
                self._report("Running", False)
                self._probe(container)
                self._report("Running", False)
            self._terminate(container)
            if is_init and container.process.returncode == 0:
                return
            if not self.is_deleted.wait(1):
                self.restarts += 1

    def _probe(self, container):
        """Returns when the container has ended or has to end."""
        due = {"startupProbe": 0}
        failures = dict.fromkeys(["startupProbe", "readinessProbe", "livenessProbe"], 0)
        while container.process.poll() is None and not self.is_deleted.wait(TICK_S):
            for kind in [kind for kind, when in due.items() if when <= time.monotonic()]:
                probe = container.spec[kind]
                due[kind] = time.monotonic() + probe["periodSeconds"]
                failures[kind] = 0 if container.passes(probe) else failures[kind] + 1
                has_failed = failures[kind] >= probe["failureThreshold"]
                if kind == "readinessProbe":
                    is_ready = failures[kind] == 0 or (self.is_ready and not has_failed)
                    if is_ready != self.is_ready:
                        self._report("Running", is_ready)
                elif has_failed:
                    return
                elif kind == "startupProbe" and failures[kind] == 0:
                    due = {"readinessProbe": 0, "livenessProbe": 0}

    def _terminate(self, container):
        if container.process.poll() is not None:
            return
        if "lifecycle" in container.spec:
            container.passes(container.spec["lifecycle"]["preStop"])
        container.signal(signal.SIGTERM)
        try:
            container.process.wait(self.spec["terminationGracePeriodSeconds"])
        except subprocess.TimeoutExpired:
            self._kubelet.errors.append(f"{container.spec['name']} of {self.name} has ignored SIGTERM")
            container.signal(signal.SIGKILL)
            container.process.wait()


class Kubelet(threading.Thread):
    def __init__(self, api, namespace, programs, work):
        super().__init__(daemon=True)
        self.api = api
        self.namespace = namespace
        self.path = f"/api/v1/namespaces/{namespace}"
        self.programs = programs
        self.work = work
        self.pods = {}  # The latest pod of each name.
        self.held = set()  # The names of pods that do not start, as if their host were down.
        self.errors = []
        self._provisioned = set()
        self._is_closed = threading.Event()
        self.start()

    def close(self):
        self._is_closed.set()
        self.join()
        for pod in self.pods.values():
            pod.is_deleted.set()
            if pod.container:
                pod.container.signal(signal.SIGKILL)
        for pod in self.pods.values():
            pod.join()

    def directory_of(self, claim):
        name = self.api.call("GET", f"{self.path}/persistentvolumeclaims/{claim}")["spec"]["volumeName"]
        return f"{self.work}/{name}"

    def run(self):
        try:
            while not self._is_closed.wait(TICK_S):
                self._provision()
                self._update_pods()
        except Exception:
            self.errors.append(traceback.format_exc())

    def _provision(self):
        for claim in self.api.items(f"{self.path}/persistentvolumeclaims"):
            metadata, spec = claim["metadata"], claim["spec"]
            name = "volume-" + metadata["uid"]
            if name in self._provisioned:
                continue
            self._provisioned.add(name)
            os.makedirs(f"{self.work}/{name}/lost+found", 0o700)
            self.api.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": {
                "capacity": spec["resources"]["requests"], "accessModes": spec["accessModes"],
                "claimRef": {key: metadata[key] for key in ["namespace", "name", "uid"]},
                "hostPath": {"path": f"{self.work}/{name}"},
            }})

    def _update_pods(self):
        for manifest in self.api.items(f"{self.path}/pods"):
            metadata = manifest["metadata"]
            pod = self.pods.get(metadata["name"])
            if pod is None or pod.uid != metadata["uid"]:
                if "nodeName" not in manifest["spec"] or metadata["name"] in self.held:
                    continue
                pod = self.pods[metadata["name"]] = Pod(self, manifest, self._free_address(pod))
                pod.start()
            if "deletionTimestamp" in metadata:
                pod.is_deleted.set()
            if pod.container:
                # For `kubectl exec`.
                write(f"{self.work}/exec.new", shlex.join(pod.container.command_inside([])) + ' "$@"\n')
                os.replace(f"{self.work}/exec.new", f"{self.work}/exec-{pod.name}")

    def _free_address(self, predecessor):
        taken = {pod.address for pod in self.pods.values() if pod.is_alive() or pod is predecessor}
        return next(address for i in itertools.count(2) if (address := f"{NETWORK}{i}") not in taken)
