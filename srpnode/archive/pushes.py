"""Sends each visit of a plain peer the packets of its rooms, if they have a `cache_retention`.

The core reports each join of such a peer. A room that its visit has not had yet joins the peer's
job, which sends one room after another, each from its oldest packet:

* The core sends the current packets itself and first, so it skips those that its cache has.
* The core applies `limits.sync_per_minute` and the access rules. The job waits while it refuses.
* A job that is refused for long ends, and so does a restart. The peer's next join continues it.

The answer to each join is the number of expired packets in the visit's rooms. Without it, the core
would take them for packets that we lack (surplus.pxd), as would an identity that has sent none.
"""

from dataclasses import dataclass, field

from srpnode.archive import cache_files, cores, packets, visits
from srpnode.archive.cores import Question
from srpnode.archive.packets import SECOND
from srpnode.archive.pages import copy_packet
from srpnode.archive.reading import Room, Stored, View
from srpnode.archive.visits import DONE, Delivery, Visit, Visits

HORIZON_PACKETS = 5580  # a plain peer remembers 6604, and needs the rest for new events
JOBS_MAX = 256
JOBS_AT_ONCE = 8  # and then the readers of pages have their turn
STEP_PACKETS = 16
STEP_MS = 40  # the reference peer handles 700 packets a second
PAUSE_MS = 1000  # before the first step, for the peer's further joins; and after a refusal
STALLED_MS = 70_000
CHECK_S = 30  # between two searches for late packets, however often a peer joins
RELAYED_S = 60
SWEEP_S = 70  # the cache can hold an expired packet for so long, and then counts it itself
NO_ROOM = b"\0\1\0"  # as a field: its length, and one zero


@dataclass(slots=True)
class Job:
    visit: Visit
    due_ms: int
    advanced_ms: int
    joins: dict[bytes, Question] = field(default_factory=dict)  # of the rooms that are left
    horizon: int | None = None  # the peer gets only packets after this place


class Pushes:
    """Its methods raise sqlite3.Error."""

    def __init__(self) -> None:
        self._visits: Visits | None = None
        self._jobs: dict[int, Job] = {}  # by the key of their visit
        self.due_ms: int | None = None  # of step()
        self.refused_joins = 0

    def _open_visits(self, view: View) -> Visits:
        if not self._visits or self._visits.store is not view.store:
            self._jobs.clear()
            self._visits = Visits(view)
        return self._visits

    # --- joins ---

    def answer_join(self, view: View, join: Question, now_ms: int) -> cores.Answers:
        """A member of a room is also one of its cluster, which can have packets without a room."""
        known = self._open_visits(view)
        visit = known.note_join(view, join)
        name = packets.read_name(join.data)
        cluster_name = name[: packets.LENGTH_BYTES + name[1]] + NO_ROOM
        for each in dict.fromkeys([cluster_name, name]):
            if _open_pass(view, known, visit, each):
                self._add_room(visit, each, join, now_ms)
            if each in visit.deliveries:
                _count_expired(view, visit.deliveries[each], each)
        known.save(view)
        expired = sum(delivery.expired for delivery in visit.deliveries.values())
        return [(cores.RETAINED, expired.to_bytes(4))]

    def _add_room(self, visit: Visit, name: bytes, join: Question, now_ms: int) -> None:
        job = self._jobs.get(visit.key)
        if not job and len(self._jobs) >= JOBS_MAX:
            self.refused_joins += 1
            return
        if not job or job.visit is not visit:
            job = self._jobs[visit.key] = Job(visit, now_ms + PAUSE_MS, now_ms)
        if name not in job.joins:
            job.joins[name] = join
            job.horizon = None
        self.due_ms = min(self.due_ms or job.due_ms, job.due_ms)

    # --- jobs ---

    def step(self, view: View | None, now_ms: int) -> None:
        self.due_ms = now_ms + PAUSE_MS  # in case of an error
        known = self._open_visits(view) if view else None
        due = [job for job in self._jobs.values() if job.due_ms <= now_ms]
        for job in sorted(due, key=lambda job: job.due_ms)[:JOBS_AT_ONCE]:
            job.due_ms = now_ms + PAUSE_MS
            has_stalled = now_ms - job.advanced_ms > STALLED_MS
            if has_stalled or not job.joins or not known or not known.is_running(job.visit):
                del self._jobs[job.visit.key]
            elif view and not view.is_provisional:  # or else older packets would come last
                _advance(view, known, job, now_ms)
        self.due_ms = min((job.due_ms for job in self._jobs.values()), default=None)
        if view and known:
            known.save(view)


