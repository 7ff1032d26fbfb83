"""A population of the model in real time, behind the kernel's NATs.

Each member has one room and a router of its own, and nothing disrupts it. All members run in one
process, whose host has one address and one route for each router.
"""

import asyncio
import contextlib
import random
import secrets
import time
from collections.abc import Sequence

from tests.support.base.waiting import DEADLINE_S, eventually_async
from tests.support.lab.clients import KINDS, ClientHost, Known, as_entries
from tests.support.lab.model.outcome import Journal, Run
from tests.support.lab.model.populations import Member, Population
from tests.support.lab.programs import Message, Speaker
from tests.support.lab.world import LAN_ROUTER, World

FIRST_HOST = 10
HUNG_S = 10
# As in model/main.mjs.
ARRIVAL_MIN_S = 0.5
LAST_MESSAGE_S = 10
TURNS_PER_PUBLISH = 4


class Resident:
    """One reference peer, and its journal."""

    def __init__(self, speaker: Speaker, member: Member, settings: Message) -> None:
        self.journal = Journal(secrets.token_hex(32), member.nat, list(member.rooms), ready_ms=0)
        (self._room,) = member.rooms
        self._speaker = speaker
        self._settings = settings | {"subcluster": self._room, "peerId": self.journal.peer_id}
        self._run = 0
        self._is_ready = asyncio.Event()

    async def start(self) -> None:
        """A reference peer can hang in its NAT discovery. Its user would then start it again."""
        async with asyncio.timeout(DEADLINE_S):
            while not await self._try_start():
                await self._tell("stop")

    async def _try_start(self) -> bool:
        self._run = self._speaker.listen(self._on_event)
        await self._tell("start", **self._settings)
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._is_ready.wait(), HUNG_S)
        return self._is_ready.is_set()

    async def say(self, way: str) -> None:
        text = secrets.token_hex(8)
        self.journal.sent.append((1000 * time.monotonic(), way, self._room, text))
        await self._tell(way, text=text)

    async def _tell(self, what: str, **more: object) -> None:
        await self._speaker.tell({"do": what, "id": self._run, **more})

    def _on_event(self, event: Message) -> None:
        match event["event"]:
            case "ready" if not self._is_ready.is_set():
                self.journal.ready_ms = event["atNs"] / 1e6
                self._is_ready.set()
            case "join":
                self.journal.joins.append((event["atNs"] / 1e6, self._room, event["peerId"]))
            case "forgot":
                self.journal.forgotten.append((event["atNs"] / 1e6, event["peerId"]))
            case "message" | "published":
                self.journal.received.append(event["text"])


class Homes(contextlib.AsyncExitStack):
    """The routers and peers of a population. SRPNODE_REFERENCE chooses the peers' version."""

    def __init__(
        self,
        world: World,
        server: Sequence[Known],
        population: Population,
        keep_alive_s: float = 30,
    ) -> None:
        super().__init__()
        self._world = world
        self._population = population
        self._host = world.namespaces.add("members")
        self._residents: list[Resident] = []
        self._settings = {
            "introducers": as_entries(server),
            "cluster": population.cluster or secrets.token_hex(16),
            "keepAliveMs": 1000 * keep_alive_s,
        }

    async def __aenter__(self) -> "Homes":
        self._program = await ClientHost.start(KINDS["reference"], "members", self._host)
        self.push_async_callback(self._program.stop)
        for member in self._population.members:
            self._add(member)
        return self

    def _add(self, member: Member) -> None:
        number = FIRST_HOST + len(self._residents)
        address, device = f"{LAN_ROUTER.rpartition('.')[0]}.{number}", f"lan{number}"
        router = self._world.site(f"site{number}", member.nat, hosts=0).routers[-1]
        self._world.namespaces.link(self._host, device, router, "port")
        router.ip("link set port master lan")
        self._host.ip(
            f"addr add {address}/32 dev {device}",
            f"route add default via {LAN_ROUTER} dev {device} onlink table {number}",
            f"rule add from {address} table {number}",
        )
        settings = self._settings | {"address": address}
        self._residents.append(Resident(self._program.speaker, member, settings))

    async def talk(self, seed: int, is_patient: bool = False) -> Run:
        """Starts the members, and lets them talk.

        is_patient: for tests, which wait until each member has met another
        """
        dice = random.Random(seed)
        journals = [resident.journal for resident in self._residents]
        for resident in self._residents:
            pause_s = dice.uniform(ARRIVAL_MIN_S, self._population.arrival_s)
            await asyncio.gather(resident.start(), asyncio.sleep(pause_s))
        if is_patient:
            await eventually_async(lambda: all(each.joins for each in journals), "all to meet")

        start_ms = 1000 * time.monotonic()
        for turn in range(round(self._population.length_s / self._population.every_s)):
            await self._take_turn(turn)
        await asyncio.sleep(LAST_MESSAGE_S)
        self._program.speaker.check()
        return Run(start_ms, journals, server_bytes=0)

    async def _take_turn(self, turn: int) -> None:
        for index, resident in enumerate(self._residents):
            await resident.say("send")
            if (turn - index) % TURNS_PER_PUBLISH == 0:
                await resident.say("publish")
            await asyncio.sleep(self._population.every_s / len(self._residents))
