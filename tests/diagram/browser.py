"""Controls a headless Chromium through its debugging pipe, with JSON messages that end with a NUL byte, and a headless Firefox."""

import fcntl
import json
import os
import select
import shutil
import signal
import socket
import subprocess
import tempfile
import time

DEADLINE_S = 60


class BrowserError(Exception):
    """The browser has exited, did not answer in time, or rejected a command."""


def find_chromium():
    """Returns the path of the program, or None."""
    return shutil.which(os.environ.get("CHROMIUM", "chromium"))


def _pipe_above(lowest):
    """Returns a pipe whose descriptors are at least `lowest`, so that the child can use the lower ones."""
    ends = os.pipe()
    moved = [fcntl.fcntl(end, fcntl.F_DUPFD_CLOEXEC, lowest) for end in ends]
    for end in ends:
        os.close(end)
    return moved


class Browser:
    """A context manager that runs a browser with a temporary profile."""

    def __init__(self, program):
        self._home = tempfile.mkdtemp(prefix="chromium.", dir=os.environ.get("TEST_TMPDIR"))
        to_read, self._out = _pipe_above(10)
        self._in, to_write = _pipe_above(10)

        def give_pipe():
            os.dup2(to_read, 3)
            os.dup2(to_write, 4)

        self._log = open(os.path.join(self._home, "log"), "wb")
        self._process = subprocess.Popen(
            [program, "--headless=new", "--remote-debugging-pipe", "--no-sandbox", "--disable-gpu",
             "--disable-dev-shm-usage", "--no-first-run", "--disable-background-networking",
             "--disable-component-update", "--disable-breakpad", "--window-size=1280,900",
             "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", f"--user-data-dir={self._home}/profile", "about:blank"],
            preexec_fn=give_pipe, pass_fds=(3, 4), start_new_session=True, stdin=subprocess.DEVNULL,
            stdout=self._log, stderr=self._log,
            env={**os.environ, "HOME": self._home, "XDG_CONFIG_HOME": self._home})
        os.close(to_read)
        os.close(to_write)
        self._rest = b""
        self._last_id = 0
        self.events = []  # Received, but not returned by take_events yet.

    def __enter__(self):
        return self

    def __exit__(self, *_):
        try:
            self.call("Browser.close")
            self._process.wait(10)
        except (BrowserError, OSError, subprocess.TimeoutExpired):
            pass
        try:
            os.killpg(self._process.pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
        self._process.wait()
        os.close(self._out)
        os.close(self._in)
        self._log.close()
        shutil.rmtree(self._home, ignore_errors=True)

    def _message(self, deadline):
        while b"\0" not in self._rest:
            left_s = deadline - time.monotonic()
            if left_s <= 0:
                raise BrowserError(f"the browser has not answered within {DEADLINE_S} s")
            if not select.select([self._in], [], [], left_s)[0]:
                continue
            some = os.read(self._in, 1 << 16)
            if not some:
                with open(os.path.join(self._home, "log"), errors="replace") as log:
                    raise BrowserError("the browser has exited; its last output:\n" + log.read()[-2000:])
            self._rest += some
        text, self._rest = self._rest.split(b"\0", 1)
        return json.loads(text)

    def call(self, method, session=None, **params):
        """Returns the result of a command. Stores events that arrive in the meantime."""
        self._last_id += 1
        command = {"id": self._last_id, "method": method, "params": params}
        if session is not None:
            command["sessionId"] = session
        data = json.dumps(command).encode() + b"\0"
        while data:
            data = data[os.write(self._out, data):]
        deadline = time.monotonic() + DEADLINE_S
        while True:
            message = self._message(deadline)
            if message.get("id") != self._last_id:
                self.events.append(message)
            elif "error" in message:
                raise BrowserError(f"{method}: {message['error']}")
            else:
                return message["result"]

    def wait_for_event(self, method, session):
        deadline = time.monotonic() + DEADLINE_S
        while not any(e.get("method") == method and e.get("sessionId") == session for e in self.events):
            self.events.append(self._message(deadline))


class Page:
    """A tab with a file or an address."""

    KEYS = {"Enter": 13, "Escape": 27, "Tab": 9,
            "ArrowLeft": 37, "ArrowUp": 38, "ArrowRight": 39, "ArrowDown": 40}

    def __init__(self, browser, place):
        self._browser = browser
        self.url = place if "://" in place else "file://" + os.path.abspath(place)
        self._target = browser.call("Target.createTarget", url="about:blank")["targetId"]
        self._session = browser.call("Target.attachToTarget", targetId=self._target, flatten=True)["sessionId"]
        for domain in ("Page", "Runtime", "Log", "Network"):
            self.call(domain + ".enable")
        browser.events.clear()
        self.call("Page.navigate", url=self.url)
        browser.wait_for_event("Page.loadEventFired", self._session)

    def follow_redirect(self):
        """Waits until the page that the first one redirects to has loaded."""
        events = self._browser.events
        events.remove(next(event for event in events if event["method"] == "Page.loadEventFired"))
        self._browser.wait_for_event("Page.loadEventFired", self._session)

    def reload(self):
        self._browser.events[:] = [event for event in self._browser.events if event["method"] != "Page.loadEventFired"]
        self.call("Page.reload")
        self._browser.wait_for_event("Page.loadEventFired", self._session)

    def call(self, method, **params):
        return self._browser.call(method, self._session, **params)

    def close(self):
        self._browser.call("Target.closeTarget", targetId=self._target)

    def take_events(self):
        """Returns the events of this page since the last call."""
        own = [event for event in self._browser.events if event.get("sessionId") == self._session]
        self._browser.events.clear()
        return own

    def requests(self):
        """Returns the addresses that this page has requested since the last take_events."""
        self.value("0")  # Receives the pending events.
        return [event["params"]["request"]["url"] for event in self._browser.events
                if event.get("sessionId") == self._session and event["method"] == "Network.requestWillBeSent"]

    def value(self, expression):
        answer = self.call("Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True)
        if "exceptionDetails" in answer:
            raise BrowserError(f"{expression}: {answer['exceptionDetails']}")
        return answer["result"].get("value")

    def wait_until(self, error, read, is_good, deadline_s=10):
        """Calls read() until is_good accepts its value, and returns it. Fails with `error` at the deadline."""
        deadline = time.monotonic() + deadline_s
        while True:
            last = read()
            if is_good(last):
                return last
            assert time.monotonic() < deadline, f"{error}; the last value is {last!r}"
            time.sleep(0.01)

    def mouse(self, kind, x, y, **more):
        self.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, **more)

    def click(self, x, y, count=1):
        """With count=2, makes only the second click of a double click."""
        self.mouse("mouseMoved", x, y)
        for kind in ("mousePressed", "mouseReleased"):
            self.mouse(kind, x, y, button="left", clickCount=count)

    def press(self, key):
        more = {"key": key}
        if key in self.KEYS:
            more.update(code=key, windowsVirtualKeyCode=self.KEYS[key])
        else:
            more["text"] = key
        if key == "Enter":
            more["text"] = "\r"
        self.call("Input.dispatchKeyEvent", type="keyDown", **more)
        more.pop("text", None)
        self.call("Input.dispatchKeyEvent", type="keyUp", **more)

    def type(self, text):
        self.call("Input.insertText", text=text)


class FirefoxPage(Page):
    """A context manager that runs Firefox with one tab, and controls it with the Marionette protocol."""

    def __init__(self, url):
        self.url = url
        self._home = tempfile.mkdtemp(prefix="firefox.")
        with open(f"{self._home}/user.js", "w") as settings:
            # The proxy does not exist, so that the browser reaches only loopback.
            for name, value in {"marionette.port": 0, "network.proxy.type": 1, "network.proxy.socks": "127.0.0.1",
                                "network.proxy.socks_port": 9, "network.proxy.failover_direct": False}.items():
                print(f"user_pref({json.dumps(name)}, {json.dumps(value)});", file=settings)
        self._process = subprocess.Popen(["firefox-esr", "--headless", "--marionette", "--profile", self._home], start_new_session=True,
                                         stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, env={**os.environ, "HOME": self._home})

    def __enter__(self):
        path = f"{self._home}/MarionetteActivePort"
        self.wait_until("Firefox does not start", lambda: os.path.exists(path) and os.path.getsize(path), bool, DEADLINE_S)
        with open(path) as port, socket.create_connection(("127.0.0.1", int(port.read())), DEADLINE_S) as connection:
            self._stream = connection.makefile("rwb")
        self._message()
        self.call("NewSession")
        self.call("Navigate", url=self.url)
        return self

    def __exit__(self, *_):
        self._stream.close()
        os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        shutil.rmtree(self._home, ignore_errors=True)

    def _message(self):
        size = b""
        while (digit := self._stream.read(1)).isdigit():
            size += digit
        return json.loads(self._stream.read(int(size)))

    def call(self, method, **params):
        command = json.dumps([0, 1, f"WebDriver:{method}", params]).encode()
        self._stream.write(b"%d:%s" % (len(command), command))
        self._stream.flush()
        _, _, error, result = self._message()
        if error:
            raise BrowserError(f"{method}: {error}")
        return result

    def value(self, expression):
        return self.call("ExecuteScript", script=f"return {expression}\n", args=[])["value"]

    def reload(self):
        self.call("Refresh")

    def click(self, x, y, count=1):
        """With count=2, makes a whole double click."""
        actions = [{"type": "pointerMove", "x": round(x), "y": round(y)}, {"type": "pointerDown", "button": 0}, {"type": "pointerUp", "button": 0}]
        self.call("PerformActions", actions=[{"type": "pointer", "id": "mouse", "actions": actions + actions[1:] * (count - 1)}])
        self.call("ReleaseActions")  # Otherwise the next click could count as a part of a double click.
