"""Responses, and the pages of records among them. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from srpnode.core import logwire
from srpnode.core.logwire import PART_BYTES
from srpnode.history.engine import Record

Names = tuple[bytes, ...]  # event IDs, which are the hashes of names


@dataclass(slots=True)
class Page:
    """A response. All readers that wait for it share one encoding of its header."""

    header: dict[str, Any]
    body: bytes = b""
    _text: bytes = b""
    _names: list[bytes | None] | None = None

    @property
    def names(self) -> list[bytes | None]:
        """Of each record. None if it is listed as large."""
        if self._names is None:
            self._names = [logwire.event_id_of(data) if data else None for data in self._split()]
        return self._names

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
        first = 0 if after is None or self.header["gap"] else None
        wanted = None, *names
        kept = [at for at, name in enumerate(self.names) if name in wanted or at == first]
        if len(kept) == len(self.names):
            return self
        rows = self.header["records"]
        parts = self._split() if kept else []
        body = b"".join([parts[at] for at in kept])
        return Page({**self.header, "records": [rows[at] for at in kept]}, body)

    def _split(self) -> list[bytes]:
        """What the body has of each record."""
        parts = []
        offset = 0
        for _, _, size in self.header["records"]:
            parts.append(b"" if size > PART_BYTES else self.body[offset : offset + size])
            offset += len(parts[-1])
        return parts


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
