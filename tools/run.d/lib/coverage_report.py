"""Prints the report of ./run coverage.

usage: gcov --json-format --stdout NOTES... | coverage_report.py DIRECTORY FOLDER...

Covers the .cc files in the folders. Also writes each of them to DIRECTORY/FILE.txt, with the count of each line.
"""

import collections
import itertools
import json
import pathlib
import re
import sys

PARTS_MAX = 20


class Source:
    def __init__(self, path):
        self.path = path
        self.lines = path.read_text(encoding="utf-8").splitlines()
        self.counts = collections.Counter()  # By line number, only for lines with code.
        self.functions = []

    def add(self, file):
        self.functions += file["functions"]
        for line in file["lines"]:
            number = line["line_number"]
            # GCC assigns the cleanup after an exception to a closing brace.
            if self.lines[number - 1].strip(" });"):
                self.counts[number] += line["count"]

    def function_at(self, number):
        """Returns the first line and the name of the outermost function. A lambda is a part of its function."""
        around = [each for each in self.functions if each["start_line"] <= number <= each["end_line"]]
        if not around:
            return 0, ""
        function = min(around, key=lambda each: (each["start_line"], len(each["demangled_name"])))
        name = re.sub(r"lamppost::|\(anonymous namespace\)::|\[abi:\w+\]", "", function["demangled_name"])
        return function["start_line"], name.split("(")[0]

    def unreached_parts(self):
        """Yields the size and the place of each series of unreached lines within a function."""
        def unreached_function(number):
            return None if self.counts[number] else self.function_at(number)

        for function, numbers in itertools.groupby(sorted(self.counts), unreached_function):
            if function:
                numbers = list(numbers)
                yield len(numbers), f"{self.path}:{numbers[0]}-{numbers[-1]}  {function[1]}"

    def annotated(self):
        marks = {number: count or "#####" for number, count in self.counts.items()}
        return "".join(f"{marks.get(number, ''):>12} {number:5}  {text}\n" for number, text in enumerate(self.lines, 1))


def read_sources(documents, folders):
    sources = {}
    for document in documents:
        for file in json.loads(document)["files"]:
            path = pathlib.Path(file["file"])
            if path.suffix == ".cc" and any(pathlib.Path(folder) in path.parents for folder in folders):
                if path not in sources:
                    sources[path] = Source(path)
                sources[path].add(file)
    return [source for source in sources.values() if source.counts]


def print_row(name, sources):
    counts = [count for source in sources for count in source.counts.values()]
    reached = sum(count > 0 for count in counts)
    print(f"{len(counts):7} {reached:7} {100 * reached / len(counts):6.1f} %  {name}")


def main(directory, *folders):
    sources = read_sources(sys.stdin, folders)
    if not sources:
        sys.exit("gcov has reported no line of " + " ".join(folders))
    for source in sources:
        copy = pathlib.Path(directory, f"{source.path}.txt")
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_text(source.annotated(), encoding="utf-8")

    print("  lines reached    share  directory")
    for folder in sorted({source.path.parent for source in sources}):
        print_row(folder, [source for source in sources if source.path.parent == folder])
    print_row("all", sources)

    parts = [part for source in sources for part in source.unreached_parts()]
    if parts:
        print("\n  lines  the largest blocks that never ran")
    for size, place in sorted(parts, key=lambda part: (-part[0], part[1]))[:PARTS_MAX]:
        print(f"{size:7}  {place}")


if __name__ == "__main__":
    main(*sys.argv[1:])
