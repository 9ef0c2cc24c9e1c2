"""A task of taskiq and a subscriber of FastStream, each on a consumer group. Each run adds a line to $RUNS.

usage: stream_jobs.py faststream CONSUMER              runs a worker; taskiq has a command of its own for that
       stream_jobs.py taskiq|faststream FIRST END      prints each number that the broker has acknowledged
"""

import asyncio
import os
import sys

import redis
import taskiq.exceptions
import taskiq_redis

URL = os.environ["REDIS_URL"]
# After this time, another worker takes over a message that has not been acknowledged.
REQUEUE_MS = 1000 * int(os.environ["REQUEUE_S"])

broker = taskiq_redis.RedisStreamBroker(URL, consumer_id="0", idle_timeout=REQUEUE_MS)


async def record(number: int):
    with open(os.environ["RUNS"], "a") as runs:
        runs.write(f"{number}\n")


record_task = broker.task("record")(record)


async def produce(send, numbers):
    for number in numbers:
        try:
            await send(number)
            os.write(1, b"%d\n" % number)
            await asyncio.sleep(0.02)
        except (redis.RedisError, taskiq.exceptions.SendTaskError):
            await asyncio.sleep(0.5)


async def main(library, *words):
    if library == "taskiq":
        return await produce(record_task.kiq, range(*map(int, words)))
    import faststream.redis  # The workers of taskiq start sooner without it.
    streams = faststream.redis.RedisBroker(URL)
    if len(words) == 2:
        await streams.connect()
        return await produce(lambda number: streams.publish(number, stream="faststream"), range(*map(int, words)))
    for options in {}, {"min_idle_time": REQUEUE_MS}:
        stream = faststream.redis.StreamSub("faststream", group="workers", consumer=words[0], **options)
        streams.subscriber(stream=stream)(record)
    await faststream.FastStream(streams).run()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
