"""Simulates the traffic between linked servers: python -m bench.link

The cores run in virtual time, on links with a round trip of 60 ms and 1 % loss. Each new packet
either evicts another one from a full cache, or replaces one that expires. A packet is late
at each identity that still lacks it after two to four minutes.
"""

from tests.support.core.link_traffic import FULL_CACHE_BYTES, measure_traffic
from tests.support.core.linked import Network

CASES = (2, 1), (2, 2), (2, 4), (3, 2), (4, 2)  # servers, and identities that a publisher reaches
CACHES = {"evicted": {"cache_max_bytes": FULL_CACHE_BYTES}, "expired": {"cache_ttl": 300}}


def main() -> None:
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
    main()
