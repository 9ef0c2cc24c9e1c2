"""Plays the console's lessons in a headless Chromium, on one cluster of real nodes."""

import json
import subprocess
import unittest

from tests.diagram.browser import Browser, Page, find_chromium
from tests.diagram.lesson_reader import SOLVE, Student, read_lessons, solved
from tests.diagram.reader import Cluster
from tests.support.nodes import wait_for

LESSONS = read_lessons("clients/console/lessons.txt")


@unittest.skipUnless(find_chromium(), "Chromium was not found; install it or set $CHROMIUM to its path")
class LessonsTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster("ABC"))
        cls.browser = cls.enterClassContext(Browser(find_chromium()))
        _, cls.address = cls.cluster.start_console()

    def setUp(self):
        self.cli("fault", "clear")
        self.student = Student(Page(self.browser, self.address))
        self.addCleanup(self.student.page.close)
        self.addCleanup(self.student.check_log)
        self.student.sees("#lesson-choice")

    def cli(self, *words):
        return subprocess.run([*self.cluster.command, *words], capture_output=True, text=True, check=True).stdout

    def go_wrong(self, title, number, commands):
        """Plays a lesson by hand, and then again until a step, at which the student runs wrong commands."""
        self.student.start(title)
        self.student.play(LESSONS[title])
        self.student.go_to(title, solved(LESSONS[title]), number)
        self.student.run(commands)

    def finish(self, title, number):
        self.student.play(solved(LESSONS[title]), first=number)
        self.assertEqual(self.cli("fault", "list"), "no faults\n")

    def test_each_lesson_has_a_test(self):
        for title in LESSONS:
            self.assertTrue(hasattr(self, "test_" + title.lower().replace(" ", "_")), title)

    def test_a_stale_read(self):
        self.go_wrong("A stale read", 4, "mend")
        self.student.sees("#lesson-detour", "works only while the messages of C are held. Undo")
        self.student.undo(4)
        self.student.sees("#row-x", r"^x2 .*2 .*1 .*stale")
        self.finish("A stale read", 4)

    def test_two_writers(self):
        self.go_wrong("Two writers", 3, "put A color red; resume A")
        self.student.sees("#lesson-detour", "works only while A is paused")
        # Now the table looks as the step wants it, but the writes are not concurrent.
        self.student.sees("#cell-B-color", "red")
        self.student.run("pause A; put B color blue")
        self.student.sees("#cell-B-color", "blue")
        self.assertRegex(self.student.take(3, SOLVE), "A has red .* B has blue .*You were right")
        self.student.click("#lesson-next")
        self.finish("Two writers", 4)

    def test_an_outage(self):
        self.go_wrong("An outage", 2, "put C milk 1")
        self.student.sees("#lesson-detour", "does not work if C has milk")
        self.assertIn("The nodes differ: C is missing writes from A and B.", self.student.take(2, SOLVE))
        self.student.click("#lesson-next")
        self.finish("An outage", 3)

    def test_a_deleted_key(self):
        self.go_wrong("A deleted key", 3, "del C pet")
        self.student.sees("#lesson-detour", "works only while C has pet = cat")
        self.finish("A deleted key", 3)

    def test_read_your_own_writes(self):
        self.go_wrong("Read your own writes", 6, "session off")
        self.student.sees("#lesson-detour", "works only while the session is on")
        self.assertIn("C responded: cart = pears", self.student.take(6, SOLVE))
        self.student.click("#lesson-next")
        self.finish("Read your own writes", 7)

    def test_a_lost_reply(self):
        student, steps = self.student, LESSONS["A lost reply"]
        self.go_wrong("A lost reply", 4, "call counter name=visits")
        student.sees("#lesson-detour", "request id of the previous task")
        student.run("retry")
        student.sees("#own-call", "stored outcome")
        self.assertIn("You were right: by one", student.take(4, SOLVE))
        student.click("#lesson-next")
        student.sees("#lesson", "You have finished")

        student.start("A lost reply")
        student.run("call add a=1 b=2")
        student.sees("#own-call", "add: 3")
        student.sees("#lesson", "Waiting until a call of counter with name=visits is answered")
        student.play(steps, last=1)
        student.run("call counter name=visits")
        student.sees("#own-call", "count")
        student.play(steps, first=2, last=3)
        self.assertIn("has not tested your prediction", student.take(4, steps[3]))

    def test_says_that_a_lesson_lacks_its_function_server(self):
        self.cluster.server.kill()
        try:
            self.student.start("A lost reply")
            self.student.sees("#lesson", "No function server is responding")
            self.student.click("#lesson-solve")
            self.student.sees("#message", "No function server is responding .* Start lamppost-rpc")
        finally:
            self.cluster.server.start()
        self.student.until("!document.getElementById('server-error')")
        self.student.play([SOLVE], last=1)

    def test_a_shopping_cart(self):
        self.go_wrong("A shopping cart", 6, "put A map-cart 1")
        self.student.sees("#cell-A-map-cart", "^1")
        self.student.sees("#lesson", "has the field milk on A. After a wrong click, undo the step")
        self.assertIn("A has {milk=1}, and B has {tea=2}", self.student.take(6, SOLVE))
        self.student.click("#lesson-next")
        self.finish("A shopping cart", 7)

    def test_starting_resets_the_cluster_and_the_page(self):
        student = self.student
        student.run("pause A; put A color 1; put B color 2; put A mine 1; put B mine 2; session on")
        student.sees("#row-mine", "1 .*2 ")
        student.sees("#drawings", "mine")
        student.click(".event .solid")
        student.sees("#freeze", "Go live")
        fields = {"prefix": "user/", "key": "y", "new-key": "k", "new-field": "f", "ttl": "5s", "value-C": "v"}
        for name, text in fields.items():
            student.enter(f"#{name}", text)
        student.start("Two writers")
        student.sees("#freeze", "Freeze")
        values = f"{json.dumps(list(fields))}.map(id => document.getElementById(id).value).join('')"
        self.assertEqual(student.page.value(values), "")
        self.assertFalse(student.has("#session:checked"))
        self.assertEqual(self.cli("fault", "list"), "no faults\n")
        self.assertNotIn("color", self.cli("scan") + self.cli("conflicts", "--open"))
        self.assertIn("mine", student.sees("#conflicts"))
        self.assertIn("mine", self.cli("scan"))

        student.enter("#prefix", "user/")
        student.sees("#lesson", "Clear the search box")
        student.enter("#prefix", "")
        student.take(1, LESSONS["Two writers"][0])
        student.double_click("#lesson-next")
        student.at_step(2)
        student.page.reload()
        student.at_step(2)
        student.click("#lesson-leave")
        student.sees("#lesson", "New here")
        self.assertEqual(self.cli("fault", "list"), "no faults\n")

    def test_writes_at_the_same_time_that_are_not_concurrent(self):
        student = self.student
        student.hold_requests("*/nodes/B/lamppost.kv.v1.KvService/Put")
        student.write("race", A="first", B="second")
        wait_for("B to receive the write of A", lambda: "first" in self.cluster.nodes["B"].cli("scan", "race"))
        student.release_requests()
        student.sees("#race", "B had already received the write of A")
        student.run("pause A")
        student.write("race", A="red", B="blue")
        student.sees("#row-race", "red.*blue")
        student.until("!document.querySelector('[aria-busy]')")
        self.assertNotIn("already received", student.sees("#tab"))
        student.run("mend")
        student.sees("#conflicts", "race")
