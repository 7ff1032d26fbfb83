"""The JetStream streams of an application: their names, subjects, creation and trimming.

Rooms are hashed over a fixed number of streams. One more stream has each room's floor, the link to
its newest dropped record, and what floors.py adds. JetStream's own expiry is not used: it would
lose the floors, split large records, and go on after an application has left the configuration.
"""

import asyncio
import json
import math
import re
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterable
from contextlib import suppress
from datetime import datetime
from hashlib import sha256

from srpnode.history.engine import EngineError, Room
from srpnode.history.engines.nats import batches
from srpnode.history.engines.nats.batches import Batch, Link
from srpnode.history.engines.nats.broker import (
    NO_STREAM,
    Broker,
    Json,
    Message,
    NoSpaceError,
    Source,
)
from srpnode.history.scan import is_from_future

SHARDS = 8
FLOORS = "floors"
SILENT_S = 10  # after which a replica counts as offline
NOTICES = "srp-new."  # the prefix under which JetStream republishes each message
FORMAT = f"srpnode history {batches.VERSION}"
UPLOAD_S = 600  # parts whose record has not followed by then were abandoned
CONFLICT_S = 30  # longer than a message can take to replicate
TRIM_STEP = 256  # messages
SUBJECTS_AT_ONCE = 2_000  # their list fits into one response
# The tokens of a subject: srp.CLUSTER.SHARD.BUCKET.ROOM.KIND, and .TOKEN.OFFSET for a part.
ROOM = 4
KIND = 5
TOKEN = 6


def stream_of(room: Room) -> str:
    return name_of(room.cluster, room.id[0] % SHARDS)


def subject_of(room: Room, kind: str) -> str:
    """The bucket, a room's first byte, lets rooms be listed in portions."""
    shard = FLOORS if kind.startswith(("floor", "erased")) else room.id[0] % SHARDS
    return f"{prefix_of(room.cluster, shard)}.{room.id[0]}.{room.id.hex()}.{kind}"


def name_of(cluster: bytes, shard: object) -> str:
    return f"srp_{cluster.hex()}_{shard}"


def prefix_of(cluster: bytes, shard: object) -> str:
    return f"srp.{sha256(cluster).hexdigest()[:16]}.{shard}"


