"""Gives a node the archive of an aged server, which is full of yesterday's packets.

A release without an archive cannot read it, so the load fills its cache with new packets.
"""

import os
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from bench.support import servers
from bench.support.measure import FIRST_ADDRESS, strip
from bench.support.rows import ENDPOINTS, Contestant
from srpnode.core import codec
from tests.support.wire import used

CACHE_BYTES = 40_000_000  # holds more packets than instructions.py publishes
PACKETS = 60_000  # more than it holds, also in the row with mixed sizes
PACKET_BYTES = 1500  # a little less than each takes in the archive
DAY_S = 86_400


def make_packet(number: int) -> bytes:
    """A packet of the largest size. Each endpoint of the load has a room of its own."""
    ids = ("packet_id", "previous_id", "next_id", "usr1", "usr2", "usr3", "usr4")
    return codec.encode(
        codec.PUBLISH,
        cluster_id=b"c" * 32,
        subcluster_id=(number % ENDPOINTS).to_bytes(32),
        message=bytes(1024),
        sig=bytes(64),
        **dict.fromkeys(ids, os.urandom(32)),
    )


def node(cache_bytes: int = CACHE_BYTES, packets: int = PACKETS) -> servers.Spec:
    fresh = servers.node(cache_bytes=cache_bytes, disk_bytes=packets * PACKET_BYTES)

    def command(directory: Path, ports: Sequence[int]) -> list[str]:
        payers = range(FIRST_ADDRESS, FIRST_ADDRESS + ENDPOINTS)
        used.store(directory / "state", map(make_packet, range(packets)), DAY_S, payers)
        return fresh.command(directory, ports)

    return replace(fresh, command=command)


def contestants(now: Contestant, checkout: Path) -> list[Contestant]:
    """The node of another checkout with a full store, and ours with an aged one."""
    options = strip(now.options, "--fill")
    has_archive = (checkout / "srpnode/archive").exists()
    spec = node() if has_archive else servers.node(cache_bytes=CACHE_BYTES)
    fill = () if has_archive else ("--fill", str(PACKETS))
    before = servers.of_checkout(spec, checkout)
    return [
        replace(now, label="before", spec=before, options=(*options, *fill)),
        replace(now, spec=node(), options=options),
    ]
