"""Evaluates the CloudFormation template, and runs the user data of its instances on test hosts."""

import concurrent.futures
import fcntl
import functools
import hashlib
import http.server
import itertools
import json
import os
import re
import threading
import unittest

import yaml

import hosts

PACKAGE = os.environ["LAMPPOST_PACKAGE"]
CACHE = os.environ["LAMPPOST_HOSTS"]
TEMPLATE = os.path.join(os.environ["LAMPPOST_TOP"], "deploy", "ec2", "lamppost.yaml")
# The instances of the template, and their network interfaces.
INTERFACES = {"NodeA": "InterfaceA", "NodeB": "InterfaceB", "NodeC": "InterfaceC", "FunctionServer": "InterfaceRpc"}
DEVICE_BYTES = 300 << 20
PASSWORD = "8c1f6d0e5b7a49d2a3e4f5061728394a"
SIGNAL_PATH = "/signals?Expires=1&Signature=a%2Fb"


class TemplateLoader(yaml.SafeLoader):
    """Reads the short form of a function, such as !If, as the long one."""

    def construct_function(self, name, node):
        is_list = isinstance(node, yaml.SequenceNode)
        return {"Fn::" + name: self.construct_sequence(node, deep=True) if is_list else node.value}


TemplateLoader.add_multi_constructor("!", TemplateLoader.construct_function)


class Stack:
    """The template with values for its parameters."""

    def __init__(self, **parameters):
        with open(TEMPLATE, encoding="utf-8") as file:
            self._template = yaml.load(file, TemplateLoader)
        declared = self._template["Parameters"]
        self.values = {name: each["Default"] for name, each in declared.items() if "Default" in each}
        self.values.update(parameters, **{"AWS::NoValue": None})

    def evaluate(self, value):
        if isinstance(value, list):
            return [each for each in map(self.evaluate, value) if each is not None]
        if not isinstance(value, dict):
            return value
        name, argument = next(iter(value.items()))
        if not name.startswith("Fn::"):
            return {key: self.evaluate(each) for key, each in value.items()}
        if name == "Fn::If":
            return self.evaluate(argument[1 if self._holds(argument[0]) else 2])
        functions = {
            "Fn::Ref": lambda key: self.values[key],
            "Fn::Sub": lambda text: re.sub(r"\$\{(.*?)\}", lambda found: self.values[found.group(1)], text),
            "Fn::Join": lambda parts: parts[0].join(parts[1]),
            "Fn::FindInMap": lambda path: self._template["Mappings"][path[0]][path[1]][path[2]],
            "Fn::Equals": lambda pair: pair[0] == pair[1],
            "Fn::Not": lambda conditions: not conditions[0],
            "Fn::Base64": lambda text: text,
        }
        return functions[name](self.evaluate(argument))

    def _holds(self, condition):
        return condition is None or self.evaluate(self._template["Conditions"][condition])

    def _existing(self, section):
        return {name: each for name, each in self._template[section].items() if self._holds(each.get("Condition"))}

    def broken_rules(self):
        rules = [rule for rule in self._template["Rules"].values() if self.evaluate(rule["RuleCondition"])]
        return [each["AssertDescription"] for rule in rules for each in rule["Assertions"]
                if not self.evaluate(each["Assert"])]

    def instances(self):
        return [name for name, each in self._existing("Resources").items() if each["Type"] == "AWS::EC2::Instance"]

    def property(self, resource, name):
        return self.evaluate(self._existing("Resources")[resource]["Properties"][name])

    def output(self, name):
        return self.evaluate(self._existing("Outputs")[name]["Value"])

    def open_ports(self):
        return {rule["FromPort"]: rule["CidrIp"] for rule in self.property("SecurityGroup", "SecurityGroupIngress")}


class S3Handler(http.server.SimpleHTTPRequestHandler):
    """Serves the package and collects the signals. Each path fails once before it works."""

    def fails(self):
        if self.path in self.server.tried_paths:
            return False
        self.server.tried_paths.add(self.path)
        self.send_error(503)
        return True

    def do_GET(self):
        if self.path.startswith("/moved/"):
            self.send_response(302)
            self.send_header("Location", self.path.removeprefix("/moved"))
            self.end_headers()
        elif not self.fails():
            super().do_GET()

    def do_PUT(self):
        signal = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path != SIGNAL_PATH or self.headers["Content-Type"]:
            self.send_error(403)
        elif not self.fails():
            self.server.signals[signal["UniqueId"]] = f"{signal['Status']}: {signal['Reason']}"
            self.send_response(200)
            self.end_headers()

    def log_message(self, format, *args):
        pass


def sha256(data):
    return hashlib.sha256(data).hexdigest()


