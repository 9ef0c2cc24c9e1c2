"""Nodes with a Redis port, and Redis itself, for the tests."""

import os
import re
import shutil
import signal
import unittest

from tests.redis.resp import Connection, Error
from tests.support.nodes import Node, Process, cluster, reserve_port, temporary_folder


class RedisPort:
    """For a Process that serves the Redis protocol on redis_port."""

    def __init__(self, *arguments, **settings):
        super().__init__(*arguments, **settings)
        self.redis_port = reserve_port()

    def call(self, *words):
        """Sends one command on a new connection."""
        self.assert_running()
        with Connection(self.redis_port) as connection:
            return connection.call(*words)

    def is_ready(self):
        return self.call("EXISTS", "ready") == 0


class Redis(RedisPort, Process):
    """Skips the test if the program is missing. $REDIS_SERVER, if it is set, is the path of Redis or Valkey."""

    def __init__(self, *options):
        self.program = shutil.which(os.environ.get("REDIS_SERVER", "redis-server"))
        if not self.program:
            raise unittest.SkipTest("redis-server was not found")
        super().__init__()
        self._options = options

    def command(self):
        return [self.program, "--bind", "127.0.0.1", "--port", self.redis_port, "--save", "", *self._options]


class RedisNode(RedisPort, Node):
    def __exit__(self, *error):
        """Fails after a crash or a report of a sanitizer. Stops the node cleanly, because leaks show only then."""
        try:
            if self.process:
                if self.process.poll() != -signal.SIGKILL:
                    self.stop()
                assert not re.search(r"Sanitizer|runtime error:", self.log()), self.log()
        finally:
            super().__exit__(*error)

    def command(self):
        return [*super().command(), "--redis-port", self.redis_port]


def two_nodes():
    """Returns a context with the nodes A and B of one cluster."""
    return cluster("AB", "--enable-faults", kind=RedisNode)


class ServerTest(unittest.TestCase):
    """Ends its servers and connections after each test."""

    def folder(self):
        return self.enterContext(temporary_folder())

    def launch(self, server):
        """Does not wait for the server."""
        return self.enterContext(server).start()

    def start_node(self, *options):
        node = self.launch(RedisNode("A", *options))
        node.wait_until_ready()
        return node

    def start_pair(self):
        return self.enterContext(two_nodes())

    def connect(self, server, tls=None):
        return self.enterContext(Connection(server.redis_port, tls))

    def assert_error(self, reply, pattern):
        """The pattern must match the beginning of the error's text."""
        self.assertIsInstance(reply, Error)
        self.assertRegex(reply.text, "^" + pattern)
