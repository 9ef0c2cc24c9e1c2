"""Uses the page of the console as a reader does, and starts real clusters for it."""

import base64
import contextlib
import json
import os
import re
import subprocess

from tests.support.nodes import PROGRAMS, FunctionServer, cluster, reserve_port, temporary_folder

SCREENS = [(1280, 720), (1440, 900), (1920, 1080), (390, 844)]

# Returns a point at which a click reaches the element, or null.
SPOT = """(selector => {
  const element = document.querySelector(selector);
  if (!element || element.disabled || element.matches('[aria-busy], [aria-busy] button:not([type])')) return null;
  element.scrollIntoView({block: 'center'});
  const box = element.getBoundingClientRect(), line = element.querySelector('line');
  const spots = [0.5, 0.4, 0.6, 0.3, 0.7, 0.45, 0.55].map(share => line ?
    line.getPointAtLength(line.getTotalLength() * share).matrixTransform(line.getScreenCTM()) :
    {x: box.left + box.width * share, y: box.top + box.height / 2});
  return spots.map(({x, y}) => [x, y]).find(spot => element.contains(document.elementFromPoint(...spot))) ?? null;
})"""

# Returns the texts that overlap each other or a symbol, and the parts that are cut off at the side.
FLAWS = """(() => {
  const flaws = [];
  for (const svg of document.querySelectorAll('svg:not(#flight)')) {
    const frame = svg.getBoundingClientRect();
    const parts = [...svg.querySelectorAll('text:not(.bang, .open), .event :is(.solid, .hollow, .diamond)')]
      .map(part => [part.getBoundingClientRect(), part.textContent]);
    parts.forEach(([a, text], i) => {
      if (a.left < frame.left - 1 || a.right > frame.right + 1 || a.top < frame.top - 1 || a.bottom > frame.bottom + 1) flaws.push(`cut off: ${text}`);
      for (const [b, other] of parts.slice(i + 1)) {
        const across = Math.min(a.right, b.right) - Math.max(a.left, b.left), down = Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top);
        if (across > 2 && down > 2) flaws.push(`${text} overlaps ${other}`);
      }
    });
  }
  for (const part of document.querySelectorAll('html, nav, #view, .card, #state, #drawings, #messages, .scroll, td, th, button')) {
    if (part.scrollWidth > part.clientWidth + 1) flaws.push(`too wide: ${part.id || part.textContent.slice(0, 30)}`);
  }
  return flaws;
})()"""

# Whether the diagram is hidden, or has been drawn for its present width.
IS_DRAWN = """(room => room.clientWidth === 0 || Math.abs(room.clientWidth - room.querySelector('svg')?.clientWidth) < 5)(
  document.getElementById('drawings'))"""


