"""A group with invitation and removal: an example to copy, described in docs/guide/group.md.

The admin's room holds numbered notices. Each has a new room key, encrypted for every member. Under
that key it lists the members, the earlier room keys, and how far each of those rooms had got.
web/examples/group.js has the same format, so members can use either.

* Only the admin can publish in that room, so no member can fill it and block a removal.
* If two devices of the admin make a change at once, the first notice with a number counts. The
  other device reads it, and repeats its change.
* say() holds a line until the server has confirmed that the member has the newest notice, because
  the outbox would send it under the old key. It checks the notices again after the commit.
* Lines and changes take turns. A line never passes an earlier removal, and is not sent if that
  removal fails.
* In an old room, a removed member's lines count only up to the position that its removal recorded.
  Those of remaining members always count, so a change loses none of theirs.

This example uses the lower layer, network(). Most programs need only join(): see hello.py.
"""

import asyncio
import contextlib
import json
import logging
import math
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Self

from srpnode import Encryption, Message, Network, SealError, Subcluster

# The log alone delivers, in the same order for everybody, our own events included.
FROM_LOG: dict[str, Any] = {"presence": False, "ordered": True, "after": ""}

Address = dict[str, str]  # `admin` and `key`, in hex: all that an invited member needs
# A room's `key`. Once it is replaced, `end` is its last position that counts for everybody, and
# `late` has a later one for each removed member that wrote there while it still was a member.
Epoch = dict[str, Any]
PAGE_LINES = 50


@dataclass
class Reading:
    """What we have read of an epoch's room."""

    room: Subcluster
    is_complete: bool  # the room has no older lines
    lines: list[Message] = field(default_factory=list)
    counted: list[Message] = field(default_factory=list)  # without those of removed members

    @property
    def is_partial(self) -> bool:
        return bool(self.lines) and not self.is_complete


