"""Makes the records of a room's events, and opens those that its log returns."""

from enum import Enum, auto
from typing import Any

from srpnode.core import codec
from srpnode.core.logwire import Listed
from srpnode.peer.clock import wall_s
from srpnode.peer.delivery.log.archive import Archive
from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.delivery.publishing.outbox import Entry
from srpnode.peer.delivery.room import Room
from srpnode.peer.message import Message
from srpnode.peer.wire.packing import MESSAGE_BYTES_MAX
from srpnode.rooms.data import encode
from srpnode.rooms.errors import NotAcceptedError
from srpnode.rooms.event import Event, Names, to_event

UNPROVED = (
    "skipping a stored event without a valid signature of its author, and counting further ones as "
    "drop_history_unproved"
)


def to_datagrams(packets: list[dict[str, Any]]) -> list[bytes]:
    """For an event that is never gossiped: readers take the other fields from its first packet."""
    first, *fragments = packets
    return [codec.encode(**first)] + [
        codec.encode(
            each["kind"],
            cluster_id=each["cluster_id"],
            subcluster_id=each["subcluster_id"],
            index=each["index"],
            packet_id=each["packet_id"],
            message=each["message"],
        )
        for each in fragments
    ]


class Missing(Enum):
    """Why a record yields no event."""

    SKIPPED = auto()  # it has another name, or no proof
    GONE = auto()  # it was removed meanwhile, or is damaged


class Records:
    """The peer does not join `room`, so the application can also open it in the lower layer."""

    def __init__(self, log: LogClient, room: Room) -> None:
        self.archive = Archive(log, room)
        self._log = log
        self._room = room

    def pack(self, name: str, data: object) -> tuple[Entry, Message]:
        """Raises TypeError, ValueError, NotAcceptedError."""
        room = self._room
        payload = encode(data)
        if len(payload) > MESSAGE_BYTES_MAX:
            text = f"an event has at most {MESSAGE_BYTES_MAX} bytes: send larger data with upload()"
            raise NotAcceptedError(text, "too_large")
        position = room.history.tick(wall_s(), None), b""
        packets = room.packer.pack(name, payload, position=position)
        entry = Entry(name, room.shared_key, [codec.encode(**packet) for packet in packets])
        return entry, room.packer.read_own(entry.datagrams, payload)

    def open_own(self, entry: Entry) -> Message:
        return self._room.packer.read_own(entry.datagrams)

    async def open(self, record: Listed, names: Names) -> Event | Missing:
        """Decrypts only an event with one of these names. Raises HistoryError."""
        content = await self.archive.download(record, lambda start: _name_id(start) not in names)
        if content is None:
            return Missing.GONE
        name = names.get(_name_id(content))
        if name is None:
            return Missing.SKIPPED
        message = self.archive.open(record, content)
        if message is None or message.author is None:
            self._log.counters["drop_history_unproved"] += 1
            self._log.warn_once(UNPROVED)
            return Missing.SKIPPED
        self._room.history.observe(message, wall_s())
        return to_event(name, message)


def _name_id(record: bytes) -> bytes:
    try:
        return codec.decode(record[2 : 2 + int.from_bytes(record[:2])])["usr1"]
    except codec.Malformed:
        return b""
