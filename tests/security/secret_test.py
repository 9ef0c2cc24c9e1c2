"""A pair and its witness with a secret: years without a renewal by hand, a new secret, and a hostile witness."""

import base64
import concurrent.futures
import contextlib
import hmac
import http.client
import json
import re
import shutil
import ssl
import subprocess
import threading
import time

from tests.redis import tunnel_test
from tests.support.nodes import PROGRAMS, TIMEOUT_S, FunctionServer, Node, wait_for
from tests.support.resp import Connection
from tests.support.servers import RedisNode, ServerTest, logs_after_failure
from tests.support.tls_pair import info, put_once, trusting_context
from tests.support.wall_clock import WallClock

DAY_S = 86400
NOT_AFTER = "lamppost_tls_certificate_expiry_timestamp_seconds"
# A busy machine must cause no fail-over.
PATIENT = ("--failover-timeout", "20s")


def new_secret():
    return PROGRAMS.run("secret", "new")


def derive(verb, secrets):
    return PROGRAMS.run("secret", verb, "-", stdin=secrets)


def install(server, secrets):
    """Replaces the server's secret file. A witness gets the derived secrets."""
    if type(server) is Node:
        secrets = "".join(derive("witness", line) for line in secrets.splitlines())
    (server.folder / "new").write_text(secrets)
    (server.folder / "new").rename(server.folder / "secret")


def local_files(server):
    return ["--tls-ca", server.data / "tls/ca.crt", "--token-file", server.data / "tls/admin.token"]


def attempt(server, *words, environment=None):
    """Returns both outputs of the command line client."""
    option = "--server" if isinstance(server, FunctionServer) else "--node"
    command = [PROGRAMS.cli, option, f"https://{server.address}", "--timeout", f"{TIMEOUT_S}s", *words]
    return subprocess.run(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          check=False).stdout


def tls_context(authorities, pair=(), protocols=()):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    context.load_verify_locations(cadata=authorities)
    context.set_alpn_protocols(protocols)
    if pair:
        context.load_cert_chain(*pair)
    return context


class SecretPairTest(ServerTest):
    patience = PATIENT

    def start_servers(self, environment=None):
        self.secret = new_secret()
        access = self.folder() / "access"
        self.token = PROGRAMS.run("secret", "user", access, "app", "read,write").strip()
        options = ["--listen", "127.0.0.1", "--secret-file", "secret"]
        self.witness = self.enterContext(Node("W", "--as-witness", *options, environment=environment))
        options += ["--access-file", access, "--witness", f"https://{self.witness.address}", *self.patience]
        self.nodes = [self.enterContext(RedisNode(node_id, *options, environment=environment)) for node_id in "AB"]
        self.servers = [self.witness, *self.nodes]
        for node in self.nodes:
            node.options += ["--peers", ",".join(f"https://{peer.address}" for peer in self.nodes)]
        for server in self.servers:
            install(server, self.secret)
            server.start()
        self.wait_for_protection()

    def log_in(self, node, tls=None):
        client = self.connect(node, tls)
        self.assertEqual(client.call("AUTH", self.token), "OK")
        return client

    def info_of(self, node):
        with Connection(node.redis_port) as client:
            client.call("AUTH", self.token)
            return info(client)

    def assert_replica_forwards_a_write(self):
        """Repeats the write only while the replica says that it has no link."""
        def put():
            answer = put_once(self.replica, self.token)
            return "NO_PRIMARY" not in str(answer) and answer

        self.assertNotIn("code", wait_for("the link to the primary", put))

    def wait_for_protection(self):
        with logs_after_failure(*self.servers):
            for server in self.servers:
                wait_for("the server to serve", lambda: Node.is_ready(server))
            for node in self.nodes:
                wait_for("protection", lambda: node.metric("lamppost_kv_pair_witness_protected") and
                         self.info_of(node)["lamppost_in_sync"] == "A,B")
        primary = self.info_of(self.nodes[0])["lamppost_primary"]
        self.primary, self.replica = sorted(self.nodes, key=lambda node: node.id != primary)

    @contextlib.contextmanager
    def load(self, tls=None):
        """Writes through both nodes. Fails at an error, a closed connection, or a write that the replica lacks.

        Yields a function that waits for further writes. Afterwards, `written` is the number of all writes.
        """
        counts = {node.id: 0 for node in self.nodes}
        ended = threading.Event()

        def write(node, client):
            while not ended.is_set():
                replies = client.pipeline(f"SET key/{node.id}/{counts[node.id]} v NX", f"WAIT 1 {TIMEOUT_S * 500}")
                self.assertEqual(replies, ["OK", 1])
                counts[node.id] += 1

        def wait_for_writes():
            before = dict(counts)
            wait_for("writes", lambda: any(writer.done() for writer in writers) or
                     all(counts[node_id] > count + 20 for node_id, count in before.items()))

        epoch = self.info_of(self.primary)["lamppost_epoch"]
        with logs_after_failure(*self.servers), concurrent.futures.ThreadPoolExecutor() as pool:
            writers = [pool.submit(write, node, self.log_in(node, tls)) for node in self.nodes]
            try:
                wait_for_writes()
                yield wait_for_writes
            finally:
                ended.set()
            for writer in writers:
                writer.result()
            self.assertEqual(self.info_of(self.primary)["lamppost_epoch"], epoch)
        self.written = sum(counts.values())

    def assert_has_all_writes(self, environment=None):
        """Reads through each node. Then restarts two servers, so that every connection needs a new handshake."""
        for node in self.nodes:
            count = attempt(node, *local_files(node), "scan", "key/", "--count", environment=environment)
            self.assertEqual(count, f"{self.written}\n")
        for server in self.witness, self.replica:
            server.stop()
            server.start()
            self.wait_for_protection()
        self.assertEqual(self.log_in(self.replica).pipeline("DBSIZE", "SET k v", f"WAIT 1 {TIMEOUT_S * 500}"),
                         [self.written, "OK", 1])


