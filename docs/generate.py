"""Writes docs/reference/ from the source and the man pages: make generated."""

import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from docs.configuration import describe, explain, toml_value
from srpnode.cli.grammar import COMMANDS, GROUPS, Option, list_examples
from srpnode.config.keys import entries, keys
from srpnode.config.schema import Config

DOCS = Path(__file__).parent
NOTICE = "<!-- Written by `make generated`. Change its sources, which docs/generate.py names. -->"
SHARED_BY = 3  # commands; such an option is described only once


def describe_commands() -> str:
    """Each command with its options and examples."""
    uses = Counter(describe_option(each) for _, options in COMMANDS.values() for each in options)
    shared = [line for line, count in uses.items() if count >= SHARED_BY]
    lines = ["Several commands take these options:", "", *shared, ""]
    for title, names in GROUPS.items():
        lines += [f"## {title}", ""]
        for name in names:
            text, options = COMMANDS[name]
            usage = " ".join(["srpnode", name, *map(format_usage, options)])
            lines += [f"### {name}", "", sentence(text), "", "```text", usage, "```", ""]
            lines += [line for line in map(describe_option, options) if line not in shared]
            if examples := list_examples(name):
                lines += ["", "For example:", "", *(f"    {line}" for line in examples)]
            lines += [""]
    return re.sub(r"\n{3,}", "\n\n", "\n".join(lines)).rstrip()


def describe_option(option: Option) -> str:
    return f"* `{format_option(*option)}`: {option[1]['help']}"


def format_option(names: tuple[str, ...], settings: dict[str, Any]) -> str:
    flags = ", ".join(name for name in names if name.startswith("-"))
    return f"{flags} {settings.get('metavar', '')}".strip()


def format_usage(option: Option) -> str:
    names, settings = option
    words = format_option(names[-1:], settings) + "..." * (settings.get("nargs") in ("+", "*"))
    is_optional = names[0].startswith("-") or settings.get("nargs") in ("?", "*")
    return f"[{words}]" if is_optional and not settings.get("required") else words


def sentence(text: str) -> str:
    return text[:1].upper() + text[1:].rstrip(".") + "."


def describe_keys() -> str:
    """Each table of the configuration file, with its keys and their defaults."""
    lines = list(list_keys(Config))
    for table in entries(Config):
        if not table.known:
            lines += ["", f"## {table.header}", "", describe(table.kind), ""]
            lines += list_keys(table.kind)
    return "\n".join(lines)


def list_keys(table: type) -> Iterator[str]:
    for entry, known in keys(table):
        has_default = not known.required and not known.derived
        default = f" = {toml_value(entry.default)}" if has_default else ""
        yield f"* `{entry.name}{default}`: {explain(known, is_brief=True)}"


TEXTS = {"commands": describe_commands, "keys": describe_keys}


def fill(page: str) -> str:
    """Replaces the comments of a man page that name a generated text."""
    for name, write in TEXTS.items():
        page = page.replace(f"<!-- {name} -->", write())
    return page


def make_pages() -> dict[Path, str]:
    """The text of each generated file."""
    from docs import api, counters  # they need the extensions, unlike the man pages

    pages = {
        "commands": fill((DOCS / "man/srpnode.8.md").read_text("utf-8")),
        "configuration": fill((DOCS / "man/srpnode.toml.5.md").read_text("utf-8")),
        "metrics": counters.describe(),
        "python-api": api.describe(),
    }
    return {DOCS / f"reference/{name}.md": f"{NOTICE}\n\n{text}" for name, text in pages.items()}


if __name__ == "__main__":
    for path, text in make_pages().items():
        path.write_text(text, "utf-8")
