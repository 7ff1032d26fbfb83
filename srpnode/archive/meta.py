"""The one row that describes the archive."""

import json
import os
import sqlite3
import zlib
from dataclasses import asdict, dataclass, field
from typing import Self

EPOCH_S = 10**9  # the archive's time at its creation, so that no older packet has a negative one


class DamageError(sqlite3.DatabaseError):
    """The file is damaged in a way that SQLite does not notice."""


@dataclass
class Meta:
    """All times but `wall_s` are the archive's own (clock.py)."""

    wall_s: int  # the wall clock at `time_s`
    time_s: int = EPOCH_S
    key: str = field(default_factory=lambda: os.urandom(8).hex())  # of the packets' digests
    began_s: int = EPOCH_S  # we know nothing of earlier packets
    evicted_s: int = 0  # the newest arrival among evicted packets
    lost_s: int = 0  # any room may lack packets that have arrived until then
    misdated_s: int = 0  # when the wall clock last turned out to be ahead
    overaged_s: int = 0  # a start with that clock may have added so much to each age
    serial: int = 0  # no later packet may have it, even if its own packet is gone
    runs: dict[str, int] = field(default_factory=dict)  # the first serial of each recent run
    scrub_page: int = 0  # the next one that scrubbing.py cleans; 0: none
    is_restored: bool = False  # so another server may confirm packets until our next start
    is_closed: bool = True  # the last process has saved all that it had

    def pack(self) -> bytes:
        text = json.dumps(asdict(self)).encode()
        return zlib.crc32(text).to_bytes(4) + text

    @classmethod
    def unpack(cls, data: object) -> Self:
        """Raises DamageError."""
        text = data[4:] if isinstance(data, bytes) else b""
        if not text or data != zlib.crc32(text).to_bytes(4) + text:
            raise DamageError("its description is damaged")
        return cls(**json.loads(text))
