"""Counts confirmed writes that a NATS cluster loses under faults: python -m bench.durability

Three servers suffer a sequence of faults. Afterwards each leads in turn, and must have every
confirmed write at its confirmed place. srpnode and two plain NATS clients share each run.
Each writes to several streams, because every stream is replicated by a Raft group of its own.
Needs root: a run has its own network and disks. SRPNODE_NATS names the nats-server to test.
"""

import argparse
import asyncio
import json
import random
import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, suppress
from functools import partial
from itertools import chain
from pathlib import Path

from nats.aio.client import Client
from nats.errors import Error as NatsError

from bench.support import durability_faults as faults
from bench.support.durability_faults import FAULTS, SERVERS, Pace, Step, shell
from bench.support.durability_writers import Conditional, Entry, Plain, Services, Writers, connect
from srpnode.core.logwire import LogError
from srpnode.history.engines.nats.streams import SHARDS
from tests.support.servers.cluster import UNPACKED, Cluster

UPGRADES = "upgrade", "rolling"
SEQUENCES = "random", "rejoin", *UPGRADES
OLD_NATS = UNPACKED / "old/usr/sbin/nats-server"
KINDS = "plain", "conditional", "srpnode"
OUTCOMES = "lost", "stalled", "unformed", "sound"  # the first word of a verdict, worst first
WRITE_PAUSE_S = 1
RUSH_PAUSE_S = 0.01
FINAL_WRITES = 10  # after the faults, to each stream
RECOVERY_S = 60  # a log that cannot be written or read for longer has stalled
DISK = "size=200m"
FIRST_GROUP = 60_000
FAILURES = NatsError, LogError, TimeoutError, AssertionError
Verdicts = dict[str, list[str]]  # by kind of client, one for each stream


async def keep_writing(
    writers: Writers, writer: int, confirmed: set[Entry], stop: asyncio.Event, pace: Pace
) -> None:
    data = writers.make()
    while not stop.is_set():  # nats-py may swallow a cancellation
        if not pace.is_held:
            with suppress(*FAILURES):
                confirmed.add(await writers.write(writer, data))
                data = writers.make()
        pause_s = RUSH_PAUSE_S if pace.is_rushing else WRITE_PAUSE_S
        await asyncio.sleep(pause_s * random.uniform(0.5, 1.5))


async def judge(writers: Writers, confirmed: set[Entry], client: Client) -> str:
    """Reads the log under each leader. A write that changed its place counts as lost."""
    leaders, problem = set[str](), "a server never leads"
    manager, deadline_s = client.jsm(timeout=2), time.monotonic() + RECOVERY_S
    while len(leaders) < len(SERVERS) and time.monotonic() < deadline_s:
        try:
            info = (await manager.stream_info(writers.stream)).cluster
            if info and info.leader and info.leader not in leaders:
                found = await asyncio.wait_for(writers.read(), RECOVERY_S)
                if missing := confirmed - found:
                    absent = {data for _, data in missing} - {data for _, data in found}
                    return f"lost {len(missing)} of {len(confirmed)}, {len(absent)} entirely"
                leaders.add(info.leader)
                deadline_s = time.monotonic() + RECOVERY_S
            await client.request(f"$JS.API.STREAM.LEADER.STEPDOWN.{writers.stream}", timeout=2)
        except FAILURES as error:
            problem = repr(error)[:200]
        await asyncio.sleep(1.5)
    return "sound" if len(leaders) == len(SERVERS) else f"stalled in reading: {problem}"


async def exercise(
    writers: Writers, disturbance: asyncio.Future[None], pace: Pace, client: Client
) -> str:
    confirmed, stop = set[Entry](), asyncio.Event()
    loops = (keep_writing(writers, each, confirmed, stop, pace) for each in SERVERS)
    tasks = [*map(asyncio.create_task, loops)]
    await disturbance
    goal = len(confirmed) + FINAL_WRITES
    deadline_s = time.monotonic() + RECOVERY_S
    while len(confirmed) < goal and time.monotonic() < deadline_s:
        await asyncio.sleep(0.5)
    stop.set()
    for task in tasks:
        task.cancel()
    if len(confirmed) < goal:
        return "stalled in writing"
    await asyncio.sleep(5)  # the last victim catches up
    return await judge(writers, confirmed.copy(), client)


def plan(options: argparse.Namespace) -> Iterable[Step]:
    dice = random.Random(options.seed)
    match options.sequences[0]:
        case "rejoin":
            return chain(*(faults.plan_rejoin(dice) for _ in range(options.rounds)))
        case "upgrade":
            return faults.plan_upgrade(dice)
        case "rolling":
            return faults.plan_rolling(dice)
        case _:
            return faults.plan_random(dice, options.faults, options.seconds)


