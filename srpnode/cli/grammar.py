"""The grammar of the command line: every command with its options."""

import argparse
import re
import shutil
import textwrap
from collections.abc import Callable
from pathlib import Path
from typing import Any, NoReturn

from srpnode import __version__, parse
from srpnode.config.schema import DEFAULT_FILE
from srpnode.sim import SHIPPED

Option = tuple[tuple[str, ...], dict[str, Any]]


def reader(read: Callable[[str], Any]) -> Callable[[str], Any]:
    """Adapts a parser of srpnode.parse, so that argparse shows its error message."""

    def read_argument(text: str) -> Any:
        try:
            return read(text)
        except parse.InputError as error:
            raise argparse.ArgumentTypeError(str(error)) from None

    return read_argument


def duration(high_s: int) -> Callable[[str], Any]:
    """Returns a reader of positive durations in seconds, such as 30 or 2h."""

    def read(text: str) -> float:
        value = parse.seconds(text)
        if not 0 < value <= high_s:
            raise parse.InputError(f"more than 0 and at most {high_s} seconds", text)
        return value if value % 1 else int(value)

    return reader(read)


def integer(low: int, high: int, kind: Callable[[str], int] = parse.count) -> Callable[[str], Any]:
    """Returns a reader of integers in that range. `kind` parses their unit."""

    def read(text: str) -> int:
        if not low <= kind(text) <= high:
            raise parse.InputError(f"{low} to {high}", text)
        return kind(text)

    return reader(read)


@reader
def age(text: str) -> float:
    """A duration whose unit is beyond doubt, because a slip would purge far too much."""
    if not re.search(r"[A-Za-z]\s*$", text) or re.search(r"[\d\s]m\s*$", text):
        raise parse.InputError('a time with a clear unit, like "30min", "90d" or "6mo"', text)
    return float(TOKEN_TIME(text))


@reader
def endpoint(text: str) -> tuple[str, int]:
    """(host, port) of HOST[:PORT]."""
    host, port = parse.endpoint(text)
    return host, port or parse.DEFAULT_PORTS[0]


@reader
def endpoints(text: str) -> list[parse.Via]:
    """The bootstrap nodes in a list of URLs and HOST[:PORT], or in `info` output."""
    if not (nodes := parse.via(text)):
        raise parse.InputError("HOST or HOST:PORT", text)
    return nodes


@reader
def listener(text: str) -> tuple[str, int]:
    """(address, port) of [ADDRESS:]PORT. The default is the loopback address."""
    address, port = parse.endpoint(text) if ":" in text else ("127.0.0.1", parse.port(text))
    if port is None:
        raise parse.InputError("PORT or ADDRESS:PORT", text)
    return address, port


seconds = duration(86_400)


def option(words: str, text: str, kind: Any = str, default: Any = None, **more: Any) -> Option:
    """An option or argument, written as in a manual: `-n --count N`, `--json` or `what WHAT`."""
    *names, last = words.split()
    if last.startswith("-"):
        return (*names, last), {"action": "store_true", "help": text}
    return tuple(names), {"metavar": last, "help": text, "type": kind, "default": default, **more}


