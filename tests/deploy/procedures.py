"""Runs the shell commands of a page in docs/ on test hosts."""

import glob
import os
import pathlib
import re

# The example addresses in the pages.
ADDRESSES = {"A": "10.0.0.1", "B": "10.0.0.2", "C": "10.0.0.3", "W": "10.0.0.3", "the new A": "10.0.0.4"}


def blocks_of(pages, section):
    """Returns the sh blocks between a heading and the next one. pages: such as "pair/*", for docs/pair/*.md."""
    paths = glob.glob(os.path.join(os.environ["LAMPPOST_TOP"], "docs", pages + ".md"))
    (text,) = [found for path in paths for found in
               re.findall(rf"(?ms)^##+ {re.escape(section)}\n(.*?)(?=^##|\Z)", pathlib.Path(path).read_text("utf-8"))]
    blocks = re.findall(r"(?ms)^```sh\n(.*?)^```", text)
    assert blocks, section
    return blocks


def with_addresses(cluster, text, nodes):
    """Replaces the example addresses with those of the nodes' hosts."""
    addresses = {ADDRESSES[node]: cluster.host(node).address for node in nodes}
    return re.sub(r"\b10\.0\.0\.\d+", lambda example: addresses[example.group()], text)


def invitations_in(output):
    """Returns the command and the secret that `lamppost setup` has printed for each other host, by its id."""
    found = re.findall(r"(?m) (\w)\), run:\n  (.+)\nIt asks for this secret:\n  (.+)$", output)
    return {node: (command, secret) for node, command, secret in found}


def perform(cluster, block, nodes="ABC", witness=""):
    """Runs the lines below each comment such as "# on A", "# on A, B and W" or "# on each host" there.

    Returns their output. `cluster.host(node)` is the host of each of the nodes. `witness` names a further host, which
    "each host" does not include. If an earlier `lamppost setup` of the block has printed a command, that command gets
    its secret typed in, and a question gets the answer yes. "the new A" is a further host, too. A variable that the
    lines have not set is an error, because the reader's shell lacks it, too.
    """
    named = [*nodes, *witness, *(["the new A"] if "# on the new A" in block else [])]
    parts = re.split(r"(?m)^# on (.+)\n", with_addresses(cluster, block, named))
    assert parts[0] == "", parts[0]
    output = ""
    for place, lines in zip(parts[1::2], parts[2::2]):
        for node in nodes if place == "each host" else re.split(", | and ", place):
            script = f"set -eu\n{lines}"
            if re.search(r"(?m)^lamppost (restore|setup .*--(replace|restore))", lines):
                output += cluster.host(node).converse(script, "Type yes to continue: ", "yes")
                continue
            if forced := re.search(r"(?m)^lamppost hand-over --force (\w+)$", lines):
                output += cluster.host(node).converse(script, "surviving node to continue: ", forced[1])
                continue
            if "--join" not in lines:
                output += cluster.host(node).run(script)
                continue
            command, secret = invitations_in(output)[node[-1]]
            assert command in lines.splitlines(), (command, lines)
            shown = cluster.host(node).converse(script, "(it stays hidden): ", secret)
            assert secret not in shown, shown
            output += shown
    return output
