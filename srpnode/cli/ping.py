"""The command `srpnode ping`: round trips to any peer, and our address as it sees us."""

import argparse
import asyncio
import errno
from typing import Any

from srpnode.cli.client import command
from srpnode.cli.formatting import show
from srpnode.parse import format_endpoint
from srpnode.peer.errors import UnreachableError
from srpnode.peer.transport import probe

INTERVAL_S = 0.25
# The errors that a firewall's ICMP message causes. "Prohibited" is EACCES over IPv6.
REJECTED = "; a firewall may have rejected the datagram"
HINTS: dict[int | None, str] = {
    errno.EHOSTUNREACH: REJECTED,
    errno.ENETUNREACH: REJECTED,
    errno.EACCES: REJECTED,
    errno.ECONNREFUSED: "; nothing listens there, or a firewall has rejected the datagram",
}


@command
async def ping(options: argparse.Namespace) -> int:
    """Sends --count pings, one after the other. Raises UnreachableError for an unknown name."""
    pongs: list[probe.Pong] = []
    async with probe.opened(*options.peer) as peer:
        for number in range(options.count):
            await asyncio.sleep(INTERVAL_S if number else 0)
            try:
                pong = await peer.ping(options.timeout)
            except UnreachableError as error:
                line = str(error) + HINTS.get(getattr(error.__cause__, "errno", None), "")
            else:
                pongs.append(pong)
                line = f"{pong.took_ms:.3f} ms from {format_endpoint(pong.address, pong.port)}"
                line += f", sees us at {pong.seen_as}" if pong.seen_as else ""
            if not options.json:
                print(line, flush=True)
        result = summary(peer, options.count, pongs)
    times = result["roundTrips"]
    text = f"{options.count} sent, {len(times)} answered"
    if times:
        mean = sum(times) / len(times)
        text += f"; min/avg/max {min(times):.3f}/{mean:.3f}/{max(times):.3f} ms"
        text += f"\npeerId {result['peerId']}"
    show(options, result, text)
    return 0 if pongs else 1


def summary(peer: probe.Probe, sent: int, pongs: list[probe.Pong]) -> dict[str, Any]:
    """All answers of one peer as JSON."""
    last = pongs[-1] if pongs else None
    return {
        "address": peer.address,
        "port": peer.port,
        "sent": sent,
        "received": len(pongs),
        "roundTrips": [pong.took_ms for pong in pongs],
        "seenAs": last and last.seen_as,
        "peerId": last and last.peer_id,
        "natType": last and last.nat_type,
    }
