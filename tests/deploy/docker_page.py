"""Runs the commands of docs/pair/docker.md on the engine. The base of the tests of ./run docker."""

import re
import shutil
import unittest

import docker_engine

CHECKOUT = docker_engine.WORK / "checkout"
PAGE = (CHECKOUT / "docs/pair/docker.md").read_text()
OWN_FILE = CHECKOUT / "compose.yaml"
BUILD_LIMIT_S = 3600
# The service that the page imports from. Debian's redis-check-rdb is the server under another name. The health check
# writes the key to import.
OLD_REDIS = """
services:
  old:
    image: lamppost
    command: [bash, -c, "exec -a redis-server redis-check-rdb --requirepass my-password"]
    environment: {REDISCLI_AUTH: my-password}
    healthcheck: {test: [CMD, redis-cli, -e, set, x, "10"]}
"""


def commands_in(text):
    """Returns each command of the console blocks, with the output that follows it."""
    return re.findall(r"(?m)^\$ (.*)\n((?:(?!\$ ).*\n)*)", "".join(re.findall(r"(?ms)^```console\n(.*?)^```", text)))


class DockerTest(unittest.TestCase):
    """Each test starts without containers and volumes."""

    compose_version = 5

    def setUp(self):
        self.docker = docker_engine.Docker(self.compose_version, CHECKOUT)
        self.addCleanup(self.docker.remove_all_but_images)

    def write_own_file(self):
        """Writes the compose file of a reader who has replaced Redis."""
        lines = re.search(r"(?ms)^```diff\n(.*?)^```", PAGE)[1].splitlines(keepends=True)
        OWN_FILE.write_text("".join(line[1:] for line in lines if line[0] != "-"))

    def assert_shown(self, command, output, shown):
        pattern = re.escape(re.sub(r"\d+@", "…@", shown).strip()).replace("…", ".*")
        self.assertRegex(output.strip(), rf"(?s)\A{pattern}\Z", command)

    def follow_the_page(self, commands):
        """Types the commands in order. The page leaves out the progress that Docker reports."""
        self.assertGreater(len(commands), 25)
        self.write_own_file()
        override = CHECKOUT / "compose.override.yaml"
        override.write_text(OLD_REDIS)
        self.addCleanup(override.unlink)
        self.addCleanup(shutil.rmtree, CHECKOUT / "pictures", ignore_errors=True)
        for command, shown in commands:
            output, errors = self.docker.type(command, BUILD_LIMIT_S if "build" in command else docker_engine.LIMIT_S)
            self.assertNotRegex(errors, r"(?m)^(WARN\[|time=\S+ level=warning)", command)
            if shown or " exec " in command:
                self.assert_shown(command, output, shown)
        self.assertTrue(list(CHECKOUT.glob("pictures/*.svg")))
        self.assertEqual(self.docker.output("compose", "exec", "redis", "redis-cli", "get", "x"), "10\n")
