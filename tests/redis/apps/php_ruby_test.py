"""Tests PHP's sessions, Laravel and Sidekiq, with clients at both nodes."""

from cluster import port, url
from programs import HERE, ApplicationTest
from tests.support.nodes import TIMEOUT_S, wait_for


def once_each(*bounds):
    return dict.fromkeys(range(*bounds), 1)


class PhpTest(ApplicationTest):
    def run_site(self, action, count, nodes="ABAB"):
        for process in [self.launch("php", HERE / "site.php", action, port(node), count) for node in nodes]:
            self.assertEqual(process.wait(3 * TIMEOUT_S), 0, (self.folder / "log").read_text())

    def test_a_locked_session_counts_every_view(self):
        self.run_site("visit", 50)
        self.assertEqual(self.numbers_in(), once_each(1, 201))

    def test_laravel_passes_exactly_5_of_1000_attempts(self):
        self.run_site("throttle", 250)
        self.assertEqual(self.numbers_in(), {1: 5})

    def test_the_rate_limiter_of_laravel_counts_every_hit(self):
        self.run_site("hit", 1, "A")  # Laravel itself can reset the count if first hits overlap.
        self.run_site("hit", 50)
        self.assertEqual(self.numbers_in(), once_each(1, 202))

    def test_a_lock_of_laravel_has_one_holder(self):
        self.run_site("lock", 10)
        self.assertEqual(self.numbers_in(), once_each(1, 41))

    def test_the_queue_of_laravel_runs_each_job_once(self):
        for node in "AB":
            self.launch("php", HERE / "site.php", "work", port(node), 10**9)
        self.run_site("push", 200, "B")
        wait_for("the jobs", lambda: len(self.numbers_in()) == 200)
        self.assertEqual(self.numbers_in(), once_each(200))


class SidekiqTest(ApplicationTest):
    def test_each_job_runs_once(self):
        for node in "AB":
            self.launch("sidekiq", "-r", HERE / "jobs.rb", REDIS_URL=url(node, 1))
        self.launch("ruby", HERE / "jobs.rb", 200, REDIS_URL=url("B", 1))
        wait_for("the jobs", lambda: len(self.numbers_in()) == 200)
        self.assertEqual(self.numbers_in(), once_each(200))
