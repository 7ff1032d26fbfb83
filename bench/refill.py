"""Simulates how a new server gets the archive of a linked one: python -m bench.refill

The cores and archives run in virtual time with the default limits, on a link with a round trip of
60 ms and no loss. The disk takes no time. The time counts from the node's start, and the bytes are
those of both directions, with IP and UDP headers. The smaller packets are about the smallest that
clients send.
"""

import argparse

from tests.support.core.linked import Network

FRAME_BYTES = 179  # of a scripted publish, besides its message
MESSAGE_BYTES = 260, 1024
BATCH = 2000


def measure(datagram_bytes: int, message_bytes: int) -> str:
    net = Network(loss=0)
    source, new = (net.add_server(disk_bytes=4 * datagram_bytes) for _ in range(2))
    net.link_all()
    net.run(5)
    new.stop()
    packet_bytes = FRAME_BYTES + message_bytes
    count = datagram_bytes // packet_bytes
    ids: list[bytes] = []
    while len(ids) < count:
        ids += net.fill([source], min(BATCH, count - len(ids)), size=message_bytes)
    net.run(30)
    net.link_bytes = 0
    new.boot()
    seconds = new.wait_until_ready(3600)
    ratio = net.link_bytes / (count * packet_bytes)
    cells = f"{datagram_bytes / 1e6:g} MB", f"{count} of {packet_bytes} bytes", f"{seconds:.0f} s"
    return f"| {' | '.join(cells)} | {ratio:.2f} | {new.lacking(ids)} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, nargs="+", default=[16])
    sizes = parser.parse_args().megabytes
    print("| datagrams | packets | ready after | bytes on the link per stored byte | missing |")
    print("|---|---|---|---|---|")
    for megabytes in sizes:
        for message_bytes in MESSAGE_BYTES:
            print(measure(megabytes * 1_000_000, message_bytes), flush=True)


if __name__ == "__main__":
    main()
