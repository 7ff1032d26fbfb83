"""A peer for Python programs: the same core as the node, driven by asyncio.

net = await network(cluster_id=…, signing_keys=…, peers=["192.0.2.1:3511", "192.0.2.1:3512"])
greetings = await net.subcluster(shared_key)
greetings.on("hello, world", lambda value: print(value))
await greetings.emit("hello, world", {"language": "english"})
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import secrets
import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple, Self, Unpack

from srpnode.core import codec
from srpnode.peer import compat
from srpnode.peer.core import Core
from srpnode.peer.crypto import Encryption, check_length
from srpnode.peer.errors import (
    ClosedError,
    NetworkError,
    NoPeersError,
    NotReadyError,
    UnreachableError,
)
from srpnode.peer.events import Callback, Emitter, Message
from srpnode.peer.find import find_peers
from srpnode.peer.options import Options, complete, read_peer
from srpnode.peer.subcluster import Place, Subcluster

if TYPE_CHECKING:
    from srpnode.core.codec import Frame

TASKS_MAX = 256  # running callbacks of messages; while there are more, events wait in the core
REPAIR_S = 1.0  # between two searches for missing packets
# Questions in each second: for messages with the head of a member (True), and for all others, which
# anybody can invent.
QUESTIONS = {True: 64, False: 4}
PUBLISH_PER_MINUTE = 900  # for each indexed peer; nodes accept 1024 from one endpoint
PROXIED_KEEP_ALIVES = 16  # after them a silent peer behind a proxy counts as gone


class Reflector(NamedTuple):
    """A peer that told us how the network sees us.

    peer         (address, port) of that peer
    seen         (address, port) of us, as that peer sees them
    knocked      whether a datagram arrived from another port of that peer, unasked
    """

    peer: tuple[str, int]
    seen: tuple[str, int]
    knocked: bool


@dataclass(frozen=True)
class Info:
    """How other peers see us. nat_type: 31 static, 15 and 7 easy, 5 hard."""

    peer_id: str
    address: str
    port: int
    nat_type: int
    reflectors: tuple[Reflector, ...] = ()


class _Answer(NamedTuple):
    frame: Frame
    source: tuple[str, int]


class Answer(_Answer):
    """The response to a query. It unpacks as (frame, source).

    frame        the packet
    source       (address, port) of the peer that sent it
    seconds      how long the query took
    """

    seconds: float = 0.0

    def __new__(cls, frame: Frame, source: tuple[str, int], seconds: float = 0.0) -> Self:
        answer = super().__new__(cls, frame, source)
        answer.seconds = seconds
        return answer


class Pace:
    """Limits the packets sent in a minute. Two fifths of them may be sent in one burst."""

    def __init__(self, per_minute: int) -> None:
        self._per_second = 0.6 * per_minute / 60
        self._most = self._left = 0.4 * per_minute
        self._at_s = time.monotonic()

    def take(self) -> float:
        """Returns 0 if one more packet may be sent now, else the seconds to wait."""
        if self._per_second == 0:
            return 0.0
        now_s = time.monotonic()
        self._left = min(self._most, self._left + self._per_second * (now_s - self._at_s))
        self._at_s = now_s
        if self._left < 1:
            return (1 - self._left) / self._per_second
        self._left -= 1
        return 0.0


class Network(Emitter):
    """One peer of one cluster. Made by network(); an async context manager.

    info         how other peers see us; None until it is ready
    subclusters  by subcluster_id
    dropped      number of events that slow iterators lost
    unreadable   number of packets that could not be handled
    """

    def __init__(self, options: Options | None = None, **keywords: Any) -> None:
        """Starts the peer; it becomes ready by itself. Raises NetworkError, ValueError."""
        super().__init__(self)
        options = compat.read_options(options, keywords)
        self.cluster_id = check_length(options["cluster_id"], 32, "cluster_id")
        self.peer_id = _read_peer_id(options["peer_id"]).hex()
        self._signing_keys = options["signing_keys"] or Encryption.create_key_pair()
        private_key = getattr(self._signing_keys, "private_key", b"")
        check_length(private_key, 64, "signing_keys.private_key")
        known = [read_peer(peer) for peer in options["peers"] if not isinstance(peer, str)]
        per_minute = options["publish_per_minute"]
        self._pace = Pace(PUBLISH_PER_MINUTE * len(known) if per_minute is None else per_minute)
        self.keep_alive_s = options["keep_alive_s"]
        self.max_peers = options["max_peers"]
        self.info: Info | None = None
        self.subclusters: dict[bytes, Subcluster] = {}
        self.dropped = 0
        self.unreadable = 0
        self._ready = asyncio.Event()
        self._asked: set[bytes] = set()
        self._questions = QUESTIONS.copy()  # left in this second
        self._answers: dict[bytes, asyncio.Future[Answer]] = {}
        self._tasks: set[asyncio.Task[Any]] = set()  # running callbacks …
        self._busy: set[asyncio.Task[Any]] = set()  # … of messages: others may run for ever
        self._known, self._options = known, options
        self._workers: list[asyncio.Task[None]] = []
        if compat.has_event_loop():
            self._start()

    def _start(self) -> None:
        """The part of construction that needs a running event loop."""
        self._core = Core(bytes.fromhex(self.peer_id), self._known, self._options)
        self._workers = [asyncio.create_task(self._receive()), asyncio.create_task(self._repair())]

    # --- for programs ---

    async def start(self) -> Self:
        """Starts a peer that was constructed outside an event loop. Deprecated: use network().

        :meta private:
        """
        if not self._workers and not self._closed:
            self._start()
        return self

    async def ready(self, timeout_s: float | None = 30.0) -> Info:
        """Waits until we know our address and NAT type. Raises NotReadyError, ClosedError."""
        try:
            async with asyncio.timeout(timeout_s):
                await self._ready.wait()
        except TimeoutError:
            raise NotReadyError(
                f"not ready after {timeout_s:g} s: two of the given peers must answer; "
                "try `srpnode ping HOST:PORT`"
            ) from None
        if self._closed or self.info is None:
            raise ClosedError("this peer is closed")
        return self.info

    async def subcluster(self, shared_key: bytes) -> Subcluster:
        """Joins the subcluster of this key (32 bytes). A peer can be in 32 subclusters.

        Raises KeyLengthError, NetworkError.
        """
        sub = Subcluster(self, shared_key)
        if sub.subcluster_id not in self.subclusters:
            self._core.join(self.cluster_id, sub.subcluster_id)
            self.subclusters[sub.subcluster_id] = sub
        return self.subclusters[sub.subcluster_id]

    def peers(self) -> list[dict[str, Any]]:
        """The peers that we know, as `srpnode peers --json` shows them."""
        return compat.add_old_peer_keys(self._core.peers())

    def counters(self) -> dict[str, int]:
        """The counters of the core."""
        return compat.add_old_counters(self._core.counters())

    def reconnect(self) -> None:
        """Discovers address and NAT type anew. Without it, that takes up to two keep-alives."""
        self._core.reflect()

    async def fetch(self, packet_id: bytes, timeout_s: float = 5.0) -> Answer:
        """Asks the network for one packet (32 bytes), again every second.

        Raises UnreachableError if nobody has it.
        """
        check_length(packet_id, 32, "packet_id")
        loop = asyncio.get_running_loop()
        started_s = loop.time()
        try:
            async with asyncio.timeout(timeout_s):
                while True:
                    answer = self._answers.setdefault(packet_id, loop.create_future())
                    self._query(packet_id)
                    await asyncio.wait([answer], timeout=1.0)
                    if answer.done():
                        return Answer(*answer.result(), seconds=loop.time() - started_s)
        except TimeoutError:
            text = f"nobody answered with this packet within {timeout_s:g} s"
            raise UnreachableError(text) from None
        finally:
            self._answers.pop(packet_id, None)

    async def close(self) -> None:
        """Sends queued packets, cancels running callbacks, and ends the peer."""
        if self._closed:
            return
        for emitter in (self, *self.subclusters.values()):
            emitter._end()
        self._ready.set()
        others = {*self._tasks, *self._workers} - {asyncio.current_task()}
        for task in others:
            task.cancel()
        try:
            await asyncio.gather(*others, return_exceptions=True)
        finally:
            if self._workers:
                await self._core.stop()

    async def __aenter__(self) -> Self:
        return await self.start()

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    # --- sending ---

    async def _send(
        self, sub: Subcluster, packets: list[dict[str, Any]], timeout_s: float | None
    ) -> list[bytes]:
        """Publishes or streams the packets of an event. Returns their ids."""
        for packet in packets:
            while packet["kind"] == codec.PUBLISH and (wait_s := self._pace.take()) > 0:
                await asyncio.sleep(wait_s)
            if sub._closed:
                raise ClosedError("this peer is closed, or this subcluster was left")
            await self._core.send(packet, timeout_s)
        return [packet["packet_id"] for packet in packets]

    def _query(self, packet_id: bytes) -> None:
        question = codec.encode(
            codec.QUERY,
            cluster_id=self.cluster_id,
            usr1=str(time.time_ns() // 1_000_000).encode(),
            usr3=secrets.token_bytes(32),
            usr4=b"1",
            message=b'{"packetId":"%s"}' % packet_id.hex().encode(),
        )
        self._core.query(question)

    def _leave(self, sub: Subcluster) -> None:
        if self.subclusters.get(sub.subcluster_id) is sub:
            del self.subclusters[sub.subcluster_id]
            sub._end()
            if not self._closed:
                self._core.leave(self.cluster_id, sub.subcluster_id)

    async def _repair(self) -> None:
        """Asks for lost packets, and forgets silent peers behind proxies."""
        while True:
            await asyncio.sleep(REPAIR_S)
            self._asked.clear()
            self._questions = QUESTIONS.copy()
            for sub in tuple(self.subclusters.values()):
                sub._lose_silent(PROXIED_KEEP_ALIVES * self.keep_alive_s)
                for announced, most in self._questions.items():
                    ids = sub._packer.composer.missing(time.monotonic(), announced, most)
                    self._ask_for(ids, announced)

    def _ask_for(self, packet_ids: list[bytes], announced: bool) -> None:
        """Asks for packets, within the limit for publishes. Nodes count a question as a publish."""
        with contextlib.suppress(NetworkError):
            for packet_id in packet_ids[: self._questions[announced]]:
                if self._pace.take() == 0:
                    self._questions[announced] -= 1
                    self._asked.add(packet_id)
                    self._query(packet_id)

    # --- receiving ---

    async def _receive(self) -> None:
        """Handles events of the core. Waits while too many callbacks run."""
        while True:
            for record in await self._core.take():
                try:
                    await self._handle(record)
                except Exception:  # no packet of another peer may end this task
                    self.unreadable += 1
                while len(self._busy) >= TASKS_MAX:
                    await asyncio.wait(self._busy, return_when=asyncio.FIRST_COMPLETED)

    async def _handle(self, record: tuple[Any, ...]) -> None:
        match record:
            case ("ready", nat_type, (address, port), reflectors):
                said_by = tuple(Reflector(*each) for each in reflectors)
                self.info = Info(self.peer_id, address, port, nat_type, said_by)
                self._ready.set()
                self._hand_out("#ready", self.info)
            case ("join", peer_id, cluster_id, subcluster_id, nat_type, direct, endpoint):
                sub = self.subclusters.get(subcluster_id)
                if sub is not None and cluster_id == self.cluster_id:
                    await self._meet(sub, peer_id.hex(), Place(nat_type, direct, *endpoint))
            case ("leave", peer_id):
                for sub in tuple(self.subclusters.values()):
                    sub._lose(peer_id.hex())
            case ("answer", datagram, source):
                answer = Answer(codec.decode(datagram), source)
                packet_id = answer.frame["packet_id"]
                waiting = self._answers.get(packet_id)
                if waiting is not None and not waiting.done():
                    waiting.set_result(answer)
                await self._unpack(*answer, asked=packet_id in self._asked)
            case (_, datagram, source):
                await self._unpack(codec.decode(datagram), source, asked=False)

    async def _unpack(self, frame: Frame, source: tuple[str, int], asked: bool) -> None:
        sub = self.subclusters.get(frame["subcluster_id"])
        if sub is None or frame["cluster_id"] != self.cluster_id:
            return
        message = sub._packer.unpack(frame, source, asked)
        if message is None:
            for announced in self._questions if asked else ():
                self._ask_for(sub._packer.composer.following(frame, announced), announced)
            return
        if message.peer_id and message.verified and message.peer_id not in sub.peers:
            # Its stream arrived before its introduction.
            await self._meet(sub, message.peer_id, Place(0, False, *source))
        sub._deliver(message)

    async def _meet(self, sub: Subcluster, peer_id: str, place: Place) -> None:
        """Notes where a peer is. After #join, the program can add callbacks for its events."""
        if sub._meet(peer_id, place):
            await asyncio.sleep(0)

    def _call(self, callback: Callback, value: Any) -> None:
        try:
            result = callback(value)
        except Exception as error:
            _report(error)
            return
        if inspect.iscoroutine(result):
            task = asyncio.get_running_loop().create_task(result)
            self._tasks.add(task)
            if isinstance(value, Message):
                self._busy.add(task)
            task.add_done_callback(self._called)

    def _called(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        self._busy.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            _report(error)


def _report(error: BaseException) -> None:
    context = {"message": "an event's callback failed", "exception": error}
    asyncio.get_running_loop().call_exception_handler(context)


def _read_peer_id(text: str | None) -> bytes:
    """A peerId as bytes, a new one for None. Raises KeyLengthError."""
    try:
        peer_id = bytes.fromhex(Encryption.create_id() if text is None else text)
    except (ValueError, TypeError):
        peer_id = b""
    return check_length(peer_id, 32, "peer_id (64 hex digits)")


async def network(**options: Unpack[Options]) -> Network:
    """Starts a peer. Options describes its settings. Wait for ready() or #ready.

    Raises NoPeersError, UnreachableError (no answer at places in `peers`), KeyLengthError,
    NetworkError.
    """
    settings = complete(options)
    given = settings["peers"] or ()
    if isinstance(given, str | bytes | Mapping):
        raise NoPeersError(f"peers: a list of at least two HOST:PORT, not {given!r}")
    peers = list(given)
    if not peers:
        raise NoPeersError("no peers given: name at least two, as `srpnode info --json` does")
    places = [peer for peer in peers if isinstance(peer, str)]
    found = await find_peers(places, settings["timeout_s"]) if places else []
    peers = [*(peer for peer in peers if not isinstance(peer, str)), *found]
    return Network({**settings, "peers": peers})


compat.make_callable(__name__)
