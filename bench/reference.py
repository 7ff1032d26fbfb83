"""Compares the node with reference introducers, for reference peers: python -m bench.reference

Populations of unmodified reference peers talk on both kinds of server, in virtual time. A seed
repeats a run exactly. tests/support/lab/model describes the model and defines the populations.

--users N runs an application with N users instead, and its table shows what they pay in traffic.
With --aged, the caches of all devices and of the node hold the events of the hours before.

--kernel checks the model: it runs one population in real time behind the kernel's NATs. That needs
root and a quiet machine, because a reference peer that lacks CPU time falls minutes behind.
"""

import argparse
import asyncio
import itertools
import math
import os
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from statistics import mean, median

from tests.support.lab.introducers import introducers
from tests.support.lab.model.habits import WATCH_MEMBERS
from tests.support.lab.model.outcome import Run, count, describe
from tests.support.lab.model.populations import POPULATIONS, Disruption, Population
from tests.support.lab.model.runner import RELEASE, SERVERS, Model
from tests.support.lab.model.users import USERS, add_absences
from tests.support.lab.population import Homes
from tests.support.lab.world import World
from tests.support.wire.reference import VERSIONS

KERNEL_POPULATION = "pairs"
LATE_S = 10
MINUTE_S = 60
STALL_EVERY_S = 45
USER_OPTIONS = "users", "absences", "aged", "limit"
HEADS = (
    "version",
    "population",
    "server",
    "direct messages",
    "lost, %",
    "lost by seed",
    "publishes lost",
    "repeats",
    "median seconds to meet",
    f"met after {LATE_S} s, or never",
    f"met within {MINUTE_S} s, %",
    "kB sent by the server",
    "datagrams a minute from a member",
    "MB a day of the median device",
    "of the mean",
    "of the busiest",
    "of the server",
)


async def run_behind_kernel_nats(population: Population, seed: int, kind: str) -> Run:
    with World() as world:
        server = introducers(f"{kind}-one-address" if kind == "srpnode" else kind, world)
        try:
            async with Homes(world, await server.fresh(), population) as homes:
                run = await homes.talk(seed)
        finally:
            await server.stop()
        table = Path(f"/proc/{server.namespace.keeper.pid}/net/dev").read_text()
        run.server_bytes = int(table.partition("wan:")[2].split()[8])
        return run


def print_row(*cells: object) -> None:
    print(f"| {' | '.join(map(str, cells))} |", flush=True)


def count_datagrams(run: Run) -> float:
    """Returns those of an average member in a minute, or 0 outside the model."""
    minutes = (run.end_ms - run.start_ms) / 60_000
    return mean(journal.sent_datagrams for journal in run.journals) / minutes


def summarize(runs: Sequence[Run]) -> tuple[object, ...]:
    outcome = count(runs)
    late = sum(seconds > LATE_S for seconds in outcome.meetings_s)
    devices_mb = [journal.bytes_per_day / 1e6 for run in runs for journal in run.journals]
    return (
        outcome.messages,
        f"{outcome.lost_percent:.2f}" if outcome.messages else "-",
        ", ".join(str(count([run]).lost_messages) for run in runs),
        f"{outcome.lost_publishes} of {outcome.publishes}",
        outcome.repeats,
        f"{median(outcome.meetings_s):.1f}".replace(str(math.inf), "never"),
        f"{late} of {len(outcome.meetings_s)}",
        f"{100 * mean(seconds <= MINUTE_S for seconds in outcome.meetings_s):.1f}",
        round(mean(run.server_bytes for run in runs) / 1000),
        round(mean(map(count_datagrams, runs))) or "-",
        round(median(devices_mb)) or "-",
        round(mean(devices_mb)) or "-",
        round(max(devices_mb)) or "-",
        round(mean(run.server_bytes_per_day for run in runs) / 1e6) or "-",
    )


def vary(population: Population, options: argparse.Namespace) -> Population:
    if options.length:
        population = replace(population, length_s=options.length, metered_s=options.length / 2)
    if options.absences:
        population = add_absences(population)
    stalls = [
        Disruption("stall", member, from_s, from_s + STALL_EVERY_S - options.stall, options.stall)
        for member in range(len(population.members))
        for from_s in range(0, int(population.length_s) - STALL_EVERY_S, STALL_EVERY_S)
        if options.stall
    ]
    return replace(
        population,
        servers=options.linked or population.servers,
        every_s=options.every or population.every_s,
        loss=options.loss / 100,
        is_idle=options.idle,
        aged_hours=options.aged,
        disruptions=[*population.disruptions, *stalls],
    )


