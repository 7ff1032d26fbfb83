"""Explains every key, and writes conf/srpnode.toml from the schema: make conf."""

import json
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from srpnode.config.keys import Key, entries, keys
from srpnode.config.schema import DEFAULT_FILE, Config, Listen, default_listen
from srpnode.config.values import number

WIDTH = 100
UNREACHABLE = 1_000_000_000  # the manual omits an upper bound of this size
# Long or rarely changed tables go last.
ORDER = {"application": 1, "limits": 2, "listen": 3, "web": 4, "control": 5}
INTRODUCTION = (
    "Every key of srpnode; see also srpnode.toml(5). Most servers need only the few that the "
    f"package puts into {DEFAULT_FILE}.",
    'Keys are shown with their defaults: remove the # to change one. Units work: "64MB", "2h", '
    '"100Mbit/s". `srpnode check` validates this file and `systemctl reload srpnode` applies it. '
    f"Drop-ins in {DEFAULT_FILE}.d/*.toml are read afterwards, in name order: a later value wins, "
    "and a later [[table]] list replaces the earlier one.",
)


def toml_value(value: Any) -> str:
    """TOML text of a scalar or a list of strings; big integers with _ between thousands."""
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int):
        return f"{value:_}" if value >= 10_000 else str(value)
    if isinstance(value, float):
        return str(value)
    if isinstance(value, list):
        return "[" + ", ".join(toml_value(item) for item in value) + "]"
    return json.dumps(value, ensure_ascii=False)


def describe(table: type) -> str:
    """What a table is for."""
    return " ".join((table.__doc__ or "").split())


def explain(known: Key, *, is_brief: bool = False) -> str:
    """What the key means; then range, unit and what a change needs, in one bracket.

    The brief form is for the manual, which explains its mark for a restart once.
    """
    parts = []
    if known.choices:
        parts.append(" or ".join((", ".join(known.choices[:-1]), known.choices[-1])))
    if known.low is not None and known.high is not None:
        zero = f"0 = {known.zero}"
        if not is_brief or known.high != UNREACHABLE:
            zero += f", else up to {number(known.high)}"
        parts.append(zero if known.low == 0 else f"{number(known.low)} to {number(known.high)}")
    if known.unit:
        parts.append(known.unit)
    if known.required:
        parts.append("required")
    if known.derived:
        parts.append("default: " + known.derived)
    if known.restart:
        parts.append("restart" if is_brief else "a change needs a restart")
    return known.doc + (f" ({'; '.join(parts)})" if parts else "")


def _comment(text: str) -> list[str]:
    return textwrap.wrap(
        text, WIDTH, initial_indent="# ", subsequent_indent="# ", break_on_hyphens=False
    )


def _assignments(table: type, values: Any = None, explained: bool = True) -> Iterator[str]:
    for entry, known in keys(table):
        if explained:
            yield from _comment(explain(known))
        value = entry.default if values is None else getattr(values, entry.name)
        text = known.example if values is None and known.example else toml_value(value)
        yield f"#{entry.name} = {text}"


def configuration_text() -> str:
    """conf/srpnode.toml: every key with its default, commented out and explained; it means the same
    without these #.
    """
    lines = [line for paragraph in INTRODUCTION for line in (*_comment(paragraph), "")]
    lines += _assignments(Config)
    for table in sorted(entries(Config), key=lambda entry: ORDER.get(entry.name, 0)):
        if table.known:
            continue
        lines += ["", *_comment(describe(table.kind))]
        if table.kind is Listen:
            first, second = default_listen()
            lines += ["#[[listen]]", *_assignments(Listen, first), ""]
            lines += ["#[[listen]]", *_assignments(Listen, second, explained=False)]
        elif table.array:
            lines += [
                "# None by default. To use this example, remove both # of each line:",
                f"##{table.header}",
            ]
            lines += [t if t.startswith("# ") else f"#{t}" for t in _assignments(table.kind)]
        else:
            lines += [table.header, *_assignments(table.kind)]
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    Path(sys.argv[1]).write_text(configuration_text(), encoding="utf-8")
