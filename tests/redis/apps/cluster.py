"""Runs a command with the Redis ports of two nodes in $REDIS_PORT_A and $REDIS_PORT_B.

usage: cluster.py nodes|redis COMMAND…      With "redis", both variables name one real Redis, as a control.
"""

import contextlib
import os
import subprocess
import sys

from tests.support.nodes import start
from tests.support.servers import Redis, two_nodes


def port(node_id):
    """For the command that main runs."""
    return int(os.environ[f"REDIS_PORT_{node_id}"])


def url(node_id, database=0):
    return f"redis://127.0.0.1:{port(node_id)}/{database}"


@contextlib.contextmanager
def one_redis():
    with Redis() as redis:
        start(redis)
        yield redis, redis


def main():
    with {"nodes": two_nodes, "redis": one_redis}[sys.argv[1]]() as servers:
        ports = {f"REDIS_PORT_{name}": str(server.redis_port) for name, server in zip("AB", servers)}
        return subprocess.run(sys.argv[2:], env={**os.environ, **ports}, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
