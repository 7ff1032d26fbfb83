"""A group with invitation and removal: an example to copy, described in docs/members.md.

The admin's room holds numbered notices. Each has a new room key, encrypted for every member. Under
that key it lists the members, the earlier room keys, and how far each of those rooms had got.
web/examples/group.js has the same format, so members can use either.
"""

import asyncio
import contextlib
import json
import logging
from collections.abc import Callable
from typing import Any, Self

from srpnode import Encryption, Message, Network, SealError, Subcluster

# The log alone delivers, in the same order for everybody, our own events included.
FROM_LOG: dict[str, Any] = {"presence": False, "ordered": True, "after": ""}

Address = dict[str, str]  # `admin` and `key`, in hex: all that an invited member needs
# A room's `key`. Once it is replaced, `end` is its last position that counts for everybody, and
# `late` has a later one for each removed member that wrote there while it still was a member.
Epoch = dict[str, Any]


class Group:
    """Calls `on_change` when its members or lines have changed. Public keys are in hex."""

    def __init__(self, net: Network, address: Address) -> None:
        self.net = net
        self.address = address
        self.on_change: Callable[[], object] = lambda: None
        self.is_member = False
        self.members: list[str] = []
        self._number = 0  # of the newest notice
        self._epochs: list[Epoch] = []  # the last one is in use
        self._rooms: dict[str, Subcluster] = {}
        self._lines: dict[str, list[Message]] = {}
        self._changed = asyncio.Event()
        self._removed: list[str] = []  # in the order of the notices
        self._notices: Subcluster
        self._cursor = ""  # of the last notice that was read
        self._turn = asyncio.Lock()  # to use `_notices`, which _refresh() replaces

    @classmethod
    async def join(cls, net: Network, address: Address) -> Self:
        """An admin starts a group with a random key. Each device with its keys is the admin."""
        group = cls(net, address)
        await group._join_notices()
        return group

    @property
    def lines(self) -> list[Message]:
        """Oldest room first. Lines that a member wrote after its removal do not count."""
        return [line for epoch in self._epochs for line in self._list_lines(epoch)]

    async def say(self, value: Any) -> list[str]:
        """Sends a line under the newest key. Returns the removed members that can still read it.

        There are such members only if their removal overtook the line. That is also logged.
        """
        async with self._turn:
            await self._refresh()
            if not self.is_member:
                raise PermissionError("you are not a member of this group: ask its admin")
            removed_before = len(self._removed)
            room = self._rooms[self._epochs[-1]["key"]]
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
        async with self._turn:
            await self._change(lambda members: [each for each in members if each != member])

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
        await self._wait_until(self._is_current)

    def _list_lines(self, epoch: Epoch) -> list[Message]:
        def counts(line: Message, author: str) -> bool:
            end = epoch.get("late", {}).get(author, epoch.get("end", 0))
            return author in self.members or read_position(line) <= end

        lines = self._lines.get(epoch["key"], ())
        return [line for line in lines if line.author and counts(line, line.author.hex())]

    def _close_epoch(self, epoch: Epoch, members: list[str]) -> Epoch:
        """Keeps the first `end`: a later one would admit what removed members wrote meanwhile."""
        lines = self._list_lines(epoch)
        end = epoch.get("end", max(map(read_position, lines), default=0))
        late = dict(epoch.get("late", {}))
        for line in lines:
            if line.author and line.author.hex() not in members and read_position(line) > end:
                late[line.author.hex()] = read_position(line)
        return epoch | {"end": end, "late": late}

    def _is_current(self) -> bool:
        return self._notices.synced and all(each["key"] in self._rooms for each in self._epochs)

    def _is_read(self) -> bool:
        return self._is_current() and all(room.synced for room in self._rooms.values())

    async def _change(self, edit: Callable[[list[str]], list[str]]) -> None:
        """Repeats a change until its notice is the first with its number: devices may compete."""
        await self._wait_until(self._is_read)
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
        for epoch in self._epochs:
            if epoch["key"] not in self._rooms:
                await self._join_room(epoch["key"])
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
        def take_line(message: Message) -> None:
            self._lines.setdefault(key, []).append(message)
            self._announce()

        room = self._rooms[key] = await self.net.subcluster(bytes.fromhex(key), **FROM_LOG)
        room.on("line", take_line)
        room.on("#synced", lambda _: self._announce())

    def _announce(self) -> None:
        self._changed.set()
        asyncio.get_running_loop().call_soon(lambda: self.on_change())

    async def _wait_until(self, is_met: Callable[[], bool]) -> None:
        while not is_met():
            self._changed.clear()
            await self._changed.wait()


def read_position(message: Message) -> int:
    """A cursor starts with the event's position in the log."""
    return int(str(message.cursor).partition("-")[0])