class YearsTest(SecretPairTest):
    def test_replication_goes_on_for_three_years(self):
        clock = WallClock(self.folder())
        self.start_servers(clock.environment)
        with self.load() as wait_for_writes:
            # The last step ends beyond the life of every certificate.
            for days in *[90] * 8, 400:
                clock.advance(days * DAY_S)
                for server in self.servers:
                    wait_for("a renewal", lambda: server.metric(NOT_AFTER) > clock.now() + 360 * DAY_S)
                wait_for_writes()
        for server in self.servers:
            self.assertNotRegex(server.log(), "certificate (has )?expire|rejected a caller|unreachable")
        self.assert_has_all_writes(clock.environment)

    def test_the_replica_presents_a_renewed_certificate_at_once(self):
        clock = WallClock(self.folder())
        self.start_servers(clock.environment)
        for _ in range(3):
            clock.advance(400 * DAY_S)
            for server in self.servers:
                wait_for("a renewal", lambda: server.metric(NOT_AFTER) > clock.now())
            self.assert_replica_forwards_a_write()
            # After a restart, the replica has no connection for calls, and checks its certificate at other moments.
            self.replica.stop()
            self.replica.start()
            self.wait_for_protection()


class ReplacementTest(SecretPairTest):
    open_tunnel = tunnel_test.ClusterTest.open_tunnel

    def replace(self, server, secrets):
        """Returns when new connections to the server get a certificate of these secrets."""
        def certificate():
            with contextlib.closing(http.client.HTTPSConnection(server.address, context=context)) as connection:
                connection.connect()
                return connection.sock.getpeercert(binary_form=True)

        context = trusting_context()
        context.set_alpn_protocols(["h2"])
        before, reloads = certificate(), server.log().count("reloaded certificates")
        install(server, secrets)
        wait_for("the reload", lambda: server.log().count("reloaded certificates") > reloads)
        wait_for("a new certificate", lambda: certificate() != before)

    def test_a_new_secret_interrupts_no_client_and_locks_the_old_one_out(self):
        self.start_servers()
        old, new = self.secret, new_secret()
        stolen = shutil.copytree(self.replica.data / "tls", self.folder() / "tls")
        with self.load(tls_context(derive("authority", old))) as wait_for_writes:
            for secrets, order in (new + old, [self.replica, self.witness, self.primary]), (new, self.servers):
                for server in order:
                    self.replace(server, secrets)
                    wait_for_writes()
                    # A new client of the replica needs a new tunnel.
                    client = self.log_in(self.replica, tls_context(derive("authority", new + old)))
                    self.assertEqual(client.call("EXISTS", "key/A/0"), 1)
                if secrets != new:
                    self.log_in(self.replica, tls_context(derive("authority", old)))
        self.assert_has_all_writes()

        for server in self.servers:
            trust = local_files(server)[:2]
            certificate = ["--tls-cert", stolen / "server.pem", "--tls-key", stolen / "server.pem"]
            self.assertIn("CERTIFICATE_REFUSED", attempt(server, *trust, *certificate, "get", "k"))
            self.assertIn("TOKEN_UNKNOWN", attempt(server, *trust, "--token-file", stolen / "admin.token", "get", "k"))

    def test_a_new_secret_fails_no_later_call_at_the_replica(self):
        self.start_servers()
        self.assert_replica_forwards_a_write()
        new = new_secret()
        for secrets in new + self.secret, new:
            for server in self.servers:
                self.replace(server, secrets)
        self.wait_for_protection()
        self.assert_replica_forwards_a_write()

    def test_recorded_certificates_do_not_help_a_removed_secret(self):
        def shown_by(server):
            return (server.data / "tls/server.pem").read_text().partition("-----BEGIN PRIVATE KEY")[0]

        self.start_servers()
        old, new = self.secret, new_secret()
        pair = (shutil.copy(self.replica.data / "tls/server.pem", self.folder()),) * 2
        for secrets in old + new, new + old, new:
            for server in self.servers:
                self.replace(server, secrets)
            with open(pair[0], "a") as chain:
                chain.write(shown_by(self.replica))
        self.wait_for_protection()

        authority = derive("authority", new)
        for server in self.servers:
            self.assertIn("CERTIFICATE_REFUSED", attempt(server, *local_files(server)[:2], "--tls-cert", pair[0],
                                                         "--tls-key", pair[1], "get", "k"))
        for node in self.nodes:
            self.assert_error(self.connect(node, tls_context(authority, pair)).call("GET", "k"), "NOAUTH")
        preamble = tunnel_test.preamble(self.replica.id, self.primary.id, certificates=shown_by(self.replica))
        self.assertIsNone(self.open_tunnel(self.primary, preamble, tls_context(authority, pair, ["lamppost-tunnel"])))
        # Nor can the thief pose as a server, even before a client that knows nothing of Lamppost.
        check = subprocess.run(["openssl", "verify", "-CAfile", self.primary.data / "tls/ca.crt", "-untrusted", *pair],
                               capture_output=True, text=True, check=False)
        self.assertIn("verification failed", check.stderr)

    def test_health_reports_a_witness_that_is_forgotten_or_has_the_secret_of_the_cluster(self):
        def wait_for_health(text):
            with logs_after_failure(*self.servers):
                wait_for(text, lambda: text in attempt(self.primary, *local_files(self.primary), "health"))

        self.start_servers()
        started, new = time.monotonic(), new_secret()
        for secrets in new + self.secret, new:
            for node in self.nodes:
                self.replace(node, secrets)
        wait_for_health("fails the TLS handshake")
        self.assertLess(time.monotonic() - started, 50, "after a minute, every connection to the witness ends anyway")
        (self.witness.folder / "secret").write_text(new)
        wait_for_health("has the cluster's secret")
        self.replace(self.witness, new)
        wait_for_health("Healthy")

    def test_health_names_each_host_that_still_trusts_the_old_secret(self):
        def wait_for_health(pattern):
            """Returns the match in the output of the last node."""
            with logs_after_failure(*self.servers):
                return [wait_for(pattern, lambda: re.search(pattern, attempt(node, *local_files(node), "health"), re.S))
                        for node in self.nodes][-1]

        def follow_advice(server, name):
            advice = wait_for_health(f"Needs attention: {name} still trusts an old secret.*run '(.*?)' on {name}")[1]
            subprocess.run(advice.replace("/etc/lamppost/", ""), shell=True, cwd=server.folder, check=True)

        self.start_servers()
        (a, b), old, new = self.nodes, self.secret, new_secret()
        install(a, new + old)
        wait_for_health("Needs attention: A .*still trust.*First give every host the new secret")
        for server in b, self.witness:
            install(server, new + old)
        wait_for_health("Needs attention: A, B and the witness still trust an old secret.*run 'sed")
        for server in a, self.witness:
            install(server, new)
        follow_advice(b, "B")
        wait_for_health("^Healthy")
        self.assertEqual((b.folder / "secret").read_text(), new)

        def add_record(cluster_id, record):
            self.assertIn("OK", attempt(self.witness, *local_files(self.witness), "put", "--if-absent",
                                        f"lamppost/witness/{cluster_id:016x}", record))

        # A further secret needs another pair that is still in use.
        add_record(1, "a-restored-pair/0")
        foreign = new_secret()
        install(self.witness, foreign + new)
        wait_for_health("the witness still trusts")
        follow_advice(self.witness, "the witness")
        wait_for_health("^Healthy")
        self.assertEqual((self.witness.folder / "secret").read_text(), derive("witness", new))
        install(self.witness, foreign + old + new)
        wait_for_health("the witness still trusts")
        add_record(2, "A/0000000000000001")
        wait_for_health("^Healthy")

    def test_a_shared_witness_serves_each_cluster_that_it_has_a_line_for(self):
        self.start_servers()
        self.replace(self.witness, self.secret + "".join(new_secret() for _ in range(31)))
        self.written = 0
        self.assert_has_all_writes()


