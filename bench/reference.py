"""Compares the node with reference introducers, for reference peers: python -m bench.reference

Each scenario runs one population of unmodified reference peers behind kernel NATs on both kinds of
server, side by side in separate namespaces. It needs root and a quiet machine: a reference peer
sends one datagram in each turn of its event loop, and falls minutes behind if it lacks CPU time.
"""

import argparse
import asyncio
import contextlib
import itertools
from collections import defaultdict
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median
from typing import NamedTuple

from tests.support.lab.introducers import Introducers, introducers
from tests.support.lab.nat import NatKind
from tests.support.lab.population import Habits, Member, Population, count
from tests.support.lab.world import World

SERVERS = "srpnode", "reference"
KINDS = NatKind.FULL_CONE, NatKind.ADDRESS_RESTRICTED, NatKind.PORT_RESTRICTED, NatKind.SYMMETRIC
KEEP_ALIVES = 10
BUSY = Habits(KEEP_ALIVES, message_every=0.5, publish_every=2.5)
SILENT = Habits(KEEP_ALIVES, message_every=2.5, publish_every=10)
PAIRS = list(itertools.combinations_with_replacement(KINDS, 2))
WITH_SYMMETRIC = [(kind, NatKind.SYMMETRIC) for kind in KINDS]
DIFFICULT = [(NatKind.PORT_RESTRICTED, NatKind.SYMMETRIC) * 2]
HEADS = (
    "scenario",
    "direct messages",
    "lost",
    "publishes",
    "lost",
    "repeats",
    "forgotten partners",
    "seconds to meet: median, worst",
    "server kB",
)


class Scenario(NamedTuple):
    rooms: Sequence[Sequence[NatKind]]
    habits: Habits
    restarts: str = ""  # "peers" or "server"
    servers: int = 1


SCENARIOS = {
    "symmetric-pair": Scenario([[NatKind.SYMMETRIC] * 2], BUSY._replace(message_every=0.1)),
    "busy-pairs": Scenario(WITH_SYMMETRIC, BUSY),
    "silent-pairs": Scenario(WITH_SYMMETRIC, SILENT),
    "room-of-8": Scenario([KINDS * 2], BUSY),
    "room-of-16": Scenario([KINDS * 4], SILENT),
    "peers-restart": Scenario(DIFFICULT, BUSY, restarts="peers"),
    "server-restarts": Scenario(DIFFICULT, BUSY, restarts="server"),
    "two-servers": Scenario(DIFFICULT, BUSY, servers=2),
}


class Run(NamedTuple):
    pairs: list[tuple[Member, Member]]
    server_bytes: int
    hung_starts: int


def count_bytes(server: Introducers) -> int:
    """The frames that a server has received and sent."""
    table = Path(f"/proc/{server.namespace.keeper.pid}/net/dev").read_text()
    columns = table.partition("wan:")[2].split()
    return int(columns[0]) + int(columns[8])


def add_server(world: World, kind: str, keep_alive_s: float) -> Introducers:
    server = introducers(kind, world, keep_alive_s)
    server.addresses = world.allocate(), world.allocate()
    server.namespace = world.namespaces.add(f"server-{server.addresses[0]}")
    world.attach(server.namespace, "wan", *server.addresses)
    return server


async def run(scenario: Scenario, kind: str, keep_alive_s: float, seed: int) -> Run:
    async with contextlib.AsyncExitStack() as stack:
        world = stack.enter_context(World())
        servers = [add_server(world, kind, keep_alive_s) for _ in range(scenario.servers)]
        for server in servers:
            stack.push_async_callback(server.stop)
        entries = [await server.fresh() for server in servers]
        if scenario.servers == 2:
            for server, others in zip(servers, reversed(entries), strict=True):
                server.linked = others
                await server.fresh()
        population = await stack.enter_async_context(Population(world, keep_alive_s, seed))
        for room, kinds in enumerate(scenario.rooms):
            for place, nat in enumerate(kinds):
                population.add(nat, f"room {room}", entries[place * len(servers) // len(kinds)])

        async def restart_peers() -> None:
            for member in population.members[: len(population.members) // 2]:
                await member.restart(keep_alive_s)

        disruptions = {"peers": restart_peers, "server": servers[0].fresh}
        await population.talk(scenario.habits, disruptions.get(scenario.restarts))
        hung_starts = sum(member.hung_starts for member in population.members)
        return Run(population.list_pairs(), sum(map(count_bytes, servers)), hung_starts)


def print_row(*cells: object) -> None:
    print(f"| {' | '.join(map(str, cells))} |", flush=True)


def print_comparison(name: str, sides: Sequence[Sequence[Run]], nats: set[NatKind] | None) -> None:
    """Sums up the runs. A cell has the figure of srpnode, then that of the reference."""
    cells = []
    for runs in sides:
        pairs = [pair for each in runs for pair in each.pairs]
        outcome = count((a, b) for a, b in pairs if nats in (None, {a.kind, b.kind}))
        times = outcome.meetings_s + [float("inf")] * outcome.never_met
        if not times:
            return
        meeting = f"{median(times):.1f}, {max(times):.1f}".replace("inf", "never")
        volume = "" if nats else round(sum(each.server_bytes for each in runs) / len(runs) / 1000)
        lost = outcome.lost_messages, outcome.lost_publishes
        cells.append((*lost, outcome.repeats, outcome.forgotten, meeting, volume))
    messages, publishes, *others = (" / ".join(map(str, both)) for both in zip(*cells, strict=True))
    print_row(name, outcome.messages, messages, outcome.publishes, publishes, *others)


def compare(options: argparse.Namespace) -> None:
    """Each run has a thread, because building a world blocks its event loop."""
    seeds = range(options.seed, options.seed + options.runs)
    tasks = defaultdict(list)
    with ThreadPoolExecutor(options.at_once) as threads:
        for name, seed, kind in itertools.product(options.scenarios, seeds, SERVERS):
            work = run(SCENARIOS[name], kind, options.keep_alive, seed)
            tasks[name, kind].append(threads.submit(asyncio.run, work))
    print_row(*HEADS)
    print("|---|" + "---:|" * (len(HEADS) - 1))
    for name in options.scenarios:
        sides = [[task.result() for task in tasks[name, kind]] for kind in SERVERS]
        print_comparison(name.replace("-", " "), sides, None)
        for nats in PAIRS if options.by_nat else ():
            print_comparison(" with ".join(nats), sides, set(nats))
    for (name, kind), runs in tasks.items():
        if hung_starts := sum(task.result().hung_starts for task in runs):
            print(f"{name} on {kind}: {hung_starts} starts hung in the NAT discovery")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--scenarios", nargs="+", choices=SCENARIOS, default=list(SCENARIOS))
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--at-once", type=int, default=8, metavar="RUNS")
    parser.add_argument("--seed", type=int, default=1, help="of the first run")
    parser.add_argument("--keep-alive", type=float, default=30.0, metavar="SECONDS")
    parser.add_argument("--by-nat", action="store_true", help="add a row for each pair of NATs")
    compare(parser.parse_args())


if __name__ == "__main__":
    main()
