"""Checks a document against dataclasses of keys, and reports all problems together."""

import difflib
from collections.abc import Iterator, Mapping
from typing import Any

from srpnode.config import values
from srpnode.config.document import Document
from srpnode.config.keys import Entry, Key, entries
from srpnode.config.syntax import PROBLEMS_MAX, Where, dotted
from srpnode.errors import OperatorError

SIMILARITY_MIN = 0.7  # of a hint; one wrong letter in four gives 0.75


class Validator:
    """Fills dataclasses with the values of a document."""

    def __init__(self, document: Document, renamed: Mapping[str, str]) -> None:
        """`renamed`: the current name of each deprecated key, as table.key; "" if it has none."""
        self.warnings: list[str] = []
        self.doubts: list[str] = []
        self.ignored: list[str] = []
        self._document = document
        self._known: set[Where] = set()
        self._tables: set[Where] = set()  # that were filled
        self._headers: dict[str, str] = {}  # of the table of every key in the schema
        self._problems: list[tuple[tuple[int, int], str]] = []
        for old, new in renamed.items():
            self._migrate(tuple(old.split(".")), new)

    def _migrate(self, old: Where, name: str) -> None:
        document, new = self._document, tuple(name.split("."))
        if old not in document.values:
            return
        if not name:
            self.warn(old, "deprecated and has no effect; delete it")
        elif new in document.values and document.order(new)[0] >= document.order(old)[0]:
            self.warn(old, f"deprecated and overridden by {name}; delete it")
        else:
            self.warn(old, f"deprecated; rename it to {name}")
            document.rename(old, new)
        document.remove(old)

    def fill(self, table: Any, where: Where = ()) -> None:
        """Sets the keys of one table, and of the tables inside it."""
        if not where:
            self._headers = dict(_headers(type(table)))
        if where in self._document.values or (*where, 0) in self._document.places:
            self.report(where, f"must be a table: [{dotted(where)}]")
            return
        self._tables.add(where)
        for entry in entries(type(table)):
            here = (*where, entry.name)
            self._known.add(here)
            if entry.known:
                self._fill_key(table, entry, entry.known, here)
            elif not entry.array:
                self.fill(getattr(table, entry.name), here)
            elif here in self._document.places:
                self._fill_array(table, entry, here)

    def _fill_key(self, table: Any, entry: Entry, known: Key, where: Where) -> None:
        if where in self._document.values:
            try:
                value = values.convert(entry, known, self._document.values[where])
            except ValueError as error:
                self.report(where, str(error))
            else:
                setattr(table, entry.name, value)
        elif where in self._document.places:
            self.report(where, f"must be {values.KINDS[entry.kind]}, not a table")
        elif known.required:
            self.report(where, "missing")

    def _fill_array(self, table: Any, entry: Entry, where: Where) -> None:
        tables: list[Any] = []
        while (here := (*where, len(tables))) in self._document.places:
            tables.append(entry.kind())
            self.fill(tables[-1], here)
        if tables or self._document.values.get(where) == []:
            setattr(table, entry.name, tables)
        else:
            self.report(where, f"must be tables: {entry.header}")

    def is_given(self, where: Where) -> bool:
        """Whether a file states this key, even with its default value."""
        return where in self._document.values

    def report(self, where: Where, reason: str) -> None:
        """Adds a problem with a key."""
        self._problems.append((self._document.order(where), self._describe(where, reason)))

    def warn(self, where: Where, reason: str) -> None:
        """Adds a warning about a key that is accepted."""
        self.warnings.append(self._describe(where, reason))

    def doubt(self, where: Where, reason: str) -> None:
        """Adds a problem that must not stop a start, which may be unattended."""
        self.doubts.append(self._describe(where, reason))

    def ignore(self, where: Where, reason: str) -> None:
        """Adds a doubt about a value that the caller replaces with the default."""
        self.doubt(where, reason)
        self.ignored.append(self._describe(where, reason))

    def _describe(self, where: Where, reason: str) -> str:
        file, line = self._document.place(where)
        return f"{file}:{line}: {dotted(where)}: {reason}"

    def finish(self) -> None:
        """Raises OperatorError when there was any problem, in the order of files and lines."""
        given = [where for where in self._document.places if where and where[:-1] in self._tables]
        for where in [where for where in given if where not in self._known][: PROBLEMS_MAX + 1]:
            self.report(where, self._explain_unknown(where))
        lines = [text for _, text in sorted(self._problems)]
        if len(lines) > PROBLEMS_MAX:
            lines[PROBLEMS_MAX:] = ["further problems are not shown"]
        if lines:
            raise OperatorError("\n".join(lines))

    def _explain_unknown(self, where: Where) -> str:
        misplaced = [name for name in self._headers if name.rpartition(".")[2] == where[-1]]
        misplaced.sort(key=lambda name: self._headers[name].startswith("[["))  # tables first
        similar = self._find_similar(where)
        is_table = where not in self._document.values
        # [[peers]] means [[peer]], and an application's retention is its cache_retention.
        if similar and (is_table or similar[0].endswith(f"_{where[-1]}")):
            misplaced = []
        nearest = misplaced or similar
        if not nearest:
            return "unknown key; remove it, or look up its name in the manual"
        text = f"unknown key; the nearest known one is {nearest[0]}"
        if not misplaced:
            return text
        places = (self._headers[name] or "the top of the file" for name in misplaced)
        return f"{text}; move it to {' or '.join(places)}"

    def _find_similar(self, where: Where) -> list[str]:
        """Compares names without their table, which would make all of its keys look similar."""
        table = f"{dotted(where[:-1])}." if where[:-1] else ""
        names = [name.removeprefix(table) for name in self._headers if name.startswith(table)]
        given = str(where[-1]).lower().replace("-", "_")
        return [table + name for name in difflib.get_close_matches(given, names, 1, SIMILARITY_MIN)]


def _headers(table: type, prefix: str = "", header: str = "") -> Iterator[tuple[str, str]]:
    for entry in entries(table):
        yield prefix + entry.name, header
        if not entry.known:
            yield from _headers(entry.kind, f"{prefix}{entry.name}.", entry.header)
