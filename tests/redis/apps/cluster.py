"""usage: cluster.py COMMAND…   runs the command with the Redis ports of two nodes in $REDIS_PORT_A and $REDIS_PORT_B"""

import os
import subprocess
import sys

from tests.redis.servers import two_nodes


def url(node_id, database=0):
    """For the command that main runs."""
    port = os.environ[f"REDIS_PORT_{node_id}"]
    return f"redis://127.0.0.1:{port}/{database}"


def main():
    with two_nodes() as nodes:
        ports = {f"REDIS_PORT_{node.id}": str(node.redis_port) for node in nodes}
        return subprocess.run(sys.argv[1:], env={**os.environ, **ports}, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