class Group:
    """Calls `on_change` when its members or lines have changed. Public keys are in hex."""

    def __init__(self, net: Network, address: Address, latest: int | None = None) -> None:
        self.net = net
        self.address = address
        self.on_change: Callable[[], object] = lambda: None
        self.is_member = False
        self.members: list[str] = []
        self._number = 0  # of the newest notice
        self._epochs: list[Epoch] = []  # the last one is in use
        self._failure: Exception | None = None  # to join a room of the newest notice
        self._latest = latest
        self._readings: dict[str, Reading] = {}  # by room key
        self._paging = asyncio.Lock()
        self._changed = asyncio.Event()
        self._removed: list[str] = []  # in the order of the notices
        self._failed_removals = 0
        self._notices: Subcluster
        self._cursor = ""  # of the last notice that was read
        self._turn = asyncio.Lock()  # to use `_notices`, which _refresh() replaces

    @classmethod
    async def join(cls, net: Network, address: Address, *, latest: int | None = None) -> Self:
        """An admin starts a group with a random key. Each device with its keys is the admin.

        With `latest`, the group starts with this many lines of each room, and not with all.
        """
        group = cls(net, address, latest)
        await group._join_notices()
        return group

    @property
    def lines(self) -> list[Message]:
        """Oldest room first. Lines that a member wrote after its removal do not count."""
        lines: list[Message] = []
        for reading in self._list_readings():
            if reading.is_partial:
                lines.clear()  # nothing from before a gap
            lines += reading.counted
        return lines

    @property
    def has_older(self) -> bool:
        """Whether read_older() may find more lines."""
        return any(reading.is_partial for reading in self._list_readings())

    async def read_older(self) -> None:
        """Adds older lines to `lines`, if there are any."""
        before = len(self.lines)
        while self.has_older and len(self.lines) == before:
            partial = [reading for reading in self._list_readings() if reading.is_partial]
            await self._read_page(partial[-1])

    async def catch_up(self) -> None:
        """Waits until `members` and `lines` have been read from the server."""
        await self._wait_until(self._is_read)

    async def say(self, value: Any) -> list[str]:
        """Sends a line under the newest key. Returns the removed members that can still read it.

        There are such members only if their removal overtook the line. That is also logged.
        """
        failed_before = self._failed_removals
        await asyncio.sleep(0)  # a task that was just created for remove() takes its turn first
        async with self._turn:
            if self._failed_removals > failed_before:
                raise RuntimeError("a removal before this line has failed: repeat both")
            await self._refresh()
            await self._wait_until(lambda: self._is_current() or not self.is_member)
            if not self.is_member:
                raise PermissionError("you are not a member of this group: ask its admin")
            removed_before = len(self._removed)
            room = self._readings[self._epochs[-1]["key"]].room
            await room.emit("line", value)
        await room.flush(None)
        async with self._turn:
            await self._refresh()
        if readers := self._removed[removed_before:]:
            text = "%s was removed while a line was on its way, and can read that line"
            logging.getLogger(__name__).warning(text, ", ".join(readers))
        return readers

    async def invite(self, member: str) -> None:
        """Send the member `address` afterwards."""
        async with self._turn:
            await self._change(lambda members: [*members, member])

    async def remove(self, member: str) -> None:
        try:
            async with self._turn:
                await self._change(lambda members: [each for each in members if each != member])
        except BaseException:  # a timeout arrives as a cancellation
            self._failed_removals += 1
            raise

    async def _join_notices(self) -> None:
        key = bytes.fromhex(self.address["key"])
        admin = bytes.fromhex(self.address["admin"])
        options = FROM_LOG | {"after": self._cursor}
        self._notices = await self.net.subcluster(key, writer=admin, **options)
        self._notices.on("notice", self._take_notice)
        self._notices.on("#synced", lambda _: self._announce())

    async def _refresh(self) -> None:
        """Joins again, to get a fresh response: `synced` stays true for a while on a dead link."""
        self._notices.leave()
        await self._join_notices()
        await self._wait_until(lambda: self._notices.synced)

    def _list_readings(self) -> list[Reading]:
        keys = (epoch["key"] for epoch in self._epochs)
        return [self._readings[key] for key in keys if key in self._readings]

    def _counts(self, line: Message, key: str) -> bool:
        author = line.author.hex() if line.author else ""
        if author in self.members:
            return True
        epoch = next((each for each in self._epochs if each["key"] == key), {})
        end: int = epoch.get("late", {}).get(author, epoch.get("end", 0))
        return bool(author) and read_position(line) <= end

    def _recount(self) -> None:
        for key, reading in self._readings.items():
            reading.counted = [line for line in reading.lines if self._counts(line, key)]

    async def _read_page(self, reading: Reading) -> None:
        async with self._paging:
            older = await reading.room.older(PAGE_LINES, None)
            reading.lines[:0] = [each for each in older if each.event == "line"]
            if not older or read_position(older[0]) == 1:
                reading.is_complete = True
        self._recount()
        self._announce()

    def _find_unread(self) -> Reading | None:
        """A room in which _close_epoch() would miss lines, because they are not read yet."""
        for epoch in self._epochs:
            reading = self._readings[epoch["key"]]
            end = epoch.get("end", math.inf)
            reaches_end = any(read_position(line) <= end for line in reading.counted)
            if not reading.is_complete and not reaches_end:
                return reading
        return None

    def _close_epoch(self, epoch: Epoch, members: list[str]) -> Epoch:
        """Keeps the first `end`: a later one would admit what removed members wrote meanwhile."""
        lines = self._readings[epoch["key"]].counted
        end = epoch.get("end", max(map(read_position, lines), default=0))
        late = dict(epoch.get("late", {}))
        for line in lines:
            if line.author and line.author.hex() not in members and read_position(line) > end:
                late[line.author.hex()] = read_position(line)
        return epoch | {"end": end, "late": late}

    def _is_current(self) -> bool:
        return self._notices.synced and all(each["key"] in self._readings for each in self._epochs)

    def _is_read(self) -> bool:
        return self._is_current() and all(each.room.synced for each in self._readings.values())

    async def _change(self, edit: Callable[[list[str]], list[str]]) -> None:
        """Repeats a change until its notice is the first with its number: devices may compete."""
        await self.catch_up()
        while unread := self._find_unread():
            await self._read_page(unread)
            await self.catch_up()
        number = self._number + 1
        key = Encryption.create_shared_key()
        members = list(dict.fromkeys([self.address["admin"], *edit(self.members)]))
        epochs = [self._close_epoch(each, members) for each in self._epochs]
        state = json.dumps({"members": members, "epochs": [*epochs, {"key": key.hex()}]})
        boxes = [Encryption.seal(key, bytes.fromhex(member)).hex() for member in members]
        body = Encryption.seal(state, Encryption.create_key_pair(key).public_key).hex()
        await self._notices.emit("notice", {"number": number, "boxes": boxes, "body": body})
        await self._notices.flush(None)
        await self._wait_until(lambda: self._number >= number)
        if all(each["key"] != key.hex() for each in self._epochs):
            await self._change(edit)

    async def _take_notice(self, message: Message) -> None:
        notice = message.json()
        self._cursor = str(message.cursor)
        if notice["number"] <= self._number:
            return
        state = self._open_notice(notice)
        self._number = notice["number"]
        self.is_member = state is not None
        if state:
            self._removed += [each for each in self.members if each not in state["members"]]
            self.members = state["members"]
            self._epochs = state["epochs"]
            self._recount()
        self._failure = None
        try:
            for epoch in self._epochs:
                if epoch["key"] not in self._readings:
                    await self._join_room(epoch["key"])
        except Exception as error:
            self._failure = error
            raise
        finally:
            self._announce()

    def _open_notice(self, notice: dict[str, Any]) -> dict[str, Any] | None:
        """Returns None if no box is for us."""
        for box in notice["boxes"]:
            with contextlib.suppress(SealError):
                key = Encryption.open(bytes.fromhex(box), self.net.signing_keys)
                body = bytes.fromhex(notice["body"])
                return dict(json.loads(Encryption.open(body, Encryption.create_key_pair(key))))
        return None

    async def _join_room(self, key: str) -> None:
        def take_line(line: Message) -> None:
            if read_position(line) == 1:
                reading.is_complete = True
            reading.lines.append(line)
            if self._counts(line, key):
                reading.counted.append(line)
            self._announce()

        async def find_line(_: object) -> None:
            """Events that do not count can fill the first page, and must not hide earlier lines."""
            self._announce()
            while not reading.counted and not reading.is_complete:
                await self._read_page(reading)

        reads_all = self._latest is None
        start = {} if reads_all else {"after": None, "latest": self._latest}
        room = await self.net.subcluster(bytes.fromhex(key), **(FROM_LOG | start))
        reading = Reading(room, is_complete=reads_all)
        self._readings[key] = reading
        room.on("line", take_line)
        room.on("#synced", find_line)

    def _announce(self) -> None:
        self._changed.set()
        asyncio.get_running_loop().call_soon(lambda: self.on_change())

    async def _wait_until(self, is_met: Callable[[], bool]) -> None:
        while not is_met():
            if self._failure and self._notices.synced:
                raise self._failure
            self._changed.clear()
            await self._changed.wait()


def read_position(message: Message) -> int:
    """A cursor starts with the event's position in the log."""
    return int(str(message.cursor).partition("-")[0])