COUNT = integer(1, 1_000_000)
PER_MINUTE = integer(0, 1_000_000, lambda text: parse.rate(text, 60))
TOKEN_TIME = duration(50 * 366 * 86_400)
BLOCK_TIME = duration(366 * 86_400)
DEFAULT = f"{DEFAULT_FILE}, or embedded defaults if that does not exist"
CONFIG = option("-c --config FILE", f"configuration file (default: {DEFAULT})")
JSON = option("--json", "print JSON")
NODE = (CONFIG, JSON)
MANY: dict[str, Any] = {"action": "append", "default": []}
SET = option("--set KEY=VALUE", "override a key of the configuration", dest="overrides", **MANY)
NODES: dict[str, Any] = {"kind": endpoints, "action": "extend", "default": []}
VIA = "bootstrap node: its URL, HOST (both default ports) or HOST:PORT; repeat it or use commas"
SUBCLUSTER = (
    "the room's secret: anyone who knows it can read and publish "
    "(default: $SRPNODE_SECRET, which `ps` does not show)"
)
TOKEN = option("--token @FILE", "file with an access token for the node (default: $SRPNODE_TOKEN)")
PUBLIC = option("--public", "anybody may read the room, so its secret may have under 16 characters")
MEMBER = (
    JSON,
    TOKEN,
    option("--via HOST", VIA, **NODES),
    option("--lan", "find members on the local network by mDNS; --via is then optional"),
    option("--cluster NAME", "cluster name, which identifies the application", required=True),
    option("--subcluster NAME", SUBCLUSTER),
    PUBLIC,
)
SOCKET_PEERS = option("--socket-peers", "the room has members that use the Socket runtime")
CLEAR_SIGNATURES = "with --socket-peers: use Socket's weak signatures, for older programs"
TICKET_HOST = (
    TOKEN,
    option("--via HOST", VIA, required=True, **NODES),
    option("--key-file FILE", "keep the same ticket across restarts; created if missing", Path),
)
RECEIVE_TIMEOUT = "how long to wait for the sender (default: 1m, or 10m after an interruption)"
CONNECT_TIMEOUT = "how long to wait for the other machine (default: 1m, or no limit with --listen)"
TICKET = option(
    "ticket TICKET",
    "the ticket, or @FILE with it (default: $SRPNODE_TICKET, which `ps` does not show)",
    nargs="?",
)
SEND_TIMEOUT = "how long to wait for a receiver (default: no limit, but 10m after a failed attempt)"
LISTEN = "accept TCP connections on PORT of 127.0.0.1, or on ADDRESS:PORT"
HISTORY_ACTION = "usage (the default), purge, export, import, or accept (give up a missing history)"
HISTORY_FILE = "the file to export to, or the export or backup to import; - is a pipe"
SHORT_ID = reader(parse.short_id)
PURGED_AGE = (
    option("--older-than TIME", "purge only events of this age, such as 90d", reader(age)),
    option("--include-values", "with --older-than, also purge the values of that age"),
)
ACTIONS: dict[str, Any] = {
    "choices": ("usage", "purge", "export", "import", "accept"),
    "default": "usage",
    "nargs": "?",
}
SCENARIO = f"a TOML file, or one of {', '.join(sorted(SHIPPED))}"
# action: (its words, the options that only some actions take)
ROOM_ACTIONS = {
    "send": ("NAME [DATA]", ("text", "bytes")),
    "read": ("NAME...", ("after", "latest", "count")),
    "follow": ("NAME...", ("after", "latest", "count", "value")),
    "members": ("", ()),
    "call": ("MEMBER NAME [DATA]", ("text", "bytes")),
    "get": ("NAME", ("default", "text", "bytes")),
    "set": ("NAME [DATA]", ("text", "bytes", "if-missing")),
    "delete": ("NAME", ()),
    "id": ("", ()),
}
ROOM_ACTION = (
    "send, read or follow events; list the members, or call one; get, set or delete a value; "
    "or id, which prints the ID for `purge --room`"
)
ROOM_WORDS = (
    ", ".join(f"`{action} {words}`" for action, (words, _) in ROOM_ACTIONS.items() if words)
    + ". DATA is JSON, or - for standard input, which is the default of send and set; "
    "send makes an event of each line. $SRPNODE_IDENTITY_SECRET gives the command a lasting ID"
)
ROOM_AFTER = "begin after a cursor, at start (the default of read) or now (the default of follow)"