def authority_key(witness_secret):
    """Derives the private key of the witness's authority, as its owner can. Returns it in PEM."""
    order = 0xffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551
    extract = hmac.digest(bytes(32), base64.urlsafe_b64decode(witness_secret.strip()[4:])[:32], "sha256")
    first = hmac.digest(extract, b"lamppost authority\1", "sha256")
    seed = first + hmac.digest(extract, first + b"lamppost authority\2", "sha256")[:16]
    number = int.from_bytes(seed, "big") % (order - 1) + 1
    der = bytes.fromhex(f"30310201010420{number:064x}a00a06082a8648ce3d030107")
    return subprocess.run(["openssl", "pkey", "-inform", "DER"], input=der, capture_output=True, check=True).stdout


class HostileWitnessTest(SecretPairTest):
    """The attacker has the witness's files, and issues certificates for a member, a new node and the admin."""

    open_tunnel = tunnel_test.ClusterTest.open_tunnel

    def setUp(self):
        self.start_servers()
        self.assertEqual(self.log_in(self.primary).call("SET", "k", "confidential"), "OK")
        self.loot = shutil.copytree(self.witness.data / "tls", self.folder() / "tls")
        self.authorities = (self.loot / "ca.crt").read_text()
        (self.loot / "ca.key").write_bytes(authority_key((self.witness.folder / "secret").read_text()))
        subjects = [f"node/{self.replica.id}=127.0.0.1", "node/X=127.0.0.1", "user/ops=admin", "user/app=admin"]
        PROGRAMS.run("tls", "init", self.loot, *subjects)
        self.pairs = [(self.loot / "server.pem",) * 2]
        for key in sorted(self.loot.glob("*-*.key")):
            # The chain includes the key of the cluster's authority, as the witness has certified it.
            with open(key.with_suffix(".crt"), "a") as chain:
                chain.write(self.authorities)
            self.pairs.append((key.with_suffix(".crt"), key))
        self.admin = ["--tls-ca", self.loot / "ca.crt", "--tls-cert", self.loot / "user-ops.crt",
                      "--tls-key", self.loot / "user-ops.key"]
        self.assertRegex(attempt(self.witness, *self.admin, "scan", "lamppost/witness/"), r"A/\w{16}",
                         "the forgeries must be valid")

    def test_it_reads_nothing(self):
        token = (self.loot / "admin.token").read_text().strip()
        for node in self.nodes:
            def post(pair=(), **headers):
                context = tls_context(self.authorities, pair)
                with contextlib.closing(http.client.HTTPSConnection(node.address, context=context)) as connection:
                    connection.request("POST", "/lamppost.kv.v1.KvService/Get", '{"key":"k"}',
                                       {"content-type": "application/json", **headers})
                    return json.load(connection.getresponse())

            trust = self.admin[:2]
            self.assertIn("TOKEN_UNKNOWN", attempt(node, *trust, "--token-file", self.loot / "admin.token", "get", "k"))
            self.assertEqual(post(authorization=f"Bearer {token}").get("code"), "unauthenticated")
            self.assert_error(self.connect(node).call("AUTH", token), "WRONGPASS")
            for pair in self.pairs:
                self.assertIn("CERTIFICATE_REFUSED",
                              attempt(node, *trust, "--tls-cert", pair[0], "--tls-key", pair[1], "get", "k"), pair)
                self.assertEqual(post(pair).get("code"), "unauthenticated", pair)
                self.assert_error(self.connect(node, tls_context(self.authorities, pair)).call("GET", "k"), "NOAUTH")

    def test_it_opens_no_tunnel(self):
        def open_with(pair):
            preamble = tunnel_test.preamble(self.replica.id, self.primary.id, certificates=client)
            return self.open_tunnel(self.primary, preamble, tls_context(self.authorities, pair, ["lamppost-tunnel"]))

        genuine = self.replica.data / "tls/server.pem"
        client = genuine.read_text().partition("-----BEGIN PRIVATE KEY")[0]  # Every caller gets this part.
        self.assertEqual(open_with((genuine, genuine)).call("GET", "k"), b"confidential")
        for pair in self.pairs:
            self.assertIsNone(open_with(pair), pair)

    def test_it_neither_replaces_a_member_nor_joins(self):
        def start_impostor(node_id, **settings):
            return self.launch(Node(node_id, "--listen", "127.0.0.1", "--peers", f"https://{self.primary.address}",
                                    "--tls-ca", self.loot / "ca.crt", "--tls-cert", self.loot / f"node-{node_id}.crt",
                                    "--tls-key", self.loot / f"node-{node_id}.key", **settings))

        self.replica.stop()
        impostors = [start_impostor(self.replica.id, port=self.replica.port), start_impostor("X")]
        with logs_after_failure(self.primary, *impostors):
            for impostor in impostors:
                wait_for("the rejection", lambda: "the certificate is rejected" in impostor.log())
            # The primary calls the address of its peer, and must not trust the witness's authority there.
            wait_for("the primary's call", lambda: re.search("(?i)certificate.verify.failed", self.primary.log()))
        self.assertIn("CERTIFICATE_REFUSED",
                      attempt(self.primary, *self.admin, "member", "add", f"https://{impostors[1].address}"))
        self.assertEqual(self.log_in(self.primary).pipeline("SET k later", "WAIT 1 1000"), ["OK", 0])
        for impostor in impostors:
            self.assertEqual(json.loads(attempt(impostor, *self.admin, "-o", "json", "status"))["keys"], 0)


