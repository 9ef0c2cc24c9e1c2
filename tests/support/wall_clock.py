"""A wall clock that a test can move ahead or back while servers run. wall_clock.cc is the other half."""

import os
import struct
import time

LIBRARY = os.path.abspath("tests/support/libwall_clock.so")


class WallClock:
    """The clock of all processes that run with `environment`. The folder must outlive them."""

    def __init__(self, folder):
        assert os.path.exists(LIBRARY), f"{LIBRARY} is missing"
        self._file = folder / "lead_s"
        self._file.touch()
        self._lead_s = 0
        self.advance(0)
        self.environment = {**os.environ, "LD_PRELOAD": LIBRARY, "WALL_CLOCK_FILE": str(self._file)}

    def advance(self, seconds):
        self._lead_s += seconds
        with open(self._file, "r+b") as file:
            file.write(struct.pack("q", self._lead_s))

    def now(self):
        return time.time() + self._lead_s
