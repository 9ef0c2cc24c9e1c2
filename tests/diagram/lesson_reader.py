"""Plays lessons as a student does."""

import pathlib
import re

from tests.diagram.reader import Reader

SOLVE = "solve"  # Stands for a click on "Do it for me".


def read_lessons(*paths):
    """Returns the steps of each lesson by its title. A step is the number of the right answer, or a list of commands."""
    lessons = {}
    for path in paths:
        for lesson in pathlib.Path(path).read_text("utf-8").split("# lesson: ")[1:]:
            title, *steps = re.split(r"^# (?:task|question): .*", lesson, flags=re.M)
            lessons[title.splitlines()[0]] = [
                re.findall(r"^# (right|wrong):", step, re.M).index("right")
                if "# right:" in step
                else [line.split() for line in re.findall(r"^\w.*", step, re.M)]
                for step in steps
            ]
    return lessons


def solved(steps):
    """Replaces the commands of each task by "Do it for me"."""
    return [step if isinstance(step, int) else SOLVE for step in steps]


class Student(Reader):
    def perform(self, verb, *words):
        if verb in ("call", "call-and-lose"):
            self.enter("#function", words[0])
            for param in words[1:]:
                name, value = param.split("=")
                self.enter(f"#param-{name}", value)
            self.click("#call" if verb == "call" else "#lose-reply")
        elif verb == "retry":
            self.click("#again")
        else:
            super().perform(verb, *words)

    def run(self, commands):
        """Performs commands that are separated by semicolons."""
        for command in commands.split(";"):
            self.perform(*command.split())

    def has(self, selector):
        return self.page.value(f"!!document.querySelector({selector!r})")

    def start(self, title):
        self.enter("#lesson-choice", title)
        self.at_step(1, title)

    def at_step(self, number, title=""):
        self.sees("#lesson", f"{title}step {number} of")

    def take(self, number, step):
        """Does a step, and returns the text of the card at its end. Stays there, unless the next task decides it."""
        self.at_step(number)
        assert not self.has("#lesson-next"), f"step {number} ends by itself: {self.sees('#lesson')}"
        if isinstance(step, int):
            self.click(f"#answer-{step}")
            if f"step {number} of" not in self.sees("#lesson"):
                return ""
        elif step == SOLVE:
            self.click("#lesson-solve")
        else:
            for words in step:
                self.perform(*words)
        return self.sees("#lesson", "(Next|Finish)")

    def play(self, steps, first=1, last=None):
        """Plays the steps from `first` to `last`, and checks that each goes as planned."""
        for number, step in list(enumerate(steps, 1))[first - 1 : last]:
            if text := self.take(number, step):
                assert not re.search(r"undefined|NaN|You said|extra click|\{[a-zA-Z]+[ }]", text), text
                is_predicted = isinstance(step, int) or (number > 1 and isinstance(steps[number - 2], int))
                assert is_predicted or "You were right" not in text, text
                self.click("#lesson-next")
        if last is None:
            self.sees("#lesson", "You have finished")
        else:
            self.at_step(last + 1)

    def go_to(self, title, steps, number):
        """Starts a lesson, and plays it until the beginning of a step."""
        self.start(title)
        self.play(steps, last=number - 1)

    def undo(self, number):
        self.click("#lesson-undo")
        self.at_step(number)
        assert not self.has("#lesson-detour"), self.sees("#lesson")
