"""Records what clients send and get, in the form that porcupine/main.go reads."""

import dataclasses
import time

from tests.support.resp import NULL_ARRAY, Error

ACCOUNTS = "012"  # The keys of a bank are its name, a colon, and one of these.


@dataclasses.dataclass
class Operation:
    """See porcupine/main.go."""

    client: int
    words: list
    begin_ns: int
    end_ns: int = 0
    has_reply: bool = False
    reply: object = None
    is_refused: bool = False  # The command must have no effect, so Porcupine does not get it.
    is_grpc: bool = False  # The operation covers all attempts of the call.


class Refused(ConnectionError):
    """A connection can raise it for an error that promises that the command has no effect."""


def to_json(name, reply):
    assert not isinstance(reply, Error), f"{name} has failed: {reply.text}"
    if isinstance(reply, list):
        items = [to_json(name, item) for item in reply]
        if name in ("HGETALL", "GetMap"):
            return dict(zip(items[::2], items[1::2]))
        return items[1] if name == "BLPOP" else items
    if isinstance(reply, bytes):
        return reply.decode()
    return None if reply == NULL_ARRAY else reply


class Client:
    """One connection. It raises ConnectionError if a reply is missing, and does not repeat the command."""

    is_grpc = False

    def __init__(self, number, connection, history):
        self.connection = connection
        self._number = number
        self._history = history

    def record(self, words, call):
        operation = Operation(self._number, words, time.monotonic_ns(), is_grpc=self.is_grpc)
        self._history.append(operation)
        try:
            operation.reply = to_json(words[0], call())
        except Refused:
            operation.is_refused = True
            raise
        operation.has_reply, operation.end_ns = True, time.monotonic_ns()
        return operation.reply

    def call(self, *words):
        return self.record(words, lambda: self.connection.call(*words))
