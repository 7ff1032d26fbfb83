"""What the floors stream of an application holds besides floors: tombstones, identities, stamps.

The stream keeps the last message of each subject. The further subjects are:

    PREFIX.BUCKET.ROOM.erased        the room's newest tombstones, less than a chunk
    PREFIX.BUCKET.ROOM.erased.HASH   a full chunk
    PREFIX.identity                  the store's identities; each application has a copy
    PREFIX.stamps                    its stamps, likewise
"""

import json
import re
import time
from collections.abc import AsyncIterator, Callable
from hashlib import sha256

from srpnode.core import stamps
from srpnode.core.stamps import Stamps
from srpnode.history import tombstones
from srpnode.history.engine import FLOOR_S, Room, is_identity, join_identities
from srpnode.history.engines.nats.broker import Broker, Message, Source
from srpnode.history.engines.nats.streams import (
    FLOORS,
    TRIM_STEP,
    name_of,
    prefix_of,
    stored_s,
    subject_of,
)


class Floors:
    """Raises EngineError."""

    def __init__(self, broker: Broker) -> None:
        self._broker = broker
        self._certain: dict[str, Message | None] = {}  # the last certain read of each copy

    async def read_tombstones(self, room: Room) -> AsyncIterator[bytes]:
        """Reads in the opposite order of add_tombstones(), so it misses none that are moving."""
        if not (newest := await self.read_newest_tombstones(room)):
            return
        stream = name_of(room.cluster, FLOORS)
        sequence = 0
        while chunk := await self._broker.find_next(stream, sequence, subject_of(room, "erased.*")):
            yield chunk.data
            sequence = chunk.sequence
        yield newest

    async def read_newest_tombstones(self, room: Room) -> bytes:
        stream = name_of(room.cluster, FLOORS)
        newest = await self._broker.get_last(stream, subject_of(room, "erased"), Source.TRUE_LEADER)
        return newest.data if newest else b""

    async def read_recent_tombstones(self, room: Room) -> bytes:
        """Reads in the same order as read_tombstones(), so some may appear twice."""
        newest = await self.read_newest_tombstones(room)
        stream = name_of(room.cluster, FLOORS)
        full = await self._broker.get_last(stream, subject_of(room, "erased.*"), Source.LEADER)
        return (full.data if full else b"") + newest

    async def measure_tombstones(self, cluster: bytes) -> int:
        """Full chunks are only counted: a list that starts beyond its end still has the total."""
        subject = f"{prefix_of(cluster, FLOORS)}.*.*.erased"
        request = {"subjects_filter": f"{subject}.*", "offset": 2**31 - 1}
        info = await self._broker.call(f"INFO.{name_of(cluster, FLOORS)}", request)
        size: int = info.get("total", 0) * tombstones.CHUNK_BYTES
        sequence = 0
        while chunk := await self._broker.get_next(name_of(cluster, FLOORS), sequence, subject):
            sequence = chunk.sequence
            if sequence > info["state"]["last_seq"]:  # a busy room would be counted again and again
                break
            size += len(chunk.data)
        return size

    async def add_tombstones(self, room: Room, data: bytes) -> None:
        stream = name_of(room.cluster, FLOORS)
        subject = subject_of(room, "erased")
        while data:
            old = await self._broker.get(stream, last_by_subj=subject)
            if old and old.data.endswith(data):  # a rival that replaces the same record came first
                return
            *full, newest = tombstones.split((old.data if old else b"") + data)
            for chunk in full:
                await self._broker.publish(f"{subject}.{sha256(chunk).hexdigest()[:32]}", chunk)
            if await self._broker.publish(subject, newest, old.sequence if old else 0):
                return

    async def forget(self, cluster: bytes, before_ms: int) -> None:
        """Removes the floors and tombstones whose records would have expired a year ago."""
        stream = name_of(cluster, FLOORS)
        of_rooms = f"{prefix_of(cluster, FLOORS)}.*.>"
        before_s = min(before_ms / 1000, time.time()) - FLOOR_S
        last = 0
        for _ in range(TRIM_STEP):
            message = await self._broker.get_next(stream, last, of_rooms)
            if not message or stored_s(message) >= before_s:
                break
            last = message.sequence
        if last:
            await self._broker.call(f"PURGE.{stream}", {"filter": of_rooms, "seq": last + 1})

    async def read_identities(self) -> list[str]:
        identities: list[str] = []
        for cluster in await self._list_clusters():
            copy, _ = await self._read_copy(cluster, "identity")
            identities = join_identities(identities, _to_identities(copy))
        return identities

    async def add_identities(self, identities: list[str]) -> None:
        def join(copy: object) -> list[str]:
            return join_identities(_to_identities(copy), identities)

        for cluster in await self._list_clusters():
            await self._stop_expiry(cluster)
            await self._change_copy(cluster, "identity", join)

    async def read_stamps(self) -> Stamps:
        found: Stamps = {}
        for cluster in await self._list_clusters():
            copy, _ = await self._read_copy(cluster, "stamps")
            found = stamps.join(found, stamps.parse(copy))
        return found

    async def add_stamps(self, new: Stamps) -> None:
        whole = stamps.join(await self.read_stamps(), new)  # also for a new application's copy

        def join(copy: object) -> Stamps:
            return stamps.join(stamps.parse(copy), whole)

        for cluster in await self._list_clusters():
            await self._change_copy(cluster, "stamps", join)

    async def _change_copy(
        self, cluster: bytes, kind: str, change: Callable[[object], object]
    ) -> None:
        """Starts again if another service comes first."""
        subject = _copy_subject(cluster, kind)
        while True:
            old, sequence = await self._read_copy(cluster, kind)
            if (new := change(old)) == old:
                return
            self._certain.pop(subject, None)
            if await self._broker.publish(subject, json.dumps(new).encode(), sequence):
                return

    async def _read_copy(self, cluster: bytes, kind: str) -> tuple[object, int]:
        """The content unless it is damaged, and its sequence. It is never older than the last."""
        stream = name_of(cluster, FLOORS)
        subject = _copy_subject(cluster, kind)
        message = await self._broker.get_last(stream, subject, Source.LEADER)
        if subject not in self._certain or message != self._certain[subject]:
            message = await self._broker.get_last(stream, subject, Source.TRUE_LEADER)
            self._certain[subject] = message
        if not message:
            return None, 0
        try:
            return json.loads(message.data), message.sequence
        except ValueError:
            return None, message.sequence

    async def _list_clusters(self) -> list[bytes]:
        listed = await self._broker.call("NAMES", {"subject": "srp.>"})
        pattern = re.compile(rf"srp_([0-9a-f]{{64}})_{FLOORS}")
        matches = map(pattern.fullmatch, sorted(listed["streams"] or ()))
        return [bytes.fromhex(match[1]) for match in matches if match]

    async def _stop_expiry(self, cluster: bytes) -> None:
        """Up to 0.4.0, floors expired after a year, even those that hide a part of a batch."""
        stream = name_of(cluster, FLOORS)
        config = (await self._broker.call(f"INFO.{stream}", {}))["config"]
        if config.get("max_age"):
            await self._broker.call(f"UPDATE.{stream}", config | {"max_age": 0})


def _copy_subject(cluster: bytes, kind: str) -> str:
    return f"{prefix_of(cluster, FLOORS)}.{kind}"


def _to_identities(copy: object) -> list[str]:
    return list(filter(is_identity, copy)) if isinstance(copy, list) else []
