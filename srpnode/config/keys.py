"""Describes the keys of a TOML file as dataclass fields: type, default, range.

A string below a field explains it.
"""

import dataclasses
import functools
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any, get_args, get_origin, get_type_hints

_read_hints = functools.cache(get_type_hints)


@dataclass(frozen=True, slots=True)
class Key:
    """The properties of one key besides its name, type and default."""

    low: float | None = None
    high: float | None = None
    unit: str = ""
    restart: bool = False  # a change needs a restart
    choices: tuple[str, ...] = ()
    form: str = ""  # of a string: one of values.FORMS
    required: bool = False
    example: str = ""  # TOML text shown in place of the default
    core: bool = True  # in [limits]: whether it is a limit of the core, and not of the process
    zero: str = "unlimited"  # the meaning of 0, if the range begins there
    derived: str = ""  # how the default is computed, if it is not a constant
    doc: str = ""  # what the key means; only keys() fills it in


def about(**known: Any) -> dict[str, Key]:
    """Metadata of a dataclass field."""
    return {"key": Key(**known)}


def key(default: Any, **known: Any) -> Any:
    """A dataclass field with a constant default."""
    return field(default=default, metadata=about(**known))


@dataclass(frozen=True, slots=True)
class Entry:
    """A key with its Key, or a table without one."""

    name: str
    kind: type  # int, float, str, bool, list (of strings), or the dataclass of a table
    known: Key | None
    default: Any = None
    array: bool = False

    @property
    def header(self) -> str:
        """How a table begins in the file."""
        return f"[[{self.name}]]" if self.array else f"[{self.name}]"


def entries(table: type) -> Iterator[Entry]:
    """The fields of a dataclass in their order, except those that the loader derives."""
    hints = _read_hints(table)
    for item in (each for each in dataclasses.fields(table) if each.init):
        hint, known = hints[item.name], item.metadata.get("key")
        array = known is None and get_origin(hint) is list
        kind = get_args(hint)[0] if array else get_origin(hint) or hint
        default = (
            item.default if item.default_factory is dataclasses.MISSING else item.default_factory()
        )
        yield Entry(item.name, kind, known, default, array)


def keys(table: type) -> Iterator[tuple[Entry, Key]]:
    """The keys of a dataclass with their explanations, without its tables; for the manual."""
    import ast
    import inspect

    (definition,) = ast.parse(inspect.getsource(table)).body
    docs = {
        ast.unparse(item.target): str(text.value.value)
        for item, text in pairwise(getattr(definition, "body", ()))
        if isinstance(item, ast.AnnAssign)
        and isinstance(text, ast.Expr)
        and isinstance(text.value, ast.Constant)
    }
    for entry in entries(table):
        if entry.known:
            doc = " ".join(docs.get(entry.name, "").split())
            yield entry, dataclasses.replace(entry.known, doc=doc)
