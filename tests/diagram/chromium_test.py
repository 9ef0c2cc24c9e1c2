"""Tests drawings in a headless Chromium without a network, with mouse and keyboard.

usage: chromium_test.py FILE.html|FILE.svg…
"""

import os
import sys
import xml.etree.ElementTree

sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))
from browser import Browser, BrowserError, Page, find_chromium  # noqa: E402

EVENTS_CLICKED_MAX = 40
ACTIVE = "(document.querySelector('.drawing:not([hidden])') || document)"

RECTS = """(selector => [...%s.querySelectorAll(selector)].map(e => {
  const r = e.getBoundingClientRect();
  return [r.left, r.top, r.right, r.bottom, e.textContent];
}))""" % ACTIVE

# Scrolls an event into view. Returns the centre of its mark, and whether the mark is visible there.
SPOT = """(id => {
  const event = %s.querySelector(`[data-event="${id}"]`);
  const hit = event.querySelector('.hit');
  hit.scrollIntoView({block: 'center', inline: 'center'});
  const r = hit.getBoundingClientRect();
  const x = (r.left + r.right) / 2, y = (r.top + r.bottom) / 2;
  const seen = document.elementFromPoint(x, y);
  return {x, y, isSeen: seen !== null && seen.closest('[data-event]') === event};
})""" % ACTIVE

# The same for a point on the line of a message.
ARROW_SPOT = """(id => {
  const arrow = %s.querySelector(`[data-arrow="${id}"]`);
  const line = arrow.querySelector('.reach');
  line.scrollIntoView({block: 'center', inline: 'center'});
  const p = line.getPointAtLength(line.getTotalLength() * 0.4).matrixTransform(line.getScreenCTM());
  const seen = document.elementFromPoint(p.x, p.y);
  return {x: p.x, y: p.y, isSeen: seen !== null && seen.closest('[data-arrow]') === arrow};
})""" % ACTIVE

RELATED = """(relation => [...%s.querySelectorAll(`[data-event][data-relation="${relation}"]`)]
  .map(e => Number(e.dataset.event)).sort((a, b) => a - b))""" % ACTIVE

VISIBLE = """[...%s.querySelectorAll('[data-event]')].filter(e => getComputedStyle(e).visibility === 'visible')
  .map(e => Number(e.dataset.event))""" % ACTIVE

FOCUSED = "(id => id === undefined ? null : Number(id))(document.activeElement.dataset.event)"


class Trace:
    """The happened-before relation of the page's events, computed only from the lanes and the messages."""

    def __init__(self, data):
        assert data["complete"], "the page does not contain all events, so their relation cannot be computed"
        self.events = {event["id"]: event for event in data["events"]}
        self.arrows = data["arrows"]
        by_place = {(e["lane"], e["place"]): e["id"] for e in self.events.values()}
        next_of = {id: [] for id in self.events}
        for (lane, place), id in by_place.items():
            if (lane, place + 1) in by_place:
                next_of[id].append(by_place[lane, place + 1])
        for arrow in self.arrows:
            if arrow["from"] is not None and arrow["to"] is not None:
                next_of[arrow["from"]].append(arrow["to"])
        self._after = {id: self._reachable(id, next_of) for id in self.events}

    @staticmethod
    def _reachable(start, next_of):
        found, todo = set(), [start]
        while todo:
            for id in next_of[todo.pop()]:
                if id not in found:
                    found.add(id)
                    todo.append(id)
        return found

    def related(self, self_id, drawn):
        """Returns the drawn events for each relation to an event."""
        future = self._after[self_id] & drawn
        past = {id for id in drawn if self_id in self._after[id]}
        return {"self": {self_id} & drawn, "past": past, "future": future,
                "concurrent": drawn - future - past - {self_id}}

    def about(self, matches, drawn):
        """Returns the drawn events that a key filter must show."""
        kept = {e["id"] for e in self.events.values() if any(map(matches, e["keys"]))}
        ends = set()
        for arrow in self.arrows:
            if arrow["from"] in kept or arrow["to"] in kept:
                ends |= {arrow["from"], arrow["to"]}
        of_process = {e["id"] for e in self.events.values() if e["kind"] in ("start", "stop", "crash", "gap")}
        return (kept | ends | of_process) & drawn


def overlapping(rects):
    """Returns the texts of two rectangles that overlap by more than a pixel, or None."""
    for i, a in enumerate(rects):
        for b in rects[i + 1:]:
            if min(a[2], b[2]) - max(a[0], b[0]) > 1 and min(a[3], b[3]) - max(a[1], b[1]) > 1:
                return a[4], b[4]
    return None


def check_quiet(page):
    """Checks that the page made no network requests and had no errors."""
    for event in page.take_events():
        method, params = event["method"], event["params"]
        if method == "Network.requestWillBeSent":
            assert params["request"]["url"] == page.url, f"the page requested {params['request']['url']}"
        assert method != "Runtime.exceptionThrown", f"the page threw an exception: {params}"
        assert method != "Log.entryAdded", f"the browser logged an error: {params['entry']}"
        assert method != "Runtime.consoleAPICalled", f"the page wrote to the console: {params}"


