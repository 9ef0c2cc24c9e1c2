"""Just enough of HTTP/2 to forge gRPC calls, and to flood a server with them. It obeys all limits."""

import dataclasses
import itertools
import struct

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM = ACK = 1
END_HEADERS = 4
MAX_CONCURRENT_STREAMS, INITIAL_WINDOW_SIZE, MAX_FRAME_SIZE = 3, 4, 5
FIRST_WINDOW, WINDOW_MAX = 65_535, 2**31 - 1


def field(number, data):
    """Encodes a string or a message as a field of a protobuf message."""
    size, length = len(data), b""
    while size >= 128:
        size, length = size >> 7, length + bytes([size & 127 | 128])
    return bytes([number << 3 | 2]) + length + bytes([size]) + data


def frame(kind, flags, stream_id, payload=b""):
    return len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream_id) + payload


@dataclasses.dataclass
class Stream:
    unsent: memoryview
    credit: int = 0  # Its window, without the initial one.


def header_block(path, metadata):
    """The path and the metadata must be short."""
    headers = {":method": "POST", ":scheme": "http", ":path": path, ":authority": "127.0.0.1", "te": "trailers",
               "content-type": "application/grpc", **metadata}
    return b"".join(b"\0%c%b%c%b" % (len(name), name.encode(), len(value), value.encode())
                    for name, value in headers.items())


def succeeds(connection, path, metadata, message):
    """Makes one unary call with a small message on a new connection. Returns whether it has got a response."""
    connection.sendall(PREFACE + frame(SETTINGS, 0, 0) + frame(HEADERS, END_HEADERS, 1, header_block(path, metadata)) +
                       frame(DATA, END_STREAM, 1, struct.pack(">BI", 0, len(message)) + message))
    with connection.makefile("rb") as frames:
        while True:
            head = frames.read(9)
            kind, flags = head[3:5]
            frames.read(int.from_bytes(head[:3]))
            if kind == DATA or (kind == HEADERS and flags & END_STREAM):
                return kind == DATA
            if kind == SETTINGS and not flags & ACK:
                connection.sendall(frame(SETTINGS, ACK, 0))


def call_repeatedly(connection, path, token, message, calls_at_once):
    """Discards the answers, and returns when the server ends the connection."""
    block = header_block(path, {"authorization": f"Bearer {token}"} if token else {})
    body = memoryview(struct.pack(">BI", 0, len(message)) + message)
    settings = {MAX_CONCURRENT_STREAMS: 1, INITIAL_WINDOW_SIZE: FIRST_WINDOW, MAX_FRAME_SIZE: 16_384}
    window = FIRST_WINDOW
    streams, sending, stream_ids = {}, {}, itertools.count(1, 2)
    own_settings = struct.pack(">HIHI", INITIAL_WINDOW_SIZE, WINDOW_MAX, MAX_FRAME_SIZE, 1 << 20)
    output = [PREFACE, frame(SETTINGS, 0, 0, own_settings),
              frame(WINDOW_UPDATE, 0, 0, (WINDOW_MAX - FIRST_WINDOW).to_bytes(4))]
    with connection.makefile("rb") as frames:
        while True:
            room = min(calls_at_once, settings[MAX_CONCURRENT_STREAMS]) - len(streams)
            for stream_id in itertools.islice(stream_ids, room):
                streams[stream_id] = sending[stream_id] = Stream(body)
                output.append(frame(HEADERS, END_HEADERS, stream_id, block))
            for stream_id, stream in list(sending.items()):
                while (size := min(len(stream.unsent), window, settings[INITIAL_WINDOW_SIZE] + stream.credit,
                                   settings[MAX_FRAME_SIZE])) > 0:
                    flags = END_STREAM if size == len(stream.unsent) else 0
                    output.append(frame(DATA, flags, stream_id, stream.unsent[:size]))
                    stream.unsent, stream.credit, window = stream.unsent[size:], stream.credit - size, window - size
                if not stream.unsent:
                    del sending[stream_id]
            connection.sendall(b"".join(output))
            output = []

            if len(head := frames.read(9)) < 9:
                return
            kind, flags, stream_id = struct.unpack(">BBI", head[3:])
            payload = frames.read(int.from_bytes(head[:3]))
            if kind == GOAWAY:
                return
            if kind == RST_STREAM or (kind == HEADERS and flags & END_STREAM):
                streams.pop(stream_id, None)
                sending.pop(stream_id, None)
            elif kind == DATA and payload:
                output.append(frame(WINDOW_UPDATE, 0, 0, len(payload).to_bytes(4)))
            elif kind == SETTINGS and not flags & ACK:
                settings.update(struct.iter_unpack(">HI", payload))
                output.append(frame(SETTINGS, ACK, 0))
            elif kind == PING and not flags & ACK:
                output.append(frame(PING, ACK, 0, payload))
            elif kind == WINDOW_UPDATE and stream_id == 0:
                window += int.from_bytes(payload)
            elif kind == WINDOW_UPDATE and stream_id in streams:
                streams[stream_id].credit += int.from_bytes(payload)
