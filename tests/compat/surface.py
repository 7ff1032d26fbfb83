"""Lists the public surface of the importable srpnode by running it: one fact on each line.

To record a release, use a complete build, since `make released` omits the simulator:

    PYTHONPATH=RELEASE python -P tests/compat/surface.py tests/compat/released/COMMIT [WEB]

This writes COMMIT.txt with the facts that no other release in that folder has, and COMMIT.toml with
every configuration key. WEB is the release's web/ folder, with its declarations in dist/types.
The script must work with every release, so it imports nothing from the other tests.
It listens on 127.0.0.1, at the seven ports in SRPNODE_PORTS or else from 13531.
"""

import argparse
import asyncio
import contextlib
import dataclasses
import importlib.util
import inspect
import json
import os
import re
import runpy
import signal
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path
from unittest import mock

import toml
from prometheus_client.parser import text_string_to_metric_families

import srpnode

TIMEOUT_S = 240  # as in tests/support/base/waiting.py
COMMAND = [sys.executable, "-P", "-m", "srpnode"]
PORTS = [*map(int, os.environ.get("SRPNODE_PORTS", "").split())] or range(13531, 13538)
NODE_PORTS, PROBE_PORTS = PORTS[:2], PORTS[2:4]
GATEWAY_PORT, HTTP_PORT, METRICS_PORT = PORTS[4:]
PEERS = [f"127.0.0.1:{port}" for port in NODE_PORTS]
VIA = [f"--via={peer}" for peer in PEERS]
MEMBER = ["--cluster=a", "--subcluster=b", f"--timeout={TIMEOUT_S}", *VIA]
SMALL_RUN = ["duration_s=40", "peers.count=8", "peers.initial=8", "publish.start_s=20"]
# The keys of these objects are data.
MAPS = re.compile(
    r"\.(views|natTypes|clusters|readings)$|runs\[\]\.counters\.\w+$|blocks\.json \.data$"
)
WRITTEN_LATER = ("histories.json", "stamps.json")  # only a slow run sees them
NOT_SETTINGS = re.compile(r'\n(secret_file = ""|has_given_up_history = false)')
TYPES = ("Options", "Answer", "Reflector", "Events")
CONSTRUCTED = ("Answer", "Info", "KeyPair", "Reflector")  # programs get the others from functions
PEER_MODULES = ("crypto", "errors", "events", "find", "subcluster")
MODULES = (
    *PEER_MODULES,
    *(f"peer.{name}" for name in (*PEER_MODULES, "network", "options", "server")),
    *("peer", "web.gateway", "web.nodes", "web.service"),
)
LIBRARIES = {"transfer": None, "testing": ("private_node", "PrivateNode")}  # None: __all__
UNDOCUMENTED = re.compile(r"\.(aclose|add|leave_out|serve)\(")
SERVICE_ROUTES = ("", "peers", "srpnode.js", "yjs.js", "examples/receive/", "examples/host/")
HAS_SERVICE = importlib.util.find_spec("srpnode.service") is not None
HAS_JOIN = importlib.util.find_spec("srpnode.rooms") is not None
NOT_FOR_PROGRAMS = re.compile(r"\.(open|of|leave_to_parent|resume_listeners)\b")


def json_keys(path, value):
    if isinstance(value, dict) and not MAPS.search(path):
        for key, item in value.items():
            yield from json_keys(f"{path}.{key}", item)
    elif isinstance(value, list):
        yield f"{path}[]"
        for item in value:
            if isinstance(item, dict):
                yield from json_keys(f"{path}[]", item)
    else:
        yield path


