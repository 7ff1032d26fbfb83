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
import logging
import secrets
import time
from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple, Self, Unpack

from srpnode import parse
from srpnode.core import codec
from srpnode.peer import compat
from srpnode.peer.crypto import Encryption, check_length
from srpnode.peer.delivery import known
from srpnode.peer.delivery.courier import LINGER_S, Courier
from srpnode.peer.delivery.failures import Failures
from srpnode.peer.delivery.handshake import LABEL_BYTES, refuse
from srpnode.peer.delivery.outbox import Entry, Pace
from srpnode.peer.delivery.publisher import Publisher
from srpnode.peer.delivery.roster import Claim
from srpnode.peer.delivery.state import State
from srpnode.peer.errors import (
    ClosedError,
    NetworkError,
    NoPeersError,
    NotReadyError,
    StalledError,
    UnreachableError,
)
from srpnode.peer.events import Callback, Emitter, Message
from srpnode.peer.options import Options, complete
from srpnode.peer.streams import Streams, is_carrier, own_capabilities
from srpnode.peer.subcluster import EMIT_TIMEOUT_S, Peer, Place, Subcluster
from srpnode.peer.transport.bootstrap import Bootstrap
from srpnode.peer.transport.connectivity import Connectivity
from srpnode.peer.transport.core import Core
from srpnode.peer.transport.fallback import Fallback
from srpnode.peer.waiting import Waiters

if TYPE_CHECKING:
    from srpnode.core.codec import Frame
    from srpnode.peer.transport.lan import Lan

TASKS_MAX = 256  # running callbacks of messages; while there are more, events wait
ABORT_S = 1.0  # to flush when an exception leaves `async with`
REPAIR_S = 1.0  # between two searches for missing packets
# Questions in each second: for messages with the head of a member (True), and for all others, which
# anybody can invent.
QUESTIONS = {True: 64, False: 4}
PUBLISH_PER_MINUTE = 900  # for each indexed peer; nodes accept 1024 from one endpoint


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


