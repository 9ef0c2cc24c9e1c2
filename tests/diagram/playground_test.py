#!/usr/bin/env python3
"""Uses dist/playground in headless Chromium and Firefox. Run it from the top of the repository.

usage: playground_test.py SIM_MUTATED [TEST…]
`Speed` is not run by default: it prints times, which depend on the machine.
"""

import contextlib
import functools
import gzip
import http.server
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import unittest
import urllib.parse

sys.path.insert(0, os.getcwd())
from tests.diagram.browser import Browser, FirefoxPage, Page, find_chromium  # noqa: E402
from tests.diagram.lesson_reader import SOLVE, Student, read_lessons, solved  # noqa: E402

FOLDER = pathlib.Path("dist/playground").resolve()
LESSONS = read_lessons("playground/lessons/clocks.txt", "clients/console/lessons.txt", "playground/lessons/faults.txt")
SCRIPT = "document.getElementById('script').value"
STATE = "['headline', 'picture', 'keys', 'messages', 'drawings'].map(id => document.getElementById(id)?.textContent)"
SEVEN = "cluster A B C D E F G\nquietly start A B C D E F G\nquietly stabilize\n"

LESSON = re.search(r"```\n(# lesson: .*?)```", pathlib.Path("docs/labs/teaching.md").read_text("utf-8"), re.S)[1]

# For each lesson: a step, the wrong commands at that step, and what the card then says.
WRONG_STEPS = {
    "A clock that counts": (5, "drop A->B key=x", "works only while x is in flight from A to B"),
    "A later write loses": (2, "resume B", "works only while B is paused"),
    "The later write wins": (4, "put B light on", "does not work if B has light"),
    "A stale read": (4, "mend", "works only while the messages of C are held"),
    "Two writers": (3, "resume A", "works only while A is paused"),
    "An outage": (2, "crash A", "After a wrong click, undo the step"),
    "A deleted key": (3, "del C pet", "works only while C has pet = cat"),
    "Read your own writes": (6, "session off", "works only while the session is on"),
    "A lost reply": (4, "put A order 1", "does not work if you write order on A"),
    "A shopping cart": (6, "put A map-cart 1", "After a wrong click, undo the step"),
    "Equal counters": (3, "drop A->B key=x", 'does not work if you run "drop"'),
    "A deletion without a tombstone": (1, "resume C", "works only while C is paused"),
    "A restored backup": (1, "put A x new", "works only while A has x = old"),
    "A forgotten clock": (1, "resume A", "works only while A is paused"),
}

# A part of LESSON, its mistyped form, the line of the mistake, and the beginning of its description.
TYPOS = [
    ("# lesson:", "# leson:", 1, '"leson" is not a field'),
    ("put A x 1", "put A x", 2, "cannot run 'put A x': the form is"),
    ("put A x 1", "put D x 1", 2, "cannot run 'put D x 1'"),
    ("put A x 1", "put A x 1 tll=500", 2, "cannot run 'put A x 1 tll=500': tll=500 is not an option"),
    ("put A x 1", "tuning latncy_ms=5", 2, "cannot run 'tuning latncy_ms=5': latncy_ms=5 is not an option"),
    ("put A x 1", "put A x 1\ndrop B->C key=x", 3, "cannot run 'drop B->C key=x': no such message"),
    ("# right:", "# rigth:", 6, '"rigth" is not a field'),
    ("# right:", "# wrong:", 4, 'the question needs exactly one "right"'),
    ("# wrong: no", "# wrong no", 5, '"wrong" needs a colon'),
    ("# right: yes", "# right: yes\n# if: value B x 2", 4, "after the commands of the next task, the right answer"),
    ("# right: yes", "# right: yes\nrun 50ms", 7, "a command belongs below a task"),
    ("# time: stopped", "# time: stoped", 9, '"time" must be stopped'),
    ("# time: stopped", "# while: not just dorp", 9, '"dorp" is not a command'),
    ("drop A->B", "dorp A->B", 10, "cannot run 'dorp A->B key=x': there is no such command"),
    ("drop A->B", "drop B->A", 10, "cannot run 'drop B->A key=x': no such message"),
    ("run 2000ms", "run 2s", 11, "cannot run 'run 2s'"),
    ("run 2000ms", "run 2000000ms", 11, "cannot run 'run 2000000ms': use tick"),
    ("run 2000ms", "get D x", 11, "cannot run 'get D x'"),
    ("run 2000ms", "run 50ms", 12, "after the commands of the task it is not true that B has x"),
    ("# until:", "# untill:", 12, '"untill" is not a field'),
    ("did drop, has B x", "has A x", 12, "these conditions already hold"),
    ("has B x\n", "hass B x\n", 12, '"hass" is not a condition'),
    ("has B x\n", "has B\n", 12, 'the form of this condition is "has NODE KEY"'),
    ("has B x\n", "has D x\n", 12, "there is no node D"),
    ("{value B x}", "{valeu B x}", 13, '"valeu" is not a placeholder'),
    ("{value B x}", "{value B y}", 13, "no command of this lesson writes the key y"),
    ("{value B x}", "{value B x", 13, '"{value" has no closing brace'),
    ("{value B x}", "value B x}", 13, '"}" has no opening brace'),
    ("{value B x}", "{D}", 13, "there is no node D"),
    ("# why:", "# result:", 14, 'this step already has "result"'),
    ("#   and", "# and", 15, "to continue the previous line"),
]


