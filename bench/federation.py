"""Simulates the load on each of 1 to 10 federated servers: python -m bench.federation

The clients and their traffic stay the same; each client lists two random identities.
"""

from statistics import mean

from srpnode.sim import scenario
from srpnode.sim.outcome import simulate

SERVERS = (1, 2, 3, 5, 10)
CLIENTS = 200
DURATION_S = 150
HEADS = ("servers", "datagrams/s in", "datagrams/s out", "kB/s out", "events cached", "delivered")


def measure(servers: int) -> tuple[str, ...]:
    """One row of the table: the mean over all servers, which have two identities each."""
    given = {
        "duration_s": DURATION_S,
        "peers": {"count": CLIENTS, "lifetime": "none", "cache_bytes": 1_000_000},
        "introducers": {"count": 2 * servers, "listed": 2},
        "publish": {"start_s": 20, "every_s": 0.5},
    }
    result = simulate(scenario.complete(given), seed=1)
    counters, events = result["counters"]["introducers"], result["packets_published"]
    server_seconds = servers * DURATION_S
    return (
        str(servers),
        f"{counters['in_datagrams'] / server_seconds:.0f}",
        f"{counters['out_datagrams'] / server_seconds:.0f}",
        f"{counters['out_bytes'] / server_seconds / 1000:.0f}",
        f"{counters['cache_inserted'] / (2 * servers * len(events)):.0%}",
        f"{mean(event['in_watch'] for event in events):.1%}",
    )


if __name__ == "__main__":
    for row in (HEADS, ["---:"] * len(HEADS), *map(measure, SERVERS)):
        print(f"| {' | '.join(row)} |")
