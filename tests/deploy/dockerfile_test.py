"""Builds the whole Dockerfile with the commands of docs/pair/docker.md. ./run docker runs these tests.

The archive $LAMPPOST_BASE replaces the base image. Only the first build compiles; the others use the engine's cache.
"""

import os
import unittest

import docker_engine
import docker_page


def setUpModule():
    docker_engine.start()
    docker_engine.Docker().output("import", os.environ["LAMPPOST_BASE"], os.environ["BASE_IMAGE"])


class BuildWithCompose5Test(docker_page.DockerTest):
    def test_commands_of_the_page(self):
        self.docker.run("image", "rm", "lamppost:latest")
        self.follow_the_page(docker_page.commands_in(docker_page.PAGE))


class BuildWithCompose2Test(BuildWithCompose5Test):
    compose_version = 2


if __name__ == "__main__":
    unittest.main()
