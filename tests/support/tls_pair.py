"""Two nodes with TLS, for the tests."""

import contextlib
import http.client
import json
import ssl
import subprocess

from tests.support.nodes import PROGRAMS, TIMEOUT_S, wait_for
from tests.support.resp import Connection
from tests.support.servers import RedisNode, ServerTest


def info(client):
    return dict(line.split(":", 1) for line in client.call("INFO").decode().splitlines() if ":" in line)


def trusting_context():
    """Accepts every server, whatever its authority and its clock are."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def put_once(node, token):
    """Writes over HTTPS, without the retries of the command line client. Returns the answer or the error."""
    connection = http.client.HTTPSConnection(node.address, timeout=TIMEOUT_S, context=trusting_context())
    with contextlib.closing(connection):
        connection.request("POST", "/lamppost.kv.v1.KvService/Put", json.dumps({"key": "k", "value": {"text": "v"}}),
                           {"content-type": "application/json", "authorization": f"Bearer {token}"})
        return json.load(connection.getresponse())


class TlsPairTest(ServerTest):
    """`tls` is the folder with the certificates. The only user is the admin ops."""

    def setUp(self):
        self.tls = self.folder()

    def certify(self, folder, environment=None):
        subprocess.run([PROGRAMS.cli, "tls", "init", folder, "node/A=127.0.0.1", "node/B=127.0.0.1",
                        "server/rpc=127.0.0.1", "user/ops=admin", "--days", "365"],
                       env=environment, check=True, capture_output=True)

    def renew(self, folder):
        """Renews all certificates but that of the authority, as a team's own tools would."""
        def x509(*words, stdin=b""):
            return subprocess.run(["openssl", "x509", "-copy_extensions", "copyall", *words], cwd=folder, input=stdin,
                                  check=True, capture_output=True).stdout

        for path in list(folder.glob("*-*.crt")):
            request = x509("-x509toreq", "-in", path, "-key", path.with_suffix(".key"))
            x509("-req", "-CA", "ca.crt", "-CAkey", "ca.key", "-days", "365", "-out", "renewed", stdin=request)
            (folder / "renewed").rename(path)

    def files_of(self, name):
        return ["--tls-ca", self.tls / "ca.crt", "--tls-cert", self.tls / f"{name}.crt",
                "--tls-key", self.tls / f"{name}.key"]

    def context(self, certificate="user-ops"):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.tls / "ca.crt")
        if certificate:
            context.load_cert_chain(self.tls / f"{certificate}.crt", self.tls / f"{certificate}.key")
        return context

    def token(self):
        return (self.tls / "user-ops.token").read_text().strip()

    def log_in(self, node, tls=None):
        client = self.connect(node, tls)
        self.assertEqual(client.call("AUTH", self.token()), "OK")
        return client

    def start_tls_pair(self, *options):
        """Returns the primary and the replica."""
        nodes = [self.enterContext(RedisNode(node_id, "--listen", "127.0.0.1", "--access-file", self.tls / "access",
                                             *self.files_of(f"node-{node_id}"), *options)) for node_id in "AB"]
        for node, peer in zip(nodes, reversed(nodes)):
            node.options += ["--peers", peer.address]
            node.start()
        return self.wait_until_in_sync(nodes)

    def wait_until_in_sync(self, nodes):
        """Returns the primary and the replica."""
        def find_primary(node):
            with Connection(node.redis_port) as client:
                client.call("AUTH", self.token())
                lines = info(client)
            return lines["lamppost_in_sync"] == "A,B" and lines["lamppost_primary"]

        for node in nodes:
            primary = wait_for("both nodes to be in sync", lambda: find_primary(node))
        return sorted(nodes, key=lambda node: node.id != primary)
