"""Tests queues, limiters, locks and channels for Python, with clients at both nodes."""

import asyncio
import concurrent.futures
import datetime
import sys
import unittest

import celery
import flask
import flask_limiter
import redis
import rq
from channels_redis.core import RedisChannelLayer
from channels_redis.pubsub import RedisPubSubChannelLayer
from django.conf import settings
from django_redis.cache import RedisCache

from cluster import url
from programs import ApplicationTest
from tests.support.nodes import TIMEOUT_S, wait_for

settings.configure()


def run_at_once(work, arguments):
    with concurrent.futures.ThreadPoolExecutor(len(arguments)) as pool:
        return list(pool.map(work, arguments))


class QueueTest(ApplicationTest):
    def test_celery_runs_each_task_once_with_results_and_a_schedule(self):
        for node, options in ("A", ["--beat"]), ("B", []):
            self.launch(sys.executable, "-m", "celery", "-A", "jobs", "worker", "-n", node, "--concurrency", 1,
                        "--without-mingle", *options, REDIS_URL=url(node, 1), RESULT_URL=url(node, 2))
        with celery.Celery(broker=url("B", 1), backend=url("A", 2)) as app:
            results = [app.send_task("jobs.record", [number], countdown=number % 2) for number in range(100)]
            self.assertEqual([result.get(TIMEOUT_S) for result in results], list(range(0, 200, 2)))
        wait_for("the schedule", lambda: self.numbers_in()[-1] >= 2)
        self.assertEqual([self.numbers_in()[number] for number in range(100)], [1] * 100)

    def test_rq_runs_each_job_once_with_results_and_a_delay(self):
        for node in "AB":
            self.launch(sys.executable, "-m", "rq.cli", "worker", "--with-scheduler", "--worker-class",
                        "rq.worker.SimpleWorker", "--url", url(node, 3))
        queue = rq.Queue(connection=redis.from_url(url("B", 3)))
        jobs = [queue.enqueue("jobs.record", number) for number in range(20)]
        jobs.append(queue.enqueue_in(datetime.timedelta(seconds=1), "jobs.record", 20))
        wait_for("the results", lambda: [job.return_value() for job in jobs] == list(range(0, 42, 2)))
        self.assertEqual(self.numbers_in(), dict.fromkeys(range(21), 1))


class LimiterAndLockTest(unittest.TestCase):
    def test_flask_limiter_passes_exactly_5_of_1000_attempts(self):
        for strategy in "fixed-window", "moving-window", "sliding-window-counter":
            def create_app(node):
                app = flask.Flask(__name__)
                app.limiter = flask_limiter.Limiter(lambda: strategy, app=app, storage_uri=url(node, 4),
                                                    default_limits=["5 per day"], strategy=strategy)
                app.add_url_rule("/", "index", lambda: "")
                return app

            with self.subTest(strategy):
                passed = run_at_once(lambda app: sum(app.test_client().get("/").status_code == 200 for _ in range(100)),
                                     [create_app(node) for node in "AB"] * 5)
                self.assertEqual(sum(passed), 5)

    def test_django_redis_counts_all_increments_and_locks(self):
        def work(cache):
            for number in range(100):
                cache.incr("hits")
                if number % 10 == 0:
                    with cache.lock("lock", sleep=0.005):
                        cache.set("list", cache.get("list", []) + [number])

        caches = [RedisCache(url(node, 5), {}) for node in "AB" * 4]
        caches[0].set("hits", 0)
        run_at_once(work, caches)
        self.assertEqual((caches[1].get("hits"), len(caches[1].get("list"))), (800, 80))


class ChannelsTest(unittest.IsolatedAsyncioTestCase):
    async def test_a_group_has_members_at_both_nodes(self):
        for kind in RedisChannelLayer, RedisPubSubChannelLayer:
            layers = [kind(hosts=[url(node, 6)]) for node in "AB"]
            members = [(layer, await layer.new_channel()) for layer in layers]
            for layer, channel in members:
                await layer.group_add("room", channel)
            # The layer does not wait for the confirmation of a subscription.
            with redis.from_url(url("A")) as client:
                wait_for("the subscriptions", lambda: kind is RedisChannelLayer or client.pubsub_numsub("asgi__group__room")[0][1] == 2)
            for number in range(10):
                await layers[number % 2].group_send("room", {"type": "chat", "number": number})
                for layer, channel in members:
                    self.assertEqual((await asyncio.wait_for(layer.receive(channel), TIMEOUT_S))["number"], number)
            for layer in layers:
                await layer.flush()
