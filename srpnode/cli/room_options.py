"""The part of the grammar of `srpnode room` that depends on its action and on the environment."""

import argparse
import os
import re
import sys

from srpnode.cli.grammar import ROOM_ACTIONS

OPTION = re.compile(r"--?[A-Za-z]")
MEMBER_ID = re.compile(r"[0-9A-Fa-f]{64}")
EXCLUSIVE = (("text", "bytes"), ("after", "latest"), ("value", "after"), ("value", "latest"))
BOM = "\ufeff"


def take_words(options: argparse.Namespace, rest: list[str]) -> list[str]:
    """Adds the words that argparse leaves over after an option. Returns the unknown options."""
    end = rest.index("--") if "--" in rest else len(rest)
    options.words = [*options.words, *rest[:end], *rest[end + 1 :]]
    return [word for word in rest[:end] if OPTION.match(word)]


def complete(options: argparse.Namespace) -> str | None:
    """Adds the defaults from the environment. Returns the first mistake, if there is any."""
    options.server = options.server or os.environ.get("SRPNODE_SERVER")
    options.application = options.application or read_variable("SRPNODE_APPLICATION")
    options.secret = None if options.secret_file else read_variable("SRPNODE_SECRET")
    options.identity_secret = read_variable("SRPNODE_IDENTITY_SECRET")
    return _check_words(options) or _check_options(options) or _check_room(options)


def read_variable(name: str) -> str | None:
    """Warns of invisible characters. They stay, because events may be stored under that value."""
    value = os.environ.get(name)
    if value and "\r" in value:
        cause = "has a carriage return, as from a file with Windows line endings"
    elif value and value != value.strip().strip(BOM):
        cause = "begins or ends with white space or a byte order mark"
    else:
        return value
    effect = "so it differs from the same text without it: remove it, unless all members have it"
    print(f"warning: {name} {cause}, {effect}", file=sys.stderr)
    return value


def _check_words(options: argparse.Namespace) -> str | None:
    usage, _ = ROOM_ACTIONS[options.action]
    most = len(usage.split())
    has_too_few = len(options.words) < most - usage.count("[")
    has_too_many = len(options.words) > most and not usage.endswith("...")
    if has_too_few or has_too_many:
        return f"{options.action} takes {usage or 'no further words'}"
    if options.action == "call" and not MEMBER_ID.fullmatch(options.words[0]):
        return "MEMBER is an id from `srpnode room members`, or the author of an event"
    return None


def _check_options(options: argparse.Namespace) -> str | None:
    specific = {name for _, names in ROOM_ACTIONS.values() for name in names}
    given = {name for name in specific if getattr(options, name.replace("-", "_"))}
    if options.default is not None:  # it may be an empty text
        given.add("default")
    _, allowed = ROOM_ACTIONS[options.action]
    if needless := given.difference(allowed):
        return f"{options.action} does not take --{min(needless)}"
    for first, second in EXCLUSIVE:
        if {first, second} <= given:
            return f"use either --{first} or --{second}"
    return None


def _check_room(options: argparse.Namespace) -> str | None:
    if not options.secret_file and not options.secret:
        return "the room's secret is required: set SRPNODE_SECRET, or pass --secret-file"
    for name in ("server", "application"):
        if not getattr(options, name) and options.action != "id":
            return f"the {name} is required: pass --{name}, or set SRPNODE_{name.upper()}"
    return None
