"""Measures what Socket users in three rooms each cost a node: python -m bench.socket_users

Scripted users (tests/support/core/socket_users.py) arrive, talk, and outlast a restart and a reboot
of the node, in virtual time. The node has its default limits. The CPU share is that of both cores
and the archive, without the network's system calls. The bytes include IP and UDP headers, and those
of a device are only its traffic with the node. A turn is a command, or all datagrams of 10 ms with
the timers that are due.

With --real, which needs root, the users talk to a real node in real time, without mishaps. The CPU
share is then that of its whole process, with the kernel's work for both ends of each datagram sent.
"""

import argparse
import contextlib
import gc
from statistics import mean, median

from bench.support.real_users import RealUsers
from srpnode.daemon.health.reached_limits import SETTINGS
from tests.support.core.socket_users import Users
from tests.support.lab.namespaces import Namespaces
from tests.support.servers.node import Node

DAY_S = 86_400
MINUTE_S = 60
SETTLING_S = 130  # by then, the module has replaced its joins with polls
IN_FLIGHT_S = 1
ORDINARY = {"drop_duplicate", "drop_hops", "drop_events_full"}  # nobody reads the log here
MISHAPS = "restart", "reboot"
HEADS = (
    "phase",
    "share of a core",
    "longest turn, ms",
    "datagrams/s",
    "Mbit/s in",
    "out",
    "MB a day of the median device",
    "of the mean",
    "events not relayed",
    "comparisons and invitations",
    "pages",
    "uploaded packets",
    "limits",
)


def print_row(*cells: object) -> None:
    print(f"| {' | '.join(map(str, cells))} |", flush=True)


def measure(users: Users, phase: str, seconds: int) -> None:
    before, first_event = users.count(), len(users.emitted)
    users.totals.clear()
    users.cpu_s = users.longest_turn_s = 0
    for user in users.users:
        user.bytes = 0
    users.run(seconds - IN_FLIGHT_S)
    emitted = users.emitted[first_event:]
    users.run(IN_FLIGHT_S)
    counters = users.count() - before
    limits = [
        f"{name} {value}"
        for name, value in counters.items()
        if (name in SETTINGS or name.startswith(("drop_", "fan_outs_"))) and name not in ORDINARY
    ]
    devices_mb = [user.bytes / seconds * DAY_S / 1e6 for user in users.users]
    print_row(
        phase,
        f"{users.cpu_s / seconds:.1%}",
        f"{1000 * users.longest_turn_s:.1f}" if users.longest_turn_s else "",
        round(users.totals["datagrams"] / seconds),
        *(f"{8 * users.totals[f'bytes {way}'] / seconds / 1e6:.1f}" for way in ("in", "out")),
        round(median(devices_mb)),
        round(mean(devices_mb)),
        f"{users.count_lost(emitted)} of {sum(len(members) for _, members in emitted)}",
        counters["syncs_started"],
        counters["sync_pages"],
        users.totals["uploads"],
        ", ".join(limits),
    )


def describe_cache(users: Users) -> str:
    """Each user emits one event a minute."""
    packets = users.count_cached()
    minutes = packets / len(users.users)
    return f"The archive held {packets} events, which is {minutes:.1f} min of them."


def settle(users: Users, arrival_s: int) -> None:
    gc.disable()  # a collection would count as a part of a turn
    print_row(*HEADS)
    print("|---" * len(HEADS) + "|")
    users.arrive(users.users, arrival_s)
    measure(users, "arrival", arrival_s + SETTLING_S)
    measure(users, "steady", MINUTE_S)


def measure_real(count: int, arrival_s: int, **options: object) -> None:
    with Namespaces() as namespaces, contextlib.closing(Node()) as node:
        users = RealUsers(count, namespaces.add("node"), node, **options)
        settle(users, arrival_s)
        print(f"\nAt the end, the users were {users.measure_lag_s():.1f} s behind the clock.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--users", type=int, default=1000)
    parser.add_argument("--arrival", type=int, default=60, metavar="SECONDS")
    parser.add_argument(
        "--aged",
        nargs="?",
        type=float,
        const=12,
        default=0,
        metavar="HOURS",
        help="the caches begin with the events of so many hours; 12 without a number",
    )
    parser.add_argument("--module", action="store_true", help="the users have socket-relay.js")
    parser.add_argument("--cache", type=int, default=16, metavar="MB", help="cache.max_bytes")
    parser.add_argument("--mishaps", nargs="*", choices=MISHAPS, default=MISHAPS)
    parser.add_argument("--minutes", type=int, default=4, help="measured after each mishap")
    parser.add_argument("--full", action="store_true", help="the caches begin full")
    parser.add_argument("--real", action="store_true", help="a real node, in real time")
    options = parser.parse_args()
    common = {"module": options.module, "cache_max_bytes": options.cache * 1_000_000}
    if options.real:
        if options.aged or options.full:
            parser.error("a real node begins empty, so omit --aged and --full")
        measure_real(options.users, options.arrival, **common)
        return

    users = Users(options.users, aged_hours=options.aged, **common)
    if options.full:
        users.fill_caches()
    settle(users, options.arrival)
    cache = describe_cache(users)
    for mishap in options.mishaps:
        users.restart_node(keeps_cache=mishap == "restart", keeps_peers=True)
        for minute in range(1, options.minutes + 1):
            measure(users, f"minute {minute} after a {mishap}", MINUTE_S)
    print(f"\n{cache}")


if __name__ == "__main__":
    main()
