"""Prints compiler flags that suit every file of a compilation database, one in each line.

usage: all_flags.py <compile_commands.json
"""

import itertools
import json
import sys

WITH_SEPARATE_VALUE = ("-iquote", "-isystem")

flags: dict[str, None] = {}
for command in json.load(sys.stdin):
    for previous, argument in itertools.pairwise(command["arguments"]):
        if previous in WITH_SEPARATE_VALUE:
            flags[previous + argument] = None
        elif argument.startswith(("-std=", "-I", "-D", "-W")):
            flags[argument] = None
print(*flags, sep="\n")
