"""A simulated disk whose fsyncs a test can count, hold and delay. disk.cc is the other half.

$DISK_LIBRARY names the compiled library. The default is its path in a Bazel test.
"""

import contextlib
import fcntl
import os

from tests.support.nodes import wait_for

LIBRARY = os.path.abspath(os.environ.get("DISK_LIBRARY", "tests/support/libdisk.so"))


class Disk:
    """The disk of a server that runs with `environment`. The folder is empty, and must outlive the server."""

    def __init__(self, folder):
        assert os.path.exists(LIBRARY), f"{LIBRARY} is missing; build //tests/support:libdisk.so"
        self._folder = folder
        self._locked_gate = None
        for name in "gate", "lengths":
            (folder / name).touch()
        self.environment = {**os.environ, "LD_PRELOAD": LIBRARY, "DISK_FOLDER": str(folder)}

    def delay(self, each_fsync_s):
        (self._folder / "delay_us").write_text(str(round(each_fsync_s * 1e6)))

    def fsyncs(self):
        """Returns how many fsyncs have begun. `held` and `step` reset the number."""
        return (self._folder / "gate").stat().st_size

    def wait_for_fsync(self):
        wait_for("an fsync to begin", self.fsyncs)

    @contextlib.contextmanager
    def held(self):
        """An fsync that begins within the context lasts until its end, or until the next step."""
        self._lock_new_gate()
        try:
            yield
        finally:
            self._locked_gate.close()

    @contextlib.contextmanager
    def step(self):
        """The end of this context ends the fsyncs that were held at its start. Later ones stay held."""
        with self._locked_gate:
            self._lock_new_gate()
            yield

    @contextlib.contextmanager
    def failing(self):
        """Each fsync within the context fails."""
        (self._folder / "failure").touch()
        try:
            yield
        finally:
            (self._folder / "failure").unlink()

    def discard_dirty_pages(self, files):
        """Cuts each file back to the bytes that an fsync has covered."""
        lines = (self._folder / "lengths").read_text().splitlines()
        # The greatest length counts, because the fsyncs of two threads can end in any order.
        fsynced = dict(sorted(tuple(map(int, line.split())) for line in lines))
        for path in files:
            os.truncate(path, min(path.stat().st_size, fsynced.get(path.stat().st_ino, 0)))

    def _lock_new_gate(self):
        path = self._folder / "new_gate"
        self._locked_gate = path.open("w")
        fcntl.flock(self._locked_gate, fcntl.LOCK_EX)
        path.replace(self._folder / "gate")