# name: (help, options)
COMMANDS: dict[str, tuple[str, tuple[Option, ...]]] = {
    "run": (
        "run the node in the foreground",
        (
            CONFIG,
            SET,
            option("--web", "also run the browser gateway and the HTTP service"),
            option("--demo", "like --web, with history for the examples and files in .srpnode/"),
        ),
    ),
    "web": ("run the browser gateway in the foreground", (CONFIG,)),
    "http": ("run the HTTP service in the foreground", (CONFIG,)),
    "check": (
        "validate the configuration",
        (*NODE, SET, option("--print", "print the effective configuration")),
    ),
    "info": (
        "print the node's bootstrap entries for applications",
        (
            *NODE,
            option("--toml", "print peer tables for another node's configuration"),
            option("--linked", "add the entries of all linked servers; fail if one is missing"),
        ),
    ),
    "status": (
        "show whether the server is healthy, and what it serves",
        (*NODE, option("--all", "show the counters of each process instead")),
    ),
    "peers": (
        "list the node's peers and history clients, or explain why two peers do not meet",
        (
            *NODE,
            option("peer A", "explain this peer: its address, ADDRESS:PORT or peer ID", nargs="?"),
            option("other B", "also explain whether it meets this peer", nargs="?"),
            option("--busiest", "list the 20 heaviest users of the relay, and those of the cache"),
            option("--all", "with --json: include the history clients; with --busiest: list all"),
        ),
    ),
    "top": (
        "show live traffic of the running node; q quits",
        (*NODE, option("-n --frames N", "exit after N frames", COUNT)),
    ),
    "traffic": ("show the traffic of each day and month, with a forecast for this month", NODE),
    "archive": (
        "list the rooms that take most of the node's archive, with the ages of their events",
        (
            *NODE,
            option("-n --rooms N", "list N rooms, at most 1000 (default: 20)", COUNT, default=20),
        ),
    ),
    "doctor": (
        "diagnose the node and suggest remedies",
        (*NODE, option("--via HOST", "a node on another machine, to test reachability", **NODES)),
    ),
    "history": (
        "show, purge, export or import the stored history of rooms",
        (
            *NODE,
            option("action ACTION", HISTORY_ACTION, **ACTIONS),
            option("file FILE", HISTORY_FILE, Path, nargs="?"),
            option("--application NAME", "name or cluster ID; usage then lists its largest rooms"),
            option("--room ID", "purge or import only the room with this ID", SHORT_ID),
            *PURGED_AGE,
        ),
    ),
    "purge": (
        "delete the events of a room or an application, from the node and from history",
        (
            *NODE,
            option("--application NAME", "name, cluster ID, or its first 16 digits", required=True),
            option("--room ID", "only the room with this ID, or these first 16 digits", SHORT_ID),
            *PURGED_AGE,
        ),
    ),
    "backup": (
        "write the configuration, keys, secrets, history and waiting events into one file",
        (
            *NODE,
            SET,
            option("file FILE", "the file to write, or a folder, which gets a file with the date"),
            option("--no-history", "leave history out, as all but one server of a cluster should"),
            option("--no-events", "leave out the waiting events, even if the server is stopped"),
            option("--keep N", "good backups to keep in a folder (default: 3)", COUNT, 3),
        ),
    ),
    "restore": (
        "put back the files, history and events of a backup, while the server is stopped",
        (
            *NODE,
            SET,
            option("file FILE", "a file that `srpnode backup` has written", Path),
            option("--check", "only verify the file, and describe it"),
            option("--move", "the old server has not run since the backup, so no event is lost"),
            option("--no-events", "leave out the waiting events"),
            option("--over-limit", "restore them even if they exceed cache.disk_bytes"),
            option("--replace", "also replace the files of a server that is in use"),
            option("--with-history", "import the history even if the engine is NATS"),
            option("--allow PATH", "also write this file, or into this folder", **MANY),
        ),
    ),
    "token": (
        "mint an access token for a client of a private node",
        (
            *NODE,
            option("subject NAME", "any user ID; a short name is visible on the wire"),
            option("--for TIME", "validity (default: 30d)", TOKEN_TIME, "30d", dest="seconds"),
            option("--issuer NAME", "the issuer, if there are several"),
        ),
    ),
    "reload": ("apply configuration changes to all processes of the server", NODE),
    "block": (
        "temporarily block an address, a prefix, a cluster or the subject of a token",
        (
            *NODE,
            option("what WHAT", "an IP address, prefix, cluster ID, peer ID or ISSUER:USER"),
            option("--for TIME", "duration (default: 1h)", BLOCK_TIME, 3600, dest="seconds"),
        ),
    ),
    "unblock": (
        "remove a block",
        (*NODE, option("what WHAT", "the blocked address, prefix, cluster ID or subject")),
    ),
    "blocks": ("list the active blocks", NODE),
    "ping": (
        "measure the round-trip time to a peer, and show your public endpoint",
        (
            JSON,
            option("peer HOST", "a node or peer: HOST for port 3511, or HOST:PORT", endpoint),
            option("-n --count N", "number of pings (default: 3)", COUNT, 3),
            option("--timeout TIME", "timeout per ping (default: 2s)", seconds, 2.0),
        ),
    ),
    "room": (
        "use the events, members and values of a room, as JSON lines",
        (
            option("action ACTION", ROOM_ACTION, choices=tuple(ROOM_ACTIONS)),
            option("words WORD", ROOM_WORDS, default=[], nargs="*"),
            option("--server URL", "the server, or several with commas (default: $SRPNODE_SERVER)"),
            option("--application NAME", "the application (default: $SRPNODE_APPLICATION)"),
            option("--secret-file FILE", "has the room's secret (default: $SRPNODE_SECRET)", Path),
            PUBLIC,
            TOKEN,
            option("--text", "DATA is plain text"),
            option("--bytes", "DATA is bytes; the output shows bytes as dataHex"),
            option("--after CURSOR", ROOM_AFTER),
            option("--latest N", "begin with the newest N events", COUNT),
            option("-n --count N", "exit after N events, or versions of values", COUNT),
            option("--value", "follow values: print the current version, then each change"),
            option("--default DATA", "what get prints if the room has no such value"),
            option("--if-missing", "set only a value that does not exist; print the current one"),
            option("--timeout TIME", "wait this long for a response (default: 15s)", seconds, 15.0),
        ),
    ),
    "publish": (
        "publish an event to a room",
        (
            *MEMBER,
            SOCKET_PEERS,
            option("--clear-signatures", CLEAR_SIGNATURES),
            option("event EVENT", "event name"),
            option("data DATA", "payload; standard input if omitted or -", nargs="?"),
            option("--lines", "publish each line as an event, as soon as it is complete"),
            option("--ttl TIME", "how long the event stays cached (default: 6h)", seconds),
            option("--per-minute N", "packet rate limit; 0 disables it", PER_MINUTE),
            option("--no-history", "do not store the event in history, and do not warn of that"),
            option(
                "--timeout TIME",
                "fail after this long without progress (default: 30s)",
                seconds,
                30.0,
            ),
        ),
    ),
    "listen": (
        "print a JSON line for each event",
        (
            *MEMBER,
            SOCKET_PEERS,
            option("event EVENT", "print only events with this name", nargs="?"),
            option("--raw", "write only the payload bytes"),
            option("--lines", "like --raw, with a newline after each event"),
            option("--latest N", "with history, start with the latest N events", integer(0, 10**6)),
            option("-n --count N", "exit after N events", COUNT),
            option("--timeout TIME", "exit after this long without an event", seconds),
        ),
    ),
    "send": (
        "offer files and folders, and print a ticket for them",
        (
            option("path PATH", "a file or folder, or - for standard input", nargs="+"),
            *TICKET_HOST,
            option("--timeout TIME", SEND_TIMEOUT, seconds),
        ),
    ),
    "receive": (
        "fetch the files of a ticket, or resume fetching them",
        (
            TICKET,
            option("--timeout TIME", RECEIVE_TIMEOUT, seconds),
            option("--into FOLDER", "where to save them (default: here)", Path, Path()),
            option("--hidden", "accept top-level names that start with a dot, without asking"),
        ),
    ),
    "expose": (
        "offer a local TCP port, and print a ticket for it",
        (
            option("port PORT", "a TCP port on the loopback interface", reader(parse.port)),
            *TICKET_HOST,
            option("--timeout TIME", "how long to wait for the node (default: no limit)", seconds),
        ),
    ),
    "connect": (
        "connect standard input and output, or a local port, to the port of a ticket",
        (
            TICKET,
            option("--timeout TIME", CONNECT_TIMEOUT, seconds),
            option("--listen PORT", LISTEN, listener),
        ),
    ),
    "nat": (
        "report on this network: UDP, TCP, IPv6, NAT type, MTU, clock skew and latency",
        (
            JSON,
            option("--via HOST", VIA, **NODES),
            option("--timeout TIME", "overall timeout (default: 15s)", seconds, 15.0),
        ),
    ),
    "trace": (
        "trace a published packet: hops, peers and latency",
        (*MEMBER, option("--timeout TIME", "timeout per step (default: 15s)", seconds, 15.0)),
    ),
    "sim": (
        "simulate networks on the node's own core; a seed gives the same run on every machine",
        (
            JSON,
            option("scenario SCENARIO", SCENARIO),
            option("--seed N", "seed of the first run (default: 1)", integer(0, 2**63 - 1), 1),
            option("--seeds K", "number of runs, with seeds N, N + 1, … (default: 1)", COUNT, 1),
            option("--jobs J", "parallel runs (default: one per CPU)", COUNT),
            option("--set KEY=VALUE", "override a key, such as peers.count=50", **MANY),
            option("--svg FILE", "plot network size and reach over time", Path),
        ),
    ),
    "bench": ("run the benchmarks of a source tree, like `make bench`", ()),
}

