"""The image in the file $LAMPPOST_IMAGE, the compose files, and the commands of docs/pair/docker.md."""

import os
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path

import containers
import hosts

TOP = Path(os.environ["LAMPPOST_TOP"])
LABS = TOP / "deploy/compose.yaml"
PAIR = TOP / "deploy/compose-pair.yaml"
VOLUME = "/var/lib/lamppost"
NODE = {"LAMPPOST_KV_ID": "A", "LAMPPOST_KV_REDIS_PORT": "6379"}
PASSWORD = {"LAMPPOST_REDIS_PASSWORD": "my-password"}
INSECURE = {"LAMPPOST_KV_INSECURE": "true"}
# The id of the user in Redis's image.
REDIS_USER = 999


def section_of(page, heading):
    return re.search(rf"(?ms)^## {re.escape(heading)}\n(.*?)(?=^## |\Z)", (TOP / page).read_text())[1]


def commands_in(text):
    """Returns each command of the console blocks, with the output that follows it."""
    return re.findall(r"(?m)^\$ (.*)\n((?:(?!\$ ).*\n)*)", "".join(re.findall(r"(?ms)^```console\n(.*?)^```", text)))


def post(port, path, body="", host="127.0.0.1"):
    """Returns the command for an HTTP request, which prints the answer. The image has no curl."""
    request = (
        f"{'POST' if body else 'GET'} {path} HTTP/1.0\r\nhost: localhost:{port}\r\n"
        f"content-type: application/json\r\ncontent-length: {len(body)}\r\n\r\n{body}"
    )
    return "bash", "-c", f'exec 3<>/dev/tcp/{host}/{port} && printf %s "$0" >&3 && cat <&3', request


class ContainerTest(unittest.TestCase):
    image = None

    @classmethod
    def setUpClass(cls):
        if not os.environ["COMPOSE"]:
            raise unittest.SkipTest("needs Docker Compose: " + os.environ["WHY_NO_COMPOSE"])
        if ContainerTest.image is None:
            directory = Path(tempfile.mkdtemp(dir=os.environ["LAMPPOST_HOSTS"]))
            unittest.addModuleCleanup(shutil.rmtree, directory)
            ContainerTest.image = containers.Image(os.environ["LAMPPOST_IMAGE"], directory)

    def setUp(self):
        self.project = containers.Project(self.image, os.environ["LAMPPOST_HOSTS"])
        self.addCleanup(self.project.close)
        self.own_file = self.project.directory / "compose.yaml"

    def add_client(self):
        """Returns a container that knows no password and no secret."""
        return self.project.add("client", command=["sleep", "infinity"])

    def docker(self, command):
        """Imitates a command of the documentation, and returns its output."""
        if command == "docker build --tag lamppost .":
            return ""  # ./run image has built the Dockerfile.
        file, words = re.fullmatch(r"docker compose(?: -f (\S+))? (.*)", command).groups()
        match shlex.split(words):
            case ["up", *options] if set(options) <= {"--build", "--wait"}:
                self.project.up(TOP / file if file else self.own_file)
            case ["exec", "-e", variable, name, *words]:
                return self.project[name].output(*words, variables=[variable])
            case ["exec", name, "redis-cli", *words]:
                return self.project[name].output("redis-cli", "--no-raw", *words)  # As on a terminal.
            case ["exec", name, *words]:
                return self.project[name].output(*words)
            case ["logs", name]:
                return hosts.wait_for(f"the log of {name}", self.project[name].log)
            case ["cp", source, "."]:
                name, path = source.split(":")
                self.assertIn(".svg", self.project[name].output("ls", path))
            case ["kill", name]:
                self.project[name].stop(signal.SIGKILL)
            case ["start", name]:
                self.project[name].start()
            case ["down", "--volumes"]:
                for container in self.project.containers.values():
                    self.assertIn(container.stop(), [0, 128 + signal.SIGTERM], container.name)
            case _:
                self.fail(f"cannot imitate: {command}")
        return ""

    def assert_shown(self, command, output, shown):
        pattern = re.escape(re.sub(r"\d+@", "…@", shown).strip()).replace("…", ".*")
        self.assertRegex(output.strip(), rf"(?s)\A{pattern}\Z", command)

    def perform(self, commands):
        self.assertTrue(commands)
        for command, shown in commands:
            self.assert_shown(command, self.docker(command), shown)

    def assert_gives_no_data(self, client, name):
        """Asks every listening port of a node for the key `private` without a login, from outside and from inside."""
        node = self.project[name]
        node.output("redis-cli", "set", "private", "hidden-value")
        listeners = re.findall(
            r"(?m)^ *\d+: \w+:(\w+) \w+:0000 0A ", node.output("cat", "/proc/net/tcp", "/proc/net/tcp6")
        )
        self.assertEqual({int(port, 16) for port in listeners}, {6379, 8000})
        for container, host in (client, name), (node, "127.0.0.1"):
            self.assertIn("NOAUTH", container.output("/usr/bin/redis-cli", "-h", host, "get", "private"))
            answer = container.execute(*post(8000, "/lamppost.kv.v1.KvService/Get", '{"key":"private"}', host))
            self.assertNotIn("hidden-value", answer.stdout)
            answer = container.execute(
                "/usr/bin/lamppost", "--node", f"{host}:8000", "--timeout", "2s", "get", "private"
            )
            self.assertEqual(answer.returncode, 3, answer.stdout)
        answer = node.execute("/usr/bin/lamppost", "--tls-ca", "data/tls/ca.crt", "get", "private")
        self.assertIn("UNAUTHENTICATED", answer.stdout)
        self.assertEqual(node.output("lamppost", "get", "private"), "hidden-value\n")


