"""Counts confirmed writes that a NATS cluster loses under faults: python -m bench.durability

Three servers suffer one fault at a time. Afterwards each of them leads in turn, and must have every
confirmed write at its confirmed place. srpnode and two plain NATS clients share each run.
Needs root: a run has its own network and disks. SRPNODE_NATS names the nats-server to test.
"""

import argparse
import asyncio
import json
import os
import random
import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

from nats.aio.client import Client
from nats.errors import Error as NatsError

from bench.durability_writers import Conditional, Entry, Plain, Services, Writers, connect
from srpnode.core.logwire import LogError
from tests.history.cluster import Cluster

SERVERS = range(3)
FAULTS = "kill", "kill_all", "cut", "fill"
FAULT_S, CALM_S = (2, 8), (1, 5)
WRITE_PAUSE_S = 0.2
RECOVERY_S = 60  # a log that cannot be written or read for longer has stalled
DISK = "size=200m"
FIRST_GROUP = 60_000
FAILURES = NatsError, LogError, TimeoutError, AssertionError


def shell(*words: object) -> None:
    subprocess.run([*map(str, words)], check=True)


@contextmanager
def suffering(cluster: Cluster, fault: str, index: int) -> Iterator[None]:
    filler = cluster.directory / f"{index}/filler"
    victims = {"kill": [index], "kill_all": [*SERVERS]}.get(fault, [])
    for victim in victims:
        cluster.kill(victim)
    if fault == "cut":  # from the other servers, but not from its clients
        sender, ports = f"meta skgid {cluster.groups[index]}", ",".join(map(str, cluster.routes))
        rules = "".join(f"{sender} tcp {end} {{ {ports} }} drop;" for end in ("sport", "dport"))
        shell(
            "nft", f"table ip cut {{ chain c {{ type filter hook output priority 0; {rules} }}; }}"
        )
    elif fault == "fill":
        with filler.open("wb") as file, suppress(OSError):
            while free := shutil.disk_usage(filler).free:
                os.posix_fallocate(file.fileno(), filler.stat().st_size, max(free // 2, 4096))
    yield
    if fault == "cut":
        shell("nft", "delete table ip cut")
    elif fault == "fill":
        filler.unlink()
        cluster.kill(index)
        victims = [index]
    for victim in victims:
        cluster.start(victim)


def disturb(cluster: Cluster, options: argparse.Namespace) -> None:
    dice, end_s = random.Random(options.seed), time.monotonic() + options.seconds
    with (cluster.directory / "faults.log").open("w", buffering=1) as log:
        while time.monotonic() < end_s:
            time.sleep(dice.uniform(*CALM_S))
            fault, index = dice.choice(options.faults), dice.choice(SERVERS)
            print(time.strftime("%T"), fault, index, file=log)
            with suffering(cluster, fault, index):
                time.sleep(dice.uniform(*FAULT_S))


async def keep_writing(
    writers: Writers, writer: int, confirmed: set[Entry], stop: asyncio.Event
) -> None:
    data = writers.make()
    while not stop.is_set():  # nats-py may swallow a cancellation
        with suppress(*FAILURES):
            confirmed.add(await writers.write(writer, data))
            data = writers.make()
        await asyncio.sleep(WRITE_PAUSE_S * random.uniform(0.5, 1.5))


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


async def exercise(writers: Writers, faults: asyncio.Future[None], client: Client) -> str:
    confirmed, stop = set[Entry](), asyncio.Event()
    tasks = [asyncio.create_task(keep_writing(writers, each, confirmed, stop)) for each in SERVERS]
    await faults
    goal, deadline_s = len(confirmed) + 30, time.monotonic() + RECOVERY_S
    while len(confirmed) < goal and time.monotonic() < deadline_s:
        await asyncio.sleep(0.5)
    stop.set()
    for task in tasks:
        task.cancel()
    if len(confirmed) < goal:
        return "stalled in writing"
    await asyncio.sleep(5)  # the last victim catches up
    return await judge(writers, confirmed.copy(), client)


async def measure(cluster: Cluster, options: argparse.Namespace) -> dict[str, str]:
    kinds: dict[str, Writers] = {"plain": Plain(), "conditional": Conditional()}
    kinds["srpnode"] = Services(cluster.directory / "service")
    async with AsyncExitStack() as stack:
        client = await connect(cluster.urls, stack)
        for writers in kinds.values():
            await writers.start(cluster.urls, stack)
        faults = asyncio.ensure_future(asyncio.to_thread(disturb, cluster, options))
        results = await asyncio.gather(*(exercise(each, faults, client) for each in kinds.values()))
    return dict(zip(kinds, results, strict=True))


def run_here(options: argparse.Namespace) -> None:
    """One run, inside its namespaces."""
    shell("ip", "link", "set", "lo", "up")
    cluster = Cluster()
    cluster.groups = {index: FIRST_GROUP + index for index in SERVERS}
    with ExitStack() as stack:
        for disk in (cluster.directory / str(index) for index in SERVERS):
            disk.mkdir()
            shell("mount", "-t", "tmpfs", "-o", DISK, "tmpfs", disk)
        stack.enter_context(cluster)
        for index in SERVERS:
            stack.callback(shell, "umount", "--lazy", cluster.directory / str(index))
        results = asyncio.run(measure(cluster, options))
        if {*results.values()} != {"sound"}:
            (kept := options.logs / f"seed-{options.seed}").mkdir(parents=True, exist_ok=True)
            for log in cluster.directory.glob("*.log"):
                shutil.copy(log, kept)
            reports = [cluster.report(index, "jsz?streams=true") for index in SERVERS]
            (kept / "replicas.json").write_text(json.dumps(reports, indent=1))
    print(json.dumps(results))


def run_apart(seed: int) -> dict[str, str]:
    command = "unshare", "--net", "--mount", sys.executable, "-m", "bench.durability"
    output = subprocess.check_output([*command, *sys.argv[1:], f"--seed={seed}", "--here"])
    results: dict[str, str] = json.loads(output)
    print(f"seed {seed}:", "; ".join(map(" ".join, results.items())), flush=True)
    return results


def run_all(options: argparse.Namespace) -> None:
    with ThreadPoolExecutor(options.parallel) as pool:
        runs = [*pool.map(run_apart, range(options.seed, options.seed + options.runs))]
    for kind in runs[0]:
        counts = Counter(run[kind].split()[0] for run in runs)
        print(f"{kind}:", ", ".join(f"{count} {result}" for result, count in counts.items()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add = partial(parser.add_argument, type=int)
    add("--runs", default=12)
    add("--parallel", default=4, help="runs side by side")
    add("--seed", default=1, help="of the first run")
    add("--seconds", default=60, help="of faults in a run")
    add("--faults", type=str, nargs="+", choices=FAULTS, default=FAULTS)
    add("--logs", type=Path, default="build/durability", help="where failed runs leave theirs")
    parser.add_argument("--here", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.here:
        run_here(options)
    else:
        run_all(options)


if __name__ == "__main__":
    main()