class Ec2Test(unittest.TestCase):
    def boot(self, stack, instances):
        """Boots a host for each instance, and serves the package to them."""
        try:
            hosts.check_usable()
            names = {instance: f"lp-ec2-{i}" for i, instance in enumerate(instances)}
            test_hosts = hosts.Hosts(list(names.values()), CACHE, device_bytes=DEVICE_BYTES).__enter__()
        except hosts.Unusable as reason:
            self.skipTest(str(reason))
        self.addCleanup(test_hosts.__exit__, None, None, None)
        handler = functools.partial(S3Handler, directory=os.path.dirname(PACKAGE))
        server = http.server.ThreadingHTTPServer((test_hosts.outside, 0), handler)
        self.signals = server.signals = {}
        server.tried_paths = set()
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)

        self.s3 = f"http://{test_hosts.outside}:{server.server_port}"
        stack.values.update(PackageUrl=f"{self.s3}/{os.path.basename(PACKAGE)}", Signals=self.s3 + SIGNAL_PATH)
        with open(PACKAGE, "rb") as file:
            stack.values.setdefault("PackageSha256", sha256(file.read()))
        for instance, name in names.items():
            if instance in INTERFACES:
                stack.values[INTERFACES[instance] + ".PrimaryPrivateIpAddress"] = test_hosts[name].address
            test_hosts[name].write("/root/disk", test_hosts.device(name))
        return {instance: test_hosts[name] for instance, name in names.items()}

    def run_user_data(self, stack, instance, host):
        host.write("/root/user-data", stack.property(instance, "UserData"))
        host.run("set -o pipefail; chmod 700 /root/user-data; "
                 "DATA_DISK=$(cat /root/disk) /root/user-data 2>&1 | tee /root/log", limit_s=300)

    def deploy(self, stack):
        instances = self.boot(stack, stack.instances())
        for instance, host in instances.items():
            self.run_user_data(stack, instance, host)
            self.assertEqual(host.run("findmnt -no FSTYPE /var/lib/lamppost").strip(), "ext4")
            self.assertIn("LABEL=lamppost", host.run("cat /etc/fstab"))
        self.assertEqual([signal.partition(":")[0] for signal in self.signals.values()],
                         ["SUCCESS"] * stack.property("AllServe", "Count"))
        return instances

    def test_three_nodes_and_a_function_server(self):
        stack = Stack(SubnetC="subnet-c", Clock="hybrid", ClientCidr="10.1.0.0/16")
        self.assertEqual(stack.open_ports(), {8000: "10.1.0.0/16", 5000: "10.1.0.0/16"})
        instances = self.deploy(stack)
        client = instances["FunctionServer"]
        client.run(stack.output("Write") + " --replicas 3 --timeout 60s")
        self.assertEqual(client.run(stack.output("Read")).strip(), "10")
        self.assertIn(instances["NodeC"].address, client.run(stack.output("Status")))
        self.assertIn("3", instances["NodeA"].run(stack.output("Call")))
        self.assertEqual(instances["NodeB"].run("systemctl is-enabled lamppost-kv@B").strip(), "enabled")
        self.assertIn("hybrid", instances["NodeC"].run("lamppost --node 127.0.0.1:8002 status"))
        self.assertNotIn(":6379", instances["NodeA"].run("ss -ltn"))

    def test_two_nodes_with_a_redis_password(self):
        stack = Stack(RedisPasswordSha256=sha256(PASSWORD.encode()), Functions="false", ClientCidr="10.1.0.0/16")
        self.assertEqual(stack.open_ports(), {6379: "10.1.0.0/16"})
        instances = self.deploy(stack)
        self.assertEqual(list(instances), ["NodeA", "NodeB"])
        client = instances["NodeB"]
        client.run(stack.output("Write") + " --replicas 2 --timeout 60s")
        client.run(stack.output("Status"))
        self.assertIn("hybrid", instances["NodeA"].run("lamppost status"))
        self.assertEqual(client.run(f"echo {PASSWORD} | {stack.output('Redis')}").split()[-1], "10")
        self.assertIn("NOAUTH", client.ask(f"redis-cli -h {instances['NodeA'].address} GET x"))
        counts = [each.run(f"REDISCLI_AUTH={PASSWORD} redis-cli INCR x").strip() for each in instances.values()]
        self.assertEqual(counts, ["11", "12"])
        self.assertIn("lamppost_in_sync:A,B", client.run(f"REDISCLI_AUTH={PASSWORD} redis-cli INFO replication"))

    def boot_with_witness(self):
        """Returns a stack of two nodes, and their hosts with that of a witness, which does not run yet."""
        stack = Stack(RedisPasswordSha256=sha256(PASSWORD.encode()), Functions="false")
        instances = self.boot(stack, [*stack.instances(), "Witness"])
        stack.values["WitnessUrl"] = f"http://{instances['Witness'].address}:8000"
        self.assertEqual(stack.broken_rules(), [])
        return stack, instances

    def run_user_data_at_once(self, stack, instances):
        """Returns the error of each instance, or None."""
        with concurrent.futures.ThreadPoolExecutor() as pool:
            scripts = [pool.submit(self.run_user_data, stack, name, instances[name]) for name in stack.instances()]
        return [script.exception() for script in scripts]

    def test_two_nodes_with_a_witness(self):
        stack, instances = self.boot_with_witness()
        instances["Witness"].copy_in(PACKAGE, "/root/lamppost.deb")
        instances["Witness"].run("""set -e
            dpkg -i /root/lamppost.deb
            sed -E '/_TLS_|_ACCESS_/d; s/^#(.*INSECURE)/\\1/' /usr/share/doc/lamppost/examples/witness.env \\
              >/etc/lamppost/kv-W.env
            systemctl start lamppost-kv@W""")
        self.assertEqual(self.run_user_data_at_once(stack, instances), [None, None])
        self.assertEqual(self.signals, {"kv-A": "SUCCESS: kv-A serves", "kv-B": "SUCCESS: kv-B serves"})
        redis = f"REDISCLI_AUTH={PASSWORD} timeout 10 redis-cli"
        self.assertEqual(instances["NodeA"].run(f"{redis} INCR x"), "1\n")
        instances["NodeA"].power_off()
        hosts.wait_for("B to serve alone", lambda: instances["NodeB"].ask(f"{redis} GET x") == "1\n")

    def test_stack_fails_if_its_witness_does_not_answer(self):
        stack, instances = self.boot_with_witness()
        for node, error in zip("AB", self.run_user_data_at_once(stack, instances)):
            self.assertIn("does not answer", str(error))
            self.assertIn("failed in await_witness", self.signals[f"kv-{node}"])

    def test_witness_needs_two_nodes_with_a_redis_port(self):
        self.assertEqual(Stack(SubnetC="subnet-c").broken_rules(), [])
        self.assertRegex(" ".join(Stack(SubnetC="subnet-c", WitnessUrl="http://w:8000").broken_rules()),
                         "SubnetC.*RedisPasswordSha256")

    def test_package_with_a_wrong_checksum_is_not_installed(self):
        stack = Stack(PackageSha256="0" * 64)
        (host,) = self.boot(stack, ["FunctionServer"]).values()
        with self.assertRaisesRegex(AssertionError, "lamppost.deb: FAILED"):
            self.run_user_data(stack, "FunctionServer", host)
        self.assertEqual(host.ask("dpkg-query -W lamppost"), "")
        self.assertIn("FAILURE: rpc failed in install_package", self.signals["rpc"])

    def test_stack_waits_for_every_instance(self):
        for subnet, functions in itertools.product(["", "subnet-c"], ["true", "false"]):
            stack = Stack(SubnetC=subnet, Functions=functions)
            self.assertEqual(stack.property("AllServe", "Count"), len(stack.instances()))

    def test_stack_fails_if_a_node_does_not_start(self):
        stack = Stack(**{"InterfaceB.PrimaryPrivateIpAddress": "127.0.0.1"})
        (host,) = self.boot(stack, ["NodeA"]).values()
        host.run("systemd-run --socket-property=ListenStream=8000 sleep infinity")
        with self.assertRaisesRegex(AssertionError, "lamppost-kv@A.service failed"):
            self.run_user_data(stack, "NodeA", host)
        self.assertIn("FAILURE: kv-A failed in start_kv", self.signals["kv-A"])

    def test_download_follows_a_redirect(self):
        stack = Stack()
        (host,) = self.boot(stack, ["FunctionServer"]).values()
        stack.values["PackageUrl"] = f"{self.s3}/moved/{os.path.basename(PACKAGE)}"
        self.run_user_data(stack, "FunctionServer", host)
        self.assertIn("3", host.run(stack.output("Call")))

    def test_installation_waits_for_the_locks_of_another_updater(self):
        stack = Stack()
        (host,) = self.boot(stack, ["FunctionServer"]).values()
        host.write("/etc/apt/sources.list", "")  # A test host cannot reach a repository.
        paths = "/var/lib/dpkg/lock-frontend", "/var/lib/apt/lists/lock", "/var/cache/apt/archives/lock"
        locks = {path: self.enterContext(open(host.directory + path, "wb")) for path in paths}
        for lock in locks.values():
            fcntl.lockf(lock, fcntl.LOCK_EX)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            script = pool.submit(self.run_user_data, stack, "FunctionServer", host)
            for path, lock in locks.items():
                hosts.wait_for(f"apt to meet {path}", lambda: script.done() or path in host.ask("cat /root/log"), 60)
                lock.close()
            script.result()
        self.assertEqual(self.signals, {"rpc": "SUCCESS: rpc serves"})
        self.assertIn("3", host.run(stack.output("Call")))


if __name__ == "__main__":
    unittest.main()
