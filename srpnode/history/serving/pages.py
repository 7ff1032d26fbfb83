"""Responses, and the pages of records among them. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from srpnode.core import logwire
from srpnode.core.logwire import PART_BYTES
from srpnode.history.engine import Record

DAMAGED_SIZE = PART_BYTES + 1  # a page lists a hole or a damaged record with this size

Names = tuple[bytes, ...]  # event IDs, which are the hashes of names


@dataclass(slots=True)
class Page:
    """A response. All readers that wait for it share one encoding of its header."""

    header: dict[str, Any]
    body: bytes = b""
    _text: bytes = b""
    _starts: list[int] | None = None  # of each record in the body, and then the body's end
    _by_name: dict[bytes | None, list[int]] | None = None  # the indexes of the records

    @property
    def shows_loss(self) -> bool:
        return self.header["gap"] or any(row[2] == DAMAGED_SIZE for row in self.header["records"])

    def encode(self, request_id: int) -> bytes:
        text = self._text = self._text or logwire.encode_header(self.header)
        return logwire.PREFIX.pack(request_id, len(text)) + text + self.body

    def select(self, names: Names | None, after: str | None) -> Page:
        """The page that was read after a cursor, without the records of other names.

        A record that is listed as large stays, because its name is unknown or may be damaged.
        So does the first record of a page that continues no cursor: it shows where the page starts.
        """
        if names is None:
            return self
        if self._starts is None or self._by_name is None:
            self._starts, self._by_name = self._index()
        rows = self.header["records"]
        wanted = {at for name in (None, *names) for at in self._by_name.get(name, ())}
        if rows and (after is None or self.header["gap"]):
            wanted.add(0)
        if len(wanted) == len(rows):
            return self
        kept = sorted(wanted)
        body = b"".join([self.body[self._starts[at] : self._starts[at + 1]] for at in kept])
        return Page({**self.header, "records": [rows[at] for at in kept]}, body)

    def _index(self) -> tuple[list[int], dict[bytes | None, list[int]]]:
        starts = [0]
        by_name: dict[bytes | None, list[int]] = {}
        for at, (_, _, size) in enumerate(self.header["records"]):
            data = b"" if size > PART_BYTES else self.body[starts[-1] : starts[-1] + size]
            starts.append(starts[-1] + len(data))
            by_name.setdefault(logwire.event_id_of(data) if data else None, []).append(at)
        return starts, by_name


# Each event needs the next two, and formatting their JSON is several times faster than encoding it.


def make_confirmation(cursor: str) -> Page:
    return Page({"cursor": cursor}, b"", f'{{"cursor":"{cursor}"}}'.encode())


def make_last_page(records: Sequence[Record], head: str) -> Page:
    """Intact records that reach the end of the log without a gap."""
    if len(records) != 1 or records[0].size > PART_BYTES:
        return make_page(records, cursor=head, more=False, gap=False)
    _, _, time_ms, size, _, data = records[0]
    header = {"records": [(head, time_ms, size)], "cursor": head, "more": False, "gap": False}
    text = f'{{"records":[["{head}",{time_ms},{size}]],"cursor":"{head}","more":false,"gap":false}}'
    return Page(header, data, text.encode())


def make_page(records: Sequence[Record], **more: object) -> Page:
    rows = []
    parts = []
    for record in records:
        rows.append((record.cursor, record.time_ms, record.size))
        if record.size <= PART_BYTES:
            parts.append(record.data)
    return Page({"records": rows, **more}, b"".join(parts))