def flags():
    def describe(parser):
        yield f"command {parser.prog}"
        for action in parser._actions:
            if isinstance(action.choices, dict):
                for command in action.choices.values():
                    yield from describe(command)
                continue
            for name in action.option_strings or [action.dest]:
                fact = f"flag {parser.prog} {name}{'' if action.nargs == 0 else '='}"
                yield fact
                if not action.required:
                    yield f"{fact} is optional"

    for command in ("ping", "sim"):  # 0.1.0 had a separate parser for sim
        stop = mock.patch.object(
            argparse.ArgumentParser, "parse_known_args", autospec=True, side_effect=SystemExit
        )
        words = mock.patch("sys.argv", ["srpnode", command])
        with stop as parse, words, contextlib.suppress(SystemExit):
            runpy.run_module("srpnode", run_name="__main__")
        yield from describe(parse.call_args.args[0])


def calls(name, function):
    """Each accepted form of call. A new required parameter makes a released form disappear."""
    signature = inspect.signature(function)
    prefix = f"python {'await ' * inspect.iscoroutinefunction(function)}{name}"
    parameters = signature.parameters.values()
    positional = [each.name for each in parameters if each.kind == each.POSITIONAL_OR_KEYWORD]
    for count in range(len(positional) + 1):
        with contextlib.suppress(TypeError):
            signature.bind(*range(count))
            yield f"{prefix}({', '.join(positional[:count])})"
    for each in parameters:
        if each.kind in (each.POSITIONAL_OR_KEYWORD, each.KEYWORD_ONLY) and each.name != "self":
            yield f"{prefix}({each.name}=)"


def members(name, value):
    if inspect.isfunction(value) or name in CONSTRUCTED:
        yield from calls(name, value)
    if name == "Options":
        yield from (f"python network({key}=)" for key in value.__annotations__)
    elif name.endswith("Error"):
        yield from (f"python {name} is a {base.__name__}" for base in value.__mro__[1:-2])
    elif inspect.isclass(value):
        for key, method in inspect.getmembers(value, inspect.isfunction):
            if not key.startswith("_") or key in ("__aenter__", "__aiter__"):
                yield from calls(f"{name}.{key}", method)


def python_names(is_recording):
    yield from (f"python srpnode.{name}" for name in srpnode.__all__ if hasattr(srpnode, name))
    for name in srpnode.__all__:
        yield from members(name, getattr(srpnode, name, None))
    for path in (f"srpnode.{name}" for name in MODULES):
        try:
            module = importlib.import_module(path)
        except ModuleNotFoundError:
            continue
        yield f"python import {path}"
        for name in (*srpnode.__all__, *TYPES):
            value = getattr(module, name, None)
            # A release promises what a module defines, not what it happens to import.
            if callable(value) and (not is_recording or value.__module__ == path):
                yield f"python {path}.{name}"
                yield from members(name, value)


def library_names():
    for path, names in LIBRARIES.items():
        module = importlib.import_module(f"srpnode.{path}")
        for name in names or module.__all__:
            yield f"python srpnode.{path}.{name}"
            forms = members(f"{path}.{name}", getattr(module, name))
            yield from (form for form in forms if not UNDOCUMENTED.search(form))


def join_names():
    """The names of join() are not in srpnode.__all__."""
    blocking = importlib.import_module("srpnode.sync")
    named = {name: getattr(srpnode, name) for name in dir(srpnode)}
    named |= {f"sync.{name}": getattr(blocking, name) for name in blocking.__all__}
    for name, value in named.items():
        if getattr(value, "__module__", "").startswith("srpnode.rooms"):
            yield f"python srpnode.{name}"
            yield from members(name, value)
            if inspect.isclass(value):
                fields = inspect.get_annotations(value)
                yield from (f"python {name}.{key}" for key in fields if not key.startswith("_"))
    with blocking.join(f"http://127.0.0.1:{HTTP_PORT}", "chat", blocking.create_secret()) as room:
        for each in room, room.client:
            names = (name for name in dir(each) if not name.startswith("_"))
            yield from (f"python sync.{type(each).__name__}.{name}" for name in names)