class LabsTest(ContainerTest):
    def test_commands_of_the_page(self):
        self.perform(commands_in(section_of("docs/pair/docker.md", "The labs")))

    def test_command_of_the_readme_is_on_the_page(self):
        [command] = re.findall(r"`(docker compose [^`]*)`", (TOP / "README.md").read_text())
        self.assertIn(f"$ {command}", section_of("docs/pair/docker.md", "The labs"))

    def test_commands_of_the_labs_work_as_they_are(self):
        self.project.up(LABS)
        commands = [
            (command, shown)
            for command, shown in commands_in((TOP / "docs/labs/lab.md").read_text())
            if command.startswith("dist/lamppost ")
        ]
        self.assertGreater(len(commands), 15)
        for command, shown in commands:
            output = self.project["lab"].output("bash", "-c", command)
            if " calls " not in command:  # It shows a call of client.py, which does not run here.
                self.assert_shown(command, output, shown)

    def test_clocks_count_only_events(self):
        self.project.up(LABS)
        # The client sends at 1, and the node receives at 2. Health checks and the console have called before.
        hosts.wait_for("the console", self.project["console"].log)
        self.assertEqual(self.project["lab"].output("lamppost", "put", "x", "10"), "OK 3@A.1\n")

    def test_every_published_port_answers_from_outside(self):
        self.project.up(LABS)
        hosts.wait_for("the console", self.project["console"].log)
        client = self.add_client()
        ports = self.project["lab"].service["ports"]
        self.assertEqual(
            [(port["host_ip"], int(port["published"]), port["target"]) for port in ports],
            [("127.0.0.1", port, port) for port in (5000, 8000, 8001, 8002, 8080)],
        )
        for port in 8000, 8001, 8002:
            self.assertIn(
                " 200 ",
                client.output(*post(port, "/lamppost.kv.v1.KvService/Put", '{"key":"x","value":{"text":"1"}}', "lab")),
            )
        self.assertIn(
            '"result":12', client.output(*post(5000, "/", '{"request_id":1,"method":"add","params":[5,7]}', "lab"))
        )
        self.assertIn("<html", client.output(*post(8080, "/", host="lab")))

    def test_health_check_asks_only_its_own_server(self):
        self.project.up(LABS)
        for name, variable in ("a", "LAMPPOST_KV_PORT"), ("functions", "LAMPPOST_RPC_PORT"):
            self.assertNotEqual(self.project[name].execute("health-check", variables=[f"{variable}=1"]).returncode, 0)