GROUPS = {
    "Run a server": ("run", "web", "http", "check", "reload", "info", "history", "purge"),
    "Back it up": ("backup", "restore"),
    "Watch it": ("status", "top", "traffic", "peers", "archive", "doctor"),
    "Control access": ("token", "block", "unblock", "blocks"),
    "Send files and forward ports": ("send", "receive", "expose", "connect"),
    "Exchange events": ("room", "publish", "listen"),
    "Test a network": ("ping", "nat", "trace", "sim", "bench"),
}
ROOM = "--cluster demo --via HOST"
EXAMPLES = {
    "run": ("--demo", "--web", "--set advertise=203.0.113.9"),
    "history": ("export backup.srph", "purge --application chat"),
    "purge": ("--application chat --room 5f3a9c01d2e47b68", "--application chat --older-than 90d"),
    "backup": ("/root/srpnode.tar", "/var/backups/srpnode/ --keep 7"),
    "restore": ("--check srpnode.tar", "srpnode.tar", "--move srpnode.tar"),
    "peers": ("198.51.100.7", "198.51.100.7 4447ce4c4447ce4c", "--busiest"),
    "doctor": ("--via https://node.example.org",),
    "token": ("alice --for 90d",),
    "block": ("198.51.100.0/24 --for 1h", "node:alice --for 90d"),
    "send": ("photos notes.txt --via HOST",),
    "receive": ("--into Downloads",),
    "expose": ("22 --via HOST --key-file ssh.key",),
    "connect": ("@ssh.ticket --listen 2222",),
    "room": (
        "follow said --server URL --application hello",
        'send said \'{"text": "hello"}\'',
        "read said --latest 10",
        "set title Groceries --text",
        "set limit 0 --if-missing",
        "get limit --default 0",
        "follow limit --value",
    ),
    "publish": (f"news hello {ROOM}",),
    "listen": (f"news {ROOM}",),
    "sim": ("draft --seeds 4 --set duration_s=300",),
}
FIRST_EXAMPLES = ("run", "token", "send", "room")
SUMMARY = "A server for peer-to-peer applications: rendezvous, relaying and history."
UNITS = "TIME is a number of seconds, or has a unit: 500ms, 30s, 5min, 2h, 7d."