async def measure(cluster: Cluster, options: argparse.Namespace) -> Verdicts:
    makers: dict[str, Callable[[int], Writers]] = {
        "plain": Plain,
        "conditional": Conditional,
        "srpnode": partial(Services, directory=cluster.directory / "service"),
    }
    kinds = {kind: [*map(makers[kind], range(options.streams))] for kind in options.clients}
    async with AsyncExitStack() as stack:
        client = await connect(cluster.urls, stack)
        for writers in chain(*kinds.values()):
            await writers.start(cluster.urls, stack)
        pace = Pace()
        thread = asyncio.to_thread(faults.disturb, cluster, [*plan(options)], pace)
        disturbance = asyncio.ensure_future(thread)
        tasks = {
            kind: asyncio.gather(*(exercise(each, disturbance, pace, client) for each in logs))
            for kind, logs in kinds.items()
        }
        return {kind: await task for kind, task in tasks.items()}


def worst(verdicts: list[str]) -> str:
    return min(verdicts, key=lambda verdict: OUTCOMES.index(verdict.split()[0]))


def keep_logs(cluster: Cluster, options: argparse.Namespace) -> None:
    kept = options.logs / f"{options.sequences[0]}-{options.seed}"
    kept.mkdir(parents=True, exist_ok=True)
    for log in cluster.directory.glob("*.log"):
        shutil.copy(log, kept)
    reports = [cluster.report(index, "jsz?streams=true") for index in SERVERS]
    (kept / "replicas.json").write_text(json.dumps(reports, indent=1))


def form(cluster: Cluster, options: argparse.Namespace) -> None:
    tested = cluster.program
    if options.sequences[0] in UPGRADES:
        cluster.program = options.old
    cluster.form()
    cluster.program = tested


def run_here(options: argparse.Namespace) -> None:
    """One run, inside its namespaces."""
    shell("ip", "link", "set", "lo", "up")
    cluster = Cluster()
    cluster.groups = {index: FIRST_GROUP + index for index in SERVERS}
    with ExitStack() as stack:
        stack.push(cluster)
        for index in SERVERS:
            disk = cluster.directory / str(index)
            disk.mkdir()
            shell("mount", "-t", "tmpfs", "-o", DISK, "tmpfs", disk)
            stack.callback(shell, "umount", "--lazy", disk)
        try:
            form(cluster, options)
        except TimeoutError:
            results = {kind: ["unformed"] * options.streams for kind in options.clients}
        else:
            results = asyncio.run(measure(cluster, options))
        if {*chain(*results.values())} != {"sound"}:
            keep_logs(cluster, options)
    print(json.dumps(results))


def run_apart(sequence: str, seed: int) -> Verdicts:
    command = ["unshare", "--net", "--mount", sys.executable, "-m", "bench.durability"]
    command += [*sys.argv[1:], f"--sequences={sequence}", f"--seed={seed}", "--here"]
    results: Verdicts = json.loads(subprocess.check_output(command))
    summary = "; ".join(f"{kind} {worst(verdicts)}" for kind, verdicts in results.items())
    print(f"{sequence}, seed {seed}: {summary}", flush=True)
    return results


def count(verdicts: Iterable[str]) -> str:
    counts = Counter(verdict.split()[0] for verdict in verdicts)
    return ", ".join(f"{counts[outcome]} {outcome}" for outcome in OUTCOMES)


def run_all(sequence: str, options: argparse.Namespace) -> None:
    seeds = range(options.seed, options.seed + options.runs)
    with ThreadPoolExecutor(options.parallel) as pool:
        runs = [*pool.map(partial(run_apart, sequence), seeds)]
    for kind in runs[0]:
        results = [run[kind] for run in runs]
        print(f"{kind}: runs {count(map(worst, results))}; streams {count(chain(*results))}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add = partial(parser.add_argument, type=int)
    add("--runs", default=12)
    add("--parallel", default=4, help="runs side by side")
    add("--seed", default=1, help="of the first run")
    add("--streams", default=3, choices=range(1, SHARDS + 1), help="of each kind of client")
    add("--sequences", type=str, nargs="+", choices=SEQUENCES, default=SEQUENCES[:-1])
    add("--old", type=Path, default=OLD_NATS, help="the nats-server before the upgrade")
    add("--clients", type=str, nargs="+", choices=KINDS, default=KINDS)
    add("--rounds", default=3, help="of the rejoin sequence in a run")
    add("--seconds", default=60, help="of the random sequence")
    add("--faults", type=str, nargs="+", choices=FAULTS, default=FAULTS, help="that it draws from")
    add("--logs", type=Path, default="build/durability", help="where failed runs leave theirs")
    parser.add_argument("--here", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.here:
        run_here(options)
    else:
        for sequence in options.sequences:
            run_all(sequence, options)


if __name__ == "__main__":
    main()
