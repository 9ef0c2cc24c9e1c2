"""Finds the present state of the stable interface, in the form that interface.py describes.

Options come from the help of the programs; JSON, exit codes and metrics from real servers; reasons and Python's names
from the sources. To put a new command or field on the list, make a tour below show it, and run ./run fixtures.
"""

import ast
import collections
import concurrent.futures
import contextlib
import json
import os
import pathlib
import re
import subprocess

from tests.support.nodes import (TIMEOUT_S, FunctionServer, Node, cluster, start, temporary_folder, wait_for,
                                 wait_until_converged)
from tests.support.servers import Redis, RedisNode, make_primary, wait_until_in_sync

REASONS = pathlib.Path("services/common/reasons.h")
PYTHON_PACKAGE = pathlib.Path("clients/python/lamppost")
JSON_TYPES = {dict: "object", list: "array", str: "string", bool: "boolean", int: "number", float: "number"}


class Observer:
    """Collects entries. An entry that shows several types has all of them."""

    def __init__(self, programs, folder):
        self.programs, self.folder = programs, folder
        self.kinds = collections.defaultdict(set)

    def add(self, name, kind="present"):
        self.kinds[name].add(kind)

    def add_json(self, name, value):
        if value is not None:
            self.add(name, JSON_TYPES[type(value)])
        for key, member in value.items() if isinstance(value, dict) else []:
            self.add_json(f"{name.removesuffix('.')}.{key}", member)
        for element in value if isinstance(value, list) else []:
            self.add_json(name + "[]", element)

    def add_help(self, command, text):
        self.add(f"command {command}")
        for names, value, rest in re.findall(r"(?m)^  (-[\w-]+(?:, -[\w-]+)*)(?: (\S+))?(.*(?:\n {4}.*)*)", text):
            choices = (value or "").split("|")
            kind = choices[0].lower() if choices[0] in ("DURATION", "SIZE") else "value" if value else "flag"
            for name in names.split(", "):
                self.add(f"option {command} {name}", kind)
                for choice in filter(str.islower, choices):
                    self.add(f"option {command} {name} {choice}")
            for variable in re.findall(r"\(\$(\w+)\)", rest):
                self.add(f"variable {command} {variable}", names.split(", ")[0])
        for variable in re.findall(r"(?<!\$)\bLAMPPOST_\w+", text):
            self.add(f"variable {variable}")

    def add_metrics(self, server, role):
        page = server.metrics_page()
        for name, kind in re.findall(r"(?m)^# TYPE (\S+) (\S+)$", page):
            self.add(f"metric {name}", kind)
            for labels in re.findall(rf"(?m)^{name}(?:_count)?(\{{.*\}})? ", page):
                self.add(f"metric {name} at {role}", "{" + ",".join(sorted(re.findall(r'(\w+)="', labels))) + "}")

    def execute(self, server, words, stdin=""):
        target = ["--server" if isinstance(server, FunctionServer) else "--node", server.address] if server else []
        patience = [] if "--timeout" in words else ["--timeout", f"{TIMEOUT_S}s"]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("LAMPPOST_")}
        return subprocess.run([self.programs.cli, *target, *patience, "-o", "json", *map(str, words)], input=stdin,
                              cwd=self.folder, env=environment, capture_output=True, text=True, check=False)

    def run(self, server, command, *words, stdin="", case=None):
        """Adds the JSON of a command. The command must succeed, unless `case` names an entry for its exit code."""
        result = self.execute(server, [*command.split(), *words], stdin)
        if case:
            self.add(f"exit-code {command}, {case}", str(result.returncode))
        else:
            assert result.returncode == 0, f"{result.args} exits with {result.returncode}: {result.stderr}"
        rest = result.stdout
        while rest := rest.lstrip():
            value, end = json.JSONDecoder().raw_decode(rest)
            self.add_json(f"json {command} .", value)
            rest = rest[end:]
        for line in re.findall(r"(?m)^\{.*", result.stderr):
            self.add_json("json on stderr .", json.loads(line))

    def add_child_variables(self, server, command, *words):
        for variable in re.findall(r"(?m)^LAMPPOST_\w+", self.execute(server, [command, *words]).stdout):
            self.add(f"variable from {command} {variable}")


def read_help(observer):
    def visit(*command):
        text = observer.programs.run("help", *command)
        observer.add_help(" ".join(["lamppost", *command]), text)
        for section in re.findall(r"(?m)^Commands.*:\n((?:  .*\n)+)", text):
            for name in re.findall(r"(?m)^  (\S+)", section):
                visit(*command, name)

    visit()
    for name, program in ("lamppost-kv", observer.programs.kv), ("lamppost-rpc", observer.programs.rpc):
        observer.add_help(name, subprocess.check_output([program, "--help"], text=True))


