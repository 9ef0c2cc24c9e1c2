"""A Kubernetes cluster on one machine: a control plane with CoreDNS, and three hosts that run pods.

The control plane runs beside the tests, and each host in namespaces of its own (chart_host.sh). Needs the namespaces
and the PATH that ./run chart provides. Not thread-safe.
"""

import http.client
import io
import json
import os
import signal
import ssl
import subprocess
import tarfile
import time

from hosts import wait_for

TOP = os.environ["LAMPPOST_TOP"]
GATEWAY = "10.79.0.1"  # The address of the API server, of etcd, of DNS and of the tests.
ETCD = f"{GATEWAY}:2379"
SERVICES = "10.80.0.0/24"
PODS = "10.81.0.0/16"
API_FOR_DNS = "127.0.0.2"  # Only CoreDNS uses this address of the API server.
PAUSE_IMAGE = "registry.example/pause:1"
TOKEN = "test"
HOST_NUMBERS = (1, 2, 3)
START_LIMIT_S = 300


def run(words):
    subprocess.run(words.split(), check=True)


def write(path, text):
    with open(path, "w", encoding="utf-8") as file:
        file.write(text)


def write_kubeconfig(path, namespace="default", address=GATEWAY):
    cluster = {"server": f"https://{address}:6443", "insecure-skip-tls-verify": True}
    write(path, json.dumps({
        "apiVersion": "v1", "kind": "Config", "current-context": "test",
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": namespace}}],
    }))
    os.chmod(path, 0o600)


def pack_images(image, names, path):
    """Writes an archive with `image` under the given names, and with the image that holds a pod's namespaces.

    No image can be pulled, so the second image has the layers of the first, and only sleeps.
    """
    with tarfile.open(image) as source, tarfile.open(path, "w") as archive:
        (entry,) = json.load(source.extractfile("manifest.json"))
        for name in [entry["Config"], *entry["Layers"]]:
            archive.addfile(source.getmember(name), source.extractfile(name))
        pause = json.load(source.extractfile(entry["Config"])) | {"config": {"Entrypoint": ["/bin/sleep", "infinity"]}}
        manifest = [entry | {"RepoTags": names}, entry | {"Config": "pause.json", "RepoTags": [PAUSE_IMAGE]}]
        for name, content in ("pause.json", pause), ("manifest.json", manifest):
            data = json.dumps(content).encode()
            member = tarfile.TarInfo(name)
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))


def kernel_settings():
    """Returns the kernel's writable parameters that the hosts share with the machine."""
    patterns = ["/proc/sys/vm", "/proc/sys/kernel", "/proc/sys/fs", "/proc/sys/net/netfilter/nf_conntrack_max",
                "/proc/sys/net/netfilter/nf_conntrack_buckets"]
    # ns_last_pid is a counter.
    found = subprocess.run(["find", *patterns, "-type", "f", "-perm", "-600", "!", "-name", "ns_last_pid",
                            "-exec", "grep", "--with-filename", "", "{}", "+"],
                           capture_output=True, text=True, check=False)
    return set(found.stdout.splitlines())


class ApiError(Exception):
    def __init__(self, status, body):
        super().__init__(f"{status}: {body}")
        self.status = status


