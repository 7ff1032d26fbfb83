"""Unmodified reference peers that talk for many keep-alives, and what they lose meanwhile.

Each member has a router of its own. All members run in one process, whose host has one address and
one route for each router.
"""

import asyncio
import contextlib
import itertools
import random
import secrets
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from tests.support.base.waiting import DEADLINE_S, eventually_async
from tests.support.lab.clients import KINDS, ClientHost, Known, as_entries
from tests.support.lab.nat import NatKind
from tests.support.lab.programs import Message, Speaker
from tests.support.lab.world import LAN_ROUTER, World

CLUSTER = "population"
FIRST_HOST = 10
HUNG_S = 10
# Parts of a keep-alive.
ARRIVAL = 0.5  # members start within this time
QUIET = 0.5  # before the first message and after the last


class Habits(NamedTuple):
    """Times in keep-alives."""

    length: float
    message_every: float  # from each member to each other one of its room
    publish_every: float


@dataclass
class Outcome:
    """Counts for ordered pairs of members. A message to a member that was never met is lost."""

    messages: int = 0
    lost_messages: int = 0
    publishes: int = 0
    lost_publishes: int = 0
    repeats: int = 0
    forgotten: int = 0
    never_met: int = 0
    meetings_s: list[float] = field(default_factory=list)


class Member:
    """One reference peer, which keeps its ID when it restarts."""

    def __init__(self, speaker: Speaker, address: str, kind: NatKind, room: str, server) -> None:
        self.kind = kind
        self.room = room
        self.peer_id = secrets.token_hex(32)
        self.ready_s = 0.0  # of its first start
        self.hung_starts = 0
        self.met_s: dict[str, float] = {}
        self.forgot: Counter[str] = Counter()
        self.received: set[str] = set()
        self.repeated: set[str] = set()
        self.sent: dict[str, list[str]] = {}  # by peer ID
        self.published: list[str] = []
        self._speaker = speaker
        self._settings = {"address": address, "introducers": as_entries(server)}
        self._run = 0
        self._since_start: set[str] = set()
        self._is_ready = asyncio.Event()

    async def start(self, keep_alive_s: float) -> None:
        """A reference peer can hang in its NAT discovery. Its user would then start it again."""
        async with asyncio.timeout(DEADLINE_S):
            while not await self._try_start(keep_alive_s):
                self.hung_starts += 1
                await self._tell("stop")

    async def _try_start(self, keep_alive_s: float) -> bool:
        self._run = self._speaker.listen(self._on_event)
        names = {"cluster": CLUSTER, "subcluster": self.room, "peerId": self.peer_id}
        await self._tell("start", keepAliveMs=1000 * keep_alive_s, **names, **self._settings)
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._is_ready.wait(), HUNG_S)
        return self._is_ready.is_set()

    async def restart(self, keep_alive_s: float) -> None:
        self._is_ready.clear()
        self._since_start.clear()
        await self._tell("stop")
        await self.start(keep_alive_s)

    async def send(self, other: "Member") -> None:
        if self._is_ready.is_set() and other._is_ready.is_set():
            text = secrets.token_hex(8)
            self.sent.setdefault(other.peer_id, []).append(text)
            await self._tell("send", text=text, to=other.peer_id)

    async def publish(self) -> None:
        if self._is_ready.is_set():
            self.published.append(secrets.token_hex(8))
            await self._tell("publish", text=self.published[-1])

    async def _tell(self, what: str, **more: object) -> None:
        await self._speaker.tell({"do": what, "id": self._run, **more})

    def _on_event(self, event: Message) -> None:
        match event["event"]:
            case "ready":
                self.ready_s = self.ready_s or event["atNs"] / 1e9
                self._is_ready.set()
            case "join":
                self.met_s.setdefault(event["peerId"], event["atNs"] / 1e9)
            case "forgot":
                self.forgot[event["peerId"]] += 1
            case "message" | "published":
                if event["text"] in self._since_start:
                    self.repeated.add(event["text"])
                self._since_start.add(event["text"])
                self.received.add(event["text"])


