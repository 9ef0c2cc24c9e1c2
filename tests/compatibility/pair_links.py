"""Records all traffic from one node of a pair to the other, and replays it. sync_links.py replays the Syncs."""

import concurrent.futures
import contextlib
import dataclasses
import itertools
import socket
import socketserver
import threading

import grpc

from tests.compatibility import sync_links
from tests.support.nodes import LOOPBACK, TIMEOUT_S, reserve_port

HEARTBEAT = f"/{sync_links.SERVICE}/Heartbeat"
# Field numbers of HeartbeatRequest.
BOOT_ID, SEQUENCE, SENT_MS, HEARD_BOOT_ID, HEARD_MS = 3, 4, 5, 6, 7
END_MARK = bytes(4)


@dataclasses.dataclass
class Call:
    method: str  # "tunnel" for a tunnel, whose messages are any pieces of its bytes.
    metadata: list = dataclasses.field(default_factory=list)
    requests: list = dataclasses.field(default_factory=list)
    responses: list = dataclasses.field(default_factory=list)


class _Forwarder(grpc.GenericRpcHandler):
    def __init__(self, channel, calls):
        self._channel, self._calls = channel, calls

    def service(self, details):
        call = Call(details.method, [(key, value) for key, value in details.invocation_metadata if "lamppost" in key])
        self._calls.append(call)

        def forward(requests, context):
            context.send_initial_metadata(())  # The caller of Sync waits for it.
            responses = self._channel.stream_stream(call.method)(
                sync_links.kept(requests, call.requests), metadata=call.metadata, wait_for_ready=True)
            context.add_callback(responses.cancel)
            return sync_links.kept(responses, call.responses)

        return grpc.stream_stream_rpc_method_handler(forward)


def _pump(source, sink, pieces):
    with contextlib.suppress(OSError):
        while piece := source.recv(1 << 16):
            pieces.append(piece)
            sink.sendall(piece)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)


@contextlib.contextmanager
def recording(port, node):
    """Forwards gRPC and tunnels from the port to the node. Yields a growing list of calls."""
    calls, grpc_port = [], reserve_port()

    class Splitter(socketserver.BaseRequestHandler):
        def handle(self):
            tunnel = Call("tunnel")
            is_tunnel = self.request.recv(1, socket.MSG_PEEK) == b"L"
            if is_tunnel:
                calls.append(tunnel)
            with socket.create_connection((LOOPBACK, node.port if is_tunnel else grpc_port)) as target:
                threading.Thread(target=_pump, args=(target, self.request, tunnel.responses), daemon=True).start()
                _pump(self.request, target, tunnel.requests)

    class Front(socketserver.ThreadingTCPServer):
        allow_reuse_address = daemon_threads = True

    with sync_links.channel(node.address) as channel, Front((LOOPBACK, port), Splitter) as front:
        server = grpc.server(concurrent.futures.ThreadPoolExecutor(32), [_Forwarder(channel, calls)])
        server.add_insecure_port(f"{LOOPBACK}:{grpc_port}")
        server.start()
        threading.Thread(target=front.serve_forever).start()
        try:
            yield calls
        finally:
            front.shutdown()
            server.stop(None).wait()


@contextlib.contextmanager
def playing_primary(address, answer, heartbeat, node):
    """Plays the recorded primary at the address. It answers each heartbeat of the node with one that echoes it."""
    numbers = itertools.count(1)

    def echo(request, _):
        number = next(numbers)
        fields = {SEQUENCE: number, SENT_MS: number, HEARD_BOOT_ID: sync_links.field(request, BOOT_ID),
                  HEARD_MS: sync_links.field(request, SENT_MS)}
        channel.unary_unary(HEARTBEAT)(sync_links.with_fields(heartbeat, fields), timeout=TIMEOUT_S)
        return b""

    with (sync_links.channel(node.address) as channel,
          sync_links.answering(address, answer, Heartbeat=grpc.unary_unary_rpc_method_handler(echo))):
        yield


def to_json(call):
    metadata = {key: value.hex() if key.endswith("-bin") else value for key, value in call.metadata}
    return {"method": call.method, "metadata": metadata, "request": b"".join(call.requests).hex()}


def forward(recorded, node):
    """Makes a recorded call at the node. Returns the name of its status code."""
    metadata = [(key, bytes.fromhex(value) if key.endswith("-bin") else value)
                for key, value in recorded["metadata"].items()]
    with sync_links.channel(node.address) as channel:
        call = channel.unary_unary(recorded["method"])
        return call.future(bytes.fromhex(recorded["request"]), TIMEOUT_S, metadata).code().name


def tunnel(recorded, node):
    """Sends the bytes of a recorded tunnel to the node. Returns the node's bytes, up to its end mark."""
    preamble, end, frames = bytes.fromhex(recorded["request"]).partition(b"\0")
    with socket.create_connection((LOOPBACK, node.port), TIMEOUT_S) as connection:
        connection.sendall(preamble + end)
        received = connection.recv(1)
        connection.sendall(frames)
        while not received.endswith(END_MARK) and (piece := connection.recv(1 << 16)):
            received += piece
    return received
