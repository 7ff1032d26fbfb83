"""Counts what the members of a run have lost, and describes the losses."""

import itertools
import math
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any

# A message counts only if both ends were there for this long before and after it.
PRESENT_BEFORE_MS = 10_000
PRESENT_AFTER_MS = 3000


@dataclass
class Journal:
    """What one member did and saw. The first item of each entry is a time in milliseconds."""

    peer_id: str
    nat: str
    rooms: list[str]
    ready_ms: float  # of its first start; the start itself if it never became ready
    absences: list[tuple[float, float]] = field(default_factory=list)
    sent: list[tuple[float, str, str, str]] = field(default_factory=list)  # way, room, text
    received: list[str] = field(default_factory=list)  # only texts
    received_ms: list[float] = field(default_factory=list)  # when each of them came
    joins: list[tuple[float, str, str]] = field(default_factory=list)  # room, peer ID
    leaves: list[tuple[float, str, str]] = field(default_factory=list)  # likewise
    forgotten: list[tuple[float, str]] = field(default_factory=list)  # peer ID
    received_bytes: int = 0  # by its address, with IP headers
    bytes_per_day: float = 0  # to and from its address, with IP headers, during `metered_s`
    sent_datagrams: int = 0  # by its address, since the members began to talk
    proxies: dict[str, str] = field(default_factory=dict)  # of its partners at the end, by ID
    direct: list[str] = field(default_factory=list)  # the partners that it then reaches directly
    errors: list[tuple[float, str]] = field(default_factory=list)  # the code of each `#error`
    token_calls_ms: list[float] = field(default_factory=list)
    notes: list[tuple[float, Any]] = field(default_factory=list)  # from its habit
    started_ms: float = 0
    nat_type: int | None = None  # that it has discovered
    open_sockets: int = 0  # of its last start, at the end
    running_timers: int = 0  # likewise

    def is_present(self, at_ms: float) -> bool:
        absences = [(-math.inf, self.ready_ms), *self.absences]
        return not any(
            start - PRESENT_AFTER_MS < at_ms < end + PRESENT_BEFORE_MS for start, end in absences
        )


@dataclass
class Stay:
    """When the servers first cached an event, and when one was last seen to hold it."""

    from_ms: float
    until_ms: float
    # By identity: the first and the last look of each time in which it held the whole event.
    spans_ms: dict[int, list[list[float]]] = field(default_factory=dict)


@dataclass
class Run:
    start_ms: float  # when the members began to talk
    journals: list[Journal]
    server_bytes: int  # sent, with IP headers
    errors: list[str] = field(default_factory=list)  # the peers' unhandled rejections and warnings
    counters: list[dict[str, int]] = field(default_factory=list)  # of the node's identities
    counts_from_ms: float = 0  # earlier direct messages do not count
    end_ms: float = math.inf
    server_bytes_per_day: float = 0  # like that of a journal
    server_sent_per_day: float = 0  # the part of that which the servers have sent
    warnings: list[str] = field(default_factory=list)  # unlike `errors`, with each repeat
    lookups: list[tuple[float, str]] = field(default_factory=list)  # of names, by all members
    # The bytes that all hosts had received at each full minute of the talk. That leaves out hole
    # punching, because the NATs drop nearly all of it.
    delivered_bytes: list[int] = field(default_factory=list)
    # Only with watched.py, by text: the events that have reached a server, and the old events that
    # a server took from a member as new.
    stays: dict[str, Stay] = field(default_factory=dict)
    old_events: list[tuple[float, str]] = field(default_factory=list)

    def measure_traffic(self, from_minute: int, until_minute: int) -> float:
        """Returns the bytes that were delivered in a mean minute."""
        grown = self.delivered_bytes[until_minute] - self.delivered_bytes[from_minute]
        return grown / (until_minute - from_minute)


@dataclass
class Outcome:
    """Sums for ordered pairs of members. A message to a member that was never met is lost."""

    messages: int = 0
    lost_messages: int = 0
    publishes: int = 0
    lost_publishes: int = 0
    repeats: int = 0
    meetings_s: list[float] = field(default_factory=list)  # infinite if there was none

    @property
    def lost_percent(self) -> float:
        """Of the direct messages."""
        return 100 * self.lost_messages / self.messages


def list_copies(sender: Journal, receiver: Journal, way: str) -> list[tuple[float, int]]:
    """For each message that counts: when it was sent, and how often it arrived."""
    copies = Counter(receiver.received)
    return [
        (at_ms, copies[text])
        for at_ms, its_way, room, text in sender.sent
        if its_way == way and room in receiver.rooms
        if sender.is_present(at_ms) and receiver.is_present(at_ms)
    ]


def time_meetings(member: Journal, other: Journal) -> Iterator[float]:
    """For each common room, the seconds from when both were ready until the member's `#join`."""
    ready_ms = max(member.ready_ms, other.ready_ms)
    for room in sorted({*member.rooms} & {*other.rooms}):
        joins_ms = (at_ms for at_ms, *join in member.joins if join == [room, other.peer_id])
        yield max(0, next(joins_ms, math.inf) - ready_ms) / 1000


def count(runs: Iterable[Run]) -> Outcome:
    outcome = Outcome()
    for run in runs:
        for sender, receiver in itertools.permutations(run.journals, 2):
            sent = list_copies(sender, receiver, "send")
            messages = [copies for at_ms, copies in sent if at_ms >= run.counts_from_ms]
            publishes = [copies for _, copies in list_copies(sender, receiver, "publish")]
            outcome.messages += len(messages)
            outcome.lost_messages += messages.count(0)
            outcome.publishes += len(publishes)
            outcome.lost_publishes += publishes.count(0)
            outcome.repeats += sum(copies > 1 for copies in messages + publishes)
            outcome.meetings_s += time_meetings(sender, receiver)
    return outcome


def describe(run: Run) -> Iterator[str]:
    """Lines about each member and its lost direct messages, with the seconds since the start."""
    numbers = {journal.peer_id: number for number, journal in enumerate(run.journals)}

    def second(at_ms: float) -> int:
        return round((at_ms - run.start_ms) / 1000)

    for number, member in enumerate(run.journals):
        absences = [(second(start), second(end)) for start, end in member.absences]
        forgotten = [f"{numbers.get(other)} at {second(ms)}" for ms, other in member.forgotten]
        paths = [
            f"{numbers[other]} via {numbers.get(proxy, 'server')}" if proxy else f"{numbers[other]}"
            for other, proxy in member.proxies.items()
            if other in numbers
        ]
        yield f"member {number}: NAT {member.nat}, absent {absences}"
        yield f"  forgot {', '.join(forgotten) or 'nobody'}"
        yield f"  finally knew {', '.join(paths) or 'nobody'}"
        for other in run.journals:
            lost = [second(ms) for ms, copies in list_copies(member, other, "send") if not copies]
            if lost and other is not member:
                yield f"  lost {len(lost)} to {numbers[other.peer_id]}, from {lost[0]} to {lost[-1]}"
    yield from run.errors
    for counters in run.counters:
        yield ", ".join(f"{name} {value}" for name, value in counters.items() if value)