async def python_objects():
    async with asyncio.timeout(TIMEOUT_S), contextlib.AsyncExitStack() as stack:
        rooms = []
        for _ in range(2):
            net = await srpnode.network(cluster_id=b"c" * 32, peers=PEERS, timeout_s=TIMEOUT_S)
            await stack.enter_async_context(net)
            info = await net.ready(TIMEOUT_S)
            rooms.append(await net.subcluster(b"k" * 32))
        while net.peer_id not in rooms[0].peers:
            await asyncio.sleep(0.05)
        events = rooms[0].events("news")
        ids = await rooms[1].emit("news", "text")
        objects = [net, info, info.reflectors[0], rooms[0], rooms[0].peers[net.peer_id]]
        objects += [await anext(events), await net.fetch(ids[0], TIMEOUT_S)]
        inherited = {*dir(bytes), *dir(tuple)}
        return [
            *json_keys("python Network.counters()", net.counters()),
            *json_keys("python Network.peers()", net.peers()),
            *(
                f"python {type(each).__name__}.{name}"
                for each in objects
                for name in dir(each)
                if not name.startswith("_") and name not in inherited
            ),
        ]


def output(*words):
    done = subprocess.run(words, capture_output=True, text=True, timeout=2 * TIMEOUT_S)
    assert done.stdout, (words, done.stderr)
    return done.stdout


def commands():
    local = ["check", "info", "status", "peers", "top", "doctor", "reload"]
    local += ["block 127.9.0.1", "block 127.9.0.2", "blocks", "unblock 127.9.0.1"]
    local += [
        "token alice",
        "history",
        "history export backup",
        "history import backup",
        "history purge --application=chat",
    ] * HAS_SERVICE
    for words in (
        *([*words.split(), "-c", "srpnode.toml"] for words in local),
        ["ping", "-n1", PEERS[0]],
        ["nat", f"--timeout={TIMEOUT_S}", *VIA],
        ["publish", "news", "text", *MEMBER],
        ["trace", *MEMBER],
        ["sim", "draft", *(f"--set={setting}" for setting in SMALL_RUN)],
    ):
        yield from json_keys(f"json {words[0]} ", json.loads(output(*COMMAND, *words, "--json")))
    lines = output(*COMMAND, "listen", "news", "-n1", *MEMBER).splitlines()
    for line in (lines[0], lines[-1]):
        yield from json_keys("json listen ", json.loads(line))


def http():
    pages, client = {}, urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for route in ("/", "/healthz", "/readyz", "/metrics"):
        with contextlib.suppress(urllib.error.HTTPError):
            pages[route] = client.open(
                f"http://127.0.0.1:{METRICS_PORT}{route}", timeout=TIMEOUT_S
            ).read()
            yield f"route {route}"
    for route in SERVICE_ROUTES * HAS_SERVICE:
        body = client.open(f"http://127.0.0.1:{HTTP_PORT}/srp/{route}", timeout=TIMEOUT_S).read()
        yield f"route /srp/{route}"
        if route == "peers":
            yield from json_keys("json /srp/peers ", json.loads(body))
    for family in text_string_to_metric_families(pages["/metrics"].decode()):
        for sample in family.samples:
            labels = ",".join(
                name if name in ("identity", "version", "le") else f"{name}={value}"
                for name, value in sorted(sample.labels.items())
            )
            yield f"metric {family.type} {sample.name}{{{labels}}}"


def state_files():
    for path in (*Path("state").iterdir(), *Path().glob("web/*.pem")):
        if path.name in WRITTEN_LATER:
            continue
        yield f"state {path}"
        if path.suffix in (".json", ".peers"):
            yield from json_keys(f"state {path} ", json.loads(path.read_text()))


def import_first(*names):
    for name in names[:-1]:
        with contextlib.suppress(ModuleNotFoundError):
            return importlib.import_module(name)
    return importlib.import_module(names[-1])


