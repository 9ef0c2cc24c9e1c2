"""Redis clients that write new keys until they are killed, and reconnect after each error or timeout.

usage: chart_clients.py HOST COUNT TIMEOUT_S
For each acknowledged write, prints the client's number, the key, and the attempt's monotonic start and end.
"""

import itertools
import os
import socket
import sys
import threading
import time

PAUSE_S = 0.1


def write_keys(client, host, timeout_s, numbers):
    while True:
        start = time.monotonic()
        try:
            with socket.create_connection((host, 6379), timeout_s) as connection, connection.makefile("rb") as replies:
                while True:
                    key = f"key-{next(numbers)}"
                    connection.sendall(f"SET {key} value\r\n".encode())
                    if replies.readline() != b"+OK\r\n":
                        break
                    os.write(1, f"{client} {key} {start} {time.monotonic()}\n".encode())
                    time.sleep(PAUSE_S)
                    start = time.monotonic()
        except TimeoutError:
            continue
        except OSError:
            pass
        time.sleep(PAUSE_S)


def main(host, count, timeout_s):
    numbers = itertools.count(1000000)
    for client in range(int(count)):
        threading.Thread(target=write_keys, args=(client, host, float(timeout_s), numbers)).start()


if __name__ == "__main__":
    main(*sys.argv[1:])
