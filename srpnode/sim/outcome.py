"""The figures of a run, ready for JSON. docs/internals/simulation.md explains them."""

from __future__ import annotations

import resource
from collections.abc import Iterator
from typing import Any

from srpnode.core.node import Node
from srpnode.sim.experiment import GROUP_NAMES, INTRODUCERS, PEERS, Experiment, Progress, Sleep, us
from srpnode.sim.scenario import Scenario

# Times of the reach curves, after a publication.
GRID_MS = (
    *range(0, 1000, 20),
    *range(1000, 5000, 100),
    *range(5000, 60000, 1000),
    *range(60000, 600001, 10000),
)
SOON_US = 720_000  # "within 0.72 seconds" says the draft
NEW_US = 30_000_000  # newcomers have been ready for less than that

Reach = dict[str, Any]  # of one packet, from World.reach()


def simulate(scenario: Scenario, seed: int, progress: Progress | None = None) -> dict[str, Any]:
    """One run, from setting up to its figures."""
    experiment = Experiment(scenario, seed)
    experiment.run(progress)
    return outcome(experiment)


def outcome(run: Experiment) -> dict[str, Any]:
    """All figures of a run."""
    world = run.world
    figures = world.figures()
    watch_us = us(run.scenario["publish"]["watch_s"])
    reached = map(world.reach, run.packets)
    watched = (reach for reach in reached if reach["at_us"] + watch_us <= world.now_us)
    packets = [packet_figures(reach, watch_us) for reach in watched]
    faults = [fault for fault in run.scenario["fault"] if fault["kind"] != "away"]
    cores = {GROUP_NAMES[group]: list(running_cores(run, group)) for group in (INTRODUCERS, PEERS)}
    return {
        "seed": run.seed,
        "interrupted": run.interrupted,
        "wall_s": round(run.wall_s, 2),
        "events_per_s": round(figures["events"] / run.wall_s) if run.wall_s > 0 else 0,
        **figures,
        "sizes": run.sizes,
        "initial": run.initial_peers,
        "joins": run.joins,
        "leaves": run.leaves,
        "traffic": {name: world.traffic(group) for group, name in enumerate(GROUP_NAMES)},
        "core_bytes": {name: found[0].table_bytes if found else 0 for name, found in cores.items()},
        "peak_memory_bytes": 1024 * resource.getrusage(resource.RUSAGE_SELF).ru_maxrss,
        "counters": {name: sum_counters(found) for name, found in cores.items()},
        "away": missed_packets(run),
        "packets_published": packets,
        "recovery": [recovery(fault, packets, run.start_us / 1e6) for fault in faults],
    }


def running_cores(run: Experiment, group: int) -> Iterator[Node]:
    """The cores of the introducers, or of all others, that are on now."""
    others = [host for host in run.identity if host not in run.introducers]
    for host in run.introducers if group == INTRODUCERS else others:
        node = run.world.node(host)
        if node is not None:
            yield node


def sum_counters(cores: list[Node]) -> dict[str, int]:
    """All counters that are not zero."""
    total: dict[str, int] = {}
    for node in cores:
        for name, value in node.counters().items():
            if value:
                total[name] = total.get(name, 0) + value
    return total


