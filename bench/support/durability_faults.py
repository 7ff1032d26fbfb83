"""The faults of bench/durability.py, and the sequences in which they follow each other."""

import os
import random
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from tests.support.servers.cluster import Cluster

SERVERS = range(3)
FAULTS = "kill", "kill_all", "cut", "fill"
FAULT_S = 2, 8
CALM_S = 1, 5
RUSH_S = 1.5
HOLD_S = 5
FIRST_WRITES_S = 10
LONG_CUT_S = 20  # the others give up on the server, and elect new leaders
RETURN_S = 0, 5  # until the crash. TCP has backed off, so the server is still behind.


@dataclass
class Pace:
    """What the faults ask of the writers."""

    is_rushing: bool = False  # shortly before a fault, so that it finds writes in flight
    is_held: bool = False


class Step(NamedTuple):
    calm_s: float  # before the fault
    fault: str
    server: int
    fault_s: float


def plan_random(dice: random.Random, faults: list[str], seconds: int) -> Iterator[Step]:
    """Short faults in any order."""
    planned_s = 0.0
    while planned_s < seconds:
        step = _draw(dice, dice.choice(faults), dice.choice(SERVERS))
        planned_s += step.calm_s + step.fault_s
        yield step


def plan_rejoin(dice: random.Random) -> Iterator[Step]:
    """All servers crash soon after one has returned from a partition. Then another one fails."""
    absent, other = dice.sample(SERVERS, 2)
    yield _draw(dice, "cut", absent)._replace(fault_s=LONG_CUT_S)
    yield _draw(dice, "kill_all", absent)._replace(calm_s=dice.uniform(*RETURN_S))
    yield _draw(dice, "kill", other)
    yield _draw(dice, "fill", other)


def plan_upgrade(dice: random.Random) -> Iterator[Step]:
    """As in the playbook, the writers pause, and all servers restart with the cluster's program."""
    yield _draw(dice, "restart_all", 0)._replace(calm_s=FIRST_WRITES_S)


def plan_rolling(dice: random.Random) -> Iterator[Step]:
    """One server after the other restarts with the cluster's program, so two versions meet."""
    for server in dice.sample(SERVERS, len(SERVERS)):
        yield _draw(dice, "restart", server)


def _draw(dice: random.Random, fault: str, server: int) -> Step:
    return Step(dice.uniform(*CALM_S), fault, server, dice.uniform(*FAULT_S))


def disturb(cluster: Cluster, steps: list[Step], pace: Pace) -> None:
    with (cluster.directory / "faults.log").open("w", buffering=1) as log:
        for step in steps:
            time.sleep(max(step.calm_s - RUSH_S, 0))
            pace.is_rushing = True
            time.sleep(min(step.calm_s, RUSH_S))
            if step.fault == "restart_all":
                pace.is_held = True
                time.sleep(HOLD_S)
            print(time.strftime("%T"), step.fault, step.server, file=log)
            with suffering(cluster, step.fault, step.server):
                pace.is_rushing = False
                pace.is_held = False
                time.sleep(step.fault_s)


def shell(*words: object) -> None:
    subprocess.run([*map(str, words)], check=True)


def fill(filler: Path) -> None:
    with filler.open("wb") as file, suppress(OSError):
        while free := shutil.disk_usage(filler).free:
            os.posix_fallocate(file.fileno(), filler.stat().st_size, max(free // 2, 4096))


@contextmanager
def suffering(cluster: Cluster, fault: str, index: int) -> Iterator[None]:
    victims = [*SERVERS] if fault.endswith("_all") else [index]
    if fault == "cut":  # from the other servers, but not from its clients
        with cluster.cut_off(index):
            yield
    elif fault == "fill":
        filler = cluster.directory / f"{index}/filler"
        fill(filler)
        yield
        filler.unlink()
        cluster.kill(index)
        cluster.start(index)
    else:
        is_orderly = fault.startswith("restart")
        end = cluster.stop if is_orderly else cluster.kill
        for victim in victims:
            end(victim)
        yield
        for victim in victims:
            cluster.start(victim)
        if is_orderly:
            cluster.wait_ready()
