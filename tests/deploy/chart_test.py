"""The Helm chart and the commands of docs/pair/kubernetes.md. ./run chart runs these tests."""

import json
import os
import re
import signal
import subprocess
import time
import unittest
import urllib.request

import hosts
from chart_control_plane import ETCD, ApiError, ControlPlane, write
from chart_dns import Dns, resolv_conf
from chart_kubelet import ASSIGNED_IDS, Kubelet

TOP = os.environ["LAMPPOST_TOP"]
WORK = os.environ["LAMPPOST_WORK"]
PROGRAMS = f"{WORK}/programs"
VERSION = "7.8.9-test"
LIMIT_S = 300
# The API server cannot reach a kubelet, so `kubectl exec POD -- COMMAND` enters the container directly.
SHELL = """set -euo pipefail
helm() { "$HELM" "$@"; }
kubectl() {
  case $1 in
    exec) sh "exec-$2" "${@:4}" ;;
    *) "$KUBECTL" "$@" ;;
  esac
}
"""
api = None
dns = None


def pack_chart(version):
    """Returns the path of the packed chart."""
    subprocess.run([os.environ["HELM"], "package", f"{TOP}/deploy/helm", "--version", version, "--app-version", version,
                    "--destination", WORK], check=True, stdout=subprocess.DEVNULL)
    return f"{WORK}/lamppost-{version}.tgz"


def setUpModule():
    global api, dns
    os.makedirs(PROGRAMS)
    subprocess.run(["tar", "-xzf", os.environ["LAMPPOST_ARCHIVE"], "-C", PROGRAMS, "--strip-components=1"], check=True)
    write(f"{WORK}/resolv.conf", "")
    subprocess.run(["mount", "--bind", f"{WORK}/resolv.conf", "/etc/resolv.conf"], check=True)
    os.makedirs("/run/netns", exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "netns", "/run/netns"], check=True)
    api = ControlPlane(WORK)
    unittest.addModuleCleanup(api.close)
    dns = Dns(api)


def documented(section):
    """Returns the sh blocks of a section of docs/pair/kubernetes.md."""
    with open(f"{TOP}/docs/pair/kubernetes.md", encoding="utf-8") as file:
        text = re.search(rf"(?ms)^## {section}\n(.*?)(?=^## |\Z)", file.read())[1]
    return re.findall(r"(?ms)^```sh\n(.*?)^```", text)


class NamespaceTest(unittest.TestCase):
    """Gives each test a namespace and a directory."""

    count = 0

    def setUp(self):
        NamespaceTest.count += 1
        self.namespace = f"test-{NamespaceTest.count}"
        self.path = f"/api/v1/namespaces/{self.namespace}"
        self.work = f"{WORK}/{self.namespace}"
        os.makedirs(self.work)
        api.create_namespace(self.namespace)
        api.write_kubeconfig(f"{self.work}/kubeconfig", self.namespace)
        write(f"{WORK}/resolv.conf", resolv_conf(self.namespace))
        self.environment = {name: os.environ[name] for name in ["HELM", "KUBECTL"]} | {
            "PATH": f"{PROGRAMS}/bin:{os.environ['PATH']}", "HOME": WORK, "KUBECONFIG": f"{self.work}/kubeconfig",
            "CHART": pack_chart(VERSION), "IMAGE": "registry.example/lamppost", "ETCD": ETCD,
        }
        self.addCleanup(self.sh, "kubectl delete statefulsets,deployments,pods --all --force --wait=false")

    def attempt(self, script):
        return subprocess.run(["bash", "-c", SHELL + script], cwd=self.work, env=self.environment, text=True,
                              stdin=subprocess.DEVNULL, capture_output=True, timeout=2 * LIMIT_S, check=False)

    def sh(self, script):
        result = self.attempt(script)
        self.assertEqual(result.returncode, 0, f"{script}\n{result.stdout}{result.stderr}{self.details()}")
        return result.stdout

    def wait_for(self, what, condition):
        try:
            return hosts.wait_for(what, lambda: condition() or time.sleep(0.5), LIMIT_S)
        except AssertionError as error:
            raise AssertionError(f"{error}{self.details()}") from None

    def details(self):
        return ""