def missed_packets(run: Experiment) -> list[dict[str, Any]]:
    """For each length of sleep: the packets that sleepers missed, those that arrived later, and the
    time from waking to their arrival.
    """
    rows = []
    for for_s in sorted({sleep.for_s for sleep in run.sleeps}):
        wanted, late_s = 0, []
        for sleep in run.sleeps:
            if sleep.for_s == for_s and sleep.until_us < run.world.now_us:
                delays = list(delays_after(run, sleep))
                wanted += len(delays)
                late_s += [delay_s for delay_s in delays if delay_s is not None]
        late_s.sort()
        rows.append(
            {
                "for_s": for_s,
                "wanted": wanted,
                "got": len(late_s),
                "half_after_s": late_s[len(late_s) // 2] if late_s else None,
                "last_after_s": late_s[-1] if late_s else None,
            }
        )
    return rows


def delays_after(run: Experiment, sleep: Sleep) -> Iterator[float | None]:
    """Seconds from waking to arrival, for each packet that a sleeper missed. None: never."""
    for number in run.packets:
        at_us = run.world.published_at(number)
        if sleep.since_us <= at_us < sleep.until_us:
            delay_us = run.world.delay_of(number, sleep.host)
            if delay_us is not None:
                yield (at_us + delay_us - sleep.until_us) / 1e6 if delay_us >= 0 else None


def recovery(
    fault: dict[str, Any], packets: list[dict[str, Any]], start_s: float
) -> dict[str, Any]:
    """How a network recovered from a fault.

    lowest_720_ms        the lowest reach of a packet after 0.72 s, since the fault
    usual_after_s        from then on each packet reaches 95 % in 0.72 s
    caught_up_after_s    until each packet that was published during the fault reached 99 %

    Times begin when the fault heals, or with the fault if it is permanent. None: not in this run.
    """
    begin_s = start_s + fault["at_s"]
    healed_s = begin_s + (0 if fault["kind"] == "restart" else fault["for_s"])
    since = [packet for packet in packets if packet["at_s"] >= begin_s]
    below = [packet["at_s"] for packet in since if packet["in_720_ms"] < 0.95]
    usual = [packet["at_s"] for packet in since if not below or packet["at_s"] > below[-1]]
    meanwhile = [packet for packet in packets if begin_s <= packet["at_s"] < healed_s]
    caught_up: float | None = None
    if all(packet["t99_s"] is not None for packet in meanwhile):
        caught_up = max(
            [0.0, *(packet["at_s"] + packet["t99_s"] - healed_s for packet in meanwhile)]
        )
    return {
        "kind": fault["kind"],
        "lowest_720_ms": min((packet["in_720_ms"] for packet in since), default=None),
        "usual_after_s": max(0.0, usual[0] - healed_s) if usual else None,
        "caught_up_after_s": caught_up,
    }


def packet_figures(reach: Reach, watch_us: int) -> dict[str, Any]:
    """A packet's figures, and its reach over GRID_MS, `ready` and `strict` as in report.py."""
    ready = curve(reach, ready_only=True)
    return {
        "at_s": reach["at_us"] / 1e6,
        "bytes": reach["bytes"],
        "wanted": reach["wanted"],
        "copies_sent": reach["sent"],
        "copies_sent_early": reach["sent_early"],
        "copies_received": reach["received"],
        "delivered": reach["delivered"],
        "late": reach["late"],
        "again": reach["again"],
        "hops": reach["hops"],
        "ready": ready,
        "strict": curve(reach, ready_only=False),
        "wanted_ready": sum(since >= 0 for since in reach["ready"]),
        "in_720_ms": part_reached(reach, SOON_US),
        "in_720_ms_new": part_reached(reach, SOON_US, new_only=True),
        "in_720_ms_strict": part_reached(reach, SOON_US, ready_only=False),
        "in_watch": part_reached(reach, watch_us),
        "in_watch_new": part_reached(reach, watch_us, new_only=True),
        "in_watch_strict": part_reached(reach, watch_us, ready_only=False),
        "t99_s": next(
            (ms / 1000 for ms, part in zip(GRID_MS, ready, strict=True) if part >= 0.99), None
        ),
        "median_ms": delay_ms(reach, 0.5),
        "p99_ms": delay_ms(reach, 0.99),
    }


def part_reached(
    reach: Reach, at_us: int, *, ready_only: bool = True, new_only: bool = False
) -> float:
    """The share of the subscribers that have a packet at that time after its publication."""
    have = want = 0
    for delay, since, gone in zip(reach["delay"], reach["ready"], reach["gone"], strict=True):
        if (ready_only and since < 0) or (new_only and since >= NEW_US):
            continue
        if 0 <= delay <= at_us:
            have += 1
            want += 1
        elif gone < 0 or gone > at_us:
            want += 1
    return have / want if want else 1.0


def curve(reach: Reach, *, ready_only: bool) -> list[float]:
    """part_reached() at each time of GRID_MS, in one pass."""
    got: list[int] = []
    lost: list[int] = []
    never = 0
    for delay, since, gone in zip(reach["delay"], reach["ready"], reach["gone"], strict=True):
        if ready_only and since < 0:
            continue
        if delay >= 0:
            got.append(delay)
        elif gone >= 0:
            lost.append(gone)
        else:
            never += 1
    got.sort()
    lost.sort()
    points, i, j = [], 0, 0
    for at_ms in GRID_MS:
        while i < len(got) and got[i] <= 1000 * at_ms:
            i += 1
        while j < len(lost) and lost[j] <= 1000 * at_ms:
            j += 1
        want = len(got) + never + len(lost) - j
        points.append(round(i / want, 6) if want else 1.0)
    return points


def delay_ms(reach: Reach, part: float) -> float | None:
    """The time after which this part of all deliveries had happened."""
    delays: list[int] = sorted(delay for delay in reach["delay"] if delay >= 0)
    return delays[int(part * len(delays))] / 1000 if delays else None
