"""Writes TOML for `srpnode check --print` and `srpnode info --toml`."""

import json
from typing import Any

import toml

from srpnode.config.keys import entries


def settings(table: Any) -> dict[str, Any]:
    """A table of the schema as plain data, without the optional keys that are unset."""
    result = {}
    for entry in entries(type(table)):
        value = getattr(table, entry.name)
        if not entry.known:
            if value:
                result[entry.name] = [*map(settings, value)] if entry.array else settings(value)
        elif value or value != entry.default or not (entry.known.derived or entry.known.form):
            result[entry.name] = value
    return result


def text(data: dict[str, Any]) -> str:
    """Plain data as a TOML document."""
    encoder: Any = toml.TomlEncoder()
    # The package's own quoting garbles backslashes and control characters.
    encoder.dump_funcs[str] = lambda value: '"' + "".join(map(_escape, value)) + '"'
    return toml.dumps(data, encoder=encoder).strip()


def _escape(char: str) -> str:
    if char.isprintable():
        return json.dumps(char, ensure_ascii=False)[1:-1]
    return f"\\U{ord(char):08x}"