class Player(Student):
    def perform(self, verb, *words):
        if verb in ("deliver", "drop", "double", "hold", "last"):
            self.click(f"[data-link='{words[0]}'][data-detail^='{words[1][4:]} '] .{verb}")
        elif verb in ("start", "crash", "save", "restore", "wipe", "skip", "retry"):
            self.click(f"#node-{words[0]}")
            self.click(f"#{verb}")
        elif verb == "clock":
            self.click(f"#node-{words[1]}")
            self.click("#clock")
        elif verb in ("stop", "restart"):
            pass  # The button for the clock also runs these commands.
        elif verb == "dying":
            self.click(f"#node-{words[0]}")
            self.enter("#trap", words[2][:-1])
            self.perform(*words[3:7])
        elif verb == "bug":
            self.click("#bug-off")
        elif words[-1:] == ("id=r1",):
            self.perform("retry", words[0])
        else:
            super().perform(verb, *words)

    def submit(self, text, button="#play"):
        self.click("#tab-Script")
        self.enter("#script", text)
        self.click(button)

    def open_file(self, path):
        field = self.page.call("Runtime.evaluate", expression="document.getElementById('file')")["result"]["objectId"]
        self.page.call("DOM.setFileInputFiles", files=[str(path)], objectId=field)

    def mistakes_of(self, text):
        self.submit(text)
        self.sees("#message", "was not played")
        return self.page.value("[...document.querySelectorAll('#mistakes li')].map(li => li.textContent)")

    def lets_time_pass(self, seconds):
        now = "parseFloat(document.getElementById('now').textContent)"
        end = self.page.value(now) + seconds
        self.until(now, lambda value: value >= end)


@contextlib.contextmanager
def served():
    class Handler(http.server.SimpleHTTPRequestHandler):
        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(Handler, directory=FOLDER)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


@unittest.skipUnless(find_chromium(), "Chromium was not found; install it or set $CHROMIUM to its path")
class InChromium(unittest.TestCase):
    def setUp(self):
        self.browser = self.enterContext(Browser(find_chromium()))
        self.player = self.visit(self.enterContext(served()))
        self.addCleanup(self.player.check_log)

    def visit(self, address):
        player = Player(Page(self.browser, address))
        player.sees("#keys")
        return player


class InEveryBrowser:
    def test_lessons(self):
        self.assertEqual(self.player.until("document.getElementById('lesson-choice')?.length"), len(LESSONS) + 1)
        self.player.enter("#speed", "4×")
        for title, steps in LESSONS.items():
            with self.subTest(title):
                self.player.go_to(title, steps, 3)
                self.player.page.reload()
                self.player.play(steps, first=3)

    def test_golden_scripts(self):
        """golden_test holds the native build to the same files."""
        paths = sorted(pathlib.Path("services/kv/core/testdata").glob("*.txt"))
        self.assertGreater(len(paths), 40)
        for path in paths:
            expected = path.read_text("utf-8")
            commands = re.sub(r"^----\n(.+\n)*", "----\n", expected, flags=re.M)
            self.player.submit(commands, "#add-output")
            self.assertEqual(self.player.until(SCRIPT, commands.__ne__), expected, path)


