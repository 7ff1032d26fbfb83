"""Simulates the traffic between linked servers: python -m bench.link

The cores run in virtual time, on links with a round trip of 60 ms and 1 % loss. Each new packet
either evicts another one from a full cache, or replaces one that expires. A packet is late
at each identity that still lacks it after two to four minutes.

The second table is for users of socket-relay.js at two servers, in the model of bench.reference.
Each sends one event a minute in each of its small rooms.
"""

import itertools
from collections import Counter
from dataclasses import replace
from typing import Any

from srpnode.core import codec
from tests.support.core.link_traffic import FULL_CACHE_BYTES, measure_traffic
from tests.support.core.linked import HEADER_BYTES, Network
from tests.support.lab.model.habits import WATCH_MEMBERS
from tests.support.lab.model.runner import Cores, Model
from tests.support.lab.model.users import make_users
from tests.support.lab.model.watched import read_type
from tests.support.wire.reference import VERSIONS

CASES = (2, 1), (2, 2), (2, 4), (3, 2), (4, 2)  # servers, and identities that a publisher reaches
CACHES = {"evicted": {"cache_max_bytes": FULL_CACHE_BYTES}, "expired": {"cache_ttl": 300}}
USERS = 30
WARM_UP_S, MEASURED_S = 90, 120
MONTH_S = 30 * 86_400


class Metered(Cores):
    """Counts the bytes that each server receives from the other, by packet type."""

    def __init__(self) -> None:
        super().__init__({"separate_rooms": True})
        self.link_bytes: Counter[int] = Counter()
        self._addresses: list[str] = []  # by identity
        self._from_us = 0

    def start(self, entries: list[dict[str, Any]], mono_us: int, wall_ms: int) -> None:
        super().start(entries, mono_us, wall_ms)
        self._addresses = [entry["address"] for entry in entries]
        self._from_us = mono_us + WARM_UP_S * 10**6

    def step(self, identity: int, mono_us: int, wall_ms: int, datagram: list[Any]) -> object:
        others = set(self._addresses) - {self._addresses[identity]}
        if datagram and datagram[1] in others and 0 <= mono_us - self._from_us < MEASURED_S * 10**6:
            self.link_bytes[read_type(datagram[0])] += len(datagram[0]) // 2 + HEADER_BYTES
        return super().step(identity, mono_us, wall_ms, datagram)


def compare_users() -> None:
    print("| Socket | rooms of each user | GB a month for 1000 users: joins | events | in all |")
    print("|---|---:|---:|---:|---:|")
    for version, rooms in itertools.product(VERSIONS, (1, 3)):
        users = replace(make_users(USERS, rooms), servers=2, length_s=WARM_UP_S + MEASURED_S)
        cores = Metered()
        model = Model(version)
        model.run(users, 1, habit=WATCH_MEMBERS, module=True, cores=cores)
        counted = cores.link_bytes
        sizes = counted[codec.JOIN], counted[codec.PUBLISH], counted.total()
        cells = (f"{size * 1000 / USERS * MONTH_S / MEASURED_S / 1e9:.0f}" for size in sizes)
        print(f"| {version} | {rooms} | {' | '.join(cells)} |", flush=True)


def compare_publishes() -> None:
    print("| servers | identities reached | old packets | bytes per published byte | late |")
    print("|---:|---:|---|---:|---:|")
    for servers, reached in CASES:
        for name, settings in CACHES.items():
            net = Network()
            for _ in range(servers):
                net.add_server(**settings)
            ratio, missing = measure_traffic(net, reached)
            print(f"| {servers} | {reached} | {name} | {ratio:.2f} | {missing} |", flush=True)


if __name__ == "__main__":
    compare_publishes()
    print()
    compare_users()
