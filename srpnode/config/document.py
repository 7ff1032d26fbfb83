"""Reads TOML files, and remembers the file and line of each key."""

import json
from collections.abc import Mapping
from typing import Any

from srpnode import parse
from srpnode.config import syntax
from srpnode.config.syntax import Where
from srpnode.errors import OperatorError

Place = tuple[str, int]  # file and line
FILE_MAX = 4_000_000  # bytes
DEPTH_MAX = 8  # deeper tables are kept as values; no schema has them
LISTS_AS_TEXT = ("peer", "access")  # where a string stands for a list of one item


class Document:
    """Several TOML files as one. Later files replace keys, and whole arrays of tables."""

    def __init__(self) -> None:
        self.values: dict[Where, Any] = {}
        self.places: dict[Where, Place] = {}
        self.files: list[str] = []
        self.warnings: list[str] = []

    def read(self, path: str, content: bytes | None = None) -> None:
        """Adds a file, or the content that it is going to have. Raises OperatorError."""
        self.files.append(path)
        self.add(path, _text(path, _read(path) if content is None else content))

    def add(self, name: str, text: str) -> None:
        """Adds the text of a file. Raises OperatorError with a line for each fault."""
        values, lines = syntax.read(name, text)
        self.set((), values, (name, 1), lines)

    def add_setting(self, setting: str) -> None:
        """Adds the KEY=VALUE of a --set option. Raises OperatorError."""
        key_name, separator, value = setting.partition("=")
        if not separator:
            raise OperatorError("--set: must be KEY=VALUE, such as keep_alive=20s")
        try:
            self.add("--set", setting)
        except OperatorError:  # a word without quotes
            self.add("--set", f"{key_name}={json.dumps(value, ensure_ascii=False)}")

    def set(
        self, where: Where, value: Any, place: Place, lines: Mapping[Where, int] | None = None
    ) -> None:
        """Sets one key, or all keys of a table. `lines` has the line of each key, if known."""
        place = place[0], (lines or {}).get(where, place[1])
        is_table = isinstance(value, dict) and len(where) < DEPTH_MAX
        if self._is_list_lost(where, value) and (old := self.places[where])[0] != place[0]:
            name = ".".join(map(str, where))
            problem = f"discards the entries in {old[0]}:{old[1]}; to keep both, use one file"
            self.warnings.append(f"{place[0]}:{place[1]}: {name}: {problem}")
        if where in self.values:
            del self.values[where]
        elif where in self.places and (not is_table or (*where, 0) in self.places):
            self.remove(where)
        self.places[where] = place
        if is_table:
            for name, inner in value.items():
                self.set((*where, name), inner, place, lines)
        elif isinstance(value, list) and any(isinstance(item, dict) for item in value):
            for number, item in enumerate(value):
                self.set((*where, number), item, place, lines)
        else:
            self.values[where] = value

    def _is_list_lost(self, where: Where, value: Any) -> bool:
        """Whether a value replaces an array of tables, or omits an item of a list."""
        old, new = self.values.get(where), value if isinstance(value, list) else [value]
        if isinstance(old, str) and (isinstance(value, list) or where[0] in LISTS_AS_TEXT):
            old = [old]
        has_omission = isinstance(old, list) and not {*map(repr, old)} <= {*map(repr, new)}
        return has_omission or (*where, 0) in self.places

    def remove(self, where: Where) -> None:
        """Removes a key, or a table with everything in it."""
        for known in [known for known in self.places if known[: len(where)] == where]:
            del self.places[known]
            self.values.pop(known, None)

    def rename(self, old: Where, new: Where) -> None:
        """Moves a value to another key."""
        self.set(new, self.values.pop(old), self.places.pop(old))

    def order(self, where: Where) -> tuple[int, int]:
        """Sorts keys by file and line."""
        file, line = self.place(where)
        return self.files.index(file) if file in self.files else len(self.files), line

    def place(self, where: Where) -> Place:
        """File and line of a key, or of the table that should have it."""
        while where not in self.places:
            where = where[:-1]
        return self.places[where]


def _read(path: str) -> bytes:
    try:
        with open(path, "rb") as file:
            return file.read(FILE_MAX + 1)
    except OSError as error:
        raise OperatorError(f"{path}:1: file: cannot be read ({error.strerror})") from None


def _text(path: str, data: bytes) -> str:
    if len(data) > FILE_MAX:
        raise OperatorError(f"{path}:1: file: longer than {FILE_MAX} bytes")
    try:
        return parse.file_text(data)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise OperatorError(f"{path}:{line}: file: not UTF-8 text") from None