class Population(contextlib.AsyncExitStack):
    """Add members, call `talk`, and give `list_pairs()` or some of them to `count`."""

    def __init__(self, world: World, keep_alive_s: float, seed: int) -> None:
        super().__init__()
        self.members: list[Member] = []
        self.keep_alive_s = keep_alive_s
        self._world = world
        self._dice = random.Random(seed)
        self._host = world.namespaces.add("members")

    async def __aenter__(self) -> "Population":
        self._program = await ClientHost.start(KINDS["reference"], "members", self._host)
        self.push_async_callback(self._program.stop)
        return self

    def add(self, kind: NatKind, room: str, server: Sequence[Known]) -> None:
        number = FIRST_HOST + len(self.members)
        address, device = f"{LAN_ROUTER.rpartition('.')[0]}.{number}", f"lan{number}"
        router = self._world.site(f"site{number}", kind, hosts=0).routers[-1]
        self._world.namespaces.link(self._host, device, router, "port")
        router.ip("link set port master lan")
        self._host.ip(
            f"addr add {address}/32 dev {device}",
            f"route add default via {LAN_ROUTER} dev {device} onlink table {number}",
            f"rule add from {address} table {number}",
        )
        self.members.append(Member(self._program.speaker, address, kind, room, server))

    def list_pairs(self) -> list[tuple[Member, Member]]:
        return [(a, b) for a, b in itertools.permutations(self.members, 2) if a.room == b.room]

    async def talk(
        self,
        habits: Habits,
        disrupt: Callable[[], Awaitable] | None = None,
        is_patient: bool = False,
    ) -> None:
        """Starts the members, and lets them talk. `disrupt` is called after a third of the time.

        is_patient: for tests, which wait until all have met, and at the end for what is on its way
        """
        await asyncio.gather(*map(self._arrive, self.members))
        await self._sleep(QUIET)
        if is_patient:
            await eventually_async(lambda: not count(self.list_pairs()).never_met, "all to meet")
        async with asyncio.TaskGroup() as tasks:
            for a, b in self.list_pairs():
                tasks.create_task(self._repeat(habits.length, habits.message_every, a.send, b))
            for a in self.members:
                tasks.create_task(self._repeat(habits.length, habits.publish_every, a.publish))
            if disrupt:
                await self._sleep(habits.length / 3)
                await disrupt()
        await self._sleep(QUIET)
        if is_patient:
            await eventually_async(self._has_last_messages, "the last messages")
        self._program.speaker.check()

    def _has_last_messages(self) -> bool:
        return all(
            {a.sent[b.peer_id][-1], a.published[-1]} <= b.received for a, b in self.list_pairs()
        )

    async def _sleep(self, keep_alives: float) -> None:
        await asyncio.sleep(keep_alives * self.keep_alive_s)

    async def _arrive(self, member: Member) -> None:
        await self._sleep(self._dice.uniform(0, ARRIVAL))
        await member.start(self.keep_alive_s)

    async def _repeat(self, length: float, every: float, action, *arguments) -> None:
        first_s = time.monotonic() + self._dice.uniform(0, every) * self.keep_alive_s
        for turn in range(round(length / every)):
            await asyncio.sleep(first_s + turn * every * self.keep_alive_s - time.monotonic())
            await action(*arguments)


def count(pairs: Iterable[tuple[Member, Member]]) -> Outcome:
    outcome = Outcome()
    for sender, receiver in pairs:
        messages = set(sender.sent.get(receiver.peer_id, ()))
        publishes = set(sender.published)
        outcome.messages += len(messages)
        outcome.lost_messages += len(messages - receiver.received)
        outcome.publishes += len(publishes)
        outcome.lost_publishes += len(publishes - receiver.received)
        outcome.repeats += len((messages | publishes) & receiver.repeated)
        outcome.forgotten += receiver.forgot[sender.peer_id]
        if sender.peer_id in receiver.met_s:
            both_ready_s = max(sender.ready_s, receiver.ready_s)
            outcome.meetings_s.append(receiver.met_s[sender.peer_id] - both_ready_s)
        else:
            outcome.never_met += 1
    return outcome