def python_definitions():
    """Returns the class or function for each name in __all__."""
    trees = {path.name: ast.parse(path.read_text()) for path in PYTHON_PACKAGE.glob("*.py")}
    [names] = [ast.literal_eval(node.value) for node in trees["__init__.py"].body
               if isinstance(node, ast.Assign) and node.targets[0].id == "__all__"]
    nodes = {node.name: node for tree in trees.values() for node in tree.body
             if isinstance(node, (ast.ClassDef, ast.FunctionDef))}

    def members_of(cls):
        """Adds the inherited members, and replaces `put = _blocking(Calls.put)` by the definition of that method."""
        members = []
        inherited = [each for base in cls.bases if ast.unparse(base) in nodes for each in members_of(nodes[base.id])]
        # The class's docstring stays in front.
        for member in [*cls.body[:1], *inherited, *cls.body[1:]]:
            if adapted := re.fullmatch(r"\w+ = _\w+\((\w+)\.(\w+)\)", ast.unparse(member)):
                members += [each for each in nodes[adapted[1]].body if getattr(each, "name", "") == adapted[2]]
            else:
                members.append(member)
        return members

    return [ast.ClassDef(name, body=members_of(node)) if isinstance(node, ast.ClassDef) else node
            for name, node in nodes.items() if name in names]


def read_sources(observer):
    def add_definition(name, node):
        observer.add(f"python {name}")
        if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)):
            # With an argument of a private type, only the library can call it.
            has_private_type = re.search(r": (_[A-Z]|Grant|Source|Waiter)", ast.unparse(node.args))
            for position, parameter in enumerate([] if has_private_type else node.args.args):
                if parameter.arg != "self" and parameter.arg[0] != "_":
                    observer.add(f"python {name}({parameter.arg})", f"position {position}")
            for parameter in node.args.kwonlyargs:
                observer.add(f"python {name}({parameter.arg})", "keyword")
            return
        for attribute in re.findall(r"\bself\.([a-z]\w*)", ast.unparse(node)):
            observer.add(f"python {name}.{attribute}")
        for member in node.body if isinstance(node, ast.ClassDef) else []:
            target = member.targets[0] if isinstance(member, ast.Assign) else getattr(member, "target", None)
            member_name = target.id if target else getattr(member, "name", "_")
            if not re.match("_(?!_)", member_name):
                add_definition(f"{name}.{member_name}", member)

    for reason in re.findall(r'= "([A-Z0-9_]+)";', REASONS.read_text()):
        observer.add(f"reason {reason}")
    for definition in python_definitions():
        add_definition(definition.name, definition)


def tour_keys(run, node):
    for words in ["text", "1"], ["bytes", "1", "--bytes"], ["expiring", "1", "--ttl", "1h"]:
        run(node, "put", *words)
    run(node, "incr", "dir/counter")
    run(node, "map put", "map", "a", "1", "b", "2")
    run(node, "map incr", "map", "a")
    run(node, "map del", "map", "b")
    run(node, "map get", "map")
    run(node, "set add", "set", "a", "b")
    run(node, "set del", "set", "b")
    run(node, "set get", "set")
    run(node, "expire", "text", "1h")
    run(node, "ttl", "text")
    run(node, "persist", "text")
    run(node, "write", stdin='{"key":"gone/1","value":"1"}\n{"key":"gone/2","delta":1}\n')
    run(node, "del", "gone/1")
    run(node, "del", "--prefix", "gone/", "--yes")
    keys = "text", "bytes", "expiring", "dir/counter", "map", "set"
    for key in keys:
        run(node, "get", key)
    for words in [], ["--count"], ["--keys-only"]:
        run(node, "scan", *words)
    run(node, "du")
    run(node, "watch", "--from-beginning", "--limit", len(keys))
    run(node, "get", "text", case="found")
    run(node, "get", "missing", case="missing key")
    run(node, "get", case="wrong usage")
    run(node, "incr", "map", case="wrong type")
    run(node, "put", "text", "2", "--if-absent", case="failed condition")


def add_dump(observer, node):
    observer.run(node, "dump", "dump")
    for line in (observer.folder / "dump").read_text().splitlines():
        observer.add_json("json in a dump .", json.loads(line))


def tour_files(observer, node):
    run = observer.run
    add_dump(observer, node)
    run(node, "load", "dump")
    run(node, "snapshot save", "snapshot")
    run(node, "snapshot rotate", observer.folder)
    run(None, "snapshot verify", "snapshot")
    run(None, "snapshot restore", "snapshot", "--data-dir", "restored", "--id", "R")
    run(None, "rescue", "--all", "restored", "rescued")


