"""A client for sentinel_clients_test.py."""

import os
import sys
import time

import redis

sentinels = redis.Sentinel([address.split(":") for address in os.environ["SENTINELS"].split(",")])
client = sentinels.master_for(os.environ["MASTER"], password=os.environ["PASSWORD"])
while True:
    try:
        print(client.incr(os.environ["COUNTER"]), flush=True)
    except redis.RedisError as error:
        print("redis-py:", error, file=sys.stderr)
    time.sleep(0.1)