class InPlaceOfRedisTest(ContainerTest):
    SECTION = section_of("docs/pair/docker.md", "Replace Redis in a compose file")

    def write_own_file(self):
        lines = re.search(r"(?ms)^```diff\n(.*?)^```", self.SECTION)[1].splitlines(keepends=True)
        self.own_file.write_text("".join(line[1:] for line in lines if line[0] != "-"))

    def add_node(self, environment, target=VOLUME, **service):
        volumes = [{"source": "data", "target": target}, *service.pop("volumes", [])]
        return self.project.add("redis", environment=environment, volumes=volumes, **service)

    def assert_refuses(self, container, *texts):
        self.assertEqual(container.wait(), 2, container.log())
        for text in texts:
            self.assertIn(text, container.log())

    def test_commands_of_the_page(self):
        self.write_own_file()
        # Debian's redis-check-rdb is the server under another name.
        old = self.project.add(
            "old", command=["bash", "-c", "exec -a redis-server redis-check-rdb --requirepass my-password"]
        )
        hosts.wait_for(
            "Redis",
            lambda: "OK" in old.execute("redis-cli", "set", "x", "10", variables=["REDISCLI_AUTH=my-password"]).stdout,
        )
        self.perform(commands_in(self.SECTION))
        self.assertEqual(self.project["redis"].output("redis-cli", "get", "x"), "10\n")

    def test_password_protects_every_port_and_data_outlasts_the_container(self):
        self.write_own_file()
        self.project.up(self.own_file)
        client = self.add_client()
        self.assert_gives_no_data(client, "redis")
        secret = (self.project.volume("lamppost-data") / "secret").read_text()

        self.own_file.write_text(self.own_file.read_text().replace("my-password", "it's $$new \\n"))
        self.project.up(self.own_file)
        get = ["redis-cli", "-h", "redis", "get", "private"]
        self.assertEqual(client.output(*get, variables=["REDISCLI_AUTH=it's $new \\n"]), "hidden-value\n")
        self.assertIn("WRONGPASS", client.execute(*get, variables=["REDISCLI_AUTH=my-password"]).stdout)
        self.assertEqual((self.project.volume("lamppost-data") / "secret").read_text(), secret)
        self.assertEqual(self.project["redis"].stop(), 0)

    def test_without_a_password(self):
        self.add_node(NODE | INSECURE).await_health()
        self.assertEqual(self.add_client().output("redis-cli", "-h", "redis", "incr", "x"), "1\n")
        self.assertEqual(self.project["redis"].output("lamppost", "get", "x"), "1\n")

    def test_empty_password_opens_no_port(self):
        node = self.add_node(NODE | {"LAMPPOST_REDIS_PASSWORD": ""})
        node.await_health()
        self.assertIn("other containers cannot reach the Redis port", node.log())
        client = self.add_client()
        for port in "6379", "8000":
            self.assertIn("Connection refused", client.execute("redis-cli", "-h", "redis", "-p", port, "ping").stdout)

    def test_password_from_a_file_of_root_with_the_line_end_of_windows(self):
        file = self.project.volume("secrets") / "password"
        file.write_bytes(b"my-password\r\n")
        file.chmod(0o400)
        node = self.add_node(
            NODE | {"LAMPPOST_REDIS_PASSWORD_FILE": "/secrets/password"},
            volumes=[{"source": "secrets", "target": "/secrets", "read_only": True}],
        )
        node.await_health()
        self.assertEqual(node.output("redis-cli", "ping"), "PONG\n")
        self.assertEqual(
            self.add_client().output("redis-cli", "-h", "redis", "ping", variables=["REDISCLI_AUTH=my-password"]),
            "PONG\n",
        )

    def test_takes_over_the_volume_of_redis_and_does_not_run_as_root(self):
        volume = self.project.volume("data")
        (volume / "dump.rdb").write_text("REDIS")
        for _ in range(2):  # Redis's image takes all files whenever it starts.
            subprocess.run(["chown", "-R", str(REDIS_USER), volume], check=True)
            node = self.add_node(NODE | PASSWORD)
            node.await_health()
            self.assertRegex(node.output("cat", "/proc/1/status"), r"(?s)lamppost-kv.*Uid:(\t800){4}.*CapPrm:\t0+\n")
            self.assertIn("files of Redis, which the node does not read", node.log())
            self.assertEqual(node.stop(), 0)
        self.assertEqual((volume / "dump.rdb").read_text(), "REDIS")

    def test_runs_as_any_user_that_owns_the_volume(self):
        volume = self.project.volume("data")
        for variables in PASSWORD, INSECURE:
            self.assert_refuses(self.add_node(NODE | variables, user="1234"), "give that user the volume")
        os.chown(volume, 1234, 0)
        node = self.add_node(NODE | PASSWORD, user="1234")
        node.await_health()
        self.assertEqual(node.output("redis-cli", "ping"), "PONG\n")

    def test_without_capabilities(self):
        self.assert_refuses(self.add_node(NODE | INSECURE, cap_drop=["ALL"]), """set 'user: "800"'""")
        node = self.add_node(NODE | PASSWORD, cap_drop=["ALL"], user="800")
        node.await_health()
        self.assertEqual(node.output("redis-cli", "incr", "x"), "1\n")
        self.assertEqual(node.stop(), 0)
        subprocess.run(["chown", "-R", "0", self.project.volume("data")], check=True)
        node = self.add_node(NODE | PASSWORD, cap_drop=["ALL"])
        node.await_health()
        self.assertEqual(node.output("redis-cli", "incr", "x"), "2\n")

    def test_a_volume_that_is_too_small_fails_both_health_checks(self):
        volume = self.project.volume("data")
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=32m", "test", volume], check=True)
        self.addCleanup(subprocess.run, ["umount", "--lazy", volume], check=True)
        node = self.add_node(NODE | PASSWORD)
        hosts.wait_for("the error", lambda: "MISCONF" in node.execute("redis-cli", "ping").stdout)
        self.assertIn("enlarge the volume", node.log())
        for check in ["health-check"], ["redis-cli", "ping"], ["valkey-cli", "ping"]:
            self.assertNotEqual(node.execute(*check).returncode, 0, check)

    def test_valkey_cli_works_like_redis_cli_and_import_takes_no_stub_for_a_server(self):
        node = self.add_node(NODE | PASSWORD)
        node.await_health()
        for words in [], ["--no-auth-warning", "--pass", "my-password"], ["-u", "valkey://127.0.0.1:6379"]:
            self.assertEqual(node.output("valkey-cli", *words, "ping"), "PONG\n")
        (self.project.volume("data") / "dump.rdb").write_text("REDIS")
        answer = node.execute("lamppost", "import", "dump.rdb", variables=[f"TMPDIR={VOLUME}"])
        self.assertIn("no server is installed", answer.stdout)

    def test_commands_for_redis_get_an_error_with_the_replacement(self):
        for number, command in enumerate(
            [
                ["redis-server"],
                ["redis-server", "--requirepass", "hunter2"],
                ["valkey-server", "--requirepass", "hunter2"],
                ["--requirepass", "hunter2"],
                ["/etc/redis/redis.conf"],
                ["sh", "-c", "redis-server --requirepass hunter2"],
            ]
        ):
            with self.subTest(command):
                container = self.project.add(f"redis{number}", command=command)
                self.assert_refuses(container, "use these settings instead", *NODE, *PASSWORD, VOLUME)
                self.assertNotIn("hunter2", container.log())

    def test_refuses_a_volume_at_the_path_of_redis(self):
        self.assert_refuses(self.add_node(NODE | PASSWORD, target="/data"), f"mount it at {VOLUME}")

    def test_refuses_settings_that_would_defeat_the_password(self):
        for variables, text in [
            (PASSWORD | {"LAMPPOST_KV_PEERS": "b:8000"}, "peers need a shared secret"),
            (PASSWORD | {"LAMPPOST_KV_ACCESS_FILE": "/access"}, "remove the password"),
            (PASSWORD | INSECURE, "--insecure"),
            ({"LAMPPOST_REDIS_PASSWORD_FILE": "/missing"}, "mount a readable file at /missing"),
        ]:
            with self.subTest(text):
                self.assert_refuses(self.add_node(NODE | variables), text)


