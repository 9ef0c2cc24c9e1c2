#!/usr/bin/env python3
"""Takes the screenshots of the documentation, and overwrites their files in docs/.

usage: screenshots.py [timeline|failover|overview|playground]…
Run it from the top of the repository, after ./run build and ./run playground. It needs Chromium, and the variables
LAMPPOST, LAMPPOST_KV and LAMPPOST_RPC with the paths of the programs in dist/.
"""

import base64
import contextlib
import os
import subprocess
import sys
import time

sys.path.insert(0, os.getcwd())
from tests.diagram.browser import Browser, Page, find_chromium  # noqa: E402
from tests.diagram.reader import IS_DRAWN, Cluster, Reader  # noqa: E402
from tests.support.nodes import PROGRAMS, Node, cluster, reserve_port, start  # noqa: E402
from tests.support.servers import RedisNode, make_primary  # noqa: E402


def save(reader, path, **options):
    reader.page.mouse("mouseMoved", 0, 0)
    reader.page.value("document.activeElement.blur(), document.getElementById('state').scrollTo(0, 0)")
    reader.until(IS_DRAWN)
    with open(path, "wb") as file:
        file.write(base64.b64decode(reader.page.call("Page.captureScreenshot", **options)["data"]))


def open_pair(stack, browser, *options):
    """Returns the primary A of a pair with a witness, and a reader of its console."""
    witness = stack.enter_context(Node("W", "--as-witness"))
    start(witness)
    nodes = stack.enter_context(
        cluster("AB", "--enable-faults", "--witness", f"http://{witness.address}", *options, kind=RedisNode))
    make_primary(nodes[0], nodes)
    console = stack.enter_context(subprocess.Popen(
        [PROGRAMS.cli, "--node", nodes[0].address, "console", "--listen", f"127.0.0.1:{reserve_port()}"],
        stdout=subprocess.PIPE, text=True))
    stack.callback(console.kill)
    reader = Reader(Page(browser, console.stdout.readline().split()[1]))
    reader.sees("#headline.good")
    return nodes[0], reader


def timeline(stack, browser):
    nodes = stack.enter_context(Cluster("ABC"))
    reader = Reader(Page(browser, nodes.start_console()[1]))
    reader.resize(1280, 860)
    reader.sees("#drawings svg")
    for other in "BC":
        nodes.run("fault", "delay", "A", other, "700ms")
    reader.sees("#picture", "700 ms.*700 ms")
    reader.write("color", A="red", B="blue")
    reader.sees("#conflicts", "won over")
    reader.enter("#new-key", "")
    reader.enter("#key", "color")
    time.sleep(5)  # The delayed messages arrive.
    reader.sees("#headline.good")
    save(reader, "docs/labs/timeline.png")


def failover(stack, browser):
    primary, reader = open_pair(stack, browser, "--failover-timeout", "5s", "--drain-timeout", "8s")
    reader.resize(1440, 2000)
    reader.sees("#drawings", "is the primary")
    primary.cli("scenario", "failover")
    reader.sees("#drawings", "sends DeleteResponse")
    while "Delete" in (text := reader.sees("#drawings")):  # Leaves out the clean-up of the scenario.
        reader.click("#step-back")
        reader.until("document.getElementById('drawings').textContent", text.__ne__)
    box = reader.page.value("document.querySelector('#drawings svg').getBoundingClientRect().toJSON()")
    save(reader, "docs/labs/failover.png", clip={name: box[name] for name in ("x", "y", "width", "height")} | {"scale": 1})


def overview(stack, browser):
    primary, reader = open_pair(stack, browser)
    reader.resize(1440, 860)
    reader.click("#view-Overview")
    for number in range(2500):
        if number == 1700:
            time.sleep(0.3)  # No write is in flight when the partition begins.
            primary.cli("fault", "cut", "A", "B")
        primary.post("lamppost.kv.v1.KvService/Put", key=f"user/{number}", value={"text": "x" * 200})
        time.sleep(0.018)
    reader.sees("#headline", "^Degraded")
    save(reader, "docs/reference/console.png")


def playground(_, browser):
    reader = Reader(Page(browser, "dist/playground/index.html"))
    reader.resize(1280, 820)
    reader.write("color", A="red", B="blue")
    reader.click("[data-link='A->B'] .deliver")
    reader.click("#node-A")
    reader.sees("#conflicts", "won over")
    reader.sees("#drawings", "conflict on color")
    save(reader, "docs/labs/playground.png")


if __name__ == "__main__":
    SHOTS = {shot.__name__: shot for shot in (timeline, failover, overview, playground)}
    for name in sys.argv[1:] or SHOTS:
        with contextlib.ExitStack() as stack:
            SHOTS[name](stack, stack.enter_context(Browser(find_chromium())))