class Host:
    """A Kubernetes node. The chart calls it a host, because Lamppost's servers are nodes, too."""

    def __init__(self, number, work):
        self.name = f"host-{number}"
        self.address = f"10.79.0.1{number}"
        self.hardware_address = f"02:00:00:00:00:1{number}"
        self.pods = f"10.81.{number}.0/24"
        self.disk = f"{work}/{self.name}"
        self._process = None

    def routes(self, device):
        """Returns the lines for `ip -batch` that lead to this host and its pods.

        The neighbor entry is permanent, so a lost host is silent. Otherwise ARP would soon report it as unreachable.
        """
        return (f"neighbor add {self.address} lladdr {self.hardware_address} dev {device}\n"
                f"route add {self.pods} via {self.address}\n")

    def install(self, images, others, taints):
        os.makedirs(f"{self.disk}/cni")
        os.link(images, f"{self.disk}/images.tar")
        write_kubeconfig(f"{self.disk}/kubeconfig")
        write(f"{self.disk}/network", f"link set eth0 address {self.hardware_address} up\n"
                                      f"address add {self.address}/24 dev eth0\n"
                                      f"route add default via {GATEWAY}\n"
                                      + "".join(each.routes("eth0") for each in others))
        # The machine may not delegate any cgroup controller, or allow a process to lower its OOM score.
        write(f"{self.disk}/containerd.toml", f"""version = 2
            disabled_plugins = ["io.containerd.internal.v1.opt"]
            [plugins."io.containerd.grpc.v1.cri"]
            sandbox_image = "{PAUSE_IMAGE}"
            disable_apparmor = true
            disable_cgroup = true
            restrict_oom_score_adj = true
            cni = {{bin_dir = "{os.environ['CNI_PLUGINS']}", conf_dir = "{self.disk}/cni"}}
            """)
        write(f"{self.disk}/cni/pods.conflist", json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [{
            "type": "bridge", "isDefaultGateway": True, "hairpinMode": True,
            "ipam": {"type": "host-local", "subnet": self.pods}}]}))
        write(f"{self.disk}/kubelet.json", json.dumps({
            "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
            "authorization": {"mode": "AlwaysAllow"},
            "clusterDNS": [GATEWAY], "clusterDomain": "cluster.local", "resolvConf": "",
            "registerWithTaints": taints, "volumePluginDir": "/var/lib/kubelet/volume-plugins",
            "cgroupsPerQOS": False, "enforceNodeAllocatable": [], "oomScoreAdj": 0, "maxOpenFiles": 4096,
            # The machine's swap and free disk space must not matter.
            "failSwapOn": False, "imageGCHighThresholdPercent": 100, "evictionHard": {"memory.available": "1Mi"},
        }))
        write(f"{self.disk}/kube-proxy.json", json.dumps({
            "apiVersion": "kubeproxy.config.k8s.io/v1alpha1", "kind": "KubeProxyConfiguration",
            "clientConnection": {"kubeconfig": f"{self.disk}/kubeconfig"}, "clusterCIDR": PODS, "oomScoreAdj": 0,
            # Zero leaves the kernel's settings as they are.
            "conntrack": {"maxPerCore": 0, "tcpEstablishedTimeout": "0s", "tcpCloseWaitTimeout": "0s"},
        }))

    def power_on(self):
        """Does nothing if the host is on. Does not wait."""
        if self._process:
            return
        with open("/proc/self/ns/net", "rb") as network, open(f"{self.disk}/boot.log", "ab") as log:
            self._process = subprocess.Popen(
                ["bash", f"{TOP}/tools/run.d/lib/isolated.sh", "bash", f"{TOP}/tests/deploy/chart_host.sh", self.name,
                 self.address], cwd=self.disk, stdin=network, stdout=log, stderr=log, env={"PATH": os.environ["PATH"]})

    def power_off(self):
        """Kills all processes of the host, and returns the monotonic time at which the host fell silent."""
        run(f"ip link delete {self.name}")  # First, so that no peer gets a reset.
        moment = time.monotonic()
        self._process.terminate()
        self._process.wait()
        self._process = None
        return moment

    def has_failed(self):
        return self._process is not None and self._process.poll() is not None


