"""Compares the public Bazel targets with the list in docs/reference/compatibility.md.

usage: visibility.py FILE…     the BUILD and .bzl files; prints each offence; exit status 1 if there is any
"""

import ast
import pathlib
import re
import sys

PAGE = pathlib.Path("docs/reference/compatibility.md")
PUBLIC = "//visibility:public"


def public_targets(path):
    """Yields the label of each public target. Describes a call that has no name, such as `package`."""
    package = path.parent.as_posix().removeprefix(".")
    for call in ast.walk(ast.parse(path.read_text())):
        if not isinstance(call, ast.Call):
            continue
        rule = ast.unparse(call.func)
        arguments = {keyword.arg: ast.unparse(keyword.value) for keyword in call.keywords}
        default = PUBLIC if rule.endswith("exports_files") else ""
        if PUBLIC not in arguments.get("visibility", arguments.get("default_visibility", default)):
            continue
        name = arguments.get("name", "").strip("'") + ("_proto" if rule == "cc_proto_library" else "")
        yield f"//{package}:{name}".removesuffix(f":{path.parent.name}") if name else f"{rule} in {path}"


def main(files):
    found = {target for file in files for target in public_targets(pathlib.Path(file))}
    promised = set(re.findall(r"`(//[^`]+)`", PAGE.read_text()))
    for target in sorted(found - promised):
        print(f'{target} is public, but {PAGE} does not list it; use visibility = ["//:__subpackages__"]')
    for target in sorted(promised - found):
        print(f"{PAGE} lists {target}, which is not public")
    return int(found != promised)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
