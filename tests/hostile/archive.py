"""What honest peers still get during each known attack on the archive.

    python -m tests.hostile.archive [--seconds S] [ATTACK…]

The peers and the figures are those of attacks.py. The node has a disk of 100 MB with ext4, whose
files leave the page cache ten times a second. Afterwards, a newcomer lists the honest room, which
must still have all its events. This needs root. The exit status is 1 when a figure misses its bar.
"""

import argparse
import itertools
import os
import random
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.hostile import attacks
from tests.hostile.attack import Crowd
from tests.hostile.attacks import FULL_BYTES, Attack, Honest, Target, paced
from tests.hostile.stage import (
    Stage,
    Subcluster,
    connection_ping_of,
    cookie_of,
    page_request_of,
    publish_of,
)
from tests.support.base.page_cache import drop_cached
from tests.support.core import walks
from tests.support.wire import datagram
from tests.support.wire.datagram import Packet

DISK_BYTES = 100_000_000  # so the archive has a quarter of that
CHILL_S = 0.1
DRAIN_S = 60  # for the packets that wait in the caches after a flood
PEERS = 200
STORED_ROOMS = 1000
STORED_PACKETS = 16_000  # more than the cache holds, and less than the archive
PUBLISHES_PER_S = 4000
REQUESTS_PER_S = 20_000
CROWDED_REQUESTS = 0.8  # many addresses can spend the limit on work, and clients then ask again


def connect(target: Target, addresses: int) -> Crowd:
    crowd = Crowd([f"{target.net}.251.{1 + n % addresses}" for n in range(PEERS)], target.endpoints)
    crowd.connect()
    crowd.targets = [target.endpoint]
    crowd.say(lambda peer_id, _: connection_ping_of(peer_id))
    return crowd


def send_in_turn(crowd: Crowd, rate: int, make: Callable[[str], Packet]) -> Iterator[Packet]:
    """`make` gets the sender's peer ID."""
    for _, sock in zip(paced(rate), itertools.cycle(crowd.sockets), strict=False):
        packet = make(crowd.names[sock.fileno()])
        sock.sendto(packet.encode(), crowd.targets[0])
        crowd.answer(0.0)
        yield packet


def flood(crowd: Crowd, rate: int, make: Callable[[str], Packet]) -> None:
    for _ in send_in_turn(crowd, rate, make):
        pass


def store_packets(crowd: Crowd) -> list[Packet]:
    rooms = itertools.cycle([Subcluster.new() for _ in range(STORED_ROOMS)])
    sent = send_in_turn(
        crowd, PUBLISHES_PER_S, lambda _: publish_of(os.urandom(FULL_BYTES), next(rooms))
    )
    return list(itertools.islice(sent, STORED_PACKETS))


# --- attacks: each runs until it is killed ---


def pages_of_cold_rooms(target: Target) -> None:
    """200 addresses store many rooms, and then request all packets of random ones."""
    crowd = connect(target, addresses=PEERS)
    rooms = [Subcluster(each.cluster_id, each.subcluster_id) for each in store_packets(crowd)]
    flood(
        crowd,
        REQUESTS_PER_S,
        lambda peer_id: page_request_of(random.choice(rooms), crowd.cookies[peer_id]),
    )


def queries_for_cold_packets(target: Target) -> None:
    """The same addresses ask for packets that have left the cache."""
    crowd = connect(target, addresses=PEERS)
    oldest = store_packets(crowd)[: STORED_PACKETS // 8]

    def make_query(_: str) -> Packet:
        wanted = {"packetId": random.choice(oldest).packet_id.hex()}
        return Packet(datagram.QUERY, usr3=os.urandom(32), usr4=b"1", json=wanted)

    flood(crowd, REQUESTS_PER_S, make_query)


def tiny_rooms(target: Target) -> None:
    """One address opens a new room with each small packet."""
    crowd = connect(target, addresses=1)
    flood(crowd, PUBLISHES_PER_S, lambda _: publish_of(os.urandom(10), Subcluster.new()))


def filled_disk(target: Target) -> None:
    """Twenty addresses publish several times what the archive holds."""
    crowd = connect(target, addresses=20)
    rooms = {peer_id: Subcluster.new() for peer_id in crowd.names.values()}
    flood(
        crowd, PUBLISHES_PER_S, lambda peer_id: publish_of(os.urandom(FULL_BYTES), rooms[peer_id])
    )


ATTACKS = {
    each.name: each
    for each in (
        Attack(pages_of_cold_rooms, requests_least=CROWDED_REQUESTS),
        Attack(queries_for_cold_packets, requests_least=CROWDED_REQUESTS),
        Attack(tiny_rooms),
        Attack(filled_disk),
    )
}


# --- the stage ---


@contextmanager
def mount_cold_disk(folder: Path) -> Iterator[None]:
    stopped = threading.Event()

    def chill() -> None:
        while not stopped.wait(CHILL_S):
            drop_cached(folder)

    with tempfile.NamedTemporaryFile() as image:
        image.truncate(DISK_BYTES)
        subprocess.run(["mkfs.ext4", "-q", image.name], check=True)
        folder.mkdir()
        subprocess.run(["mount", "-o", "loop", image.name, folder], check=True)
        folder.chmod(0o700)
        thread = threading.Thread(target=chill)
        thread.start()
        try:
            yield
        finally:
            stopped.set()
            thread.join()
            subprocess.run(["umount", "--lazy", folder], check=True)


def list_room(stage: Stage, room: Subcluster) -> set[bytes]:
    """The short IDs that a newcomer finds."""
    (reader,) = stage.members(1, room)
    listed: set[bytes] = set()
    cursor, has_more = bytes(8), True
    while has_more:
        cookie = cookie_of(reader, stage.entry)
        request = page_request_of(room, cookie, cursor=cursor, wants_packets=False)
        reader.send(request, stage.entry)
        token = request.message[:8]
        listing = reader.wait(lambda a, token=token: a.packet.message[:8] == token, "a listing")
        message = listing.packet.message
        _, cursor, has_more, _ = walks.LISTING_HEAD.unpack_from(message)
        ids = message[walks.LISTING_HEAD.size : -walks.LISTING_TIMES.size]
        listed.update(map(bytes, itertools.batched(ids, walks.TAG_BYTES, strict=True)))
    return listed


def run(attack: Attack, seconds: float) -> bool:
    """Prints its row, and returns whether the attack was harmless."""
    with ExitStack() as disk:
        stage = Stage(prepare=lambda folder: disk.enter_context(mount_cold_disk(folder)))
        with stage, disk:
            honest = Honest(stage)
            result = attacks.measure(honest, attack, seconds)
            published = {datagram.packet_id(each)[: walks.TAG_BYTES] for each in honest.packets}
            began_s = time.monotonic()
            while lacking := published - list_room(stage, honest.subcluster):
                if time.monotonic() - began_s > DRAIN_S:
                    break
                time.sleep(1)
            counters = stage.node.status()["archive"]["counters"]
    cells = len(lacking), counters["stored"], counters["evicted"]
    print(attacks.row(result), *(f"{cell} |" for cell in cells), flush=True)
    return result.is_harmless and not lacking


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("attack", nargs="*", choices=ATTACKS, help="all without")
    parser.add_argument("--seconds", type=float, default=30.0, help="of each attack")
    options = parser.parse_args()
    titles, rule = attacks.head().splitlines()
    print(f"{titles} honest events lost | stored | evicted |\n{rule}{3 * '---:|'}")
    verdicts = [run(ATTACKS[name], options.seconds) for name in options.attack or ATTACKS]
    sys.exit(not all(verdicts))


if __name__ == "__main__":
    main()
