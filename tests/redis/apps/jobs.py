"""A Celery application and a job for RQ, as a team would write them. Each run of a job adds a line to $RUNS.

usage: jobs.py FIRST END      enqueues these numbers for Celery, and prints each one that the broker has acknowledged
"""

import os
import sys
import time

import celery
import kombu.exceptions
import redis

# After this time, the task of a worker that has lost its connection returns to the queue.
REQUEUE_S = int(os.environ.get("REQUEUE_S", 3600))
WAITING_MAX = 10

app = celery.Celery("jobs", broker=os.environ.get("REDIS_URL"), backend=os.environ.get("RESULT_URL"))
app.conf.update(task_acks_late=True, worker_prefetch_multiplier=4, broker_connection_max_retries=None,
                broker_transport_options={"visibility_timeout": REQUEUE_S, "unacked_mutex_expire": REQUEUE_S,
                                          "unacked_restore_interval": REQUEUE_S, "unacked_restore_throttle": 1},
                beat_schedule={"tick": {"task": "jobs.record", "schedule": 0.5, "args": [-1]}})


def record(number, attachment=None):
    with open(os.environ["RUNS"], "a") as runs:
        runs.write(f"{number}\n")
    return number * 2


record_task = app.task(name="jobs.record")(record)


def main():
    broker = redis.Redis.from_url(os.environ["REDIS_URL"])
    for number in range(*map(int, sys.argv[1:])):
        try:
            record_task.delay(number)
            os.write(1, b"%d\n" % number)
            while broker.llen("celery") > WAITING_MAX:
                time.sleep(0.1)
        except (kombu.exceptions.OperationalError, redis.ConnectionError, redis.TimeoutError):
            time.sleep(0.5)


if __name__ == "__main__":
    main()