class ManifestTest(NamespaceTest):
    """The API server validates the objects. No pod runs."""

    def test_every_set_of_values_gives_restricted_pods(self):
        api.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", {
            "metadata": {"name": "podmonitors.monitoring.coreos.com"},
            "spec": {
                "group": "monitoring.coreos.com", "scope": "Namespaced",
                "names": {"kind": "PodMonitor", "plural": "podmonitors"},
                "versions": [{"name": "v1", "served": True, "storage": True, "schema": {
                    "openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}}],
            },
        })
        functions = {"replicas": 2, "requestStore": "etcd://a:2379,b:2379/fleet"}
        everything = {
            "image": {"repository": "example/kv", "tag": "1", "pullSecrets": ["registry"]}, "replicas": 5,
            "env": {"LAMPPOST_KV_VALUE_BYTES_MAX": 2000000}, "podMonitor": True,
            "tlsSecret": "tls", "tlsHosts": ["redis.example"],
            "shape": "cluster",
            "spreadStrictly": False, "podLabels": {"team": "a"}, "podAnnotations": {"note": "b"},
            "priorityClassName": "system-cluster-critical", "podSecurityContext": {"runAsUser": 1000680000},
            "nodeSelector": {"disk": "ssd"}, "tolerations": [{"key": "storage", "operator": "Exists"}],
            "functions": functions | {"configMap": "f", "image": "example/f:2", "env": {"LAMPPOST_RPC_DRAIN_TIMEOUT": "10ms"}},
        }
        release = "a-lamppost-with-29-characters"
        for values, images in [({}, {f"lamppost:{VERSION}"}),
                               ({"replicas": 1, "functions": functions, "redis": {"enabled": False},
                                 "failover": {"timeout": "5s", "wait": "forever"}}, {f"lamppost:{VERSION}"}),
                               (everything, {"example/kv:1", "example/f:2"})]:
            write(f"{self.work}/values.json", json.dumps(values))
            self.sh('helm lint --strict "$CHART" --values values.json\n'
                    f'helm uninstall {release} --ignore-not-found --wait\n'
                    f'helm install {release} "$CHART" --values values.json --set storage.className=fast')
            owners = json.loads(self.sh("kubectl get statefulsets,deployments --output json"))["items"]
            self.assertEqual(len(owners), 2 if "functions" in values else 1)
            pods = [self.admit(owner["spec"]["template"]) for owner in owners]
            self.assertEqual({pod["spec"]["containers"][0]["image"] for pod in pods}, images)
            for container in pods[0]["spec"]["initContainers"] + pods[0]["spec"]["containers"]:
                settings = {each["name"]: each.get("value") for each in container["env"]}
                self.assertEqual([settings.get(f"LAMPPOST_KV_{name}") for name in ("PAIR", "REDIS_PORT")],
                                 [None if "shape" in values else "true", None if values else "6379"])
                if "failover" in values:
                    self.assertEqual(settings["LAMPPOST_KV_FAILOVER_TIMEOUT"], "5s")
        variables = pods[0]["spec"]["containers"][0]["env"]
        self.assertIn({"name": "LAMPPOST_KV_VALUE_BYTES_MAX", "value": "2000000"}, variables)
        self.sh(f"kubectl get podmonitor {release}")

        template = owners[0]["spec"]["template"]
        self.assertEqual([template["metadata"]["labels"]["team"], template["metadata"]["annotations"]["note"],
                          template["spec"]["priorityClassName"], template["spec"]["securityContext"]["runAsUser"]],
                         ["a", "b", "system-cluster-critical", 1000680000])
        del template["spec"]["securityContext"]["runAsNonRoot"]
        with self.assertRaisesRegex(ApiError, "violates PodSecurity"):
            self.admit(template)

    def admit(self, template):
        spec = template["spec"]
        if spec["containers"][0]["name"] != "server":  # A StatefulSet adds this volume to its pods.
            spec = spec | {"volumes": [*spec["volumes"], {"name": "data", "persistentVolumeClaim": {"claimName": "c"}}]}
        self.wait_for("the service account", lambda: api.items(f"{self.path}/serviceaccounts"))
        return api.call("POST", f"{self.path}/pods?dryRun=All", {"metadata": {"name": "probe"}, "spec": spec})

    def test_dependencies_share_no_names_or_pods(self):
        dependencies = [{"name": "lamppost", "version": VERSION} | more
                        for more in ({"condition": "lamppost.enabled"}, {"alias": "pageCache"})]
        self.sh('helm create shop; cp "$CHART" shop/charts\n'
                f"echo 'dependencies: {json.dumps(dependencies)}' >>shop/Chart.yaml")
        for release, setting, expected in [
            ("shop", "lamppost.enabled=true,global.team=a", "shop-lamppost shop-pagecache"),
            ("shop", "lamppost.enabled=false", "shop-pagecache"),
            ("shop", "pageCache.enabled=false", "shop-lamppost"),
            ("shop", "lamppost.nameOverride=shop,pageCache.fullnameOverride=pages", "pages shop-shop"),
            ("a" * 40, "global.team=a", r"a{22}-\w{6} a{22}-\w{6}"),
        ]:
            objects = self.sh(f"helm template {release} shop --skip-tests --set {setting} |"
                              "kubectl create --dry-run=server -f - --output jsonpath='{@}{\"\\n\"}'").splitlines()
            by_name = {(each["kind"], each["metadata"]["name"]): each for each in map(json.loads, objects)}
            self.assertEqual(len(by_name), len(objects), setting)
            clusters = sorted(name for kind, name in by_name if kind == "StatefulSet")
            self.assertRegex(" ".join(clusters), f"^{expected}$")
            labels = {name: by_name["StatefulSet", name]["spec"]["template"]["metadata"]["labels"] for name in clusters}
            for name in clusters:
                selector = by_name["Service", name]["spec"]["selector"]
                self.assertEqual([other for other in clusters if selector.items() <= labels[other].items()], [name])

    def test_witness_is_restricted_and_open_only_to_its_nodes(self):
        def install(settings):
            """Returns the pod template of each StatefulSet."""
            self.sh(f'helm lint --strict "$CHART" --set {settings}\n'
                    f'helm upgrade --install lamppost "$CHART" --set {settings}')
            owners = json.loads(self.sh("kubectl get statefulsets --output json"))["items"]
            return [owner["spec"]["template"] for owner in owners]

        def assert_names(template, url):
            for container in template["spec"]["initContainers"] + template["spec"]["containers"]:
                self.assertIn({"name": "LAMPPOST_KV_WITNESS", "value": url}, container["env"])

        node, witness = install("witness.enabled=true,tlsSecret=tls")
        assert_names(node, "https://lamppost-witness:8000")
        self.admit(witness)
        policy = json.loads(self.sh("kubectl get networkpolicy lamppost-witness --output json"))["spec"]
        (source,) = next(rule["from"] for rule in policy["ingress"] if rule["ports"][0]["port"] == 8000)
        service = json.loads(self.sh("kubectl get service lamppost --output json"))["spec"]
        for selector, expected in [(policy["podSelector"]["matchLabels"], [witness]),
                                   (source["podSelector"]["matchLabels"], [node]), (service["selector"], [node])]:
            self.assertEqual([each for each in (node, witness)
                              if selector.items() <= each["metadata"]["labels"].items()], expected)

        (node,) = install("witness.url=http://elsewhere:8000")
        assert_names(node, "http://elsewhere:8000")

    def test_shape_cannot_change(self):
        for before, after in ("pair", "cluster"), ("cluster", "pair"):
            self.sh(f'helm install {before} "$CHART" --set shape={before}')
            upgrade = self.attempt(f'helm upgrade {before} "$CHART" --set shape={after}')
            self.assertRegex(upgrade.stderr, f"belongs to a {before}.*lamppost dump")
            applied = self.attempt(f'helm template {before} "$CHART" --namespace {self.namespace} --set shape={after} |'
                                   "kubectl apply -f -")
            self.assertRegex(applied.stderr, "StatefulSet.* is invalid")
            nodes = json.loads(self.sh(f"kubectl get statefulset {before}-lamppost --output json"))
            self.assertEqual(nodes["metadata"]["generation"], 1)

    def test_mistakes_are_rejected(self):
        for arguments, message in [("a --set replica=3", "replica"),
                                   ("a --set functions.replicas=2", "requestStore"),
                                   ("a --set env.LAMPPOST_KV_PEERS=b:8000", "LAMPPOST_KV_PEERS"),
                                   ("a --set shape=single", "shape"),
                                   ("a --set redis.mode=primary", "mode"),
                                   ("a --set replicas=3", "a pair has only two nodes"),
                                   ("a --set witness.enabled=true,replicas=3", "replicas=2"),
                                   ("a --set witness.url=http://w:1,shape=cluster", "shape=pair"),
                                   ("a --set witness.enabled=true,witness.url=http://w:1", "two witnesses"),
                                   ("a --set witness.url=http://w:1,tlsSecret=tls", "https://"),
                                   ("a --set fullnameOverride=" + "a" * 30, "at most 29")]:
            result = self.attempt(f'helm template {arguments} "$CHART"')
            self.assertNotEqual(result.returncode, 0, arguments)
            self.assertIn(message, result.stderr)


class ClusterTest(NamespaceTest):
    """The pods run."""

    def setUp(self):
        super().setUp()
        self.kubelet = Kubelet(api, self.namespace, PROGRAMS, self.work)
        self.addCleanup(lambda: self.assertEqual(self.kubelet.errors, []))
        self.addCleanup(self.kubelet.close)
        self.addCleanup(dns.thaw)
        self.written = []
        self.is_pair = True

    def details(self):
        return "\n".join(["", *self.kubelet.errors, self.attempt("tail -n 25 *.log").stdout])

    def pod(self, ordinal):
        return self.kubelet.pods[f"lamppost-{ordinal}"]

    def cli(self, ordinal, words):
        return f"lamppost --node lamppost-{ordinal}.lamppost-nodes:8000 {words}"

    def status(self, ordinal):
        """Returns {} unless the right node answers."""
        status = json.loads(self.attempt(self.cli(ordinal, "--timeout 3s -o json status")).stdout or "{}")
        return status if status.get("node_id") == f"lamppost-{ordinal}" else {}

    def use_tls(self):
        self.environment |= {"LAMPPOST_TLS_CA": "tls/ca.crt", "LAMPPOST_TOKEN_FILE": "tls/app.token"}

    def load(self, count):
        """Writes keys to a cluster of two nodes."""
        keys = [f"key-{len(self.written) + i}" for i in range(count)]
        write(f"{self.work}/keys", "".join(json.dumps({"key": key, "value": "x" * 200}) + "\n" for key in keys))
        self.sh(self.cli(0, "load keys --replicas 2"))
        self.written += keys

    def restart(self, ordinals, lost=(), held=()):
        """Deletes pods at once, and the volumes of `lost`. Waits until all but `held` have started again."""
        before = {ordinal: self.pod(ordinal) for ordinal in ordinals}
        names = {pod.name for pod in before.values()}
        self.kubelet.held |= names
        for ordinal in lost:
            self.sh(f"kubectl delete pvc data-lamppost-{ordinal} --wait=false")
        # kubectl would watch the names, which the StatefulSet gives to new pods at once.
        self.sh("kubectl delete pod --wait=false " + " ".join(names))
        self.wait_for("the old pods to end", lambda: not any(pod.is_alive() for pod in before.values()))
        self.kubelet.held = {f"lamppost-{ordinal}" for ordinal in held}
        for ordinal in set(ordinals) - set(held):
            self.wait_for(f"a new pod {ordinal}", lambda i=ordinal: self.pod(i) is not before[i])
            self.assertNotEqual(self.pod(ordinal).address, before[ordinal].address)

    def assert_has_data(self, ordinal):
        """Reads inside the pod, so that the check does not wait for DNS."""
        keys = self.sh(f"kubectl exec lamppost-{ordinal} -- lamppost scan key- -o raw")
        self.assertEqual(len(set(self.written) - set(re.findall(r"key-\d+", keys))), 0, f"pod {ordinal} lacks keys")

    def assert_converges(self, count):
        """Each pod has all earlier writes as soon as it is ready, and then replicates a new write to all others."""
        names = {f"lamppost-{ordinal}" for ordinal in range(count)}
        for ordinal in range(count):
            self.wait_for(f"pod {ordinal} to be ready",
                          lambda i=ordinal: f"lamppost-{i}" in self.kubelet.pods and self.pod(i).is_ready)
            self.assert_has_data(ordinal)

        def agree():
            statuses = [self.status(ordinal) for ordinal in range(count)]
            return all(status and status["converged"] and not status["blocked_by"] and status["conflicts"] == 0
                       and set(status.get("pair", {}).get("in_sync", [])) == (names if self.is_pair else set())
                       and {status["node_id"], *[peer["node_id"] for peer in status["peers"]]} == names
                       for status in statuses) and len({status["content_hash"] for status in statuses}) == 1

        self.wait_for("equal content hashes", agree)
        for ordinal in range(count):
            self.written.append(f"key-{len(self.written)}")
            self.sh(self.cli(ordinal, f"--timeout 60s put {self.written[-1]} value --replicas {count}"))
        self.wait_for("equal content hashes after new writes", agree)
        self.assertEqual([self.pod(ordinal).restarts for ordinal in range(count)], [0] * count, self.details())

    def assert_protected(self):
        for ordinal in range(2):
            self.wait_for(f"protection at pod {ordinal}",
                          lambda i=ordinal: self.status(i).get("pair", {}).get("witness", {}).get("problem") == "")

    def assert_waits(self, ordinals):
        """The pods ask for a source of data several times, and neither become ready nor answer clients."""
        for ordinal in ordinals:
            self.wait_for(f"pod {ordinal} to start", lambda i=ordinal: self.pod(i).container)
        for _ in range(6):
            for ordinal in ordinals:
                result = self.attempt(f"lamppost --node {self.pod(ordinal).address}:8000 --timeout 2s get key-0")
                self.assertEqual(result.returncode, 3, result.stderr + self.details())
                self.assertFalse(self.pod(ordinal).was_ready)
            time.sleep(2)

    def test_cluster(self):
        self.is_pair = False
        installation = documented("Install")[0].replace("--wait", "--wait --set shape=cluster", 1)
        self.assertIn("STATUS: deployed", self.sh(installation))
        self.assert_converges(2)
        self.assertEqual(self.status(0)["clock_kind"], "CLOCK_KIND_HYBRID")
        with urllib.request.urlopen(f"http://{self.pod(0).address}:9100/metrics", timeout=60) as metrics:
            self.assertIn(b"lamppost_kv_keys", metrics.read())
        self.check_growing("kubectl scale statefulset lamppost --replicas=3\n"
                           "kubectl rollout status statefulset lamppost --timeout=5m\n" + documented("Add a node")[0])
        self.check_disruption_budget()
        self.check_empty_pods_wait_for_the_pod_with_data()
        self.check_removed_node_stays_removed()
        self.check_restore()

        self.sh("".join(documented("TLS and tokens")[:3]))
        self.use_tls()
        self.assert_converges(3)
        self.check_restart_with_stale_names(3, lost=[0])
        self.sh(documented("Remove a node")[0])
        self.assert_converges(2)
        self.check_growing(documented("Add a node")[0])

    def test_tls(self):
        self.sh("".join(documented("TLS and tokens")[:2]))
        self.sh(documented("Install")[0].replace("--wait", "--wait --set tlsSecret=lamppost-tls", 1))
        self.use_tls()
        self.assert_converges(2)
        redis = "redis-cli -h lamppost --tls --cacert tls/ca.crt"
        self.assertIn("NOAUTH", self.attempt(f"{redis} GET key-0").stdout)
        self.assertEqual(self.sh(f"{redis} --pass $(cat tls/app.token) GET key-0"), "value\n")
        self.sh(f"lamppost --node lamppost.{self.namespace}.svc:8000 get key-0")
        self.check_new_secret()
        self.load(20000)  # Empty nodes get so many keys in a full Sync.
        self.check_restart_with_stale_names(2)
        self.check_pod_waits_for_missed_writes()

        before = self.pod(1)
        self.sh(documented("Replace a volume")[0])
        self.wait_for("a new pod", lambda: self.pod(1) is not before)
        self.assert_converges(2)
        self.assertNotEqual(self.pod(1).volumes["data"], before.volumes["data"])

        self.check_upgrade()
        self.check_function_servers()

    def test_installation_with_a_witness(self):
        self.sh(documented("Install")[0].replace("--wait", "--wait --set witness.enabled=true", 1))
        self.assert_converges(2)
        self.assert_protected()
        self.assertEqual(len({pod.spec["nodeName"] for pod in self.kubelet.pods.values()}), 3)
        self.check_disruption_budget("witness-0", 2)
        self.check_upgrade_waits_for_the_witness()
        self.check_only_one_side_of_a_cut_is_ready()

        before = self.pod("witness-0")
        self.sh(documented("Replace a volume")[0].replace("lamppost-1", before.name))
        self.wait_for("a new witness", lambda: self.pod("witness-0") is not before)
        status = "kubectl exec lamppost-witness-0 -- lamppost --timeout 2s -o json status"
        self.wait_for("the pair's record and its registration",
                      lambda: json.loads(self.attempt(status).stdout or "{}").get("keys") == 2)
        self.assert_protected()
        self.check_empty_pod_copies_from_a_pod_that_may_not_serve()
        self.check_restore(2)
        self.assert_protected()

    def test_witness_can_be_added_secured_and_removed(self):
        self.sh(documented("Install")[0].replace("--wait", "--wait --set redis.enabled=false", 1))
        self.assert_converges(2)
        (addition,) = documented("A witness")
        self.sh(addition)
        self.assert_protected()
        secrets, publication, _, restart = documented("TLS and tokens")
        self.sh(secrets + publication + restart)
        self.use_tls()
        self.assert_converges(2)
        self.assert_protected()
        self.assertEqual(self.sh("kubectl exec lamppost-witness-0 -- sh -c 'cat /etc/lamppost/tls/*'"),
                         self.sh("cat tls/witness"))
        self.sh(addition.replace("enabled=true", "enabled=false"))
        self.assert_converges(2)
        self.assertEqual([self.status(ordinal)["pair"].get("witness") for ordinal in range(2)], [None, None])

    def test_dependency_with_assigned_ids(self):
        self.sh("helm create shop; rm -r shop/templates")
        values = {"tlsSecret": "shop-lamppost-tls", "podSecurityContext": dict.fromkeys(ASSIGNED_IDS)}
        write(f"{self.work}/shop/values.yaml", json.dumps({"lamppost": values}))
        self.sh("".join(documented("TLS and tokens")[:2]).replace("lamppost-tls", "shop-lamppost-tls"))
        self.assertIn("shop-lamppost-1", self.sh(documented("As a dependency")[0]))
        inside = "kubectl exec shop-lamppost-1 --"
        self.assertEqual(int(self.sh(f"{inside} id -u")), ASSIGNED_IDS["runAsUser"])
        self.assertIn("shop-lamppost-0", self.sh(f"{inside} lamppost member list"))

    def test_liveness_fails_only_for_a_node_that_hangs(self):
        self.sh('helm install lamppost "$CHART" --set replicas=1')
        self.assert_converges(1)
        container = self.pod(0).container
        self.assertTrue(container.passes(container.spec["livenessProbe"]))
        container.signal(signal.SIGSTOP)
        self.assertFalse(container.passes(container.spec["livenessProbe"]))
        container.signal(signal.SIGCONT)

    def check_new_secret(self):
        pods = [self.pod(0), self.pod(1)]
        steps = ["lamppost secret new | cat - tls/secret >tls/next && mv tls/next tls/secret", "sed -i 2d tls/secret"]
        for count, step in enumerate(steps, 1):
            self.sh(step + "\n" + documented("TLS and tokens")[1])
            for pod in pods:
                pod.write_files()
                search = f"grep -c 'loaded the changed secret' {pod.log}"
                self.wait_for("the new secret", lambda: int(self.attempt(search).stdout) >= count)
        for ordinal in range(2):  # gRPC presents the new certificate up to a second later.
            self.sh(f"kubectl exec lamppost-{ordinal} -- lamppost --timeout 30s scan --count")
        self.assert_converges(2)

    def check_growing(self, commands):
        before = [self.pod(0), self.pod(1)]
        self.sh(commands)
        self.assertTrue(self.pod(2).is_ready)
        self.assert_converges(3)
        self.assertEqual([self.pod(0), self.pod(1)], before, "existing pods have restarted")
        self.assertEqual(len({self.pod(ordinal).spec["nodeName"] for ordinal in range(3)}), 3)

    def check_restart_with_stale_names(self, count, lost=()):
        """The names lead to the old addresses, and so to other pods, until the pods with data are ready."""
        dns.freeze()
        self.restart(range(count), lost)
        for ordinal in set(range(count)) - set(lost):
            self.wait_for(f"pod {ordinal} to be ready", lambda i=ordinal: self.pod(i).is_ready)
        dns.thaw()
        self.assert_converges(count)

    def check_pod_waits_for_missed_writes(self):
        """The peer still calls the old address of a restarted pod."""
        dns.freeze()
        self.restart([1])
        self.written.append("key-999999")
        self.sh(self.cli(0, f"put {self.written[-1]} value"))
        self.wait_for("the pod to start", lambda: self.pod(1).container and self.pod(1).container.spec["name"] == "node")

        def uptime_s():
            status = self.attempt("kubectl exec lamppost-1 -- lamppost --timeout 2s -o json status").stdout
            return float(json.loads(status or "{}").get("uptime", "0s")[:-1])

        self.wait_for("several probes", lambda: uptime_s() > 10)
        is_ready = self.pod(1).is_ready
        self.assertTrue(not is_ready or uptime_s() >= 45, "a pod is ready although it lacks a write")
        dns.thaw()
        self.wait_for("the pod to be in sync", lambda: self.status(1).get("converged"))
        self.assert_converges(2)

    def check_upgrade(self):
        before = [self.pod(ordinal) for ordinal in range(2)]
        self.environment["CHART"] = pack_chart("7.9.0-test")
        self.sh(documented("Upgrade")[0])
        for ordinal in range(2):
            self.assertIsNot(self.pod(ordinal), before[ordinal])
        self.assert_converges(2)

    def check_upgrade_waits_for_the_witness(self):
        """The new witness starts late, as after a slow download of its image."""
        self.assert_protected()
        before = [self.pod(0), self.pod(1), self.pod("witness-0")]
        self.kubelet.held = {before[2].name}
        self.environment["CHART"] = pack_chart("7.9.0-test")
        self.sh(documented("Upgrade")[0].replace("--wait", "", 1))
        self.wait_for("the witness to stop, and a node's turn",
                      lambda: not before[2].is_alive() and before[1].is_deleted.is_set())
        for _ in range(10):
            self.assertIsNone(before[1].container.process.poll(), "a node has stopped without its witness")
            self.assertEqual(self.sh(f"redis-cli -h {before[0].address} GET key-0"), "value\n")
            time.sleep(1)
        self.kubelet.held = set()
        self.sh("kubectl rollout status statefulset lamppost --timeout=5m")
        self.assertTrue(set(before).isdisjoint(self.kubelet.pods.values()))
        self.assert_converges(2)

    def check_only_one_side_of_a_cut_is_ready(self):
        self.assert_protected()
        pods = [self.pod(0), self.pod(1)]
        route = f"ip -n {pods[0].link} route %s blackhole {pods[1].address}"
        self.sh(route % "add")
        self.wait_for("one ready pod", lambda: sum(pod.is_ready for pod in pods) == 1)
        replies = {pod.is_ready: self.sh(f"redis-cli -h {pod.address} SET lock {pod.name} NX") for pod in pods}
        self.assertEqual({is_ready: reply.split()[0] for is_ready, reply in replies.items()},
                         {True: "OK", False: "LOADING"})
        self.sh(route % "del")
        self.assert_converges(2)

    def check_empty_pod_copies_from_a_pod_that_may_not_serve(self):
        before = self.pod(0)
        self.restart(["witness-0"], held=["witness-0"])
        self.restart([0], lost=[0], held=["witness-0", 0])
        self.wait_for("the other pod to be unready", lambda: not self.pod(1).is_ready)
        self.kubelet.held.remove(before.name)
        self.wait_for("a new pod", lambda: self.pod(0) is not before)
        self.wait_for("the copy", lambda: self.status(1).get("converged") and self.status(1)["pair"].get("loss"))
        self.kubelet.held = set()  # Only the witness can tell that the lost volume had no writes of its own.
        self.assert_converges(2)
        self.assert_protected()

    def check_disruption_budget(self, evicted=1, count=3):
        def evict(ordinal):
            name = f"lamppost-{ordinal}"
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
            api.call("POST", f"{self.path}/pods/{name}/eviction", eviction)

        before = self.pod(evicted)
        self.kubelet.held = {before.name}
        evict(evicted)
        with self.assertRaisesRegex(ApiError, "disruption budget"):
            evict(0)
        self.kubelet.held = set()
        self.wait_for("a new pod", lambda: self.pod(evicted) is not before)
        self.assert_converges(count)

    def check_empty_pods_wait_for_the_pod_with_data(self):
        before = self.pod(2)
        self.restart([0, 1, 2], lost=[0, 1], held=[2])
        self.assert_waits([0, 1])
        self.restart([1], held=[2])  # A pod that waits can be deleted.
        self.kubelet.held = set()
        self.wait_for("a new pod", lambda: self.pod(2) is not before)
        self.assert_converges(3)

    def check_removed_node_stays_removed(self):
        *removal, deletion = documented("Remove a node")[0].splitlines()
        self.assertIn("delete pvc", deletion)
        # kubectl has scaled this StatefulSet before.
        self.sh("\n".join(removal).replace("--reuse-values", "--reuse-values --force-conflicts"))
        self.sh(documented("Add a node")[0].replace("--wait", "", 1))
        self.wait_for("the node to learn of its removal", lambda: self.status(2).get("state") == "NODE_STATE_REMOVED")
        self.wait_for("the pod to be unready", lambda: not self.pod(2).is_ready)
        self.assert_converges(2)
        # Like a filling node, this node is unready but alive.
        container = self.pod(2).container
        self.assertFalse(container.passes(container.spec["readinessProbe"]))
        self.assertTrue(container.passes(container.spec["livenessProbe"]))
        self.restart([2], lost=[2])
        self.assert_converges(3)

    def check_restore(self, count=3):
        self.sh(self.cli(1, "snapshot save backup.snapshot") + "\n" + self.cli(0, "del key-0"))
        data = self.pod(0).volumes["data"] + "/data"
        self.sh(f"""helm upgrade lamppost "$CHART" --reuse-values --set replicas=0
            kubectl wait --for=delete pod/lamppost-{{0..{count - 1}}} --timeout=5m
            kubectl delete pvc data-lamppost-{{1..{count - 1}}}
            rm -r {data}
            lamppost snapshot restore backup.snapshot --data-dir {data} --id lamppost-0
            chown -R 800 {data}
            helm upgrade lamppost "$CHART" --reuse-values --set replicas={count}""")
        self.assert_converges(count)

    def check_function_servers(self):
        os.makedirs(f"{self.work}/functions")
        write(f"{self.work}/functions/look.json", json.dumps({"command": ["./look.sh"], "result": "text"}))
        write(f"{self.work}/functions/look.sh", "#!/bin/sh\nmktemp && cat /etc/lamppost/tls/*\n")
        self.sh(documented("Function servers")[0])
        first, second = [pod for name, pod in self.kubelet.pods.items() if "functions" in name]
        self.sh("lamppost secret token tls/functions >tls/admin.token")
        call = "lamppost --server lamppost-functions:5000 --token-file tls/admin.token call look --request-id one"
        result = self.sh(call + " -o raw")
        self.assertEqual(result.split()[1:], self.sh("cat tls/access tls/functions").split())
        self.assertEqual(len(set(self.sh("grep -ho 'message=serving [^ ]*' *-functions-*.log").splitlines())), 2)
        # New servers replay the outcome: a second run would create another file.
        self.sh(f"kubectl delete pod {first.name} {second.name}\n"
                "kubectl rollout status deployment lamppost-functions --timeout=5m")
        self.assertEqual(self.wait_for("a new server", lambda: self.attempt(call + " -o raw").stdout), result)
