"""Records the messages of a Sync link between two nodes, and replays them to another node.

A file of messages has each message in hexadecimal digits on a line of its own.
"""

import concurrent.futures
import contextlib
import ctypes
import queue

import grpc
from google.protobuf import empty_pb2, unknown_fields

SERVICE = "lamppost.kv.internal.v1.ReplicationService"
METHOD = f"/{SERVICE}/Sync"
# Field numbers of replication_service.proto.
REQUEST_RECEIVER_INCARNATION, REQUEST_EVENTS, REQUEST_SEQUENCE, REQUEST_FULL = 4, 7, 10, 15
RESPONSE_REFUSAL, RESPONSE_SEQUENCE = 2, 7
CHECKSUM = 2047
CHECKSUM_FIELD_BYTES = 10
REQUEST_SEED, RESPONSE_SEED = 1, 2


def write_messages(path, messages):
    path.write_text("".join(message.hex() + "\n" for message in messages))


def read_messages(path):
    return [bytes.fromhex(line) for line in path.read_text().split()]


def field(message, number):
    """Returns the last value of a field, or None."""
    fields = unknown_fields.UnknownFieldSet(empty_pb2.Empty.FromString(message))
    return {each.field_number: each.data for each in fields}.get(number)


def _varint(number):
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + _varint(number >> 7)


def with_fields(message, fields):
    """Overrides integer fields by appending them. All other bytes stay as they are."""
    return message + b"".join(_varint(number << 3) + _varint(value) for number, value in fields.items())


def _with_field(message, number, value, seed):
    """Overrides an integer field, and renews the checksum."""
    xxh3 = ctypes.CDLL("libxxhash.so.0").XXH3_64bits_withSeed
    xxh3.argtypes, xxh3.restype = [ctypes.c_char_p, ctypes.c_size_t, ctypes.c_uint64], ctypes.c_uint64
    body = with_fields(message[:-CHECKSUM_FIELD_BYTES], {number: value})
    return body + _varint(CHECKSUM << 3 | 1) + xxh3(body, len(body), seed).to_bytes(8, "little")


def channel(address):
    return grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)])


@contextlib.contextmanager
def _serving(address, responses_to, **other_methods):
    def sync(link, context):
        context.send_initial_metadata(())  # The caller waits for it.
        return responses_to(link)

    server = grpc.server(concurrent.futures.ThreadPoolExecutor(4))
    methods = {"Sync": grpc.stream_stream_rpc_method_handler(sync), **other_methods}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(SERVICE, methods)])
    server.add_insecure_port(address)
    server.start()
    try:
        yield
    finally:
        server.stop(None).wait()


def kept(messages, into):
    """Yields the messages, and appends them to a list."""
    with contextlib.suppress(grpc.RpcError):  # A broken link just ends.
        for message in messages:
            into.append(message)
            yield message


@contextlib.contextmanager
def recording(address, target):
    """Forwards links from the address to the target. Yields two growing lists: their requests and their responses."""
    requests, responses = [], []

    with channel(target) as to_target:
        forward = to_target.stream_stream(METHOD)
        with _serving(address, lambda link: kept(forward(kept(link, requests), wait_for_ready=True), responses)):
            yield requests, responses


def answering(address, response, **other_methods):
    """Plays the recorded sender at the address, because a node accepts a Sync only from a process that it reaches."""
    def responses_to(link):
        for request in link:
            yield _with_field(response, RESPONSE_SEQUENCE, field(request, REQUEST_SEQUENCE), RESPONSE_SEED)

    return _serving(address, responses_to, **other_methods)


def replay(target, incarnation, requests, timeout_s):
    """Sends the requests to a node with this incarnation. Returns the refusal of each one, or None."""
    link = queue.SimpleQueue()
    refusals = []
    with channel(target) as to_target:
        responses = to_target.stream_stream(METHOD)(iter(link.get, None), timeout=timeout_s)
        for request in requests:
            if field(request, REQUEST_RECEIVER_INCARNATION):
                request = _with_field(request, REQUEST_RECEIVER_INCARNATION, incarnation, REQUEST_SEED)
            link.put(request)
            answer = next(r for r in responses if field(r, RESPONSE_SEQUENCE) == field(request, REQUEST_SEQUENCE))
            refusals.append(field(answer, RESPONSE_REFUSAL))
        link.put(None)
    return refusals