@unittest.skipUnless(shutil.which("firefox-esr"), "firefox-esr was not found")
class Firefox(InEveryBrowser, unittest.TestCase):
    def setUp(self):
        self.player = Player(self.enterContext(FirefoxPage((FOLDER / "index.html").as_uri())))


class Chromium(InEveryBrowser, InChromium):
    def test_counter(self):
        self.player.write("n", "#add-now", A="2", B="-7")
        self.player.sees("#cell-B-n", "^-7 ")
        if self.player.page.value("document.getElementById('run').textContent") == "Run":
            self.player.click("#run")
        self.player.sees("#cell-C-n", "^-5 ")

    def test_headline(self):
        self.player.enter("#new-cluster", "2")
        self.player.write("x", A="1")
        self.player.sees("#headline", "The nodes differ: B is missing writes from A")
        self.player.perform("crash", "B")
        self.player.sees("#headline", "No response from B. Only A is responding")
        self.player.click("#node-A")
        self.player.sees("#hold", "Hold its messages")

    def test_maps_and_sets(self):
        player = self.player
        player.enter("#speed", "4×")
        player.click("#run")
        player.use_maps_and_sets()
        player.click("#node-A")
        player.enter("#trap", "send")
        player.write("cart", "#add-now", "n", A="1")
        player.perform("start", "A")
        player.sees("#cell-B-cart", "{n=-4}")

    def test_expiry_and_conditions(self):
        player = self.player
        player.enter("#ttl", "90s")
        player.enter("#condition", "if=absent")
        player.write("x", "#add-now", A="1")
        player.sees("#cell-A-x", "90 s left")
        player.write("x", A="2")
        player.sees("#message", "CONDITION_FAILED")
        player.click("#name-x")
        player.click("#persist")
        player.sees("#cell-A-x", r"^1 \(\d+@A\)$")

    def test_size(self):
        loaded = [path for path in FOLDER.iterdir() if path.name != "LICENSES.txt"]
        self.assertLessEqual(sum(len(gzip.compress(path.read_bytes())) for path in loaded), 450_000)

    def test_messages_by_keyboard(self):
        player = self.player
        player.write("x", A="1")
        links = "[...document.querySelectorAll('#messages li')].map(li => li.dataset.link.at(-1)).join('')"
        # Holds the message to B; doubles, delivers and drops the one to C; goes back twice, and forward again.
        for key, receivers in zip("hcdxbbs", ["CB", "CCB", "CB", "B", "CB", "CCB", "CB"]):
            player.page.press(key)
            player.until(links, receivers.__eq__)
        player.perform("last", "A->B", "key=x")
        player.until(links, "BC".__eq__)
        player.page.press("s")
        player.sees("#cell-B-x", "1@A")

    def test_crashes_and_disks(self):
        player = self.player
        player.enter("#speed", "4×")
        player.click("#run")
        player.write("kept", A="1")
        player.sees("#cell-B-kept", "1@A")
        player.perform(*"dying A before commit: put A lost 1".split())
        player.perform("start", "A")
        player.sees("#cell-A-kept", "1@A")
        self.assertNotIn("lost", player.sees("#keys"))
        for verb in ("crash", "wipe", "skip", "start"):
            player.perform(verb, "A")
        player.sees("#cell-A-kept", "1@A")
        player.sees("#chosen-part", "incarnation [23]")
        player.sees("#drawings", "(?s)A crashes.*A: disk wiped.*A starts")

    def test_going_back_and_sharing_give_the_same_state(self):
        player = self.player
        player.submit(SEVEN + "lose A * 30%\n" + "put A x 1\nput B x 2\nrun 1000ms\n" * 10)
        player.click("#tab-Data")
        player.write("z <b>&\\ ü", C="two words")
        player.sees("#keys", re.escape("z <b>&\\ ü") + ".*two words")
        player.write("x", C="3")
        state, position = player.page.value(STATE), player.page.value("document.getElementById('position').value")
        address = player.until("location.href", lambda address: "put+C+x+3" in address)
        player.enter("#speed", "4×")
        player.click("#run")
        player.sees("#cell-G-x", "^3")
        player.enter("#position", position)
        player.until(STATE, state.__eq__)
        self.visit(f"{(FOLDER / 'index.html').as_uri()}#{address.split('#')[1]}").until(STATE, state.__eq__)

    def test_golden_scripts_give_the_same_output_on_the_timeline(self):
        for path in sorted(pathlib.Path("services/kv/core/testdata").glob("*.txt")):
            if path.stem != "wrong_commands":
                text = path.read_text("utf-8")
                lines = [
                    line
                    for block in re.findall(r"^----\n((?:.+\n)*)", text, re.M)
                    for line in block.splitlines(True)
                    if line != "ok\n"
                ]
                self.player.submit(text)
                self.player.sees("#output", re.escape("".join(lines[-25:])) + "$")

    def test_do_it_for_me_recovers_from_a_mistake(self):
        player = self.player
        player.click("#lesson-start")
        player.write("y", A="1")
        player.write("x", A="1")
        player.click("#step")
        player.click("#lesson-solve")
        player.sees("#lesson-result", "version 1@A")

    def test_each_lesson_twice_and_after_a_wrong_step(self):
        player = self.player
        player.enter("#speed", "4×")
        for title, steps in LESSONS.items():
            with self.subTest(title):
                number, commands, advice = WRONG_STEPS[title]
                player.start(title)
                player.play(solved(steps))
                player.go_to(title, solved(steps), number)
                player.run(commands)
                player.sees("#lesson", re.escape(advice))
                if isinstance(steps[number - 1], int):  # A question has no "Do it for me".
                    player.undo(number)
                player.play(solved(steps), first=number)

    def test_undo_lets_the_student_try_again(self):
        steps = LESSONS["A restored backup"]
        self.player.enter("#speed", "4×")
        self.player.go_to("A restored backup", steps, 3)
        self.player.run("save A; crash A; restore A")
        self.player.sees("#lesson-detour", 'does not work if you run "save A"')
        self.player.undo(3)
        self.player.play(steps, first=3)

    def test_do_it_for_me_replaces_a_past_in_which_the_solution_fails(self):
        player, steps = self.player, LESSONS["A lost reply"]
        player.enter("#speed", "4×")
        player.start("A lost reply")
        player.run("dying A before commit: put A other 1; start A")  # Uses the request id of the solution.
        player.sees("#chosen-part", "incarnation")
        player.play(steps, last=3)
        self.assertIn("You were right", player.take(4, SOLVE))

    def test_results_stay_true(self):
        player = self.player
        player.enter("#speed", "4×")
        for title, number, result in [
            ("An outage", 2, "The nodes differ: C is missing writes from A and B."),
            ("A stale read", 3, "The nodes differ: C is missing writes from A and B."),
        ]:
            player.go_to(title, solved(LESSONS[title]), number)
            self.assertIn(result, player.take(number, LESSONS[title][number - 1]))
            player.lets_time_pass(3)
            self.assertIn(result, player.sees("#lesson-result"))
            self.assertEqual(player.sees("#headline"), result)
        player.run("mend")
        player.sees("#lesson", "The state has changed since")

        player.start("A forgotten clock")
        player.take(1, LESSONS["A forgotten clock"][0])
        player.lets_time_pass(3)
        player.click("#run")
        player.sees("#now", "stopped")
        clock = re.search(r"its clock shows (\d+)", player.sees("#lesson-result"))[1]
        player.sees("#node-A", f"clock {clock}$")

    def test_the_headline_agrees_with_equal_counters(self):
        player, steps = self.player, LESSONS["Equal counters"]
        player.go_to("Equal counters", steps, 3)
        self.assertIn("Both nodes have received both writes. A has red, and B has blue", player.take(3, steps[2]))
        self.assertNotRegex(player.sees("#headline", "The nodes differ"), r"\b[AB] (is|are|and \w are) missing")

    def test_the_verdict_follows_the_cluster(self):
        player, steps = self.player, LESSONS["A later write loses"]
        player.enter("#speed", "4×")
        player.go_to("A later write loses", steps, 2)
        player.run("put B trip 1; put B trip 2; put B trip 3; put B trip 4")
        player.play(steps, first=2, last=3)
        self.assertRegex(player.take(4, steps[3]), "hills .* won over beach.*You said .* the answer is \"B's write")

        player.start("Equal counters")
        player.run("bug none")
        player.play(LESSONS["Equal counters"], last=2)
        self.assertIn('the answer is "both end up with blue"', player.take(3, LESSONS["Equal counters"][2]))

    def test_leaving_removes_the_faults(self):
        player = self.player
        player.enter("#speed", "4×")
        player.start("A forgotten clock")
        player.run("crash B")
        player.click("#lesson-leave")
        player.sees("#headline", "All nodes have converged")
        self.assertFalse(player.has("#bug-off, #heal-all"))

    def test_a_recording_cannot_add_elements(self):
        self.player.submit(
            '{"title": {"name": "img", "attributes": {}, "children": []}, "ids": ["A"], "entries": [{"untilUs": 1}]}\n'
        )
        self.player.sees("#messages", "This is a recording")
        self.assertEqual(self.player.page.value("document.images.length"), 0)

    def test_a_wrong_script_changes_nothing(self):
        self.player.write("x", A="1")
        for text, error in [
            ("cluster A B\nput C x 1", "the form is put RUNNING_NODE KEY VALUE"),
            ("cluster A\nrestore A", "save it first"),
            ("", "has no nodes"),
            ("# lesson: x\n# task: y\n# until: soon", "not a condition"),
        ]:
            self.assertIn(error, "".join(self.player.mistakes_of(text)))
            self.player.sees("#node-A", "clock 3")

    def test_a_text_that_only_begins_like_a_recording(self):
        for text in ("{value A x}\n", "{}\n", '{"ids": ["A"], "entries": []}\n'):
            self.player.submit(text)
            self.player.sees("#message", "must be a recording")
            self.player.click("#dismiss")

    def test_adding_the_output_runs_indented_commands(self):
        self.player.mistakes_of("fly")
        self.player.submit("cluster A\n  get A x", "#add-output")
        self.player.until(SCRIPT, lambda text: "get A x\n----\nx is not there" in text)
        self.assertFalse(self.player.has("#mistakes li"))

    def test_each_mistake_is_named_with_its_line(self):
        for right, wrong, line, description in TYPOS:
            with self.subTest(wrong):
                self.assertEqual(LESSON.count(right), 1)
                self.assertIn(f"Line {line}: {description}", "\n".join(self.player.mistakes_of(LESSON.replace(right, wrong))))
        several = LESSON.replace("put A", "putt A").replace("drop A", "dorp A").replace("{value", "{valeu")
        lines = [mistake.split(":")[0] for mistake in self.player.mistakes_of(several)]
        self.assertEqual(lines, ["Line 2", "Line 10", "Line 12", "Line 13"])
        script = "cluster A\n\n# A comment.\nstart B\n----\nsome output\n\nstart A\nfly\n"
        self.assertEqual([mistake.split(":")[0] for mistake in self.player.mistakes_of(script)], ["Line 4", "Line 9"])

    def test_a_click_on_a_mistake_shows_its_line(self):
        self.player.mistakes_of("cluster A\n" + "# A comment.\n" * 50 + "fly\n" + "# A comment.\n" * 50)
        self.player.click("#mistake-0")
        text, top, bottom = self.player.page.value("""(editor => [
          editor.value.slice(editor.selectionStart, editor.selectionEnd),
          editor.scrollTop / editor.scrollHeight, (editor.scrollTop + editor.clientHeight) / editor.scrollHeight,
        ])(document.activeElement)""")
        self.assertEqual(text, "fly")
        self.assertTrue(top < 0.49 and bottom > 0.51, (top, bottom))

    def test_the_lessons_of_the_playground_pass_the_check(self):
        for path in pathlib.Path("playground/lessons").glob("*.txt"):
            text = path.read_text("utf-8")
            self.player.submit(text)
            self.assertEqual(self.player.sees("#message"), "")
            self.player.at_step(1, re.search("^# lesson: (.*)", text, re.M)[1])

    def test_the_script_tab_keeps_its_text(self):
        player = self.player
        for text in ("cluster A B\nfly", "# Two nodes.\ncluster A B\nstart A B", LESSON):
            player.submit(text)
            player.click("#tab-Data")
            player.sees("#keys")
            player.click("#tab-Script")
            self.assertEqual(player.until(SCRIPT), text)
        player.enter("#new-cluster", "2")
        player.page.reload()
        self.assertEqual(player.until("document.getElementById('script')?.value"), LESSON)
        path = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory())) / "other.txt"
        path.write_text("cluster X\nfly\n")
        player.open_file(path)
        player.sees("#message", "The file other.txt was not played, because it has 1 mistake")
        self.assertEqual(player.until(SCRIPT), LESSON)

    def test_the_address_is_current_at_once(self):
        player = self.player
        player.click("#run")
        for value in "123":
            player.write("x", A=value)
            seen = player.until(f"document.getElementById('cell-A-x')?.textContent.startsWith({value}) && location.hash")
            self.assertIn(f"put+A+x+{value}", seen)

    def test_the_lesson_of_the_documentation(self):
        self.player.submit(LESSON)
        self.player.at_step(1, "A lost message")
        student = self.visit(self.player.page.value("location.href"))
        student.sees("#lesson-start", "A lost message")
        student.page.reload()
        student.sees("#lesson-start", "A lost message")
        student.click("#lesson-start")
        student.take(1, 1)
        student.page.reload()
        self.assertRegex(student.take(2, SOLVE), "B has x = 1.*You were right")

    def test_a_corrected_title_replaces_the_old_one(self):
        for title in ("A lost mesage", "A lost message"):
            self.player.submit(LESSON.replace("A lost message", title))
            self.player.at_step(1, title)
        self.assertNotIn("mesage", self.player.sees("#lesson-choice"))

    def test_an_address_with_a_wrong_lesson_can_be_corrected(self):
        text = LESSON.replace("# right", "# rigth")
        student = Player(Page(self.browser, f"{self.player.page.url}#{urllib.parse.urlencode({'lessons': text})}"))
        student.sees("#mistakes", 'Line 6: "rigth"')
        self.assertEqual(student.until(SCRIPT), text)

    def test_a_failed_seed(self):
        path = self.enterContext(tempfile.TemporaryDirectory()) + "/seed.playground"
        sim = [sys.argv[1], "--mutation", "loser-not-recorded"]
        search = subprocess.run([*sim, "--shape", "cluster", "--jobs", "1", "--failures", "1"], capture_output=True, text=True, check=False)
        seed = re.search(r"--replay (\d+) --draw", search.stdout)[1]
        run = subprocess.run([*sim, "--replay", seed, "--brief", "--draw", path], capture_output=True, text=True, check=False)
        self.assertEqual(run.returncode, 1, run.stderr)
        player = self.player
        player.click("#tab-Script")
        player.open_file(path)
        player.sees("#messages", re.escape(run.stdout.split("events\n")[-1].splitlines()[0]))
        player.click("#tab-Data")
        end = player.sees("#keys", r"k\d.*@"), player.sees("#drawings", "receives")
        player.enter("#position", "60")
        player.until(STATE, lambda state: state[2] != end[0] and state[4] != end[1])
        player.look("recording")

    def test_views(self):
        for count in "237":
            self.player.enter("#new-cluster", count)
            self.player.write("color", A="red", B="blue")
            self.player.perform("deliver", "A->B", "key=color")
            self.player.click("#node-A")
            self.player.sees("#conflicts", "the counters are equal")
            self.player.look(f"playground-{count}")


