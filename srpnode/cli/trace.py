"""The command `srpnode trace`: shows how packets travel between two peers of its own.

One peer publishes a packet, asks the network for it, and streams to the other. A packet does not
name its relays. So the trace shows only time, number of hops, and the last relay.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import time
from typing import Any

from rich.console import Group
from rich.text import Text

from srpnode.cli.client import Clock, command, hide_warnings, member
from srpnode.cli.formatting import show, table
from srpnode.parse import format_endpoint
from srpnode.peer.errors import UnreachableError
from srpnode.peer.events import Events
from srpnode.peer.network import Network
from srpnode.peer.subcluster import Subcluster

QUERIES = 3
TTL_S = 60.0


@command
async def trace(options: argparse.Namespace) -> int:
    """Traces a publish, queries and a stream. Returns 1 if a step failed."""
    clock, timeout_s = Clock(options.timeout), options.timeout
    async with (
        member(options, clock, history=False) as (near, near_sub),
        member(options, clock, history=False) as (far, far_sub),
    ):
        await asyncio.gather(near.ready(clock.left_s()), far.ready(clock.left_s()))
        name = f"srpnode-trace {os.urandom(8).hex()}"
        events = far_sub.events(name)
        steps = [await _publish(near, near_sub, name, events, timeout_s)]
        packet_id = bytes.fromhex(steps[0]["packetId"])
        queries = QUERIES
        if not steps[0]["ok"]:
            hide_warnings()
            queries = 1  # it shows whether a node has the packet at all
        steps += [await _query(near, packet_id, timeout_s) for _ in range(queries)]
        steps += [await _stream(near_sub, far.peer_id, name, events, timeout_s)]
        keys = ("peerId", "address", "port", "natType", "indexed", "distance")
        peers = [{key: peer[key] for key in keys} for peer in near.peers() if peer["validated"]]
    result = {"peers": peers, "steps": steps}
    show(options, result, text(result))
    return 0 if all(step["ok"] for step in steps) else 1


async def _publish(
    near: Network, sub: Subcluster, name: str, events: Events, timeout_s: float
) -> dict[str, Any]:
    before = near.counters()["out_publish"]
    started_s = time.monotonic()
    sub.on("#undelivered", lambda _: None)  # the step reports that
    (packet_id,) = await sub.emit(name, b"", ttl_s=TTL_S, timeout_s=timeout_s)
    sent_to = near.counters()["out_publish"] - before
    result = await _arrival(events, started_s, timeout_s)
    return {"step": "publish", **result, "packetId": packet_id.hex(), "sentTo": sent_to}


async def _query(near: Network, packet_id: bytes, timeout_s: float) -> dict[str, Any]:
    started_s = time.monotonic()
    try:
        answer = await near.fetch(packet_id, timeout_s)
    except UnreachableError as error:
        return {"step": "query", "ok": False, "why": str(error)}
    return {"step": "query", **_success(started_s, answer.source, answer.frame["hops"])}


async def _stream(
    sub: Subcluster, to: str, name: str, events: Events, timeout_s: float
) -> dict[str, Any]:
    try:
        async with asyncio.timeout(timeout_s):
            while to not in sub.peers:
                await asyncio.sleep(0.02)
    except TimeoutError:
        why = f"the network did not introduce our two peers within {timeout_s:g} s"
        return {"step": "stream", "ok": False, "why": why}
    started_s = time.monotonic()
    await sub.peers[to].emit(name, b"", timeout_s=timeout_s)
    result = await _arrival(events, started_s, timeout_s)
    return {"step": "stream", **result, "direct": sub.peers[to].direct}


async def _arrival(events: Events, started_s: float, timeout_s: float) -> dict[str, Any]:
    try:
        async with asyncio.timeout(timeout_s):
            message = await anext(events)
    except TimeoutError:
        return {"ok": False, "why": f"did not arrive within {timeout_s:g} s"}
    return _success(started_s, message.source, message.hops)


def _success(started_s: float, source: tuple[str, int], hops: int) -> dict[str, Any]:
    took_ms = round(1000 * (time.monotonic() - started_s), 3)
    return {"ok": True, "ms": took_ms, "hops": hops, "from": format_endpoint(*source)}


def text(result: dict[str, Any]) -> Group:
    """The trace for people."""
    peers = (
        (
            format_endpoint(peer["address"], peer["port"]),
            "bootstrap" if peer["indexed"] else "connected",
            str(peer["natType"]),
            "-" if peer["distance"] is None else f"{peer['distance']} ms",
        )
        for peer in result["peers"]
    )
    return Group(
        table("peer", "", "NAT", ">distance", rows=peers),
        "",
        table("step", ">took", ">hops", "received from", "", rows=map(_step, result["steps"])),
    )


def _step(step: dict[str, Any]) -> tuple[str | Text, ...]:
    if not step["ok"]:
        return step["step"], "", "", "", Text(step["why"], "bad")
    about = f"sent to {step['sentTo']} peers" if "sentTo" in step else ""
    if "direct" in step:
        about = "direct" if step["direct"] else "relayed"
    return step["step"], f"{step['ms']:.1f} ms", str(step["hops"]), step["from"], about
