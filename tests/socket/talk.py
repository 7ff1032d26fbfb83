"""What the programs of the random days and weeks say, and the judge of their direct messages.

An event is a line, a photo, or a command with a ttl. Each begins with its text from member.mjs.
All times are seconds since the talk began, and include the leaps.
"""

import itertools
import json
import math
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from tests.support.lab.model.outcome import Journal, Run

Span = tuple[float, float]

GIVEN_UP_S = 60  # a member that is cut off for so long may be given up
REUNION_S = 35  # after a cut, members may need a heartbeat to find each other
OUTCOME_S = 170  # a sender waits 35 s for the first hello, and 120 s for a receipt
UNDELIVERED, UNCONFIRMABLE = "undelivered", "unconfirmable"
HABIT = """
const { photo_bytes, ttls_s, from_s, photo_share, command_share } = %s
device.arrivedMs ??= device.clock.ms
if (device.watchedPeer !== peer) {
  device.watchedPeer = peer
  note(['start', core.peerId])
  peer.on('#error', ({ code, peerId }) => code === 'undelivered' && note([code, peerId]))
}
peer.on('#error', error => error.room === room && note([error.code, roomName]))
const pick = values => values[Math.floor(Math.random() * values.length)]
const draw = () => {
  const lot = device.clock.ms < device.arrivedMs + 1000 * from_s ? 1 : Math.random()
  if (lot < photo_share) return { size: pick(photo_bytes) }
  return lot < photo_share + command_share ? { ttlS: pick(ttls_s) } : {}
}
const fill = (text, size) => {
  for (let number = 0; text.length < size; number++) text += `,${number}`
  return text
}
return {
  send(event, text) {
    const name = device.delays ? 'told' : event
    for (const member of room.peers.values()) {
      const tell = outcome => note(['outcome', text, member.peerId, outcome])
      tell('emitted')
      sent(member.emit(name, text)).then(() => tell('confirmed'), error => tell(error.code))
    }
  },
  publish(event, text) {
    if (device.noiseBytes) return void room.emit(event, 'x'.repeat(device.noiseBytes))
    const { size = 0, ttlS = null } = draw()
    note(['event', text, size, ttlS])
    room.emit(event, fill(text, size), ttlS ? { ttl: 1000 * ttlS } : {})
  }
}"""


def make_habit(photo_bytes: list[int], ttls_s: list[int], from_s: float = 0) -> str:
    """Before `from_s`, all events are lines. A device with `noiseBytes` emits only noise."""
    mix = {"photo_bytes": photo_bytes, "ttls_s": ttls_s, "from_s": from_s}
    return HABIT % json.dumps(mix | {"photo_share": 0.04, "command_share": 0.15})


def fill(text: str, size: int) -> str:
    """As in the habit. The numbers show a misplaced fragment."""
    numbers = itertools.count()
    while len(text) < size:
        text += f",{next(numbers)}"
    return text


@dataclass(frozen=True)
class Event:
    text: str
    sender: int
    room: str
    emitted_s: float
    size: int  # 0 unless it is a photo
    ttl_s: int | None

    @property
    def kind(self) -> str:
        return "photo" if self.size else "command" if self.ttl_s else "line"

    @property
    def deadline_s(self) -> float:
        return self.emitted_s + (self.ttl_s or math.inf)


@dataclass
class Message:
    """A direct message to one member."""

    text: str
    peer_id: str  # a program may draw a new one at each start, and then is another member
    emitted_s: float
    met_s: float  # since when the sender has listed that member
    outcome: str | None = None  # of sent()
    settled_s: float = math.inf
    reached_s: float = -math.inf  # the emit of the last message that was confirmed before it ended


