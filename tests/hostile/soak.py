"""A bounded run with churn: peers that live 12 to 36 s, publish and leave, over and over; memory, descriptors and latency are sampled.

    python -m tests.hostile.soak [--minutes M] [--rate N] [--endpoints N] [--json FILE] [--svg FILE]

A node, its gateway and its HTTP service in a network namespace of their own, which needs root.
Each generation is a run of bench/support/load with endpoints of its own: they prove themselves,
publish at the rate (datagrams a second) for their life, and fall silent. Meanwhile the clients of visitors.py use history.
Prints samples; exit status 1 when a confirmed event was lost or doubled, or when memory or
descriptors grew in the second half, or the CPU time for a datagram; the tables had their chance to fill in the first. A machine that was suspended or a program
that was stopped meanwhile shows in the samples as time that passed twice.
"""

from __future__ import annotations

import argparse
import json
import random
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import Any, Final

from bench.support import programs
from srpnode.sim.chart import drawing
from tests.hostile import machine, visitors
from tests.hostile.pinger import Pinger, quantile
from tests.support.base import needs, parallel
from tests.support.servers.node import Node
from tests.support.servers.site import Site
from tests.support.wire.reference import Entry

LIFE_S: Final = 24.0
SPREAD_S: Final = 12.0
ENDPOINTS: Final = 150
PORTS_FROM: Final = 20_000
GROWTH: Final = 1.05  # of memory in the second half
COST_GROWTH: Final = 1.25  # of the CPU time for a datagram, median of one half to the other
SPARE_DESCRIPTORS: Final = 2
RETENTION: Final = "2min"  # short, so that history is trimmed throughout
SAMPLE_S: Final = LIFE_S / 2  # two generations live at a time
COUNTED: Final = (
    "in_datagrams",
    "out_datagrams",
    "in_kernel_drops",
    "in_calls",
    "turns",
    "batches",
    "ticks",
    "idle_backoffs",
)


def generation(
    load: Path, node: Node, number: int, rate: int, endpoints: int, life_s: float
) -> subprocess.Popen[str]:
    """So many peers on ports that nobody had before."""
    targets = ",".join(f"127.0.0.1:{port}" for port in node.ports[:2])
    command = [
        str(load),
        "publish",
        "--srp",
        "--to",
        targets,
        "--endpoints",
        str(endpoints),
        "--rate",
        str(rate),
    ]
    command += ["--nap-us", "1000", "--port", str(PORTS_FROM + number % 40_000)]
    command += ["--seconds", f"{life_s:.1f}", "--warm-seconds", "0.1"]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def counted(node: Node) -> dict[str, int]:
    """What both loops have done so far, and what the cores refused as too much."""
    status = node.ask("status")["identities"]
    did = {name: sum(identity["udp"][name] for identity in status) for name in COUNTED}
    did["refused"] = sum(
        count
        for identity in status
        for name, count in identity["counters"].items()
        if name.startswith("drop_rate_")
    )
    return did


def start_visitors(site: Site) -> subprocess.Popen[str]:
    """Real clients behind a firewall that forces some onto TCP, and some onto a WebSocket."""
    tcp, websocket = (f"{visitors.NETWORKS[name]}.0.0/16" for name in ("tcp", "websocket"))
    rules = f"""table ip soak {{
        chain input {{
            type filter hook input priority 0
            ip saddr {{ {tcp}, {websocket} }} meta l4proto udp drop
            ip saddr {websocket} tcp dport != {site.port} reject with tcp reset
        }}
    }}"""
    subprocess.run(["nft", "--file", "-"], input=rules, text=True, check=True)
    command = [sys.executable, "-m", visitors.__name__, site.url]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


def footprints(site: Site) -> dict[str, int]:
    """Memory and descriptors of each process."""
    found = {}
    for prefix, part in (("", site.node), ("gateway_", site.gateway), ("service_", site.service)):
        found[f"{prefix}memory_kb"] = machine.memory_kb(part.process.pid)
        found[f"{prefix}descriptors"] = machine.descriptors(part.process.pid)
    return found