class OptionsTest(ServerTest):
    def refusal(self, secrets, *options):
        node = self.enterContext(Node("A", "--secret-file", "secret", *options))
        (node.folder / "secret").write_text(secrets)
        self.assertNotEqual(node.start().process.wait(TIMEOUT_S), 0)
        self.assertFalse(node.data.exists())
        self.assertNotIn(secrets.strip(), node.log())
        return node.log()

    def test_a_server_explains_what_it_refuses(self):
        secret = new_secret()
        self.assertIn("lamppost secret new", self.refusal("hunter2"))
        self.assertIn("a member needs", self.refusal(derive("witness", secret), "--peers", "https://127.0.0.1:1"))
        self.assertIn("either a secret or your own", self.refusal(secret, "--tls-ca", "ca.crt"))
        self.assertIn("--insecure", self.refusal(secret, "--insecure"))
        self.assertIn("--tls-hosts", self.refusal(secret, "--tls-hosts", "a b"))

    def test_a_function_server_issues_into_its_runtime_directory(self):
        runtime, secret = self.folder(), new_secret()
        server = self.enterContext(FunctionServer("--listen", "127.0.0.1", "--secret-file", "secret", "--tls-hosts",
                                                  "rpc.example", environment={"RUNTIME_DIRECTORY": str(runtime)}))
        install(server, secret)
        server.start().wait_until_ready()
        self.assertEqual((runtime / "tls/admin.token").read_text(), derive("token", secret))
        files = ["--tls-ca", runtime / "tls/ca.crt", "--token-file", runtime / "tls/admin.token"]
        self.assertEqual(attempt(server, *files, "call", "add", "a=1", "b=2"), "3\n")
        context = tls_context(derive("authority", secret))
        with Connection(server.port) as connection:
            context.wrap_socket(connection.socket, server_hostname="rpc.example").close()
