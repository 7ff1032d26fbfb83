"""Writes the archive of a server that has run for six days: python -P filling.py FOLDER MB [ROOMS]

It uses the store of whichever release Python finds, so the file has that release's layout. It saves
time with a large page cache and without a log. With ROOMS, one address has opened that many rooms
with one line each.
"""

import itertools
import random
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from srpnode.archive import files, schema
from srpnode.archive.cores import Arrival
from srpnode.archive.settings import Settings
from srpnode.archive.store import Store
from srpnode.core import codec

CLUSTER = bytes(range(32))
ROOMS = 30_000
PHOTO_PACKETS = 300
LINE_BYTES = 50, 600  # of payload, at least and at most
FRAGMENT_BYTES = 1024
SEAL_BYTES = 160
SIGNED = {"cluster_id": CLUSTER, "usr1": bytes(32), "usr2": bytes(32), "sig": bytes(64)}
SPAN_S = 6 * 86_400
BATCH_PACKETS = 2000
FLOODER = 0x0A000001

Datagrams = Iterator[tuple[int, bytes]]  # each with its payer


def name_room(number: int) -> bytes:
    return random.Random(number).randbytes(32)


def make_line(chance: random.Random, room: bytes) -> bytes:
    message = bytes(SEAL_BYTES + chance.randint(*LINE_BYTES))
    ids = {"subcluster_id": room, "packet_id": chance.randbytes(32)}
    return codec.encode(codec.PUBLISH, index=-1, message=message, **ids, **SIGNED)


def make_fragments(chance: random.Random, room: bytes, count: int) -> Iterator[bytes]:
    head = chance.randbytes(32)
    fields = {"subcluster_id": room, "message": bytes(FRAGMENT_BYTES), **SIGNED}
    yield codec.encode(codec.PUBLISH, index=0, packet_id=head, **fields)
    for index in range(1, count):
        ids = {"packet_id": chance.randbytes(32), "previous_id": head, "next_id": head}
        yield codec.encode(codec.PUBLISH, index=index, **ids, **fields)


def make_datagrams(chance: random.Random, only: str = "both", rooms: int = ROOMS) -> Datagrams:
    """Lines and the fragments of photos take turns, unless `only` is "lines" or "photos"."""
    names = [name_room(number) for number in range(rooms)]
    while True:
        photo_room = chance.randrange(rooms)
        for fragment in make_fragments(chance, names[photo_room], PHOTO_PACKETS):
            if only != "photos":
                room = chance.randrange(rooms)
                yield room + 2, make_line(chance, names[room])
            if only != "lines":
                yield photo_room + 2, fragment


def fill(folder: Path, size_bytes: int, flooded_rooms: int) -> None:
    def read_clocks() -> tuple[int, int]:
        return time.time_ns() // 10**6, time.monotonic_ns() // 10**6

    def add(datagrams: Datagrams, age_s: int) -> None:
        batch = [Arrival(age_s, *each) for each in itertools.islice(datagrams, BATCH_PACKETS)]
        store.add(batch, store.clock.now_s())

    chance = random.Random(1)
    db = schema.open_for_writing(folder / files.DATABASE, 16_000_000)
    db.executescript("PRAGMA journal_mode = OFF; PRAGMA cache_size = -400000; BEGIN")
    store = Store(db, Settings(size_bytes), read_clocks)
    datagrams = make_datagrams(chance)
    while (used_bytes := store.measure()[1]) < size_bytes:
        add(datagrams, SPAN_S - SPAN_S * used_bytes // size_bytes)
    flood = ((FLOODER, make_line(chance, chance.randbytes(32))) for _ in range(flooded_rooms))
    for _ in range(0, flooded_rooms, BATCH_PACKETS):
        add(flood, 0)
    store.commit(0)
    db.execute("PRAGMA journal_mode = WAL").fetchall()
    db.close()


if __name__ == "__main__":
    fill(Path(sys.argv[1]), int(sys.argv[2]) * 10**6, int(sys.argv[3]) if sys.argv[3:] else 0)