def check_drawing(page):
    width, height = page.value(
        f"(r => [r.width, r.height])({ACTIVE}.querySelector('svg, :root').getBoundingClientRect())")
    assert width > 100 and height > 50, f"the drawing is only {width} by {height}"
    heads = page.value(RECTS + "('.lane-name')")
    assert heads, "the lanes have no names"
    texts = page.value(RECTS + "('.counter, .label, .event .solid, .event .hollow, .event .diamond')")
    for kind, rects in (("lane names", heads), ("labels or symbols", texts)):
        assert overlapping(rects) is None, f"two {kind} overlap: {overlapping(rects)}"


def drawn_in(page):
    return set(page.value(f"[...{ACTIVE}.querySelectorAll('[data-event]')].map(e => Number(e.dataset.event))"))


def some_of(ids, count):
    ids = sorted(ids)
    step = max(1, -(-len(ids) // count))
    return ids[::step]


def check_choosing(page, trace, count=EVENTS_CLICKED_MAX):
    drawn = drawn_in(page)
    for id in some_of(drawn, count):
        spot = page.value(f"{SPOT}({id})")
        assert spot["isSeen"], f"event {id} is covered by another element"
        page.click(spot["x"], spot["y"])
        page.wait_until(f"a click does not select event {id}", lambda: page.value(RELATED + "('self')"),
                        lambda got: got == [id])
        expected = trace.related(id, drawn)
        for relation, wanted in expected.items():
            got = set(page.value(f"{RELATED}('{relation}')"))
            assert got == wanted, (f"event {id}: {relation} lacks {sorted(wanted - got)} and wrongly has "
                                   f"{sorted(got - wanted)}")
        for relation in ("past", "future", "concurrent"):
            shown = page.value(f"document.getElementById('count-{relation}').textContent")
            number = str(len(expected[relation]))
            assert shown == number, f"event {id}: the panel counts {shown} {relation} events, not {number}"
    page.press("Escape")
    marked = "document.querySelectorAll('[data-relation], [data-path]').length"
    page.wait_until("Escape does not clear the selection", lambda: page.value(marked), lambda got: got == 0)


def check_pointing(page, trace):
    panel = lambda: page.value("document.getElementById('panel').innerText")  # noqa: E731
    for id in some_of(drawn_in(page), 8):
        page.mouse("mouseMoved", 2, 2)
        spot = page.value(f"{SPOT}({id})")
        page.mouse("mouseMoved", spot["x"], spot["y"])
        for name, text in trace.events[id]["facts"]:
            # The panel collapses runs of spaces.
            page.wait_until(f"the panel does not show the {name} of event {id}", panel,
                            lambda got: " ".join(text.split()) in " ".join(got.split()))
    pointed = 0
    for arrow in trace.arrows:
        if not page.value(f"{ACTIVE}.querySelector('[data-arrow=\"{arrow['id']}\"]') !== null"):
            continue
        spot = page.value(f"{ARROW_SPOT}({arrow['id']})")
        if not spot["isSeen"]:
            continue  # Another message crosses it here and is on top.
        page.mouse("mouseMoved", spot["x"], spot["y"])
        page.wait_until(f"the panel does not show message {arrow['id']}", panel,
                        lambda got: arrow["text"] in got)
        pointed += 1
    assert pointed > 0 or not trace.arrows, "every message is covered by another element"


def check_filter(page, trace):
    drawn = drawn_in(page)
    keys = sorted({key for event in trace.events.values() for key in event["keys"]})
    # The filter field takes a single line without spaces at its ends, and "*" is a wildcard.
    keys = [key for key in keys if key and key == key.strip() and "*" not in key]
    for key in keys[:5]:
        for text, matches in ((key, lambda other: other == key),
                              (key[:1] + "*", lambda other: other.startswith(key[:1]))):
            page.value("(f => { f.focus(); f.select(); })(document.getElementById('key'))")
            page.type(text)
            wanted = trace.about(matches, drawn)
            page.wait_until(f"the filter {text!r} does not show exactly the events {sorted(wanted)}",
                            lambda: set(page.value(VISIBLE)), lambda got: got == wanted)
    page.press("Escape")
    page.wait_until("Escape does not clear the filter", lambda: set(page.value(VISIBLE)),
                    lambda got: got == drawn)


def check_zoom(page):
    width = lambda: page.value(f"{ACTIVE}.querySelector('svg').getBoundingClientRect().width")  # noqa: E731
    page.value("document.activeElement.blur()")
    original = width()
    page.press("+")
    page.wait_until("the key + does not enlarge the drawing", width, lambda got: got > original * 1.1)
    page.press("0")
    page.wait_until("the key 0 does not restore the original size", width, lambda got: abs(got - original) < 1)
    page.press("-")
    page.wait_until("the key - does not shrink the drawing", width, lambda got: got < original * 0.9)
    page.press("0")
    page.mouse("mouseWheel", 300, 400, deltaX=0, deltaY=-100, modifiers=2)
    page.wait_until("Ctrl and the mouse wheel do not enlarge the drawing", width,
                    lambda got: got > original * 1.05)
    page.press("0")
    page.wait_until("the key 0 does not restore the original size", width, lambda got: abs(got - original) < 1)


def check_keys(page, trace):
    drawn = drawn_in(page)

    def move(id, key, wanted):
        page.value(f"{ACTIVE}.querySelector('[data-event=\"{id}\"]').focus()")
        page.press(key)
        page.wait_until(f"{key} does not lead from event {id} to event {wanted}", lambda: page.value(FOCUSED),
                        lambda got: got == wanted)

    by_lane = {}
    for id in sorted(drawn):
        by_lane.setdefault(trace.events[id]["lane"], []).append(id)
    for ids in by_lane.values():
        for above, below in list(zip(ids, ids[1:]))[:5]:
            move(above, "ArrowDown", below)
            move(below, "ArrowUp", above)
    ordered = sorted(drawn)
    if len(ordered) > 1:
        move(ordered[0], "Tab", ordered[1])
    received = set()
    for arrow in [a for a in trace.arrows if a["from"] in drawn and a["to"] in drawn][:8]:
        right = trace.events[arrow["to"]]["lane"] > trace.events[arrow["from"]]["lane"]
        move(arrow["to"], "ArrowLeft" if right else "ArrowRight", arrow["from"])
        if arrow["from"] not in received:  # If a message was duplicated, the key leads to the first copy.
            move(arrow["from"], "ArrowRight" if right else "ArrowLeft", arrow["to"])
        received.add(arrow["from"])
    page.press("Enter")
    page.wait_until("Enter does not select the event", lambda: page.value(RELATED + "('self')"),
                    lambda got: len(got) == 1)
    page.press("Escape")
    page.press("?")
    page.wait_until("the key ? does not open the help",
                    lambda: page.value("document.getElementById('help').hidden"), lambda got: got is False)
    page.press("?")


def check_quiet_box(page, trace):
    """Checks the checkbox that switches between the drawings with and without quiet messages."""
    if not page.value("document.getElementById('quiet') !== null"):
        return
    before = drawn_in(page)
    toggle = "(r => [r.left + r.width / 2, r.top + r.height / 2])(%s)" % (
        "document.getElementById('quiet').getBoundingClientRect()")
    page.click(*page.value(toggle))
    other = page.wait_until("the checkbox does not change the drawn events", lambda: drawn_in(page),
                            lambda got: got != before)
    assert before | other == set(trace.events), "the drawing with quiet messages lacks events"
    assert before < other or other < before, "each of the two drawings has events that the other one lacks"
    check_drawing(page)
    check_choosing(page, trace, 10)
    page.click(*page.value(toggle))
    page.wait_until("the checkbox does not restore the drawn events", lambda: drawn_in(page),
                    lambda got: got == before)


def check_closed(page):
    """Checks that the page's security policy forbids network requests. Call it last: it causes an error."""
    outcome = page.value("fetch('http://127.0.0.1:9/').then(() => 'answered', () => 'refused')")
    assert outcome == "refused", "the page can make network requests"
    errors = [e["params"]["entry"]["text"] for e in page.take_events() if e["method"] == "Log.entryAdded"]
    is_forbidden = any("Content Security Policy" in text for text in errors)
    assert is_forbidden, f"the request failed for another reason than the security policy: {errors}"


def check_html(page):
    trace = Trace(page.value("JSON.parse(document.getElementById('history').textContent)"))
    assert drawn_in(page), "no event is drawn"
    check_drawing(page)
    check_choosing(page, trace)
    check_pointing(page, trace)
    check_filter(page, trace)
    check_zoom(page)
    check_keys(page, trace)
    check_quiet_box(page, trace)
    check_quiet(page)
    check_closed(page)


def check_svg(page, path):
    root = xml.etree.ElementTree.parse(path).getroot()
    assert root.get("role") == "img" and root.get("aria-label"), "the drawing has no role or aria-label"
    check_drawing(page)
    check_quiet(page)


def check_file(browser, path):
    page = Page(browser, path)
    try:
        if path.endswith(".svg"):
            check_svg(page, path)
        else:
            check_html(page)
    finally:
        page.close()


def main(paths):
    program = find_chromium()
    if program is None:
        print("SKIPPED all drawings: Chromium was not found; install it or set $CHROMIUM to its path")
        return 0
    failed = 0
    with Browser(program) as browser:
        for path in paths:
            try:
                check_file(browser, path)
                print(f"ok      {path}")
            except (AssertionError, BrowserError) as why:
                failed += 1
                print(f"FAILED  {path}: {why}")
    return 1 if failed or not paths else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