def _open_pass(view: View, known: Visits, visit: Visit, name: bytes) -> bool:
    """Returns whether the visit may lack packets of the room."""
    delivery = visit.deliveries.get(name)
    if not delivery:
        if len(visit.deliveries) >= visits.ROOMS_MAX or not view.find_room(name).packets:
            return False
        known.add(visit, name, Delivery(view.now_s))
        return True
    if delivery.place == DONE and view.now_s - delivery.checked_s >= CHECK_S:
        delivery.checked_s = view.now_s
        before = _find_late_end(delivery)
        newest = view.find_newest_serial(view.find_room(name), before, HORIZON_PACKETS)
        if newest > delivery.last_serial:
            delivery.place, delivery.after_serial = 0, delivery.last_serial
    return delivery.place != DONE


def _count_expired(view: View, delivery: Delivery, name: bytes) -> None:
    if view.now_s - delivery.counted_s >= CHECK_S:
        before_s = view.now_s - view.store.settings.current_s - SWEEP_S
        delivery.expired = view.count_older(view.find_room(name), before_s, HORIZON_PACKETS)
        delivery.counted_s = view.now_s


def _find_late_end(delivery: Delivery) -> int:
    """The place before which a late packet is too old for the cache to have relayed it."""
    return (delivery.begun_s - RELAYED_S) * SECOND


def _advance(view: View, known: Visits, job: Job, now_ms: int) -> None:
    """Sends the next packets of the job's first room."""
    name, join = next(iter(job.joins.items()))
    delivery = job.visit.deliveries[name]
    if delivery.place == 0:
        delivery.last_serial = view.find_serial()
    if job.horizon is None:
        rooms = [view.find_room(each) for each in job.visit.deliveries]
        job.horizon = view.find_horizon(rooms, HORIZON_PACKETS)
    has_all = _take_imported_note(view, join, name)
    found = [] if has_all else _find_next(view, view.find_room(name), delivery, job.horizon)
    copies = [(cores.PUSHED, copy_packet(view, each, is_last_hop=True)) for each in found]
    sent = join.core.send(join.peer, copies) if copies else 0
    if sent == len(found):
        job.due_ms = now_ms + STEP_MS
    if not found:
        delivery.place = DONE
        del job.joins[name]
    elif sent:
        delivery.place = found[sent - 1].place
    else:
        return
    job.advanced_ms = now_ms
    known.note_change(job.visit)


def _take_imported_note(view: View, join: Question, name: bytes) -> bool:
    """Whether an old release has sent the peer this room. Its members soon join again."""
    served = view.store.served_before_import
    if view.now_s - view.store.clock.started_s > visits.ABSENT_MAX_S:
        served.clear()
    cluster, room = packets.split_name(name)
    note = cache_files.SERVED.pack(join.peer_id, room if any(room) else cluster)
    was_served = note in served
    served.discard(note)
    return was_served


def _find_next(view: View, room: Room, delivery: Delivery, horizon: int) -> list[Stored]:
    if not view.store.settings.own_retention_s.get(room.cluster):  # since a reload
        return []
    after = max(delivery.place, horizon, room.first_s * SECOND - 1)
    before = _find_late_end(delivery) if delivery.after_serial else DONE
    found = view.select(
        "room = ? AND place > ? AND place < ? AND +serial > ? AND +serial <= ?"
        f" AND deadline NOT BETWEEN 1 AND ? ORDER BY place LIMIT {STEP_PACKETS}",
        *(room.number, after, before, delivery.after_serial, delivery.last_serial, view.now_s),
    )
    return [each for each in found if each.data.startswith(room.name, packets.FIELDS_AT)]
