"""Builds the whole Dockerfile with the commands of docs/pair/docker.md. ./run docker runs these tests.

The archives $LAMPPOST_BASE and $LAMPPOST_MICROMAMBA replace the images that the Dockerfile names. Only the first build
compiles; the others use the engine's cache.
"""

import os
import re
import unittest

import docker_engine
import docker_page


def setUpModule():
    docker_engine.start()
    docker_engine.Docker().output("import", os.environ["LAMPPOST_BASE"], os.environ["BASE_IMAGE"])
    docker_engine.Docker().output("import", os.environ["LAMPPOST_MICROMAMBA"], os.environ["MICROMAMBA_IMAGE"])


class BuildWithCompose5Test(docker_page.DockerTest):
    def test_commands_of_the_page(self):
        self.docker.run("image", "rm", "lamppost:latest")
        self.follow_the_page(docker_page.commands_in(docker_page.PAGE))
        pinned = re.search(r"libgrpc=(\S+)", (docker_page.CHECKOUT / "environment.yml").read_text())[1]
        self.assertIn(f"gRPC {pinned}", self.docker.output("run", "--rm", "lamppost", "--version"))


class BuildWithCompose2Test(BuildWithCompose5Test):
    compose_version = 2


if __name__ == "__main__":
    unittest.main()