def list_examples(command: str) -> list[str]:
    """Complete command lines."""
    return [f"srpnode {command} {words}" for words in EXAMPLES.get(command, ())]


def _format_examples(lines: list[str]) -> str:
    return "\n  ".join(["\nExamples:", *lines]) + "\n" if lines else ""


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        """argparse quotes a misplaced argument, which may be a URL with a password."""
        super().error(" ".join(map(parse.hide_password, message.split(" "))))


class _Root(_Parser):
    """argparse can neither group subcommands nor keep examples on their own lines."""

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        if args == []:
            self.exit(2, self.format_help())
        return super().parse_known_args(args, namespace)

    def format_help(self) -> str:
        width = max(shutil.get_terminal_size().columns - 2, 40)
        lines = [self.format_usage(), textwrap.fill(SUMMARY, width)]
        for title, names in GROUPS.items():
            lines += ["", f"{title}:"]
            for name in names:
                entry = f"  {name:<10}{COMMANDS[name][0]}"
                lines += textwrap.wrap(entry, width, subsequent_indent=12 * " ")
        examples = _format_examples([list_examples(name)[0] for name in FIRST_EXAMPLES])
        return "\n".join([*lines, examples, "srpnode COMMAND --help lists its options.", UNITS, ""])


class _Command(_Parser):
    def format_help(self) -> str:
        return super().format_help() + _format_examples(list_examples(self.prog.split()[-1]))


def parser() -> argparse.ArgumentParser:
    """The parser. Help texts, manual and shell completions are made from it."""
    root = _Root(prog="srpnode", description=SUMMARY)
    root.add_argument("--version", action="version", version=f"srpnode {__version__}")
    commands = root.add_subparsers(
        title="commands", metavar="COMMAND", required=True, dest="command", parser_class=_Command
    )
    for name, (text, options) in COMMANDS.items():
        command = commands.add_parser(name, help=text, description=text)
        for names, settings in options:
            command.add_argument(*names, **settings)
    return root
