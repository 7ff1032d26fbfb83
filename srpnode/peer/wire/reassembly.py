"""Puts split messages together, even if an attacker adds packets to them.

A split message is a head (index 0) and its fragments. The head's packetId is the SHA-256 of its
text, which has the number of fragments. A fragment's packetId is a hash of its bytes and of the
packetId before it, so the packets form a chain. An attacker can add fragments that fit. Then the
chain has several branches, and the subcluster's key opens only the right one.
"""

from __future__ import annotations

import re
from collections import OrderedDict
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from hashlib import sha256
from random import random
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from srpnode.core.codec import FRAGMENT_BYTES, STREAM
from srpnode.peer.crypto import SealError

if TYPE_CHECKING:
    from srpnode.core.codec import Frame

INDEXES_MAX = 8192
RIVALS_MAX = 4  # fragments for one place of a message …
ANSWERS_MAX = 1024  # … and answers to our questions
PACKETS_MAX = 16_384  # of all messages together
FAILURES_MAX = 64  # branches of one message that did not open
LIFETIME_S = 300.0  # without a new packet

COUNTS = rb'\},"ts":%s,"size":\d{1,8},"indexes":([1-9]\d{0,3})\}'
HEAD = re.compile(rb'\{"meta":\{.*' + COUNTS % rb"\d{1,15}", re.DOTALL)
ADDED_TIME = re.compile(rb',?"ts":(\d{1,15})(?=' + COUNTS % rb"\1" + rb"$)")

T = TypeVar("T")


class Part:
    """One packet of a split message. It is linked when all packets before it are here."""

    __slots__ = ("before", "digest", "hashes", "index", "message", "next_id", "packet_id")

    def __init__(self, index: int, packet_id: bytes, next_id: bytes, message: bytes) -> None:
        self.index = index
        self.packet_id = packet_id
        self.next_id = next_id
        self.message = message
        self.hashes = sha256(packet_id).digest(), sha256(message).digest()
        self.before: Part | None = None
        self.digest: Any = None  # when linked: SHA-256 of all fragments so far

    def is_same(self, other: Part) -> bool:
        return self.hashes == other.hashes and self.next_id == other.next_id

    def follows(self, before: Part) -> bool:
        """Whether its packetId hashes the one before it and its own bytes."""
        return sha256(before.hashes[0] + self.hashes[1]).digest() == self.packet_id

    def link(self, before: Part) -> bool:
        """Links it to the packet before it, if it follows."""
        if not self.follows(before):
            return False
        self.before = before
        self.digest = before.digest.copy()
        self.digest.update(self.message)
        return True

    def sealed(self) -> bytes:
        """The sealed message that ends with this fragment."""
        messages = []
        part: Part | None = self
        while part is not None:
            messages.append(part.message)
            part = part.before
        return b"".join(reversed(messages))


@dataclass
class Split:
    """One split message: its head, and all packets that could be fragments of it."""

    grew_s: float
    head: Frame | None = None
    digest: str = ""  # of the sealed message, if a member of the subcluster has made the head
    count: int = INDEXES_MAX
    parts: dict[int, list[Part]] = field(default_factory=dict)  # by index
    size: int = 0  # of parts
    failures: int = 0

    def add_head(self, head: Frame, count: int, digest: str) -> list[Part]:
        """Adds the head, then the fragments that arrived before it. Returns the same as add()."""
        if self.head is not None and (self.digest or not digest):
            return []
        waiting = [part for index, parts in self.parts.items() if index > 0 for part in parts]
        self.head = head
        self.count = count
        self.digest = digest
        self.failures = 0
        root = Part(0, head["packet_id"], head["next_id"], b"")
        root.digest = sha256()
        self.parts = {0: [root]}
        self.size = 1
        for part in waiting:
            part.before = None
            part.digest = None
        return [last for part in waiting for last in self.add(part, asked=True)]

    def add(self, part: Part, asked: bool = False) -> list[Part]:
        """Adds a fragment. Returns the last fragment of each branch that is complete now."""
        rivals = self.parts.get(part.index, [])
        before = self.parts.get(part.index - 1, ())
        if any(map(part.is_same, rivals)) or not self._is_possible(part):
            return []
        is_named = any(b.next_id == part.packet_id for b in before)
        if is_named and not any(map(part.follows, before)):
            return []
        # The next packet of another one has more places, because invented packets are there first.
        is_awaited = is_named and all(rival.hashes != part.hashes for rival in rivals)
        if len(rivals) >= (ANSWERS_MAX if asked else RIVALS_MAX * (1 + is_awaited)):
            return []
        self.parts[part.index] = rivals
        rivals.append(part)
        self.size += 1
        complete = []
        pairs = [(each, part) for each in before]
        for each, after in pairs:
            if each.digest is None or after.before is not None or not after.link(each):
                continue
            if after.index == self.count and after.digest.hexdigest().startswith(self.digest):
                complete.append(after)
            pairs += [(after, following) for following in self.parts.get(after.index + 1, ())]
        return complete

    def _is_possible(self, part: Part) -> bool:
        """Whether the fragment has a valid index and size. Only the last one may be shorter."""
        least = 1 if self.head is None or part.index == self.count else FRAGMENT_BYTES
        return 0 < part.index <= self.count and len(part.message) >= least

    def finish(self, is_crowded: bool) -> None:
        """Refuses further fragments, and drops the others.

        If anybody could make the head, they stay where there is room: that of a member may follow.
        """
        self.count = 0
        if self.digest or is_crowded:
            self.parts = {}
            self.size = 1

    def gaps(self) -> list[bytes]:
        """Ids of missing packets that others name as their next. Those of linked packets are first.

        The order is random otherwise, because an attacker can invent more than we ask for at once.
        """
        parts = [part for parts in self.parts.values() for part in parts]
        parts.sort(key=lambda part: (part.digest is None, random()))
        return list(dict.fromkeys(part.next_id for part in parts if self.lacks_next(part)))

    def lacks_next(self, part: Part) -> bool:
        """Whether the next packet is missing. A forged packet with its id does not count."""
        here = self.parts.get(part.index + 1, ())
        is_here = any(
            after.packet_id == part.next_id and (part.digest is None or after.digest is not None)
            for after in here
        )
        return part.index < self.count and len(part.next_id) == 32 and not is_here