class Speed(InChromium):
    def test_print(self):
        player, value = self.player, self.player.page.value
        print("size:", sum(len(gzip.compress(path.read_bytes())) for path in FOLDER.iterdir()), "bytes with gzip")
        print(
            "usable within %.0f ms," % value("performance.now()"),
            "first paint after %.0f ms"
            % player.until("performance.getEntriesByName('first-contentful-paint')[0]?.startTime"),
        )
        # Each round has three commands and 13 events: a write, and six messages with both ends.
        player.submit(SEVEN + "".join(f"put {'ABCDEFG'[i % 7]} k{i % 10} {i}\nrun 100ms\n" for i in range(1000)))
        player.click("#tab-Data")
        for rounds in (77, 77, 77, 334, 334):
            print(
                f"back by {13 * rounds} events: %.0f ms"
                % value(f"""new Promise(done => {{
              const begin = performance.now(), position = document.getElementById('position');
              position.value -= {3 * rounds};
              position.dispatchEvent(new Event('input'));
              requestAnimationFrame(() => setTimeout(() => done(performance.now() - begin)));
            }})""")
            )
        player.click("#run")
        for speed in ("0.25×", "1×", "4×"):
            player.enter("#speed", speed)
            print(
                f"seven busy nodes at {speed}: %.1f frames a second"
                % value("""new Promise(done => {
              let frames = 0;
              const end = performance.now() + 5000, count = now => now < end ? requestAnimationFrame(count, ++frames) : done(frames / 5);
              requestAnimationFrame(count);
            })""")
            )


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1] + sys.argv[2:], defaultTest=["Chromium", "Firefox"], verbosity=2)