def tour_cluster(observer):
    run = observer.run
    with cluster("AB", "--enable-faults", programs=observer.programs) as (a, b):
        tour_keys(run, a)
        observer.add_child_variables(a, "watch", "--from-beginning", "--limit", 1, "--exec", "env")
        tour_files(observer, a)
        for command, *words in ["delay", "1ms"], ["drop", "1%"], ["duplicate", "1%"], ["reorder", "1%"], ["cut"]:
            run(a, f"fault {command}", "A", "B", *words, "--for", "1h")
        run(a, "fault pause", "B")
        run(a, "fault list")
        for node in a, b:
            run(node, "put", "text", node.id)
        run(a, "put", "pending", "1", "--replicas", 2, "--timeout", "1s", case="too few replicas")
        run(a, "fault clear")
        wait_until_converged([a, b])
        wait_for("the conflict", lambda: a.json("conflicts")["conflicts"])
        run(a, "conflicts")
        run(a, "explain", "text")
        run(a, "conflicts resolve", "text", "--keep", "winner")
        wait_until_converged([a, b])
        run(a, "health", "--wait", f"{TIMEOUT_S}s", case="safe")
        run(a, "status", case="safe")
        run(a, "status", "--all", case="safe")
        run(a, "member list")
        b.stop()
        run(a, "health", case="not safe")
        run(a, "put", "unstable", "1")
        run(a, "status", case="absent member")
        run(a, "status", "--all", case="absent member of all")
        observer.add_metrics(a, "a cluster")
        run(b, "health", "--timeout", "200ms", case="not served")
        run(a, "rescue", b.data)
        run(a, "member remove", "B", "--yes", "--force")
        with Node("C", "--peers", a.address, programs=observer.programs) as c:
            c.start()
            run(a, "member add", f"http://{c.address}", "--id", "C")


def tour_redis(observer, node):
    run = observer.run
    with Redis() as redis:
        start(redis)
        for command in "RPUSH list a", "ZADD zset 1 a", "XADD stream 1-1 a b", "XGROUP CREATE stream group 0":
            redis.call(*command.split())
        url = f"redis://127.0.0.1:{redis.redis_port}"
        run(node, "import", url, case="equal")
        for key in "list", "zset", "stream":
            run(node, "get", key)
        run(node, "scan")
        add_dump(observer, node)
        redis.call("FLUSHALL")
        run(node, "put", "@db1/%zz", "no key of Redis")
        run(node, "export", url, case="key left out")


def tour_lock(observer, node):
    cli = observer.programs.cli, "--node", node.address, "--timeout", f"{TIMEOUT_S}s"
    observer.add_child_variables(node, "lock", "free", "--", "env")
    observer.run(node, "lock", "lost", "--", "sh", "-c", '"$@" del lost >/dev/null', "sh", *cli, case="lost")
    with subprocess.Popen([*cli, "-o", "json", "lock", "held"], stdout=subprocess.PIPE) as holder:
        try:
            observer.add_json("json lock .", json.loads(holder.stdout.readline()))
            observer.run(node, "lock", "held", "--no-wait", "--", "true", case="held")
        finally:
            holder.terminate()


def tour_pair(observer):
    run, programs = observer.run, observer.programs
    with contextlib.ExitStack() as stack:
        witness = stack.enter_context(Node("W", "--as-witness", programs=programs))
        start(witness)
        options = "--witness", f"http://{witness.address}", "--backup-dir", observer.folder, "--failover-timeout", "30s"
        a, b = nodes = stack.enter_context(cluster("AB", *options, kind=RedisNode, programs=programs))
        make_primary(a, nodes)
        tour_redis(observer, a)
        tour_lock(observer, a)
        run(a, "snapshot rotate", observer.folder)
        run(a, "hand-over", "B")
        wait_until_in_sync(a, b)
        wait_until_converged(nodes)
        for node, role in (b, "a primary"), (a, "a replica"), (witness, "a witness"):
            run(node, "status", case=role)
            observer.add_metrics(node, role)
        run(a, "snapshot rotate", observer.folder, "--command", "false $1", case="failed command")
        run(a, "health", case="failed backup")


def tour_functions(observer):
    run = observer.run
    with FunctionServer("--enable-faults", programs=observer.programs) as server:
        start(server)
        run(server, "functions")
        run(server, "call", "add", '{"a":1,"b":2}', "--request-id", "sum")
        run(server, "call", "add", '{"a":1,"b":2}', "--request-id", "sum")
        run(server, "call", "sleep", '{"ms":0,"fail":"on purpose"}', case="failed function")
        run(server, "outcome", "sum")
        run(server, "call", "sleep", '{"ms":10000}', "--detach", "--request-id", "detached")
        wait_for("the progress of the call", lambda: '"progress"' in observer.execute(server, ["calls"]).stdout)
        run(server, "cancel", "detached")
        run(server, "calls")
        for command, *words in ["delay", "1ms"], ["fail-before"], ["lose-reply"], ["crash"], ["list"], ["clear"]:
            run(server, f"fault rpc {command}", *words)
        observer.add_metrics(server, "a function server")


def tour_secrets(observer):
    run = observer.run
    run(None, "secret new")
    (observer.folder / "secret").write_text(observer.programs.run("secret", "new"))
    for command in "witness", "token", "authority":
        run(None, f"secret {command}", "secret")
    run(None, "secret user", "access", "user", "read")
    run(None, "tls init", "tls", "user/ops=admin")


def observe(programs):
    def take(tour):
        with temporary_folder() as folder:
            observer = Observer(programs, folder)
            tour(observer)
            return observer.kinds

    kinds = collections.defaultdict(set)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        for found in pool.map(take, [read_help, read_sources, tour_cluster, tour_pair, tour_functions, tour_secrets]):
            for name, each in found.items():
                kinds[name] |= each
    return {name: " or ".join(sorted(each)) for name, each in kinds.items()}
