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

sys.path.insert(0, os.getcwd())
from tests.diagram.browser import Browser, FirefoxPage, Page, find_chromium  # noqa: E402
from tests.diagram.reader import Reader, read_lessons  # noqa: E402

FOLDER = pathlib.Path("dist/playground").resolve()
LESSONS = read_lessons("playground/lessons/clocks.txt", "clients/console/lessons.txt", "playground/lessons/faults.txt")
SCRIPT = "document.getElementById('script').value"
STATE = "['headline', 'picture', 'keys', 'messages', 'drawings'].map(id => document.getElementById(id)?.textContent)"
SEVEN = "cluster A B C D E F G\nquietly start A B C D E F G\nquietly stabilize\n"


class Player(Reader):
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
            self.player.play(title, steps)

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
        player.click("#key-x")
        player.click("#persist")
        player.sees("#cell-A-x", r"^1 \(\d+@A\)$")

    def test_size(self):
        loaded = [path for path in FOLDER.iterdir() if path.name != "LICENSES.txt"]
        self.assertLessEqual(sum(len(gzip.compress(path.read_bytes())) for path in loaded), 400_000)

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
        player.enter("#speed", "4×")
        for title, steps in LESSONS.items():
            player.play(
                title, [step if isinstance(step, int) else lambda: player.click("#lesson-solve") for step in steps]
            )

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
            self.player.submit(text)
            self.player.sees("#message", error)
            self.player.sees("#node-A", "clock 3")

    def test_the_lesson_of_the_documentation(self):
        text = re.search(r"```\n(# lesson: .*?)```", pathlib.Path("docs/labs/teaching.md").read_text("utf-8"), re.S)[1]
        self.player.submit(text)
        student = self.visit(self.player.until("location.href", lambda address: "lessons=" in address))
        for part in ("lesson-start", "answer-1", "lesson-solve"):
            student.click(f"#{part}")
        student.sees("#lesson", "B has x = 1.*You were right")

    def test_a_failed_seed(self):
        path = self.enterContext(tempfile.TemporaryDirectory()) + "/seed.playground"
        run = subprocess.run(
            [sys.argv[1], "--mutation", "loser-not-recorded", "--replay", "6", "--brief", "--draw", path],
            capture_output=True,
            text=True,
        )
        self.assertEqual(run.returncode, 1, run.stderr)
        player = self.player
        player.click("#tab-Script")
        field = player.page.call("Runtime.evaluate", expression="document.getElementById('file')")["result"]["objectId"]
        player.page.call("DOM.setFileInputFiles", files=[path], objectId=field)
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