class PairTest(ContainerTest):
    def test_commands_of_the_page(self):
        self.perform(commands_in(section_of("docs/pair/docker.md", "A pair with a witness")))

    def test_needs_the_password_and_keeps_it_and_its_secret(self):
        self.project.up(PAIR)
        client = self.add_client()
        for name in "ab":
            self.assert_gives_no_data(client, name)
        secrets = self.project["a"].output("cat", "/secrets/password", "/secrets/secret")
        self.assertRegex(secrets, r"\A\w{64}\nlps_")
        self.project.up(PAIR)
        self.assertEqual(self.project["b"].output("cat", "/secrets/password", "/secrets/secret"), secrets)

        self.project.up(PAIR, REDIS_PASSWORD="my $password")
        for name in "ab":
            self.assertEqual(
                client.output("redis-cli", "-h", name, "get", "private", variables=["REDISCLI_AUTH=my $password"]),
                "hidden-value\n",
            )

    def test_witness_sees_only_its_own_secret(self):
        self.project.up(PAIR, REDIS_PASSWORD="my-password")
        secret, witness = self.project["a"].output("cat", "/secrets/secret").strip(), self.project["witness"]
        self.assertRegex(witness.output("cat", "/secrets/secret"), r"\Alpw_")
        places = [mount["target"] for mount in witness.service["volumes"]]
        found = witness.execute("grep", "-rlF", "-e", secret, "-e", "my-password", *places)
        self.assertEqual((found.returncode, found.stdout), (1, ""))
        self.assertNotIn("my-password", witness.output("env"))
        self.assertIn("UNAUTHENTICATED", witness.execute("lamppost", "--node", "a:8000", "get", "x").stdout)

    def test_survives_the_loss_of_a_volume(self):
        self.project.up(PAIR)
        a, b = self.project["a"], self.project["b"]
        a.output("lamppost", "health", "--wait", "60s")
        self.assertEqual(a.output("redis-cli", "incr", "x"), "1\n")
        a.stop(signal.SIGKILL)
        shutil.rmtree(self.project.volume("node-a"))
        a.start()
        a.await_health()
        b.output("lamppost", "health", "--wait", "60s")
        self.assertEqual(a.output("redis-cli", "incr", "x"), "2\n")


class FilesTest(unittest.TestCase):
    def test_buildah_loads_the_image_with_both_names(self):
        with tempfile.TemporaryDirectory(dir=os.environ["LAMPPOST_HOSTS"]) as work:
            buildah = ["buildah", "--root", f"{work}/storage", "--runroot", f"{work}/run", "--storage-driver", "vfs"]
            subprocess.check_output([*buildah, "pull", "--quiet", "docker-archive:" + os.environ["LAMPPOST_IMAGE"]])
            tags = subprocess.check_output([*buildah, "images", "--format", "{{.Tag}}"], text=True)
        self.assertCountEqual(tags.split(), ["latest", (TOP / "VERSION").read_text().strip()])

    def test_git_for_windows_changes_no_line_end(self):
        def git(*arguments):
            return subprocess.run(["git", "-C", TOP, *arguments], check=True, capture_output=True).stdout

        for path in "Dockerfile", "VERSION", "run", "deploy/image/entry-point", "third_party/packages.txt":
            self.assertNotIn(b"\r", git("-c", "core.autocrlf=true", "cat-file", "--filters", f":{path}"), path)


if __name__ == "__main__":
    unittest.main()
