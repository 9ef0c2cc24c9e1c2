"""Tests the cases of `lamppost lock` that take a minute."""

import time

from tests.files import lock_command_test
from tests.files.lock_command_test import LEFTOVERS_S, STUBBORN, WAITING, is_running
from tests.support import nodes


class LongTest(lock_command_test.CommandTest):
    def test_ends_the_rest_of_the_group_after_a_minute(self):
        began = time.monotonic()
        holder = self.lock(STUBBORN + "exit 42")  # The wait is longer than the TTL, so it needs renewals.
        group = int(holder.stdout.readline())
        nodes.wait_for("the release", lambda: not self.is_taken(), LEFTOVERS_S + nodes.TIMEOUT_S)
        self.assertFalse(is_running(group))
        self.assertGreater(time.monotonic() - began, LEFTOVERS_S)
        self.assertRegex(self.finish(holder, 42), f"{WAITING} sleep.*\n.*SIGTERM to sleep.*\n.*SIGKILL to sleep.*\n$")
