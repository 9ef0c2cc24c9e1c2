"""A client for sentinel_clients_test.py. Its eight threads use the set-up of docs/pair/connect.md, from $SET_UP."""

import os
import sys
import threading
import time

import redis


def work():
    while True:
        try:
            os.write(sys.stdout.fileno(), b"%d\n" % client.incr(os.environ["COUNTER"]))
        except redis.RedisError as error:
            print("redis-py:", error, file=sys.stderr)
        time.sleep(0.1)


exec(os.environ["SET_UP"], {})
sentinels = redis.Sentinel([address.split(":") for address in os.environ["SENTINELS"].split(",")])
client = sentinels.master_for(os.environ["MASTER"], password=os.environ["PASSWORD"])
for _ in range(7):
    threading.Thread(target=work).start()
work()
