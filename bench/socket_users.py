"""Measures what Socket users in three rooms each cost a node: python -m bench.socket_users

Scripted users (tests/support/core/socket_users.py) arrive, talk, and outlast a reboot of the node,
in virtual time. The node has its default limits and `separate_rooms`. The CPU share is that of both
cores, without system calls. The bytes include IP and UDP headers.
"""

import argparse
import resource

from srpnode.daemon.health.reached_limits import SETTINGS
from tests.support.core.socket_users import Users

MONTH_S = 30 * 86_400
IN_FLIGHT_S = 1
ORDINARY = {"drop_duplicate", "drop_hops", "drop_events_full"}  # nobody reads the log here


def measure(users: Users, phase: str, seconds: int) -> str:
    before, first_event = users.count(), len(users.emitted)
    users.totals.clear()
    users.cpu_s = 0
    users.run(seconds - IN_FLIGHT_S)
    emitted = users.emitted[first_event:]
    users.run(IN_FLIGHT_S)
    counters = users.count() - before
    limits = [
        f"{name} {value}"
        for name, value in counters.items()
        if (name in SETTINGS or name.startswith("drop_")) and name not in ORDINARY
    ]
    cells = [
        phase,
        f"{users.cpu_s / seconds:.1%}",
        f"{users.totals['datagrams'] / seconds:.0f}",
        *(
            f"{users.totals[f'bytes {way}'] / seconds * MONTH_S / 1e12:.2f}"
            for way in ("in", "out")
        ),
        f"{users.count_lost(emitted)} of {sum(len(members) for _, members in emitted)}",
        str(counters["syncs_started"]),
        ", ".join(limits),
    ]
    return f"| {' | '.join(cells)} |"


def measure_memory(users: Users) -> int:
    """Returns the resident bytes of the cores: what the process gives back when they end."""

    def read_resident() -> int:
        with open("/proc/self/statm") as file:
            return int(file.read().split()[1]) * resource.getpagesize()

    before = read_resident()
    users.restart_node()
    return before - read_resident()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--users", type=int, default=1000)
    parser.add_argument("--arrival", type=int, default=60, metavar="SECONDS")
    arguments = parser.parse_args()
    users = Users(arguments.users, separate_rooms=True)
    print(
        "| phase | share of a core | datagrams/s | TB a month, in | out | events not relayed "
        "| comparisons | limits |\n|---|---:|---:|---:|---:|---:|---:|---|"
    )
    users.arrive(users.users, arguments.arrival)
    print(measure(users, "arrival", arguments.arrival + 30), flush=True)
    print(measure(users, "steady", 120), flush=True)
    memory = measure_memory(users)
    print(measure(users, "the 31 s after a reboot", 31), flush=True)
    print(measure(users, "the next 30 s", 30), flush=True)
    print(f"\nBefore the reboot, the cores had {memory / 1e6:.0f} MB.")
    print(f"After it, they have {measure_memory(users) / 1e6:.0f} MB.")


if __name__ == "__main__":
    main()
