"""A client of the Redis protocol that keeps the type of every reply, so that tests can compare replies exactly.

| on the wire                        | in Python                 |
|------------------------------------|---------------------------|
| simple string, bulk string, error  | str, bytes, Error         |
| integer, array, map                | int, list, dict           |
| the null string of RESP2           | None                      |
| all others, such as a push         | Other(first byte, value)  |
"""

import dataclasses
import socket

from tests.support.nodes import LOOPBACK, TIMEOUT_S


@dataclasses.dataclass(frozen=True)
class Error:
    text: str


@dataclasses.dataclass(frozen=True)
class Other:
    kind: bytes
    value: object = None


NULL_ARRAY = Other(b"*")


def is_refusal(reply):
    """Returns whether the reply is the error of a node that may not serve."""
    return isinstance(reply, Error) and reply.text.startswith("LOADING ")


def to_bytes(word):
    return word if isinstance(word, bytes) else str(word).encode()


def encode(*words):
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in map(to_bytes, words))


class Connection:
    """Raises ConnectionError when the server closes the connection, and TimeoutError when it stays silent."""

    def __init__(self, port, tls=None, host=LOOPBACK):
        self.socket = socket.create_connection((host, port), TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        self._input = self.socket.makefile("rb")

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.close()

    def close(self):
        self._input.close()
        self.socket.close()

    def send(self, data):
        self.socket.sendall(data)

    def call(self, *words):
        self.send(encode(*words))
        return self.read()

    def pipeline(self, *commands):
        """Sends all commands at once, and returns their replies. A command is a tuple, or words with spaces between."""
        self.send(b"".join(encode(*(words.split() if isinstance(words, str) else words)) for words in commands))
        return [self.read() for _ in commands]

    def transaction(self, *commands):
        """Returns the reply of EXEC."""
        return self.pipeline("MULTI", *commands, "EXEC")[-1]

    def read(self):
        line = self._input.readline()
        if not line.endswith(b"\n"):
            raise ConnectionError("the server has closed the connection")
        assert line.endswith(b"\r\n"), line
        kind, rest = line[:1], line[1:-2]
        if kind == b"+":
            return rest.decode("latin-1")
        if kind == b"-":
            return Error(rest.decode("latin-1"))
        if kind == b"_":
            return Other(kind)
        if kind in b",#(":
            return Other(kind, rest)
        number = int(rest)
        if kind == b":":
            return number
        if number == -1:
            return None if kind == b"$" else Other(kind)
        if kind == b"%":
            return dict((self.read(), self.read()) for _ in range(number))
        assert kind in b"$=*~>", line
        value = self._read_string(number) if kind in b"$=" else [self.read() for _ in range(number)]
        return value if kind in b"$*" else Other(kind, value)

    def read_until_closed(self):
        replies = []
        try:
            while True:
                replies.append(self.read())
        except ConnectionError:
            return replies

    def _read_string(self, size):
        data = self._input.read(size + 2)
        if len(data) < size + 2:
            raise ConnectionError("the server has closed the connection")
        assert data.endswith(b"\r\n"), data[-100:]
        return data[:-2]
