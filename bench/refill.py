"""Simulates how a rebooted server gets a full cache from a linked one: python -m bench.refill

The cores run in virtual time with the default limits, on a link with a round trip of 60 ms and no
loss. The time counts from the node's start, and the bytes are those of both directions, with IP and
UDP headers. The smaller packets are about the smallest that clients send.
"""

import argparse

from tests.support.core.linked import Network

BLOCK_BYTES = 160  # the unit of the cache's memory
FRAME_BYTES = 179  # of a scripted publish, besides its message
MESSAGE_BYTES = 260, 1024
BATCH = 10_000


def measure(cache_bytes: int, message_bytes: int) -> str:
    net = Network(loss=0)
    source, rebooted = (net.add_server(cache_max_bytes=cache_bytes) for _ in range(2))
    net.link_all()
    net.run(5)
    rebooted.stop()
    packet_bytes = FRAME_BYTES + message_bytes
    count = cache_bytes // (packet_bytes + -packet_bytes % BLOCK_BYTES)
    ids = []
    while len(ids) < count:
        ids += net.fill([source], min(BATCH, count - len(ids)), size=message_bytes)
    net.run(30)
    net.link_bytes = 0
    rebooted.boot()
    seconds = rebooted.wait_until_ready(3600)
    ratio = net.link_bytes / (count * packet_bytes)
    missing = sum(rebooted.missing(ids))
    cells = f"{cache_bytes / 1e6:g} MB", f"{count} of {packet_bytes} bytes", f"{seconds:.0f} s"
    return f"| {' | '.join(cells)} | {ratio:.2f} | {missing} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, nargs="+", default=[16, 256])
    sizes = parser.parse_args().megabytes
    print("| cache | packets | ready after | bytes on the link per cached byte | missing |")
    print("|---|---|---|---|---|")
    for megabytes in sizes:
        for message_bytes in MESSAGE_BYTES:
            print(measure(megabytes * 1_000_000, message_bytes), flush=True)


if __name__ == "__main__":
    main()
