"""Damages the requests, listings and copies between linked servers. These must hold:

the tables are consistent
no archive gains a packet that nobody has published
the refill ends once the link works

python -m fuzz.refill [SEED [SEQUENCES]]
"""

import random
import sys

from srpnode.config.schema import Application
from srpnode.core import codec
from tests.support.core import inside
from tests.support.core.linked import Network


def damage(rng: random.Random, data: bytes) -> bytes:
    """Mostly keeps the frame valid, so that the message is read."""
    frame = codec.decode(data)
    if len(frame["usr1"]) != 1:
        at = rng.randrange(5, rng.choice([23, len(data)]))
        return data[:at] + rng.randbytes(1) + data[at + 1 :]
    message = bytearray(frame["message"] + rng.randbytes(rng.choice([0, 0, 1024])))[:1024]
    for _ in range(rng.randrange(4)):
        at = rng.randrange(rng.choice([64, 1024])) % len(message)
        message[at] = rng.choice([0, 1, 2, 3, 255, rng.randrange(256)])
    cut = bytes(message[: rng.choice([None, None, rng.randrange(1, 1024)])])
    return codec.encode(codec.SYNC, clock=frame["clock"], usr1=frame["usr1"], message=cut)


def run(seed: int) -> None:
    rng = random.Random(seed)
    net = Network(jitter_ms=rng.choice([0, 50]), seed=seed)
    week = Application("cluster", cache_retention="7d")
    sizes = [rng.choice([200_000, 2_000_000]) for _ in range(2)]
    settings = {"cache_max_bytes": 300_000, "cache_ttl": 5, "on_disk": True}
    servers = [net.add_server(week, disk_bytes=size, **settings) for size in sizes]
    ids: list[bytes] = []
    for server in servers:
        net.client(1).join(server.endpoints[0])
        ids += net.fill([server], 300, size=rng.choice([1, 1024]))
        net.run(rng.choice([0, 10]))

    def alter(_source: object, _to: object, data: bytes) -> bytes:
        return damage(rng, data) if data[4] == codec.SYNC and rng.random() < 0.4 else data

    unchanged, net.alter = net.alter, alter
    net.link_all()
    for _ in range(5):
        net.run(rng.choice([0.5, 3]))
        for identity in (each for server in servers for each in server.identities):
            inside.check(identity.node)
        for server in servers:
            assert set(server.stored()) <= set(ids), f"seed {seed}"
        rng.choice(servers).restart()
    net.alter = unchanged
    for server in servers:
        server.wait_until_ready(120)


if __name__ == "__main__":
    first, count = [int(text) for text in sys.argv[1:]] + [0, 100][len(sys.argv) - 1 :]
    for number in range(first, first + count):
        run(number)