class Reader:
    """Finds elements by CSS selectors, and waits until they exist."""

    def __init__(self, page):
        self.page = page

    def until(self, expression, is_good=bool):
        return self.page.wait_until(
            f"waited in vain for {expression[-120:]}", lambda: self.page.value(expression), is_good, 40
        )

    def sees(self, selector, pattern=""):
        """Waits until the element's text matches, and returns the text."""
        return self.until(
            f"document.querySelector({json.dumps(selector)})?.textContent ?? null // {pattern!r}",
            lambda text: text is not None and re.search(pattern, text),
        )

    def click(self, selector):
        """Clicks with the mouse. Tries again if the element moves away at that moment, and suppresses the stray click.

        Returns the position of the click.
        """
        quoted = json.dumps(selector)
        for _ in range(10):
            spot = self.until(f"{SPOT}({quoted})")
            self.page.value(f"""window.isHit = false, addEventListener('click', event => {{
              window.isHit = Boolean(event.target.closest({quoted}));
              window.clickedId = event.target.closest('[id]')?.id;
              if (!window.isHit) event.stopPropagation(), event.preventDefault();
            }}, {{capture: true, once: true}})""")
            self.page.click(*spot)
            if self.page.value("window.isHit"):
                return spot
        raise AssertionError(f"cannot click {selector}")

    def double_click(self, selector):
        self.page.click(*self.click(selector), count=2)

    def enter(self, selector, text):
        self.sees(selector)
        self.page.value(f"""(field => {{
          field.value = {json.dumps(text)};
          for (const kind of ['input', 'change']) field.dispatchEvent(new Event(kind));
        }})(document.querySelector({json.dumps(selector)}))""")

    def hold_requests(self, *patterns):
        """Blocks the page's requests whose address matches a pattern, such as "*/Scan", until release_requests."""
        self.page.call("Fetch.enable", patterns=[{"urlPattern": pattern} for pattern in patterns])

    def release_requests(self):
        self.page.call("Fetch.disable")

    def write(self, key, button="#write-now", field="", **values):
        self.enter("#new-key", key)
        self.enter("#new-field", field)
        for node, text in values.items():
            self.enter(f"#value-{node}", text)
        self.click(button)

    def perform(self, verb, *words):
        """Does by hand what a command of a lesson does."""
        if verb == "map" and words[0] == "put":
            node, key, field, text = words[1:]
            return self.write(key, field=field, **{node: text})
        node, key, text = (*words, "", "", "")[:3]
        if verb == "put":
            return self.write(key, **{node: text})
        for selector in {
            "get": [f"#cell-{node}-{key}"],
            "del": [f"#name-{key}", f"#delete-on-{node}"],
            "resolve": [f"[id^=keep-{text}-{key}-]"],
            "pause": [f"#node-{node}", "#pause"],
            "resume": [f"#node-{node}", "#pause"],
            "delay": [f"#node-{node}", "#hold"],
            "cut": [f"#link-{node}-{key}", "#cut"],
            "mend": ["#heal-all"],
            "session": ["#session"],
        }[verb]:
            self.click(selector)

    def use_maps_and_sets(self):
        """Uses every control for fields and members. Needs the nodes A, B and C, and a running time."""
        self.perform("pause", "A")
        self.sees("#node-A", "paused")
        for field, button, a, b in [("n", "#add-now", "2", "-7"), ("my tea", "#write-now", "red", "blue")]:
            self.write("cart", button, field, A=a, B=b)
            self.sees("#row-cart", f"{field}={a}.*{field}={b}")
        self.write("tags", "#add-member", A="x", B="y")
        self.sees("#row-tags", "{x}.*{y}")
        self.perform("mend")
        conflict = self.sees("#conflicts", "won over")
        winner, loser = re.search(r"cart, field my tea: (\w+) .* won over (\w+)", conflict).groups()
        self.sees("#row-cart", f"({{my tea={winner}, n=-5}}.*){{3}}")
        self.sees("#conflicts", f"Keep {winner} Restore {loser}")
        self.click("#name-cart")
        self.sees("#explanation", f"field my tea: {winner} .* won over {loser}")
        for line in (f"my tea: [AB] wrote {winner}", "n: A incremented it by 2 ", "n: B incremented it by -7 "):
            self.sees("#explanation", line)
        self.sees("#explanation", "to merge concurrent versions")
        self.look("map")
        self.perform("resolve", "A", "cart", "loser")
        self.sees("#row-cart", f"({{my tea={loser}, n=-5}}.*){{3}}")
        self.enter("#old-field", "my tea")
        self.click("#delete-field")
        self.sees("#cell-C-cart", "{n=-5}")

        self.sees("#cell-A-tags", "{x, y}")
        self.click("#name-tags")
        self.sees("#explanation", "has the set .*x: A added it.*y: B added it")
        self.enter("#old-field", "y")
        self.click("#delete-field")
        self.sees("#cell-B-tags", "{x}")
        self.write("tags", field="n", A="1")
        self.sees("#message", "WRONG_TYPE|holds a set")

    def resize(self, width, height):
        self.page.call(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=width < height
        )

    def look(self, name):
        """Checks the layout on each screen, and leaves pictures among the test's outputs."""
        for width, height in SCREENS:
            self.resize(width, height)
            self.until(IS_DRAWN)
            if folder := os.environ.get("TEST_UNDECLARED_OUTPUTS_DIR"):
                self.page.value(
                    "for (const part of document.querySelectorAll('html, #state, #view')) part.scrollTo(0, 0)"
                )
                for scheme in ("dark", "light"):
                    self._save_picture(f"{folder}/{name}-{width}-{scheme}.png", scheme, is_whole=width < height)
            self.until(f"{FLAWS} // {name} at {width}", lambda flaws: not flaws)
        self.resize(*SCREENS[0])

    def _save_picture(self, path, scheme, is_whole):
        self.page.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
        with open(path, "wb") as file:
            file.write(
                base64.b64decode(self.page.call("Page.captureScreenshot", captureBeyondViewport=is_whole)["data"])
            )

    def check_log(self):
        """Checks that no script has failed or was blocked, and that no request went to another host."""
        for event in self.page.take_events():
            method, params = event["method"], event["params"]
            assert method != "Runtime.exceptionThrown", params
            assert method != "Log.entryAdded" or params["entry"]["source"] == "network", params
            if method == "Network.requestWillBeSent":
                assert params["request"]["url"].startswith(
                    (self.page.url.split("#")[0].rsplit("/", 1)[0], "data:", "blob:")
                ), params


class Cluster(contextlib.ExitStack):
    """Nodes and a function server, as a context manager. `command` starts the command line client for them."""

    def __init__(self, ids, clock="logical", flags=("--enable-faults",), server_flags=()):
        super().__init__()
        with contextlib.ExitStack() as stack:
            self.work = str(stack.enter_context(temporary_folder()))
            self.server = server = stack.enter_context(FunctionServer("--enable-faults", *server_flags)).start()
            self.nodes = {node.id: node for node in stack.enter_context(cluster(ids, "--clock", clock, *flags))}
            addresses = ",".join(node.address for node in self.nodes.values())
            self.command = ["env", f"LAMPPOST_SERVER={server.address}", f"LAMPPOST_NODE={addresses}", PROGRAMS.cli]
            self.run("put", "ready", "yes", "--replicas", len(ids))
            self.push(stack.pop_all())

    def start(self, *words, **options):
        """Starts the command line client."""
        process = self.enter_context(subprocess.Popen([*self.command, *map(str, words)], text=True, **options))
        self.callback(process.kill)
        return process

    def run(self, *words):
        subprocess.run([*self.command, "--timeout", "60s", *map(str, words)], check=True, stdout=subprocess.DEVNULL)

    def start_console(self, *flags, **options):
        """Returns the process and the address of its page."""
        metrics = ",".join(f"{node.id}=127.0.0.1:{node.metrics_port}" for node in self.nodes.values())
        process = self.start("console", "--listen", f"127.0.0.1:{reserve_port()}", "--metrics", metrics, *flags,
                             stdout=subprocess.PIPE, **options)
        return process, process.stdout.readline().split()[1]
