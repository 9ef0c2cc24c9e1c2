"""The control plane of Kubernetes: etcd, the API server, the controllers and the scheduler, with three hosts.

Needs root, and network and mount namespaces of its own, as ./run chart provides them. Thread-safe.
"""

import http.client
import json
import os
import ssl
import subprocess
import threading

from hosts import wait_for

NETWORK = "10.79.0."
GATEWAY = NETWORK + "1"  # The address of the API server, of etcd, of DNS and of the tests.
BRIDGE = "pods"
ETCD = f"{GATEWAY}:2379"
TOKEN = "test"
HOSTS = ["host-a", "host-b", "host-c"]
CONTROLLERS = [
    "deployment", "disruption", "endpointslice", "persistentvolume-binder", "pvc-protection", "replicaset",
    "serviceaccount", "statefulset", "garbagecollector",
]


def ip(words):
    subprocess.run(["ip", *words.split()], check=True)


def write(path, text):
    with open(path, "w", encoding="utf-8") as file:
        file.write(text)


class ApiError(Exception):
    def __init__(self, status, body):
        super().__init__(f"{status}: {body}")
        self.status = status


class ControlPlane:
    def __init__(self, work):
        self.kubeconfig = f"{work}/kubeconfig"
        self._work = work
        self._processes = []
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        self._connection = http.client.HTTPSConnection(GATEWAY, 6443, context=context, timeout=120)
        self._lock = threading.Lock()
        for words in ["link set lo up", f"link add {BRIDGE} address 02:00:00:00:00:01 type bridge",
                      f"addr add {GATEWAY}/24 dev {BRIDGE}", f"link set {BRIDGE} up"]:
            ip(words)
        self._write_credentials()
        self._start("etcd", f"--data-dir={work}/etcd", f"--listen-client-urls=http://{ETCD}",
                    f"--advertise-client-urls=http://{ETCD}")
        programs = os.path.dirname(os.environ["KUBE_APISERVER"])
        self._start(f"{programs}/kube-apiserver", f"--etcd-servers=http://{ETCD}", f"--cert-dir={work}/certificates",
                    f"--advertise-address={GATEWAY}", f"--token-auth-file={work}/tokens",
                    f"--service-account-key-file={work}/key", f"--service-account-signing-key-file={work}/key",
                    "--service-account-issuer=test", "--service-cluster-ip-range=10.80.0.0/24",
                    "--disable-admission-plugins=TaintNodesByCondition")
        wait_for("the API server", self._is_ready, 300)
        options = [f"--kubeconfig={self.kubeconfig}", "--leader-elect=false", "--secure-port=0"]
        self._start(f"{programs}/kube-controller-manager", *options, "--controllers=" + ",".join(CONTROLLERS))
        self._start(f"{programs}/kube-scheduler", *options)
        # The first host is so large that the scheduler would put all pods there, if the chart did not spread them.
        for host, size in zip(HOSTS, [1000, 4, 4]):
            self.call("POST", "/api/v1/nodes", {
                "metadata": {"name": host, "labels": {"kubernetes.io/hostname": host}},
                "status": {"allocatable": {"cpu": str(size), "memory": f"{size}Gi", "pods": "100"}},
            })

    def close(self):
        self._connection.close()
        for process in self._processes:
            process.kill()
            process.wait()

    def call(self, method, path, body=None):
        """Returns the answer of the API server. Raises ApiError if it reports an error."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        with self._lock:
            try:
                self._connection.request(method, path, body and json.dumps(body),
                                         {"authorization": f"Bearer {TOKEN}", "content-type": kind})
                answer = self._connection.getresponse()
                text = answer.read().decode()
            except OSError:
                self._connection.close()
                raise
        if answer.status >= 300:
            raise ApiError(answer.status, text)
        return json.loads(text) if text.startswith("{") else text

    def items(self, path):
        return self.call("GET", path)["items"]

    def create_namespace(self, name):
        """Creates a namespace that admits only pods of the Pod Security Standard "restricted"."""
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.call("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})

    def write_kubeconfig(self, path, namespace):
        cluster = {"server": f"https://{GATEWAY}:6443", "insecure-skip-tls-verify": True}
        write(path, json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": namespace}}],
        }))
        os.chmod(path, 0o600)

    def _write_credentials(self):
        subprocess.run(["openssl", "genrsa", "-out", f"{self._work}/key"], check=True, stderr=subprocess.DEVNULL)
        write(f"{self._work}/tokens", f"{TOKEN},test,test,system:masters\n")
        self.write_kubeconfig(self.kubeconfig, "default")

    def _start(self, *command):
        with open(f"{self._work}/{os.path.basename(command[0])}.log", "wb") as log:
            self._processes.append(subprocess.Popen(command, stdout=log, stderr=log, env={"PATH": os.environ["PATH"]}))

    def _is_ready(self):
        for process in self._processes:
            assert process.poll() is None, f"{process.args[0]} has ended"
        try:
            return self.call("GET", "/readyz") == "ok"
        except (OSError, ApiError):
            return False
