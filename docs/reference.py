"""Writes the lists of commands, configuration keys and counters for the manual."""

import argparse
from collections import Counter
from collections.abc import Iterator

import counters
from configuration import describe, explain, toml_value

from srpnode.cli.grammar import parser
from srpnode.config.keys import entries, keys
from srpnode.config.schema import Config


def find_commands() -> dict[str, tuple[str, argparse.ArgumentParser]]:
    """The help text and the grammar of each command."""
    for action in parser()._actions:
        if isinstance(action, argparse._SubParsersAction):
            texts = {choice.dest: choice.help or "" for choice in action._choices_actions}
            return {name: (texts[name], made) for name, made in action.choices.items()}
    raise AssertionError("the grammar has no commands")


def describe_commands() -> str:
    """Each command with its options. Options of several commands come once, at the end."""
    commands = find_commands()
    options = {name: dict(describe_options(made)) for name, (_, made) in commands.items()}
    uses = Counter(item for given in options.values() for item in given.items())
    lines = []
    for name, (text, made) in commands.items():
        usage = " ".join(made.format_usage().split()).removeprefix("usage: ").replace(" [-h]", "")
        lines += [f"### {name}", "", sentence(text), "", "```text", usage, "```", ""]
        lines += [f"```{{program}} srpnode {name}", "```", ""]
        for item in options[name].items():
            if uses[item] == 1:
                lines += directive("option", *item)
    lines += ["### Options of several commands", "", "```{program} srpnode", "```", ""]
    for item, count in uses.items():
        if count > 1:
            lines += directive("option", *item)
    return "\n".join(lines)


def describe_options(made: argparse.ArgumentParser) -> Iterator[tuple[str, str]]:
    """The words and the help text of each argument."""
    for action in made._actions:
        if action.help and action.dest != "help":
            value = "" if action.nargs == 0 else f" {action.metavar or action.dest}"
            words = ", ".join(name + value for name in action.option_strings) or value.strip()
            yield words, sentence(action.help)


def sentence(text: str) -> str:
    return text[:1].upper() + text[1:].rstrip(".") + "."


def directive(kind: str, name: str, text: str) -> list[str]:
    return [f"```{{{kind}}} {name}", text, "```", ""]


def describe_keys() -> str:
    """Each table of the configuration file, with its keys and their defaults."""
    lines = table_lines(Config, "")
    for table in entries(Config):
        if not table.known:
            lines += [f"## {table.header}", "", describe(table.kind), ""]
            lines += table_lines(table.kind, f"{table.name}.")
    return "\n".join(lines)


def table_lines(table: type, prefix: str) -> list[str]:
    lines = []
    for entry, known in keys(table):
        text = explain(known)
        if not known.required and not known.derived:
            text += f" Default: `{toml_value(entry.default)}`"
        lines += directive("confval", prefix + entry.name, text)
    return lines


TEXTS = {"commands": describe_commands, "keys": describe_keys, **counters.TEXTS}