def list_populations(options: argparse.Namespace) -> dict[str, Population]:
    if options.users:
        cases = itertools.product(options.rooms, options.users)
        return {f"{users} users, {rooms}": USERS[rooms](users) for rooms, users in cases}
    names = [KERNEL_POPULATION] if options.kernel else options.populations
    return {name: POPULATIONS[name] for name in names}


def compare(version: str, options: argparse.Namespace) -> None:
    os.environ["SRPNODE_REFERENCE"] = version  # for the programs behind the kernel's NATs
    habit = options.habit.read_text() if options.habit else ""
    if options.watch:
        habit += WATCH_MEMBERS
    populations = list_populations(options)
    limits = dict(options.limit)
    settings = {"habit": habit, "module": options.module, "limits": limits}
    model = Model(version)
    for name, server in itertools.product(populations, options.servers):
        population = vary(populations[name], options)
        runs = [
            asyncio.run(run_behind_kernel_nats(population, seed, server))
            if options.kernel
            else model.run(population, seed, server, **settings)
            for seed in options.seeds
        ]
        print_row(version, name, server, *summarize(runs))
        if options.details:
            for seed, run in zip(options.seeds, runs, strict=True):
                print(f"Seed {seed}:", *describe(run), sep="\n  ")


def read_limit(text: str) -> tuple[str, int]:
    name, value = text.split("=")
    return name, int(value)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--versions", nargs="+", choices=VERSIONS, default=VERSIONS)
    parser.add_argument("--populations", nargs="+", choices=POPULATIONS, default=list(POPULATIONS))
    parser.add_argument("--users", nargs="+", type=int, metavar="N", help="in place of populations")
    parser.add_argument(
        "--rooms", nargs="+", choices=USERS, default=["one-room"], help="of --users"
    )
    parser.add_argument("--servers", nargs="+", choices=SERVERS, default=SERVERS)
    parser.add_argument("--seeds", nargs="+", type=int, default=[1, 2, 3, 4, 5])
    parser.add_argument("--details", action="store_true", help="list the losses of each member")
    parser.add_argument(
        "--module",
        nargs="?",
        choices=[RELEASE],
        const=True,
        default=False,
        help="use connect() of socket-relay.js, or of the last release's copy",
    )
    parser.add_argument("--watch", action="store_true", help="use watchMembers() in each room")
    parser.add_argument("--linked", type=int, metavar="N", help="use N linked servers")
    parser.add_argument("--every", type=float, metavar="S", help="seconds between direct messages")
    parser.add_argument("--length", type=float, metavar="S", help="traffic counts in the last half")
    parser.add_argument("--absences", action="store_true", help="the members come and go")
    parser.add_argument(
        "--limit",
        action="append",
        type=read_limit,
        default=[],
        metavar="NAME=N",
        help="of the node, such as reference_members=27 or cache_max_bytes=500000",
    )
    parser.add_argument(
        "--aged",
        nargs="?",
        type=float,
        const=12,
        default=0,
        metavar="HOURS",
        help="the caches begin with the events of so many hours; 12 without a number",
    )
    parser.add_argument("--idle", action="store_true", help="the members send nothing")
    parser.add_argument("--loss", type=float, default=0, metavar="PERCENT", help="on each line")
    parser.add_argument(
        "--stall",
        type=float,
        default=0,
        metavar="S",
        help=f"each member's downlink stalls for S seconds, once in {STALL_EVERY_S} s",
    )
    either = parser.add_mutually_exclusive_group()
    either.add_argument("--habit", type=Path, help="JavaScript that members run in each room")
    either.add_argument("--kernel", action="store_true", help=f"only {KERNEL_POPULATION}")
    options = parser.parse_args()
    for name in "module", "watch", "linked", "idle", "loss", "stall", *USER_OPTIONS:
        if options.kernel and getattr(options, name):
            parser.error(
                f"--{name.replace('_', '-')} works only in the model, so leave out --kernel"
            )
    if options.aged and list(options.servers) != ["srpnode"]:
        parser.error("--aged fills only the cache of a node, so add --servers srpnode")

    print_row(*HEADS)
    print("|---" * len(HEADS) + "|")
    for version in options.versions:
        compare(version, options)


if __name__ == "__main__":
    main()
