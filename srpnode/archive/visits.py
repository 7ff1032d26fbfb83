"""Remembers which retained packets each plain peer has had, also across a restart of the node.

A visit is one run of a program, under one peer ID at one endpoint. It ends when the program starts
again or sleeps, which its uptime shows, and when it stops joining. The reader keeps the visits in
memory, and has the writer copy each change to the table `visits`.
"""

import hashlib
import struct
from collections import OrderedDict
from dataclasses import dataclass, field
from functools import partial

from srpnode.archive.cores import Question
from srpnode.archive.reading import View
from srpnode.archive.store import Store

ROOMS_MAX = 272  # of one visit, as in the core
DELIVERIES_MAX = 32_768  # of all visits
UPTIME_SLACK_S = 90  # the reference peer counts its uptime in keep-alives
ABSENT_LEAST_S = 600  # a present peer sends each join to one of its nodes at random
ABSENT_MAX_S = 3600
SEEN_STEP_S = 900  # the table has `seen` to this precision
UNCOMMITTED_MAX = 64  # saves that wait for the writer
DONE = 2**62  # as a place
DELIVERY = struct.Struct(">69p4q")  # the room's name, and the first four fields below

Row = tuple[int, int, int, bytes]


@dataclass(slots=True)
class Delivery:
    """The packets of one room for one visit. It is a pass over a range of serials, by place.

    The first pass has the whole room. Later ones have the packets from before the first join that
    a link or an import has brought since.
    """

    begun_s: int
    place: int = 0  # of the last packet that the peer has had in this pass, or DONE
    after_serial: int = 0
    last_serial: int = 0  # the newest when the pass sent its first packet
    checked_s: int = 0  # when we last looked for the packets of a further pass
    expired: int = 0  # how many of the room's packets have left the cache because of their age
    counted_s: int = 0  # when we have last counted those


@dataclass(slots=True)
class Visit:
    key: int
    started_s: int  # of the program
    seen_s: int  # its last join
    deliveries: dict[bytes, Delivery] = field(default_factory=dict)  # by the room's name


class Visits:
    """Those of one open file. Its methods raise sqlite3.Error."""

    def __init__(self, view: View) -> None:
        self.store = view.store
        self._visits: OrderedDict[int, Visit] = OrderedDict()  # by their last join
        self._deliveries = 0
        self._changed: set[int] = set()
        self._load(view)

    def _load(self, view: View) -> None:
        """Nobody could join while the node was down, so that time is no absence."""
        present_s = view.store.stopped_s - ABSENT_MAX_S - SEEN_STEP_S
        sql = "SELECT key, started, seen >= ?, rooms FROM visits"
        for key, started_s, was_present, rooms in view.db.execute(sql, (present_s,)).fetchall():
            is_sound = isinstance(started_s, int) and isinstance(rooms, bytes)
            if not was_present or not is_sound or len(rooms) % DELIVERY.size:
                self._changed.add(key)
                continue
            deliveries = {name: Delivery(*rest) for name, *rest in DELIVERY.iter_unpack(rooms)}
            self._visits[key] = Visit(key, started_s, view.store.clock.started_s, deliveries)
            self._deliveries += len(deliveries)

    def note_join(self, view: View, question: Question) -> Visit:
        """Returns the joiner's visit. A new one is remembered only with its first delivery."""
        self._end_absent(view)
        key = self._make_key(question)
        started_s = view.now_s - question.detail
        visit = self._visits.get(key)
        if visit and started_s > visit.started_s + UPTIME_SLACK_S:
            self._end(key)
        elif visit:
            if visit.seen_s // SEEN_STEP_S != view.now_s // SEEN_STEP_S:
                self._changed.add(key)
            visit.started_s, visit.seen_s = started_s, view.now_s
            self._visits.move_to_end(key)
            return visit
        return Visit(key, started_s, view.now_s)

    def _make_key(self, question: Question) -> int:
        """The file must not say who was in which room."""
        peer = question.peer_id + struct.pack(">IH", question.address, question.port)
        digest = hashlib.blake2s(peer, key=self.store.key, digest_size=8).digest()
        return int.from_bytes(digest, signed=True)

    def _end_absent(self, view: View) -> None:
        """After a longer outage, a peer may lack packets that have expired meanwhile."""
        absent_s = min(max(view.store.settings.current_s, ABSENT_LEAST_S), ABSENT_MAX_S)
        while self._visits:
            oldest = next(iter(self._visits.values()))
            if view.now_s - oldest.seen_s <= absent_s:
                return
            self._end(oldest.key)

    def _end(self, key: int) -> None:
        self._deliveries -= len(self._visits.pop(key).deliveries)
        self._changed.add(key)

    def add(self, visit: Visit, name: bytes, delivery: Delivery) -> None:
        """A full table forgets the peer that is silent longest, which then gets packets again."""
        visit.deliveries[name] = delivery
        self._visits[visit.key] = visit
        self._deliveries += 1
        self._changed.add(visit.key)
        while self._deliveries > DELIVERIES_MAX:
            self._end(next(iter(self._visits)))

    def is_running(self, visit: Visit) -> bool:
        return self._visits.get(visit.key) is visit

    def note_change(self, visit: Visit) -> None:
        self._changed.add(visit.key)

    def save(self, view: View) -> None:
        """Hands the changes to the next commit."""
        if len(self._changed) > DELIVERIES_MAX:  # the disk has taken nothing for long
            self._changed &= self._visits.keys()
        if self._changed and len(view.inbox.jobs) < UNCOMMITTED_MAX:
            rows = [_pack(self._visits[key]) for key in self._changed if key in self._visits]
            ended = [(key,) for key in self._changed if key not in self._visits]
            view.inbox.jobs.append(partial(self._write, rows, ended))
            self._changed.clear()

    def _write(self, rows: list[Row], ended: list[tuple[int]], store: Store) -> None:
        """Runs in the writer's thread. Places and serials mean nothing in another file."""
        if store is self.store:
            store.db.executemany("REPLACE INTO visits VALUES (?, ?, ?, ?)", rows)
            store.db.executemany("DELETE FROM visits WHERE key = ?", ended)


def _pack(visit: Visit) -> Row:
    rooms = b"".join(
        DELIVERY.pack(name, each.begun_s, each.place, each.after_serial, each.last_serial)
        for name, each in visit.deliveries.items()
    )
    return visit.key, visit.started_s, visit.seen_s, rooms
