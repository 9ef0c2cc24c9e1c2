"""Checks what clients in other languages need from the protos, beyond buf's own rules.

usage: buf build --exclude-imports -o -#format=json | proto_rules.py
"""

import json
import pathlib
import re
import sys

# Generated documentation and editors show one comment at a time, so a comment may not take its meaning from another.
# The name of a message or of a call is in UpperCamel, and that of a field has an underscore or backticks.
REFERENCE = re.compile(r"\b(?:[Aa]s (?:in|for)\b|[Aa]s [A-Z]\w+ does|[Ll]ike [A-Z][a-z]|As (?:\w+_|`))")
WORD_LIST = re.compile(r'"[a-z_ ]+"(?:,|;? or) "[a-z_ ]+"|^[A-Z]+_[A-Z_]+(?:,|:| or) ')
MESSAGES, FIELDS = 4, 2  # The numbers of FileDescriptorProto.message_type and DescriptorProto.field.


def wrong_options(file):
    path, package, options = pathlib.PurePosixPath(file["name"]), file["package"], file.get("options", {})
    if "internal" in path.parts:  # No client generates code for the messages between nodes.
        return
    wanted = {"javaMultipleFiles": True, "javaOuterClassname": path.stem.title().replace("_", "") + "Proto"}
    if package.startswith("lamppost."):
        wanted["goPackage"] = f"{path.parent};{''.join(package.split('.')[1:])}"
        wanted["javaPackage"] = package
    else:
        # The file is a part of a published interface. Its classes must not hide those of the complete library.
        wanted["javaPackage"] = f"lamppost.thirdparty.{package}"
        if "goPackage" not in options:
            yield "set the option go_package to the import path of the published Go package"
    for name, value in wanted.items():
        if options.get(name) != value:
            yield f"set the option {re.sub('[A-Z]', lambda m: '_' + m[0].lower(), name)} to {json.dumps(value)}"


def is_string_field(file, path):
    return (len(path) == 4 and path[::2] == [MESSAGES, FIELDS]
            and file["messageType"][path[1]]["field"][path[3]]["type"] == "TYPE_STRING")


def problems_of(file):
    for problem in wrong_options(file):
        yield f"proto/{file['name']}: {problem}"
    for location in file["sourceCodeInfo"]["location"]:
        comment = " ".join(location.get("leadingComments", "").split())
        place = f"proto/{file['name']}:{location['span'][0] + 1}"
        if reference := REFERENCE.search(comment):
            yield f'{place}: the comment refers to another one with "{reference[0]}"; let it stand by itself'
        if is_string_field(file, location.get("path", [])) and WORD_LIST.search(comment):
            yield f"{place}: the comment lists the words of a string field; use an enum"


if __name__ == "__main__":
    sys.exit("\n".join(problem for file in json.load(sys.stdin)["file"] for problem in problems_of(file)) or None)
