"""The container image: systemd-nspawn runs the services of deploy/compose.yaml as a container engine would."""

import json
import os
import shutil
import signal
import subprocess
import tarfile
import tempfile
import unittest
import urllib.request

import yaml

import hosts

IMAGE = os.environ["LAMPPOST_IMAGE"]
COMPOSE = os.path.join(os.path.dirname(__file__), "../../deploy/compose.yaml")
NETWORK = "10.78.0."


def ip(*words):
    subprocess.run(["ip", *words], check=True)


class Container:
    """A service with its own network namespace."""

    def __init__(self, name, service, address, root, config, work):
        self.name = f"{os.getpid()}-{name}"
        self.address = address
        self._link = f"lp{os.getpid()}{name[0]}"
        volume = os.path.join(work, name)
        os.makedirs(volume)
        # An engine copies the owner of the directory in the image to a new volume.
        owner = os.stat(os.path.join(root, "var/lib/lamppost"))
        os.chown(volume, owner.st_uid, owner.st_gid)
        environment = config["Env"] + [f"{key}={value}" for key, value in service["environment"].items()]
        ip("netns", "add", self.name)
        ip("link", "add", self._link, "type", "veth", "peer", "eth0", "netns", self.name)
        ip("link", "set", self._link, "master", "lp-image", "up")
        for words in ["link set lo up", f"addr add {address}/24 dev eth0", "link set eth0 up"]:
            ip("-n", self.name, *words.split())
        self._command = ["systemd-nspawn", "--quiet", "--read-only", "-D", root, "--register=no", "--keep-unit"]
        self._command += ["--console=pipe", f"--network-namespace-path=/run/netns/{self.name}", "--user", config["User"]]
        self._command += [f"--bind={volume}:{service['volumes'][0].split(':')[1]}"]
        self._command += [f"--setenv={variable}" for variable in environment]
        self._health_command = config["Healthcheck"]["Test"][1:]
        self._program = service.get("command", config["Cmd"][0])
        self._log = open(f"{volume}.log", "ab")
        self._process = None

    def start(self):
        self._process = subprocess.Popen([*self._command, self._program], stdin=subprocess.DEVNULL, stdout=self._log, stderr=self._log)

    def stop(self, number=signal.SIGTERM):
        """Returns the exit status of the program, which is process 1 of its container."""
        pid = subprocess.run(["pgrep", "-P", str(self._process.pid)], text=True, stdout=subprocess.PIPE, check=True).stdout
        os.kill(int(pid), number)
        return self._process.wait(30)

    def close(self):
        if self._process and self._process.poll() is None:
            self.stop(signal.SIGKILL)
        self._log.close()
        subprocess.run(["ip", "netns", "del", self.name], check=False)

    def is_healthy(self):
        command = [part for part in self._command if not part.startswith("--bind=")]
        return subprocess.run([*command, *self._health_command], stderr=subprocess.DEVNULL, stdin=subprocess.DEVNULL, check=False).returncode == 0

    def post(self, method, request):
        url = f"http://{self.address}:{5000 if 'rpc' in method else 8000}/{method}"
        body = json.dumps(request).encode()
        with urllib.request.urlopen(urllib.request.Request(url, body, {"content-type": "application/json"}), timeout=20) as answer:
            return json.load(answer)


class ImageTest(unittest.TestCase):
    def setUp(self):
        try:
            hosts.check_usable()
        except hosts.Unusable as reason:
            self.skipTest(str(reason))
        self.work = tempfile.mkdtemp(dir=os.environ["LAMPPOST_HOSTS"])
        self.addCleanup(shutil.rmtree, self.work)
        root = os.path.join(self.work, "root")
        with tarfile.open(IMAGE) as archive:
            archive.extractall(self.work)
        with open(os.path.join(self.work, "manifest.json"), encoding="utf-8") as file:
            manifest = json.load(file)[0]
        with open(os.path.join(self.work, manifest["Config"]), encoding="utf-8") as file:
            config = json.load(file)["config"]
        for layer in manifest["Layers"]:
            os.makedirs(root, exist_ok=True)
            subprocess.run(["tar", "-xzpf", os.path.join(self.work, layer), "-C", root], check=True)
        ip("link", "add", "lp-image", "type", "bridge")
        self.addCleanup(ip, "link", "del", "lp-image")
        ip("addr", "add", NETWORK + "254/24", "dev", "lp-image")
        ip("link", "set", "lp-image", "up")
        with open(COMPOSE, encoding="utf-8") as file:
            services = yaml.safe_load(file)["services"]
        for service in services.values():
            self.assertIn(service["image"], manifest["RepoTags"])
        addresses = {name: f"{NETWORK}{i}" for i, name in enumerate(services, 1)}
        with open(f"{root}/etc/hosts", "w", encoding="utf-8") as file:
            file.writelines(f"{address} {name}\n" for name, address in addresses.items())
        self.services = {}
        for name, service in services.items():
            self.services[name] = Container(name, service, addresses[name], root, config, self.work)
            self.addCleanup(self.services[name].close)
            self.services[name].start()

    def test_services_of_the_compose_file_work_together(self):
        a, b, c, functions = self.services.values()
        for container in self.services.values():
            hosts.wait_for(f"{container.name} to be healthy", container.is_healthy, 60)
        a.post("lamppost.kv.v1.KvService/Put", {"key": "x", "value": {"text": "10"}, "replicas": 3})
        self.assertEqual(c.post("lamppost.kv.v1.KvService/Get", {"key": "x"})["value"]["text"], "10")
        call = {"request_id": "first", "method": "add", "params": {"a": 1, "b": 2}}
        self.assertEqual(functions.post("lamppost.rpc.v1.FunctionService/Call", call)["outcome"]["result"], 3)

        self.assertEqual([container.stop() for container in (b, functions)], [0, 0])
        self.assertFalse(b.is_healthy())
        b.start()
        hosts.wait_for("b to be healthy again", b.is_healthy, 60)
        self.assertEqual(b.post("lamppost.kv.v1.KvService/Get", {"key": "x"})["value"]["text"], "10")


if __name__ == "__main__":
    unittest.main()