class Cluster:
    """Its processes and interfaces end with the namespaces of the tests."""

    def __init__(self, work, image, image_names):
        self.hosts = {host.name: host for host in (Host(number, work) for number in HOST_NUMBERS)}
        self._work = work
        self._processes = {}
        self._volume_count = 0
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._context.check_hostname = False
        self._context.verify_mode = ssl.CERT_NONE
        self._create_network()
        self._start_control_plane()
        pack_images(image, image_names, f"{work}/images.tar")
        first, *_ = self.hosts.values()
        for host in self.hosts.values():
            # The scheduler would put all pods on the first host, if the chart did not spread them.
            taints = [] if host is first else [{"key": "spare", "effect": "PreferNoSchedule"}]
            host.install(f"{work}/images.tar", [other for other in self.hosts.values() if other is not host], taints)
            host.power_on()
        self.call("POST", "/apis/storage.k8s.io/v1/storageclasses", {
            "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
            "provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"})
        self.wait_for_hosts()

    def call(self, method, path, body=None):
        """Returns the response of the API server. Raises ApiError if it reports an error."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        connection = http.client.HTTPSConnection(GATEWAY, 6443, context=self._context, timeout=120)
        try:
            connection.request(method, path, body and json.dumps(body),
                               {"authorization": f"Bearer {TOKEN}", "content-type": kind})
            response = connection.getresponse()
            text = response.read().decode()
        finally:
            connection.close()
        if response.status >= 300:
            raise ApiError(response.status, text)
        return json.loads(text) if text.startswith("{") else text

    def items(self, path):
        return self.call("GET", path)["items"]

    def wait_for_hosts(self):
        def are_ready():
            ready = [node for node in self.items("/api/v1/nodes")
                     if all(taint["effect"] == "PreferNoSchedule" for taint in node["spec"].get("taints", []))]
            return len(ready) == len(self.hosts)

        self._wait_for("the hosts", are_ready)

    def add_volume(self, host_name, claim=None):
        """Adds an empty local volume. With `claim`, only the next claim of that namespace and name can get it."""
        self._volume_count += 1
        name = f"volume-{self._volume_count}"
        path = f"{self.hosts[host_name].disk}/{name}"
        os.makedirs(f"{path}/lost+found", 0o700)
        on_host = {"key": "kubernetes.io/hostname", "operator": "In", "values": [host_name]}
        self.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": {
            "storageClassName": "local", "capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"],
            "local": {"path": path}, "claimRef": claim,
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_host]}]}}}})

    def freeze_dns(self):
        """Disconnects CoreDNS from the API server, so that names keep their addresses until `thaw_dns`."""
        run(f"iptables --append INPUT --destination {API_FOR_DNS} --jump DROP")

    def thaw_dns(self):
        run("iptables --flush INPUT")
        self._processes["coredns"].send_signal(signal.SIGUSR1)  # Reconnects at once.

    def _create_network(self):
        # The tests reach Services through the kube-proxy of the first host.
        first, *_ = self.hosts.values()
        subprocess.run(["ip", "-batch", "-"], check=True, text=True, input=(
            "link add hosts address 02:00:00:00:00:01 up type bridge\n"
            f"address add {GATEWAY}/24 dev hosts\n"
            f"route add {SERVICES} via {first.address}\n"
            + "".join(host.routes("hosts") for host in self.hosts.values())))
        write(f"{self._work}/resolv.conf", f"nameserver {GATEWAY}\noptions ndots:5\n")
        subprocess.run(["mount", "--bind", f"{self._work}/resolv.conf", "/etc/resolv.conf"], check=True)

    def _start_control_plane(self):
        work = self._work
        subprocess.run(["openssl", "genrsa", "-out", f"{work}/key"], check=True, stderr=subprocess.DEVNULL)
        write(f"{work}/tokens", f"{TOKEN},test,test,system:masters\n")
        write_kubeconfig(f"{work}/kubeconfig")
        self._start("etcd", f"--data-dir={work}/etcd", f"--listen-client-urls=http://{ETCD}",
                    f"--advertise-client-urls=http://{ETCD}")
        self._start("kube-apiserver", f"--etcd-servers=http://{ETCD}", f"--cert-dir={work}/certificates",
                    f"--advertise-address={GATEWAY}", f"--token-auth-file={work}/tokens",
                    f"--service-account-key-file={work}/key", f"--service-account-signing-key-file={work}/key",
                    "--service-account-issuer=test", f"--service-cluster-ip-range={SERVICES}",
                    "--kubelet-preferred-address-types=InternalIP", "--feature-gates=MutatingAdmissionPolicy=true",
                    "--runtime-config=admissionregistration.k8s.io/v1beta1=true")
        self._wait_for("the API server", lambda: self.call("GET", "/readyz") == "ok")
        options = [f"--kubeconfig={work}/kubeconfig", "--leader-elect=false", "--secure-port=0"]
        self._start("kube-controller-manager", *options, f"--flex-volume-plugin-dir={work}/volume-plugins")
        self._start("kube-scheduler", *options)
        write_kubeconfig(f"{work}/dns-kubeconfig", address=API_FOR_DNS)
        write(f"{work}/Corefile", f""".:53 {{
            errors
            cache
            kubernetes cluster.local {{
                kubeconfig {work}/dns-kubeconfig test
            }}
        }}""")
        self._start("coredns", "-conf", f"{work}/Corefile")

    def _start(self, program, *arguments):
        with open(f"{self._work}/{program}.log", "wb") as log:
            self._processes[program] = subprocess.Popen([program, *arguments], stdout=log, stderr=log,
                                                        env={"PATH": os.environ["PATH"]})

    def _wait_for(self, what, condition):
        """Fails early, with the logs, if a part of the cluster has exited."""
        def is_met():
            logs = [f"{program}.log" for program, process in self._processes.items() if process.poll() is not None]
            logs += [f"{host.name}/*.log" for host in self.hosts.values() if host.has_failed()]
            assert not logs, "a part of the cluster has exited:\n" + subprocess.run(
                "tail -v -n 15 " + " ".join(logs), shell=True, cwd=self._work, capture_output=True, text=True,
                check=False).stdout
            try:
                return condition()
            except (OSError, ApiError):
                return False

        wait_for(what, is_met, START_LIMIT_S)