@dataclass
class Talk:
    """The journals of a run, sorted for the judges. Members are named by their numbers."""

    run: Run
    events: list[Event] = field(default_factory=list)
    arrivals: list[dict[str, list[float]]] = field(default_factory=list)  # by member and text
    spoilt: list[tuple[int, Event]] = field(default_factory=list)  # with the receiver
    messages: dict[tuple[int, int], list[Message]] = field(default_factory=dict)  # by pair
    # The times of `undelivered`, by the sender and the peer ID that it names.
    reports_s: dict[tuple[int, str], list[float]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        journals = self.run.journals
        self._numbers = {
            peer_id: number
            for number, journal in enumerate(journals)
            for _, peer_id in self._list_notes(journal, "start")
        }
        # A program that has drawn a new peer ID may take its own last start for a member.
        for pair in itertools.product(range(len(journals)), repeat=2):
            self.messages[pair] = []
        for number in range(len(journals)):
            self._read_sender(number)
        for number in range(len(journals)):
            self._read_receiver(number)

    def count_s(self, at_ms: float) -> float:
        return (at_ms - self.run.start_ms) / 1000

    def list_events(self, member: int) -> list[Event]:
        """Those of the others in its rooms."""
        rooms = self.run.journals[member].rooms
        return [each for each in self.events if each.sender != member and each.room in rooms]

    def list_peer_ids(self, member: int) -> list[str]:
        return [peer_id for peer_id, number in self._numbers.items() if number == member]

    def list_notices(self, member: int) -> list[tuple[float, str]]:
        """The time and the room of each."""
        return self._list_notes(self.run.journals[member], "events_missed")

    def list_gone(self, member: int) -> list[tuple[float, str]]:
        """The time and the room of each download that has found its event gone."""
        return self._list_notes(self.run.journals[member], "gone")

    def list_failures(self, member: int) -> list[tuple[float, str]]:
        """The time and the text of each event whose handler has rejected."""
        return self._list_notes(self.run.journals[member], "failed")

    def _list_notes(self, journal: Journal, kind: str) -> list[tuple]:
        return [
            (self.count_s(ms), *values) for ms, (name, *values) in journal.notes if name == kind
        ]

    def _read_sender(self, sender: int) -> None:
        journal = self.run.journals[sender]
        rooms = {text: room for _, _, room, text in journal.sent}
        for at_s, text, size, ttl_s in self._list_notes(journal, "event"):
            self.events.append(Event(text, sender, rooms[text], at_s, size, ttl_s))
        for at_s, peer_id in self._list_notes(journal, UNDELIVERED):
            self.reports_s.setdefault((sender, peer_id), []).append(at_s)
        messages, reached_s = {}, defaultdict(lambda: -math.inf)
        for at_s, text, peer_id, outcome in self._list_notes(journal, "outcome"):
            if outcome == "emitted":
                met_s = self._find_meeting_s(journal, peer_id, at_s)
                messages[text, peer_id] = Message(text, peer_id, at_s, met_s)
                self.messages[sender, self._numbers[peer_id]].append(messages[text, peer_id])
            else:
                message = messages[text, peer_id]
                message.outcome, message.settled_s = outcome, at_s
                message.reached_s = reached_s[peer_id]
                if outcome == "confirmed":
                    reached_s[peer_id] = message.emitted_s

    def _find_meeting_s(self, journal: Journal, peer_id: str, at_s: float) -> float:
        """`room.peers` lists a member some seconds before its `#join`."""
        changes = journal.joins + journal.leaves
        times_s = [self.count_s(ms) for ms, _, other in changes if other == peer_id]
        times_s += [start_s for start_s, _ in self._list_notes(journal, "start")]
        return max(each for each in times_s if each <= at_s)

    def _read_receiver(self, receiver: int) -> None:
        journal = self.run.journals[receiver]
        events = {each.text: each for each in self.events}
        arrivals = defaultdict(list)
        for payload, at_ms in zip(journal.received, journal.received_ms, strict=True):
            text = payload.partition(",")[0]
            arrivals[text].append(self.count_s(at_ms))
            if text in events and payload != fill(text, events[text].size):
                self.spoilt.append((receiver, events[text]))
        self.arrivals.append(dict(arrivals))


def merge(spans: Iterable[Span], gap_s: float = 0) -> list[Span]:
    merged: list[Span] = []
    for from_s, until_s in sorted(spans):
        if merged and from_s <= merged[-1][1] + gap_s:
            merged[-1] = merged[-1][0], max(merged[-1][1], until_s)
        else:
            merged.append((from_s, until_s))
    return merged


def overlaps(spans: Iterable[Span], from_s: float, until_s: float) -> bool:
    return any(begin_s <= until_s and from_s <= end_s for begin_s, end_s in spans)


def group_faults(faults: Iterable[tuple[str, float]]) -> Iterator[str]:
    """Yields one line for each kind of fault, with its times."""
    times_s = defaultdict(list)
    for fault, at_s in faults:
        times_s[fault].append(round(at_s))
    yield from (f"{fault}, at {each} s" for fault, each in times_s.items())


@dataclass(frozen=True)
class Mishaps:
    """What may part a sender from a receiver."""

    sender_closed: list[Span]
    receiver_closed: list[Span]
    cuts: list[Span]  # of either line, or of the way between them
    sender_asleep: list[Span]

    def excuse(self, message: Message) -> bool:
        """Whether the member has gone, or was cut off for long, since it was last reached."""
        long_cuts = [
            (from_s + GIVEN_UP_S, until_s + REUNION_S)
            for from_s, until_s in merge(self.cuts, REUNION_S)
            if until_s - from_s >= GIVEN_UP_S
        ]
        since_s = max(message.met_s, message.reached_s) - 1
        return overlaps(self.receiver_closed + long_cuts, since_s, message.settled_s)

    def forestall_outcome(self, message: Message) -> bool:
        """Whether the sender has closed while it still waited. A sleep stops that wait."""
        until_s = message.emitted_s + OUTCOME_S
        for from_s, woken_s in self.sender_asleep:
            if message.emitted_s <= from_s <= until_s:
                until_s += woken_s - from_s
        return overlaps(self.sender_closed, message.emitted_s, until_s)

    def hide_hello(self, message: Message) -> bool:
        """Whether the member was gone or cut off after its `#join`, and has confirmed nothing."""
        if message.reached_s > message.met_s:
            return False
        return overlaps(self.receiver_closed + self.cuts, message.met_s - 1, message.settled_s)


def judge_direct(
    talk: Talk, sender: int, receiver: int, mishaps: Mishaps
) -> Iterator[tuple[str, float]]:
    """Direct messages arrive once and in order, or `undelivered` names a member that was away."""
    messages, arrivals = talk.messages[sender, receiver], talk.arrivals[receiver]
    for each in messages:
        if len(arrivals.get(each.text, [])) > 1:
            yield "a direct message is repeated", each.emitted_s
        if fault := judge_outcome(each, each.text in arrivals, mishaps):
            yield f"a direct message {fault}", each.emitted_s

    order = {text: place for place, text in enumerate(arrivals)}
    arrived = [each for each in messages if each.text in order]
    for earlier, later in itertools.pairwise(arrived):
        if order[later.text] < order[earlier.text]:
            yield "a direct message is overtaken", earlier.emitted_s

    for peer_id in talk.list_peer_ids(receiver):
        own = [each for each in messages if each.peer_id == peer_id]
        yield from judge_reports(own, talk.reports_s.get((sender, peer_id), []), mishaps)


def judge_reports(
    messages: list[Message], reports_s: list[float], mishaps: Mishaps
) -> Iterator[tuple[str, float]]:
    """One `#error` covers all losses until the next confirmation.

    Before the member's first hello, a sender cannot know that it has the module. A message that is
    given up by then is `unconfirmable`, and its `#error` comes with that hello.
    """
    confirmed_s = [each.settled_s for each in messages if each.outcome == "confirmed"]
    failed = [each for each in messages if each.outcome in (UNDELIVERED, UNCONFIRMABLE)]

    def find_last_confirmation_s(before_s: float) -> float:
        return max((at_s for at_s in confirmed_s if at_s < before_s), default=-math.inf)

    for each in failed:
        due_s = each.settled_s
        if each.outcome == UNCONFIRMABLE:
            due_s = min((at_s for at_s in confirmed_s if at_s > due_s), default=math.inf)
            if overlaps(mishaps.sender_closed + mishaps.receiver_closed, each.met_s - 1, due_s):
                continue
        since_s = find_last_confirmation_s(each.settled_s)
        if not any(since_s <= at_s <= due_s for at_s in reports_s):
            yield "a direct message is lost without an `#error`", each.emitted_s

    departures = set()
    untold_s = [each.emitted_s for each in messages if each.outcome is None]
    for at_s in reports_s:
        # A start is told once of the messages that an earlier one has left unconfirmed.
        if any(each < at_s and overlaps(mishaps.sender_closed, each, at_s) for each in untold_s):
            untold_s = [each for each in untold_s if each > at_s]
            if not any(at_s - 0.01 <= each.settled_s <= at_s for each in failed):
                continue
        since_s = find_last_confirmation_s(at_s)
        losses = [each for each in failed if since_s <= each.settled_s <= at_s]
        if not losses:
            yield "`undelivered` comes without an unconfirmed message", at_s
        elif (departure := (losses[-1].met_s, since_s)) in departures:
            yield "`undelivered` comes again for one departure", at_s
        else:
            departures.add(departure)


def judge_outcome(message: Message, has_arrived: bool, mishaps: Mishaps) -> str | None:
    match message.outcome:
        case "confirmed":
            return None if has_arrived else "is confirmed, but lost"
        case None:
            return None if mishaps.forestall_outcome(message) else "has no outcome"
        case "undelivered":
            return None if mishaps.excuse(message) else "is undelivered to a member that is there"
        case "unconfirmable" if mishaps.hide_hello(message):
            return None
    return f"ends as {message.outcome}"
