"""The sessions with the other members, and the presence that travels on them.

    joined --its first presence--> listed --the session ends--> gone

Invariants:
  - A Link is one session. A member that returns gets a new one, so nothing is sent twice.
  - Our current presence precedes every other reliable message on a link.
"""

import asyncio
import logging
import math
import re
from dataclasses import dataclass
from typing import NamedTuple

from srpnode.peer.clock import monotonic
from srpnode.peer.errors import TooLargeError
from srpnode.peer.session_room import SessionRoom
from srpnode.rooms import data
from srpnode.rooms.members import wire
from srpnode.rooms.members.values import Member

SAMPLE_MAX = 33  # with us; by default, even a node's sample has everybody up to this size
LISTED_MAX = 129  # no node introduces everybody in a larger room
GREETING_S = 2.0  # for a link's first presence, before the discovery ends without it
MERGE_S = 0.05
SLOW_MERGE_S = 1.0  # on a link with more than SHORT_BYTES
# Unacknowledged bytes of one link:
SHORT_BYTES = 16_000
BACKLOG_BYTES = 2_000_000  # broadcasts and calls wait
QUEUE_BYTES_MAX = 64_000_000  # messages are dropped
ID = re.compile("[0-9a-fA-F]{64}")

logger = logging.getLogger("srpnode")


@dataclass(eq=False, slots=True)
class Link:
    member: Member
    joined_s: float
    is_listed: bool = False
    presence_sent: bytes | None = None
    presence_sent_s: float = -math.inf
    is_behind: bool = False  # the member has asked us to pause our broadcasts
    pace_sent: int = wire.READY


class Target(NamedTuple):
    """One device, or every device with an ID."""

    id: str
    device: str | None


def read_target(member: Member | str, argument: str) -> Target:
    if isinstance(member, Member):
        return Target(member.id, member.device)
    if isinstance(member, str) and ID.fullmatch(member):
        return Target(member.lower(), None)
    error = ValueError if isinstance(member, str) else TypeError
    raise error(
        f"{argument}: pass an entry from on_members(), or an ID such as event.author or "
        f"room.client.id (64 hex digits), not {member!r:.80}"
    )


class Links:
    def __init__(self, room: SessionRoom) -> None:
        self.by_device: dict[str, Link] = {}  # the oldest first
        self._room = room
        self._presence = data.encode(None)
        self._timer: asyncio.TimerHandle | None = None
        self._is_crowded = False
        self._warned: set[str] = set()

    # --- the list ---

    def add(self, member_id: str, device: str) -> None:
        link = Link(Member(member_id, device, None), monotonic())
        self.by_device[device] = link
        self._send_presence(link)

    def take_presence(self, link: Link, frame: wire.Frame) -> None:
        """A newcomer to a large room meets few members, so it learns the size from their counts."""
        link.member = Member(link.member.id, link.member.device, data.decode(frame.body))
        others = max(frame.number, len(self.by_device))
        self._is_crowded |= others >= LISTED_MAX
        if others >= SAMPLE_MAX and not link.is_listed:
            self._is_crowded |= self._room.is_sampled
        link.is_listed = True

    def listed(self) -> list[Link]:
        return [link for link in self.by_device.values() if link.is_listed]

    def find(self, target: Target) -> list[Link]:
        return [
            link
            for link in self.by_device.values()
            if link.member.id == target.id and target.device in (None, link.member.device)
        ]

    @property
    def is_discovering(self) -> bool:
        recent_s = monotonic() - GREETING_S
        return self._room.is_discovering or any(
            not link.is_listed and link.joined_s > recent_s for link in self.by_device.values()
        )

    @property
    def are_we_known(self) -> bool:
        """Whether each member has acknowledged our presence, and so broadcasts to us."""
        return not self.is_discovering and not any(map(self._room.queued_bytes, self.by_device))

    def warn_if_crowded(self) -> None:
        if self._is_crowded:
            self.warn_once(
                "this room has more members than the server introduces, so on_members() and "
                "broadcast() may miss some: use send() or call(), or update all clients and the "
                "server and see its limits.room_members"
            )

    def warn_once(self, text: str) -> None:
        if text not in self._warned:
            self._warned.add(text)
            logger.warning("%s", text)

    # --- sending ---

    def send(self, link: Link, payload: bytes) -> bool:
        """Returns whether it is queued."""
        if link.presence_sent != self._presence:
            self._send_presence(link)
        return self._queue(link, payload)

    def tell_pace(self, link: Link, pace: int) -> None:
        if pace != link.pace_sent and self.send(link, wire.encode(wire.PACE, pace)):
            link.pace_sent = pace

    def take_pace(self, link: Link, frame: wire.Frame) -> None:
        link.is_behind = frame.number != wire.READY
        if frame.number == wire.MISSING:
            self._room.count("broadcasts_unconfirmed")
            self.warn_once("a member is too far behind, and has missed broadcasts: use send()")

    def set_presence(self, value: object) -> None:
        body = data.encode(value)
        if len(body) > wire.PRESENCE_BYTES_MAX:
            raise TooLargeError(
                f"presence has at most {wire.PRESENCE_BYTES_MAX} bytes, not {len(body)}: "
                "let members call() for the rest"
            )
        self._presence = body
        if not self._timer:
            self._spread_presence()

    def close(self) -> None:
        self.by_device.clear()
        if self._timer:
            self._timer.cancel()

    def _spread_presence(self) -> None:
        self._timer = None
        behind = [link for link in self.by_device.values() if link.presence_sent != self._presence]
        for link in behind:
            is_fast = self._room.queued_bytes(link.member.device) < SHORT_BYTES
            if is_fast or monotonic() >= link.presence_sent_s + SLOW_MERGE_S:
                self._send_presence(link)
        if behind:
            self._timer = asyncio.get_running_loop().call_later(MERGE_S, self._spread_presence)

    def _send_presence(self, link: Link) -> None:
        link.presence_sent_s = monotonic()
        if self._queue(link, wire.encode(wire.PRESENCE, len(self.by_device), "", self._presence)):
            link.presence_sent = self._presence

    def _queue(self, link: Link, payload: bytes) -> bool:
        if self._room.queued_bytes(link.member.device) >= QUEUE_BYTES_MAX:
            self._room.count("drop_member_queue")
            self.warn_once("a member is 64 MB behind, and misses messages: send it less")
            return False
        self._room.send(link.member.device, payload)
        return True
