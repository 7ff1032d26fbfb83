"""Parses TOML with tomllib, and finds the line of each key, which tomllib does not report.

The scanner here only serves error messages. It has no say in what a file means.
"""

import itertools
import re
import tomllib
from collections import Counter
from collections.abc import Iterator
from typing import Any, NamedTuple

from srpnode import parse
from srpnode.config.schema import LONG_LIST_REMEDY, PREFIXES_MAX
from srpnode.errors import OperatorError

Where = tuple[str | int, ...]  # ("limits", "peers") or ("listen", 0, "port")
ITEMS_MAX = PREFIXES_MAX + 1000  # keys, tables and list items in one file
DOTS_MAX = 32  # in one key, because the time that tomllib needs grows with their square
PROBLEMS_MAX = 50  # reported at once

_TOKENS = re.compile(
    r"""
    "{3}(?:\\.|[^\\"]|"(?!""))*+"{0,5} | '{3}(?:[^']|'(?!''))*+'{0,5}
    | "(?:\\.|[^"\\\n])*+"? | '[^'\n]*'?
    | \#[^\n]* | \n\s* | [^"'\#\[\]{},\n]+ | .
    """,
    re.VERBOSE | re.DOTALL,
)
_KEY = re.compile(r"""(?:"(?:\\.|[^"\\])*+"|'[^']*'|[^="'\n]){1,256}+(?==)""")
_REMEDIES = (
    (r"[“”„\u2018\u2019]", 'use straight quotes (")'),
    (r"[\xa0\u2000-\u200f\u202f\ufeff]", "replace the invisible character with a space"),
    (r'\{\s*"\w+"\s*:', "this is JSON; `srpnode info --toml` prints TOML"),
    (r"\A\[.*[^\]]\Z|\A\[\Z", "close the list with ]"),
    (r"\A\[", "put each item in quotes, separate items with commas, and close the list with ]"),
    (r"\A\{", "close the table with } on the same line"),
    (r"""\A["']""", "close the quotes, and write a backslash as \\\\"),
    (r"(?i)\A(true|false|yes|no)\Z", "write true or false"),
    (r"\A\d+([, ]\d+)+\Z|\A0\d+\Z", "write numbers like 1_000 or 1.5"),
    (r"", "put text, addresses and values with units in quotes"),
)


class _Statement(NamedTuple):
    line: int
    where: Where
    text: str


def dotted(where: Where) -> str:
    """A key as the operator writes it."""
    names = (part for part in where if isinstance(part, str))
    return ".".join(n if re.fullmatch(r"[\w-]{1,64}", n) else parse.show(n) for n in names)


def read(name: str, text: str) -> tuple[dict[str, Any], dict[Where, int]]:
    """The values of a file, and the line of each key and table. Raises OperatorError."""
    statements = list(_locate(_split(name, text)))
    try:
        values = tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        problems = _diagnose(statements, str(error))
        lines = (f"{name}:{at.line}: {dotted(at.where) or 'file'}: {why}" for at, why in problems)
        raise OperatorError("\n".join(lines)) from None
    return values, {
        where[:length]: line
        for line, where, _ in reversed(statements)
        for length in range(1, len(where) + 1)
    }


def _split(name: str, text: str) -> Iterator[tuple[int, str]]:
    """Line and text of each header and assignment, without comments."""
    start = line = 1
    depth = items = dots = 0
    parts: list[str] = []
    for token in (match[0] for match in _TOKENS.finditer(text)):
        line += token.count("\n")
        if token[0] == "\n" and depth <= 0:
            if statement := "".join(parts).strip(" \t\r"):
                items += 1
                yield start, statement
            start, depth, parts = line, 0, []
        elif token[0] != "#":
            depth += (token in "[{") - (token in "]}")
            items += token in (",", "[", "{")
            parts.append(token)
        if token[0] in ",\n":
            dots = 0
        elif token[0] not in "\"'#":
            dots += token.count(".")
        if dots > DOTS_MAX:
            problem = f"more than {DOTS_MAX} dots; shorten the key, or put the value in quotes"
            raise OperatorError(f"{name}:{line}: file: {problem}")
        if items > ITEMS_MAX:
            problem = f"more than {ITEMS_MAX} keys and list items"
            raise OperatorError(f"{name}:{line}: file: {problem}; {_advise_on_size(parts)}")
    if statement := "".join(parts).strip():
        yield start, statement


def _advise_on_size(parts: list[str]) -> str:
    """The remedy for a file with too many items. `parts` are the tokens of its last statement."""
    if parts.count(",") <= PREFIXES_MAX:
        return "remove some, or move some keys to a drop-in"
    return LONG_LIST_REMEDY if "_prefixes" in parts[0] else "shorten this list"


def _locate(statements: Iterator[tuple[int, str]]) -> Iterator[_Statement]:
    table: Where = ()
    elements: Counter[Where] = Counter()  # of each [[array]] so far
    for line, text in statements:
        if text.startswith("["):
            table = _path(text)
            if text.startswith("[["):
                elements[table] += 1
                table = (*table, elements[table] - 1)
            yield _Statement(line, table, text)
        else:
            key = _KEY.match(text)
            yield _Statement(line, table + (_path(f"[{key[0]}]") if key else ()), text)


def _attempt(text: str) -> dict[str, Any]:
    try:
        return tomllib.loads(text)
    except (ValueError, RecursionError):
        return {}


def _path(header: str) -> Where:
    path, inner = [], _attempt(header[:300])
    while inner and isinstance(inner, dict):
        name, inner = inner.popitem()
        path.append(name)
    return tuple(path)


def _diagnose(statements: list[_Statement], error: str) -> list[tuple[_Statement, str]]:
    """The statements that are invalid on their own, or else the line that tomllib names."""
    invalid = ((each, _explain(each.text)) for each in statements if not _attempt(each.text))
    if problems := list(itertools.islice(invalid, PROBLEMS_MAX)):
        return problems
    position = re.search(r"\(at line (\d+), column \d+\)$", error)
    before = [each for each in statements if not position or each.line <= int(position[1])]
    if before and error.startswith("Cannot"):
        return [(before[-1], "given twice; merge it with the earlier definition")]
    return [(_Statement(int(position[1]) if position else 1, (), ""), f"not TOML: {error}")]


def _explain(statement: str) -> str:
    key = _KEY.match(statement)
    value = statement[key.end() + 1 :].strip(" \t") if key and _path(f"[{key[0]}]") else ""
    if not value:
        return f"must be KEY = VALUE or [TABLE], not {parse.show(statement)}"
    remedy = next(text for pattern, text in _REMEDIES if re.search(pattern, value, re.DOTALL))
    shown = "…" if key and "secret" in key[0] else parse.show(value)
    return f"not a TOML value: {shown}; {remedy}"