class Streams:
    """Raises EngineError."""

    def __init__(self, broker: Broker, replicas: int) -> None:
        self._broker = broker
        self._replicas = replicas
        self._leaders: list[str] = []
        self._unheard_since_s: dict[str, float] = {}  # by server
        self._clock_s: float | None = None  # the latest clock of NATS, less our monotonic one

    def now_ms(self) -> int:
        """The time of day in NATS, as of the last inspect(). 0 before NATS 2.10."""
        return 0 if self._clock_s is None else int(1000 * (self._clock_s + time.monotonic()))

    async def create(self, cluster: bytes) -> None:
        await asyncio.gather(*(self._create(cluster, each) for each in (*range(SHARDS), FLOORS)))

    async def inspect(self) -> tuple[dict[bytes, int], set[str]]:
        """The bytes of each cluster, and the servers whose replicas are offline."""
        listed = (await self._broker.call("NAMES", {"subject": "srp.>"}))["streams"] or ()
        names = [name for name in listed if re.fullmatch(r"srp_[0-9a-f]{64}_\d", name)]
        infos = await asyncio.gather(*(self._broker.call(f"INFO.{name}", {}) for name in names))
        leaders = [info.get("cluster", {}).get("leader") for info in infos]
        if leaders != self._leaders:  # notices get lost in a failover
            self._leaders = leaders
            await self._broker.notify_all()
        if times := [datetime.fromisoformat(info["ts"]) for info in infos if "ts" in info]:
            self._clock_s = max(times).timestamp() - time.monotonic()
        sizes: Counter[bytes] = Counter()
        replicas = []
        for name, info in zip(names, infos, strict=True):
            sizes[bytes.fromhex(name.split("_")[1])] += info["state"]["bytes"]
            replicas += info.get("cluster", {}).get("replicas", ())
        return dict(sizes), self._find_offline(replicas)

    def _find_offline(self, replicas: list[Json]) -> set[str]:
        """`active` is a replica's silence in ns, but 0 until a new leader has heard from it."""
        now_s = time.monotonic()
        unheard = {each["name"] for each in replicas if each["active"] == 0}
        self._unheard_since_s = {name: self._unheard_since_s.get(name, now_s) for name in unheard}
        offline = {name for name, at_s in self._unheard_since_s.items() if now_s - at_s > SILENT_S}
        for replica in replicas:
            if replica.get("offline") or replica["active"] > SILENT_S * 10**9:
                offline.add(replica["name"])
        return offline

    async def rooms(self, cluster: bytes) -> AsyncIterator[Room]:
        names = (name_of(cluster, shard) for shard in (*range(SHARDS), FLOORS))
        infos = await asyncio.gather(*(self._broker.call(f"INFO.{name}", {}) for name in names))
        portions: list[tuple[object, Iterable[int]]] = [("*", range(SHARDS))]
        if sum(info["state"].get("num_subjects", 0) for info in infos) > SUBJECTS_AT_ONCE:
            portions = [(bucket, [bucket % SHARDS]) for bucket in range(256)]
        for bucket, shards in portions:
            found = set()
            for shard in (*shards, FLOORS):
                request = {"subjects_filter": f"{prefix_of(cluster, shard)}.{bucket}.*.*"}
                info = await self._broker.call_certain(f"INFO.{name_of(cluster, shard)}", request)
                subjects = info["state"].get("subjects", ())
                if info.get("total", 0) > len(subjects):
                    raise EngineError("the application has more rooms than NATS can list")
                found |= {subject.split(".")[ROOM] for subject in subjects}
            for name in sorted(found):
                yield Room(cluster, bytes.fromhex(name))

    async def read_floor(self, room: Room, source: Source = Source.LEADER) -> tuple[Link, int]:
        """The floor, and the sequence of the message that holds it."""
        stream = name_of(room.cluster, FLOORS)
        message = await self._broker.get_last(stream, subject_of(room, "floor"), source)
        if not message:
            return Link(), 0
        return batches.decode_floor(message.data), message.sequence

    async def raise_floor(self, room: Room, floor: Link) -> None:
        subject = subject_of(room, "floor")
        data = json.dumps(floor).encode()
        while True:
            old, after = await self.read_floor(room)
            if old.position >= floor.position:
                return
            if await self._broker.publish(subject, data, after, old.cursor):
                return

    async def drop(self, room: Room, floor: Link) -> None:
        """Raises the floor, which drops the records. Then frees the messages that they used."""
        try:
            await self.raise_floor(room, floor)
        except NoSpaceError:  # even the floor needs space
            await self._free(room, floor)
            await self.raise_floor(room, floor)
        else:
            await self._free(room, floor)

    async def _free(self, room: Room, floor: Link) -> None:
        stream = stream_of(room)
        sequence = 0
        last = await self._broker.find(stream, seq=floor.sequence)
        if not last or last.subject != subject_of(room, "batch"):
            return
        link = batches.decode(last.sequence, last.data).link
        if link.position < floor.position or link.number != floor.number:
            return  # the stream was created anew
        while part := await self._broker.get_next(stream, sequence, subject_of(room, "part.*.0")):
            if (sequence := part.sequence) > floor.sequence:
                break
            if not await self._is_needed(room, part, floor):
                await self._purge(room, f"part.{part.subject.split('.')[TOKEN]}.*")
        await self._purge(room, "mark.*", seq=floor.sequence + 1)
        end = floor.sequence + (link.position == floor.position)
        if end > 1:  # to NATS, 1 means no limit
            await self._purge(room, "batch", seq=end)

    async def trim(self, cluster: bytes, before_ms: int) -> None:
        await asyncio.gather(*(self._trim(cluster, shard, before_ms) for shard in range(SHARDS)))

    async def estimate_due(self, cluster: bytes, before_ms: int) -> int:
        shards = (self._estimate_due(cluster, shard, before_ms) for shard in range(SHARDS))
        return sum(await asyncio.gather(*shards))

    async def _purge(self, room: Room, kind: str, **limit: int) -> None:
        request = {"filter": subject_of(room, kind), **limit}
        await self._broker.call(f"PURGE.{stream_of(room)}", request)

    async def _is_needed(self, room: Room, part: Message, floor: Link) -> bool:
        """Whether the record of a part is above the floor, or may still be on its way."""
        token = bytes.fromhex(part.subject.split(".")[TOKEN])
        sequence = part.sequence
        while message := await self._broker.find_next(
            stream_of(room), sequence, subject_of(room, "batch")
        ):
            sequence = message.sequence
            for record in batches.decode(sequence, message.data).records:
                if record.is_large and record.data == token:
                    return record.position > floor.position
            if sequence > floor.sequence:
                return True  # a later drop decides
        return time.time() < stored_s(part) + UPLOAD_S

    async def _trim(self, cluster: bytes, shard: int, before_ms: int) -> None:
        """Like drop() for each room, but one request frees the messages of all."""
        stream = name_of(cluster, shard)
        has_more = True
        due: dict[str, Link] = {}
        while has_more:
            end, floors, has_more = await self._find_expired(stream, before_ms)
            due |= floors
            with suppress(NoSpaceError):  # the floors follow when the purge has made space
                await self._raise_floors(cluster, due)
                due = {}
            if end:
                await self._broker.call(f"PURGE.{stream}", {"seq": end + 1})
        await self._raise_floors(cluster, due)

    async def _raise_floors(self, cluster: bytes, floors: dict[str, Link]) -> None:
        rooms = (Room(cluster, bytes.fromhex(name)) for name in floors)
        await asyncio.gather(*map(self.raise_floor, rooms, floors.values()))

    async def _find_expired(self, stream: str, before_ms: int) -> tuple[int, dict[str, Link], bool]:
        """A sequence up to which the stream can go without splitting a record, and the floors.

        The flag says whether more may have expired. A batch from the future goes with the first
        batch that has expired and was also stored before that time.
        """
        end = 0
        sequence = 0
        count = 0
        floors: dict[str, Link] = {}
        undated: dict[str, Link] = {}  # the floors after batches from the future
        uploads: dict[str, float] = {}  # the deadlines of those whose record has not appeared yet
        while count < TRIM_STEP or not end:
            message = await self._broker.get_next(stream, sequence, ">")
            now_s = stored_s(message) if message else time.time()
            uploads = {token: due_s for token, due_s in uploads.items() if due_s > now_s}
            end = end if uploads or undated else sequence
            if not message:
                return end, floors, False
            sequence = message.sequence
            tokens = message.subject.split(".")
            count = count + 1
            if tokens[KIND] == "part":
                uploads[tokens[TOKEN]] = now_s + UPLOAD_S
            elif tokens[KIND] == "batch":
                batch = batches.decode(sequence, message.data)
                undated[tokens[ROOM]] = batch.link
                if (time_ms := _newest_ms(batch)) < before_ms:
                    if len(undated) > 1 and 1000 * now_s >= before_ms:
                        return end, floors, False
                    floors = floors | undated
                    undated = {}
                elif not is_from_future(time_ms):
                    return end, floors, False
                for record in batch.records:
                    if record.is_large:
                        uploads.pop(record.data.hex(), None)
        return end, floors, True

    async def _estimate_due(self, cluster: bytes, shard: int, before_ms: int) -> int:
        """Bisects the stream for its first batch that is not due."""
        stream = name_of(cluster, shard)
        subject = f"{prefix_of(cluster, shard)}.*.*.batch"
        state = (await self._broker.call(f"INFO.{stream}", {}))["state"]
        start = max(state["first_seq"] - 1, 0)
        end = state["last_seq"]
        due = start
        high = end
        after = start
        while due < high:
            message = await self._broker.get_next(stream, after, subject)
            if message and _newest_ms(batches.decode(message.sequence, message.data)) < before_ms:
                due = message.sequence
            else:
                high = after
            after = (due + high) // 2
        due_bytes: float = state["bytes"] * (due - start) / max(end - start, 1)
        return math.ceil(due_bytes)

    async def _create(self, cluster: bytes, shard: object) -> None:
        name = name_of(cluster, shard)
        prefix = prefix_of(cluster, shard)
        if info := await self._broker.call(f"INFO.{name}", {}, NO_STREAM):
            if info["config"].get("description") != FORMAT:
                raise EngineError("the streams in NATS have a newer format; upgrade srpnode")
            return
        config: Json = {"name": name, "description": FORMAT, "subjects": [f"{prefix}.>"]}
        config |= {"storage": "file", "num_replicas": self._replicas, "allow_direct": True}
        config["duplicate_window"] = CONFLICT_S * 10**9
        if shard == FLOORS:
            config["max_msgs_per_subject"] = 1
        else:
            config["republish"] = {"src": f"{prefix}.>", "dest": f"{NOTICES}{prefix}.>"}
        await self._broker.call(f"CREATE.{name}", config)


def _newest_ms(batch: Batch) -> int:
    return max(record.time_ms for record in batch.records)


def stored_s(message: Message) -> float:
    return datetime.fromisoformat(message.time).timestamp()