def journal_ids():
    journal = import_first(
        "srpnode.process.journal",
        "srpnode.daemon.shared.journal",
        "srpnode.daemon.journal",
        "srpnode.journal",
    )
    kinds = (kind for kind in vars(journal).values() if isinstance(kind, journal.Kind))
    return [f"journal {kind.name} {kind.message_id}" for kind in kinds]


def full_configuration():
    peer = {"address": "127.0.0.2", "port": 3511, "peer_id": "ab" * 32}
    tables = (
        {"application": [{"name": "chat"}], "issuer": [{"name": "shop"}]} if HAS_SERVICE else {}
    )
    Path("all.toml").write_text(toml.dumps({"peer": [peer], **tables}))
    config = import_first("srpnode.config.load", "srpnode.config").load("all.toml").config
    return NOT_SETTINGS.sub("", toml.dumps(dataclasses.asdict(config)))


@contextlib.contextmanager
def running(command):
    log = Path(f"{command}.log")
    words = [*COMMAND, command, "-c", "srpnode.toml"]
    with log.open("w") as out, subprocess.Popen(words, stdout=out, stderr=out) as process:
        try:
            while not re.search(" ready: | serves HTTP ", log.read_text()):
                assert process.poll() is None, log.read_text()
                time.sleep(0.05)
            yield
        finally:
            process.send_signal(signal.SIGTERM)


def collect(web, is_recording):
    here = Path.cwd()
    config = {"state_dir": f"{here}/state", "control": {"socket": f"{here}/control.sock"}}
    config["metrics"] = {"listen": f"127.0.0.1:{METRICS_PORT}"}
    config["listen"] = [
        {"address": "127.0.0.1", "port": port, "probe_port": probe_port}
        for port, probe_port in zip(NODE_PORTS, PROBE_PORTS, strict=True)
    ]
    if web:
        paths = {"state_dir": f"{here}/web", "status_file": f"{here}/web.json"}
        config["web"] = {"port": GATEWAY_PORT, **paths}
    if HAS_SERVICE:
        config["http"] = {"listen": f"127.0.0.1:{HTTP_PORT}"}
        config |= {"application": [{"name": "chat", "history": "7d"}], "issuer": [{"name": "shop"}]}
    Path("srpnode.toml").write_text(toml.dumps(config))
    facts = {*flags(), *python_names(is_recording), *journal_ids()}
    with contextlib.ExitStack() as stack:
        for command in ["run", *["web"] * bool(web), *["http"] * HAS_SERVICE]:
            stack.enter_context(running(command))
        facts.update(library_names() if HAS_SERVICE else ())
        facts.update(asyncio.run(python_objects()), commands(), http())
        if HAS_JOIN:
            facts.update(fact for fact in join_names() if not NOT_FOR_PROGRAMS.search(fact))
        if web:
            entries = output(*COMMAND, "info", "--json", "-c", "srpnode.toml")
            script = Path(__file__).with_suffix(".mjs")
            node = os.environ.get("SRPNODE_NODE", "node")
            url = f"http://127.0.0.1:{HTTP_PORT}"
            facts.update(output(node, script, web, entries, url).splitlines())
    return {*facts, *state_files()}


def write_facts(file, facts):
    """Leaves out the facts that the other releases have recorded."""
    others = (path for path in file.parent.glob("*.txt") if path != file)
    known = {fact for path in others for fact in path.read_text().splitlines()}
    file.write_text("".join(f"{fact}\n" for fact in sorted(facts - known)))


def main(target, web=""):
    """With the target -, it prints the facts."""
    file, web = Path(target).resolve(), web and Path(web).resolve()
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        facts = collect(web, is_recording=target != "-")
        if target == "-":
            print(*sorted(facts), sep="\n")
        else:
            write_facts(file.with_suffix(".txt"), facts)
            file.with_suffix(".toml").write_text(full_configuration())


if __name__ == "__main__":
    main(*sys.argv[1:])
