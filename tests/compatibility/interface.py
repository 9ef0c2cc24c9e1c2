"""The recorded list of the stable interface (docs/reference/compatibility.md), and its comparison with the present.

usage: python3 -m tests.compatibility.interface [PACKAGE]
Records the list with the programs of the package, or with those of tests/support/nodes.py. ./run fixtures calls it.

An interface is a dict from the name of an entry, such as "json put .key", to its type, such as "string".
"""

import pathlib
import re
import sys

from tests.compatibility.observe import observe
from tests.support.nodes import PROGRAMS, Programs, temporary_folder

LIST = pathlib.Path("tests/compatibility/interface.txt")
# A field of a status can appear for only a moment. So the list gets only the entries that this many observations share,
# and an entry counts as removed only if this many observations lack it.
OBSERVATIONS = 3


def breaks(recorded, present):
    """Describes each recorded entry that is missing or has another type."""
    return [f"{name}: was {kind}, is {present.get(name, 'missing')}"
            for name, kind in recorded.items() if present.get(name) != kind]


def lasting_breaks(recorded, observations):
    """Returns the breaks of the entries that no observation confirms. Takes no more observations than it needs."""
    for present in observations:
        recorded = {name: kind for name, kind in recorded.items() if present.get(name) != kind}
        if not recorded:
            break
    return breaks(recorded, present)


def is_binding(recorded_version, version):
    """Whether a version must keep a list. Only a new major version, or a candidate for it, is free to change it."""
    return recorded_version.split(".")[0] == version.split(".")[0] and not re.match(r"\d+\.0\.0-", recorded_version)


def read(path=LIST):
    """Returns the version and the interface."""
    head, *lines = path.read_text().splitlines()
    return head.split()[-1], dict(line.rsplit(": ", 1) for line in lines)


def record(version, observations, path=LIST):
    """Replaces the list. Raises ValueError if that would drop or change an entry of a release."""
    kept = {}
    if path.exists() and is_binding(read(path)[0], version):
        kept = read(path)[1]
        if broken := lasting_breaks(kept, observations):
            raise ValueError("\n".join([f"cannot record {path}: {version} breaks a promise of a release", *broken]))
    shared = set.intersection(*(set(each.items()) for each in observations))
    lines = [f"{name}: {kind}" for name, kind in sorted({**dict(shared), **kept}.items())]
    path.write_text("\n".join([f"# Do not edit. ./run fixtures has recorded this list for {version}", *lines, ""]))


def main(package=None):
    with temporary_folder() as folder:
        programs = Programs.unpack(package, folder / "package") if package else PROGRAMS
        try:
            record(programs.version, [observe(programs) for _ in range(OBSERVATIONS)])
        except ValueError as refusal:
            sys.exit(str(refusal))


if __name__ == "__main__":
    main(*sys.argv[1:])