class Network(Emitter):
    """One peer of one cluster. Made by network(); an async context manager.

    info         how other peers see us; None until it is ready
    online       False until #ready, and from #offline (no bootstrap node answers) to the next one
    subclusters  by subcluster_id
    dropped      number of events that slow iterators lost
    unreadable   number of packets that could not be handled
    public_key   our signing key, which others see as Message.author and Peer.public_key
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
        self._bootstrap = Bootstrap(options["peers"])
        nodes = len(self._bootstrap.entries) or 2  # a LAN may reach a server later
        self._fallback = Fallback(self._bootstrap, options, self._on_transport)
        per_minute = options["publish_per_minute"]
        self._pace = Pace(PUBLISH_PER_MINUTE * nodes if per_minute is None else int(per_minute))
        self.keep_alive_s = float(options["keep_alive_s"])
        self.max_peers = int(options["max_peers"])
        self.info: Info | None = None
        self.online = False
        self.subclusters: dict[bytes, Subcluster] = {}
        self.dropped = 0
        self.unreadable = 0
        self._ready = asyncio.Event()
        self._asked: set[bytes] = set()
        self._questions = QUESTIONS.copy()  # left in this second
        self._answers: dict[bytes, asyncio.Future[Answer]] = {}
        self._tasks: set[asyncio.Task[Any]] = set()  # running callbacks …
        self._busy: set[asyncio.Task[Any]] = set()  # … of messages: others may run for ever
        self._options = options
        self.capabilities = own_capabilities()
        self._streams = Streams(self)
        self._couriers: dict[bytes, Courier] = {}  # by label; they outlive leave() while they flush
        self._waiters = Waiters()
        self._failures = Failures()
        self._is_closing = False
        self._lan = _make_lan(self) if options["lan"] else None
        self._state = None if options["state"] is None else State(options["state"])
        self._workers: list[asyncio.Task[None]] = []
        with contextlib.ExitStack() as undo:
            if self._state:
                undo.callback(self._state.close)
                self.peer_id, self._signing_keys = self._state.identity(
                    self.cluster_id, options["peer_id"] and self.peer_id, options["signing_keys"]
                )
                known.restore_nodes(self._state, self._bootstrap)
            self.public_key = self._signing_keys.public_key
            self._publisher = Publisher(self, self._pace)
            if compat.has_event_loop():
                self._start()
            undo.pop_all()

    def _start(self) -> None:
        """The part of construction that needs a running event loop."""
        saved_peers = self._state.get("peers", []) if self._state else []
        self._core = Core(bytes.fromhex(self.peer_id), self._bootstrap.known, self._options)
        self._connectivity = Connectivity(self._core, self._bootstrap, self._options)
        self._workers = [asyncio.create_task(self._receive()), asyncio.create_task(self._repair())]
        self._workers[0].add_done_callback(self._warn_if_abandoned)
        self._workers.append(asyncio.create_task(self._publisher.run()))
        self._workers.append(asyncio.create_task(self._bootstrap.run(self._core)))
        self._workers.append(asyncio.create_task(self._connectivity.run()))
        self._workers.append(asyncio.create_task(self._fallback.run(self._core)))
        if self._lan:
            self._workers.append(asyncio.create_task(self._lan.run()))
        for address, port in saved_peers:
            self._core.greet(address, port)

    # --- for programs ---

    async def start(self) -> Self:
        """Starts a peer that was constructed outside an event loop. Deprecated: use network().

        :meta private:
        """
        if not self._workers and not self._closed:
            self._start()
        return self

    async def ready(self, timeout_s: float | str | None = 30.0) -> Info:
        """Waits until we know our address and NAT type. Raises NotReadyError, ClosedError."""
        timeout_s = parse.seconds(timeout_s, "timeout_s")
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
        if self._closed:
            raise ClosedError("this peer is closed")
        sub = Subcluster(self, shared_key)
        if sub.subcluster_id not in self.subclusters:
            self._core.join(self.cluster_id, sub.subcluster_id)
            self.subclusters[sub.subcluster_id] = sub
            self._publisher.restore_history(sub)
            sub._courier.start()
            if self._lan:
                self._lan.alarm.ring()
        return self.subclusters[sub.subcluster_id]

    @property
    def transport(self) -> str:
        """Either "udp", or "tcp" while the peer uses the TCP fallback of a gateway."""
        return self._fallback.transport

    def peers(self) -> list[dict[str, Any]]:
        """The peers that we know, as `srpnode peers --json` shows them."""
        return compat.add_old_peer_keys(self._core.peers())

    def counters(self) -> dict[str, int]:
        """The counters of the core and of byte streams."""
        lan = {"lan_evicted": self._lan.evicted} if self._lan else {}
        return compat.add_old_counters(self._core.counters()) | lan | self._streams.counters

    def reconnect(self) -> None:
        """Tests all paths and discovers the NAT type anew, as the peer does after any change."""
        self._connectivity.recover()

    async def fetch(self, packet_id: bytes, timeout_s: float | str = 5.0) -> Answer:
        """Asks the network for one packet (32 bytes), again every second.

        Raises UnreachableError if nobody has it.
        """
        timeout_s = parse.seconds(timeout_s, "timeout_s")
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

    async def flush(self, timeout_s: float | str | None = EMIT_TIMEOUT_S) -> None:
        """Waits until all publishes and reliable messages emitted so far are confirmed.

        Raises DeliveryError for failures since the last flush, StalledError after the timeout, and
        StateError if the state folder could not be written meanwhile.
        """
        peers = [peer for each in self._couriers.values() for peer in each.room.peers.values()]
        await self._flush(self, peers, self._publisher.pending(), timeout_s)

    async def close(self, timeout_s: float | str | None = LINGER_S) -> None:
        """Flushes, tells the other members, cancels running callbacks, and stops the peer.

        It gives up flushing after the timeout, or earlier if nothing is confirmed for five seconds.
        What is left causes #undelivered and a warning. Byte streams that were closed get the same
        timeout before that; open ones are reset.
        """
        timeout_s = parse.seconds(timeout_s, "timeout_s")
        if self._is_closing:
            await self._waiters.wait(lambda: self._closed, None)
            return
        self._is_closing = True
        failed = self._failures.count
        try:
            await self._streams.close(timeout_s)  # first: our goodbye ends the members' streams
            for courier in self._couriers.values():
                courier.wind_down()
            if self._workers:
                await self._waiters.drain(self._unconfirmed, timeout_s)
        finally:
            await self._stop()
            if count := self._failures.count - failed:
                logging.getLogger("srpnode").warning(
                    "closed with %d undelivered event(s): call flush() first to wait longer", count
                )

    def _unconfirmed(self) -> int:
        direct = sum(courier.queued_bytes() for courier in self._couriers.values())
        return direct + self._publisher.outbox.packets

    def _warn_if_abandoned(self, _: object) -> None:
        if not self._is_closing and self._unconfirmed():
            logging.getLogger("srpnode").warning(
                "the event loop ended with unconfirmed events: await close() or use `async with`"
            )

    async def _stop(self) -> None:
        running = {*self._tasks, *self._workers}
        for courier in tuple(self._couriers.values()):
            running.update(courier.tasks)
            courier.stop()
        self._publisher.close()
        for emitter in (self, *self.subclusters.values()):
            emitter._end()
        self._ready.set()
        self._waiters.check()
        self._save_peers()
        if self._state:
            self._state.close()
        try:
            await _cancel(running)
            await _cancel(self._tasks)  # coroutines for #undelivered, which have had one turn
        finally:
            if self._workers:
                await self._core.stop()

    async def __aenter__(self) -> Self:
        return await self.start()

    async def __aexit__(self, *raised: object) -> None:
        await self.close(ABORT_S if any(raised) else LINGER_S)

    # --- sending ---

    async def _flush(
        self,
        scope: Emitter,
        peers: Iterable[Peer],
        entries: list[Entry],
        timeout_s: float | str | None,
    ) -> None:
        """Waits for these publishes and the present queues of these peers."""
        timeout_s = parse.seconds(timeout_s, "timeout_s")
        marks = {peer: peer._session.sender.written for peer in peers if peer._session}

        def is_settled() -> bool:
            while entries and entries[-1] not in self._publisher.outbox.entries:
                entries.pop()
            return not entries and all(
                not peer._session or peer._session.sender.acknowledged >= mark
                for peer, mark in marks.items()
            )

        with self._failures.flushing(scope):
            await self._waiters.wait(lambda: self._closed or is_settled(), timeout_s)
        if self._state and (failure := self._state.failure):
            self._state.failure = None
            raise failure
        if self._closed and not is_settled():
            raise ClosedError("this peer is closed; its state folder keeps the unconfirmed events")
        if not is_settled():
            raise StalledError(
                f"no peer confirmed all events within {timeout_s:g} s: check the network"
            )

    def _query(self, packet_id: bytes) -> None:
        question = codec.encode(
            codec.QUERY,
            cluster_id=self.cluster_id,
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
                sub._courier.leave()
                self._core.leave(self.cluster_id, sub.subcluster_id)

    async def _repair(self) -> None:
        """Asks for lost packets."""
        while True:
            await asyncio.sleep(REPAIR_S)
            self._asked.clear()
            self._questions = QUESTIONS.copy()
            for sub in tuple(self.subclusters.values()):
                for announced, most in self._questions.items():
                    ids = sub._packer.composer.missing(time.monotonic(), announced, most)
                    self._ask_for(ids, announced)

    def _ask_for(self, packet_ids: list[bytes], announced: bool) -> None:
        """Asks for packets, within the limit for publishes. Nodes count a question as a publish."""
        with contextlib.suppress(NetworkError):
            for packet_id in packet_ids[: self._questions[announced]]:
                if self._pace.take(time.monotonic()) == 0:
                    self._questions[announced] -= 1
                    self._asked.add(packet_id)
                    self._query(packet_id)

    # --- receiving ---

    async def _receive(self) -> None:
        """Handles events of the core."""
        while True:
            for record in await self._core.take():
                try:
                    await self._handle(record)
                except Exception:  # no packet of another peer may end this task
                    self.unreadable += 1

    async def _handle(self, record: tuple[Any, ...]) -> None:
        match record:
            case ("ready", nat_type, (address, port), reflectors):
                said_by = tuple(Reflector(*each) for each in reflectors)
                self.info = Info(self.peer_id, address, port, nat_type, said_by)
                self.online = True
                self._ready.set()
                self._save_peers()
                self._hand_out("#ready", self.info)
            case ("node", peer_id, answers, max_datagram):
                self._on_node(peer_id, answers, max_datagram)
            case ("path", peer_id, direct, endpoint):
                for room in tuple(self.subclusters.values()):
                    room._reroute(peer_id, direct, endpoint)
            case ("join", peer_id, cluster_id, subcluster_id, nat_type, direct, endpoint):
                sub = self.subclusters.get(subcluster_id)
                if sub is not None and cluster_id == self.cluster_id:
                    sub._meet(peer_id.hex(), Place(nat_type, direct, *endpoint))
            case ("claim", peer_id, subcluster_id, claim):
                if sub := self.subclusters.get(subcluster_id):
                    sub._claim(peer_id, Claim(claim))
            case ("leave", peer_id):
                for sub in tuple(self.subclusters.values()):
                    sub._lose(peer_id.hex())
            case ("answer", datagram, source):
                await self._on_answer(codec.decode(datagram), source)
            case (_, datagram, source):
                frame = codec.decode(datagram)
                if frame["type"] == codec.STREAM and len(frame["subcluster_id"]) == LABEL_BYTES:
                    self._on_session_frame(frame, source)
                elif frame["type"] == codec.STREAM and is_carrier(frame):
                    self._streams.receive(frame, datagram)
                else:
                    await self._unpack(frame, source, asked=False)

    def _save_peers(self) -> None:
        if self._state and self._workers:
            with contextlib.suppress(NetworkError):
                known.save(self._state, self._bootstrap, self._core)

    def _on_lan(self, address: str) -> None:
        """LAN discovery runs, so the peer is usable even if no node has told it its address."""
        if self.info is None or not self.info.reflectors:
            self.info = Info(self.peer_id, address, self._core.port, 0)
            self._ready.set()
            self._hand_out("#ready", self.info)

    def _on_transport(self) -> None:
        for room in tuple(self.subclusters.values()):
            for peer in tuple(room.peers.values()):
                room._move(peer.peer_id, peer._place)

    def _on_node(self, peer_id: bytes, answers: bool, max_datagram: int) -> None:
        self._bootstrap.note(peer_id, answers, max_datagram)
        self._connectivity.refresh()
        if not (self.info and self.info.reflectors) or self.online == bool(
            self._bootstrap.answering
        ):
            return
        self.online = not self.online
        if self.online:  # NAT discovery follows, but it needs two nodes
            self._hand_out("#ready", self.info)
        else:
            text = "no bootstrap node answers: check the network; the peer keeps trying"
            self._hand_out("#offline", UnreachableError(text))

    async def _on_answer(self, frame: Frame, source: tuple[str, int]) -> None:
        packet_id = frame["packet_id"]
        self._publisher.confirm(packet_id)
        if frame["cluster_id"] == frame["message"] == codec.UNSET:  # only a receipt
            return
        waiting = self._answers.get(packet_id)
        if waiting is not None and not waiting.done():
            waiting.set_result(Answer(frame, source))
        asked = packet_id in self._asked
        if asked or waiting or frame["usr2"] != self.public_key:
            await self._unpack(frame, source, asked)

    def _on_session_frame(self, frame: Frame, source: tuple[str, int]) -> None:
        courier = self._couriers.get(frame["subcluster_id"])
        if courier and frame["cluster_id"] == self.cluster_id:
            place = Place(0, frame["hops"] <= 1, *source)
            courier.roster.receive(frame, place, time.monotonic())
            courier.alarm.ring()
        elif refusal := refuse(frame):
            self._core.offer(refusal)

    async def _unpack(self, frame: Frame, source: tuple[str, int], asked: bool) -> None:
        sub = self.subclusters.get(frame["subcluster_id"])
        if sub is None or frame["cluster_id"] != self.cluster_id:
            return
        message = sub._packer.unpack(frame, source, asked)
        if message is None:
            for announced in self._questions if asked else ():
                self._ask_for(sub._packer.composer.following(frame, announced), announced)
            return
        await sub._receive(message)

    def _is_busy(self) -> bool:
        return len(self._busy) >= TASKS_MAX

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
        if len(self._busy) == TASKS_MAX:
            for courier in self._couriers.values():
                courier.alarm.ring()
        self._busy.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            _report(error)


def _make_lan(net: Network) -> Lan:
    try:
        from srpnode.peer.transport.lan import Lan
    except ImportError as error:
        raise NetworkError(
            "LAN discovery needs zeroconf: `apt install python3-zeroconf` or `pip install zeroconf`"
        ) from error
    return Lan(net)


async def _cancel(tasks: set[asyncio.Task[Any]]) -> None:
    others = tasks - {asyncio.current_task()}
    for task in others:
        task.cancel()
    await asyncio.gather(*others, return_exceptions=True)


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

    With `state` or `lan` it returns at once, and looks for bootstrap nodes in the background.

    Raises NoPeersError, UnreachableError (no two bootstrap nodes answer), KeyLengthError,
    NetworkError.
    """
    net = Network(complete(options))
    try:
        if not net._bootstrap.entries and not net._lan:
            raise NoPeersError("no peers given: name at least two, as `srpnode info --json` does")
        if not net._state and not net._lan:
            await net._bootstrap.wait(float(net._options["timeout_s"]))
    except BaseException:
        await net.close(0)
        raise
    return net


compat.make_callable(__name__)
