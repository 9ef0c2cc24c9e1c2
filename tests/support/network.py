"""A balancer, and a cable between two nodes that can be cut, delayed and limited. Both are TCP proxies on loopback."""

import asyncio
import contextlib
import itertools
import threading
import time

from tests.support.nodes import reserve_port, start, wait_until_converged
from tests.support.servers import RedisNode, logs_after_failure, make_primary, wait_until_protected

CHUNK_BYTES = 16384
CHUNKS_ON_THE_WAY_MAX = 64  # For each direction of a connection.


class Wire:
    """One direction of a cable. All connections share its bandwidth."""

    def __init__(self):
        self.delay_s = 0
        self.bits_per_s = float("inf")
        self.carried_bytes = 0
        self._free_s = 0

    async def send(self, size):
        """Waits until the bytes have left. Returns the time of their arrival."""
        now_s = time.monotonic()
        # The credit of 20 ms makes up for sleeps that take too long.
        self._free_s = max(self._free_s, now_s - 0.02) + 8 * size / self.bits_per_s
        if self._free_s > now_s:
            await asyncio.sleep(self._free_s - now_s)
        self.carried_bytes += size
        return time.monotonic() + self.delay_s


class Proxy(contextlib.AbstractContextManager):
    """Passes each connection to the next of the ports of `host` that accepts it. It has no health checks.

    While `is_cut` is set, the proxy behaves like a network that drops all packets: open connections are silent, and
    deliver their bytes afterwards. New connections never arrive.
    """

    def __init__(self, ports, wires=None, host="127.0.0.1"):
        self.port = reserve_port()
        self.is_cut = False
        self.response_delay_s = 0  # In addition to that of the wire.
        self._host, self._ports = host, ports
        self._wires = wires or (Wire(), Wire())
        self._turns = itertools.count()
        self._connections = set()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()
        self._server = self._run(asyncio.start_server(self._accept, "127.0.0.1", self.port))

    def __exit__(self, *_):
        self._loop.call_soon_threadsafe(self._server.close)
        self.move_clients([])
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def move_clients(self, ports):
        """Closes all connections, and passes new ones to these ports."""
        async def move():
            self._ports = ports
            for connection in self._connections:
                connection.cancel()
            await asyncio.gather(*self._connections, return_exceptions=True)

        self._run(move())

    def reset(self):
        self.move_clients(self._ports)

    def _run(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    def _accept(self, reader, writer):
        connection = self._loop.create_task(self._serve(reader, writer))
        self._connections.add(connection)
        connection.add_done_callback(self._connections.remove)
        connection.add_done_callback(lambda _: writer.close())

    async def _wait_until_healed(self):
        while self.is_cut:
            await asyncio.sleep(0.01)

    async def _connect(self):
        turn, ports = next(self._turns), self._ports
        for i in range(len(ports)):
            with contextlib.suppress(OSError):
                return await asyncio.open_connection(self._host, ports[(turn + i) % len(ports)])
        return None

    async def _serve(self, client_reader, client_writer):
        if self.is_cut:
            await self._wait_until_healed()
        elif server := await self._connect():
            server_reader, server_writer = server
            with contextlib.closing(server_writer):
                await asyncio.gather(self._pump(client_reader, self._wires[0], server_writer),
                                     self._pump(server_reader, self._wires[1], client_writer))

    async def _pump(self, reader, wire, writer):
        """Closes the writer after the last byte of the reader."""
        chunks = asyncio.Queue(CHUNKS_ON_THE_WAY_MAX)

        async def send():
            with contextlib.suppress(OSError):
                while data := await reader.read(CHUNK_BYTES):
                    await self._wait_until_healed()
                    extra_s = self.response_delay_s if wire is self._wires[1] else 0
                    await chunks.put((await wire.send(len(data)) + extra_s, data))
            await self._wait_until_healed()
            await chunks.put((0, b""))

        sender = asyncio.create_task(send())
        try:
            with contextlib.suppress(OSError), contextlib.closing(writer):
                while (chunk := await chunks.get())[1]:
                    await asyncio.sleep(chunk[0] - time.monotonic())
                    writer.write(chunk[1])
                    await writer.drain()
        finally:
            sender.cancel()
            await asyncio.wait([sender])


def balancer_of(*nodes):
    """Returns a round-robin balancer for the Redis ports of the nodes."""
    return Proxy([node.redis_port for node in nodes])


class Cable:
    """Carries all connections between the nodes A and B."""

    def __init__(self, a, b, stack):
        self.from_a, self.from_b = Wire(), Wire()
        self.opened_by_a = stack.enter_context(Proxy([b.port], (self.from_a, self.from_b)))
        self.opened_by_b = stack.enter_context(Proxy([a.port], (self.from_b, self.from_a)))
        a.options += ["--peers", f"127.0.0.1:{self.opened_by_a.port}"]
        b.options += ["--peers", f"127.0.0.1:{self.opened_by_b.port}"]

    def cut(self):
        self.opened_by_a.is_cut = self.opened_by_b.is_cut = True

    def heal(self):
        self.opened_by_a.is_cut = self.opened_by_b.is_cut = False

    def reset(self):
        """Closes all connections, and drops the bytes that are on their way."""
        self.opened_by_a.reset()
        self.opened_by_b.reset()

    def delay(self, one_way_s):
        self.from_a.delay_s = self.from_b.delay_s = one_way_s

    def delay_responses_to_b(self, delay_s):
        """Delays only the connections that B has opened, so A's own messages overtake its responses."""
        self.opened_by_b.response_delay_s = delay_s

    def limit(self, bits_per_s):
        self.from_a.bits_per_s = self.from_b.bits_per_s = bits_per_s


@contextlib.contextmanager
def two_hosts(*options, environment_of_a=None, environment_of_b=None):
    """Yields the nodes A and B, and their cable. A is the primary."""
    with contextlib.ExitStack() as proxies, RedisNode("A", *options, environment=environment_of_a) as a, \
            RedisNode("B", *options, environment=environment_of_b) as b:
        cable = Cable(a, b, proxies)
        with logs_after_failure(a, b):
            start(a, b)
            wait_until_converged([a, b])
            make_primary(a, [a, b])
            wait_until_protected(a, b)
            yield a, b, cable