class Composer(Generic[T]):
    """Collects fragments until a message is complete, within limits of number and time.

    promise  the digest that a head names if a member of the subcluster has made it, else ""
    unseal   opens the sealed message of a head. Raises SealError if no member has sealed it
    """

    def __init__(
        self, promise: Callable[[Frame], str], unseal: Callable[[Frame, bytes], T]
    ) -> None:
        self._promise = promise
        self._unseal = unseal
        # The key is (whether it is streamed, id of the head). The message that grew last is last.
        self._splits: OrderedDict[tuple[bool, bytes], Split] = OrderedDict()
        self._size = 0
        self.refused = 0  # packets that do not fit, or are duplicates

    def add(self, frame: Frame, now_s: float, *, asked: bool = False) -> T | None:
        """Adds a packet. Returns the result of `unseal` if a message is complete now.

        asked    we asked for the packet, so it may have more rivals
        """
        is_head = frame["index"] == 0
        head_id = frame["packet_id"] if is_head else frame["previous_id"]
        key = (frame["type"] == STREAM, head_id)
        split = self._splits.get(key) or Split(now_s)
        size = split.size
        if is_head:
            head = _read_head(frame)
            complete = split.add_head(*head, self._promise(head[0])) if head else []
        else:
            fields = (frame["index"], frame["packet_id"], frame["next_id"], frame["message"])
            complete = split.add(Part(*fields), asked)
        if split.size > size:
            split.grew_s = now_s
            self._splits[key] = split
            self._splits.move_to_end(key)
        else:
            self.refused += 1
        message = self._open(split, complete)
        self._size += split.size - size
        self._forget_old(now_s)
        return message

    def _open(self, split: Split, complete: list[Part]) -> T | None:
        is_crowded = self._size > PACKETS_MAX // 2
        for last in complete[: FAILURES_MAX - split.failures]:
            assert split.head is not None
            with suppress(SealError):
                message = self._unseal(split.head, last.sealed())
                split.finish(is_crowded)
                return message
            split.failures += 1
        if split.failures >= FAILURES_MAX:
            split.finish(is_crowded)
        return None

    def missing(self, now_s: float, announced: bool, most: int) -> list[bytes]:
        """Ids of at most `most` missing packets of published messages.

        announced    of messages with the head of a member, else of all other messages

        Call it every second. A message has its turn 1, 2, 4, 8, … seconds after it last grew.
        """
        due = []
        for (is_streamed, head_id), split in self._splits.items():
            is_time = round(now_s - split.grew_s).bit_count() == 1
            if is_time and not is_streamed and announced == bool(split.digest):
                due.append((head_id, split))
        due.sort(key=lambda item: item[1].size)  # it takes most packets to invent the last one
        ids: list[bytes] = []
        while due and len(ids) < most:
            head_id, split = due.pop()
            ids += split.gaps() if split.head else [head_id]
        return ids[:most]

    def following(self, frame: Frame, announced: bool) -> list[bytes]:
        """The id of the next packet, if it is missing. announced: as for missing()"""
        head_id = frame["packet_id"] if frame["index"] == 0 else frame["previous_id"]
        split = self._splits.get((False, head_id))
        if split is None or announced != bool(split.digest):
            return []
        parts = split.parts.get(frame["index"], ())
        same = (part for part in parts if part.packet_id == frame["packet_id"])
        return [part.next_id for part in same if split.lacks_next(part)]

    def _forget_old(self, now_s: float) -> None:
        while self._splits:
            oldest = next(iter(self._splits.values()))
            if self._size <= PACKETS_MAX and now_s - oldest.grew_s <= LIFETIME_S:
                return
            self._splits.popitem(last=False)
            self._size -= oldest.size


def _read_head(frame: Frame) -> tuple[Frame, int] | None:
    """A head with the text that its packetId is made of, and its number of fragments.

    The reference peer may add a time to the text after it has made the packetId.
    """
    for text in (frame["message"], ADDED_TIME.sub(b"", frame["message"])):
        match = HEAD.fullmatch(text)
        if match and int(match[1]) <= INDEXES_MAX and sha256(text).digest() == frame["packet_id"]:
            return {**frame, "message": text}, int(match[1])
    return None