def has_levelled_off(half: list[dict[str, Any]], prefix: str) -> bool:
    """Compares the two halves of these samples, because connections come and go."""
    parts = half[: len(half) // 2] or half, half[len(half) // 2 :]
    memory, descriptors = (
        [statistics.median(row[prefix + key] for row in part) for part in parts]
        for key in ("memory_kb", "descriptors")
    )
    print(
        f"{prefix[:-1] or 'node'}, third and last quarter: {memory} kB, {descriptors} descriptors"
    )
    return memory[1] <= GROWTH * memory[0] and descriptors[1] <= descriptors[0] + SPARE_DESCRIPTORS


def soak(site: Site, minutes: float, rate: int, endpoints: int) -> list[dict[str, Any]]:
    rng = random.Random(24)
    load = programs.build()["load"]
    node, pid = site.node, site.node.process.pid
    samples: list[dict[str, Any]] = []
    running: list[subprocess.Popen[str]] = []
    started = time.monotonic()
    number = sent = failed = 0
    try:
        while time.monotonic() < started + 60 * minutes:
            running.append(
                generation(
                    load,
                    node,
                    number,
                    rate,
                    endpoints,
                    rng.uniform(LIFE_S - SPREAD_S, LIFE_S + SPREAD_S),
                )
            )
            number += 1
            pinger = Pinger(
                "127.199.0.1", Entry("a", "127.0.0.1", node.ports[0], node.ports[2], "")
            )
            at, cpu, before = time.monotonic(), machine.cpu_s(pid), counted(node)
            time.sleep(SAMPLE_S)
            _, times_ms = pinger.close()
            for process in [process for process in running if process.poll() is not None]:
                output, _ = process.communicate()
                failed += process.returncode != 0  # its peers did not become known in time
                sent += json.loads(output)["sent"] if process.returncode == 0 else 0
                running.remove(process)
            used_s, passed = machine.cpu_s(pid) - cpu, time.monotonic() - at
            status = node.ask("status")["identities"]
            did = {name: count - before[name] for name, count in counted(node).items()}
            handled = did["in_datagrams"] + did["out_datagrams"]
            samples.append(
                {
                    "minute": round((time.monotonic() - started) / 60, 2),
                    "passed_s": round(passed, 1),
                    "generations": number,
                    "failed": failed,
                    "published": sent,
                    **footprints(site),
                    "peers": sum(identity["gauges"]["peers"] for identity in status),
                    "packets": sum(identity["gauges"]["cache_packets"] for identity in status),
                    "cpu_percent": round(100 * used_s / passed, 1),
                    "received_s": round(did["in_datagrams"] / passed),
                    "sent_s": round(did["out_datagrams"] / passed),
                    "lost": did["in_kernel_drops"],
                    "refused": did["refused"],
                    "us_each": round(1e6 * used_s / max(handled, 1), 2),
                    "each_call": round(did["in_datagrams"] / max(did["in_calls"], 1), 2),
                    "rounds_s": round(did["turns"] / passed),
                    "ticks_s": round(did["ticks"] / passed),
                    "naps_s": round(did["idle_backoffs"] / passed),
                    "ping_p50_ms": round(quantile(times_ms, 0.5), 2),
                    "ping_p99_ms": round(quantile(times_ms, 0.99), 2),
                }
            )
            print("  ".join(f"{key} {value}" for key, value in samples[-1].items()), flush=True)
    finally:
        for process in running:
            process.kill()
            process.wait()
    return samples


def plot(samples: list[dict[str, Any]], title: str, file: Path) -> None:
    """Draws memory, peers, CPU time and latency over time."""
    memories = {
        "memory_kb": "node",
        "gateway_memory_kb": "gateway",
        "service_memory_kb": "HTTP service",
    }
    panels: tuple[tuple[str, dict[str, str], float], ...] = (
        ("resident memory, MB", memories, 1 / 1024),
        ("number", {"peers": "peers known", "descriptors": "open descriptors"}, 1),
        ("CPU time, us", {"us_each": "for each datagram"}, 1),
        ("round trip, ms", {"ping_p50_ms": "p50 of 12 s", "ping_p99_ms": "p99 of 12 s"}, 1),
    )
    minutes = [row["minute"] for row in samples]
    with drawing(file, len(panels)) as drawn:
        drawn[0].set(title=title)
        drawn[-1].set(xlabel="minutes")
        for axes, (unit, lines, factor) in zip(drawn, panels, strict=True):
            axes.set(ylabel=unit)
            for key, label in lines.items():
                axes.plot(minutes, [factor * row[key] for row in samples], label=label)
            axes.set_ylim(bottom=0)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--minutes", type=float, default=10.0)
    parser.add_argument(
        "--rate",
        type=int,
        default=1500,
        help="publishes a second of each generation; two live at a time",
    )
    parser.add_argument(
        "--endpoints",
        type=int,
        default=ENDPOINTS,
        help="of each generation; each may send 1024 a minute",
    )
    parser.add_argument("--json", type=Path, help="writes the samples there")
    parser.add_argument("--svg", type=Path, help="writes a plot there")
    options = parser.parse_args()
    if not 0.5 <= options.minutes <= 24 * 60:
        parser.error("--minutes: 0.5 to 1440")
    if not needs.is_privileged():
        parser.error("the soak sets firewall rules in a network namespace: run it as root")
    parallel.enter_own_network()
    application = f'name = "{visitors.APPLICATION}"', f'history = "{RETENTION}"'
    with Site("[[application]]", *application) as site, start_visitors(site) as clients:
        samples = soak(site, options.minutes, options.rate, options.endpoints)
        totals = json.loads(clients.communicate()[0])
    print(f"clients: {totals}")
    if options.json:
        options.json.write_text(json.dumps(samples))
    if options.svg:
        title = f"{options.minutes:g} minutes, {2 * options.rate} publishes/s"
        plot(samples, title, options.svg)
    half = samples[len(samples) // 2 :]
    levelled = [has_levelled_off(half, prefix) for prefix in ("", "gateway_", "service_")]
    has_faults = any(totals.get(name) for name in ("lost", "doubled", "gaps", "failed_visits"))
    first = samples[: len(samples) // 2] or samples
    median = [statistics.median(row["ping_p50_ms"] for row in part) for part in (first, half)]
    cost = [statistics.median(row["us_each"] for row in part) for part in (first, half)]
    lost = sum(row["lost"] for row in samples)
    print(f"median of p50, first and second half: {median} ms")
    print(
        f"CPU for each datagram, median of the first and second half: {cost} us; lost in the "
        f"kernel: {lost}"
    )
    return 0 if all(levelled) and not has_faults and cost[1] <= COST_GROWTH * cost[0] else 1


if __name__ == "__main__":
    sys.exit(main())
