"""The command `srpnode listen`: prints each event as a line of JSON, or its bytes."""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
from typing import Any

from srpnode.cli import pipe
from srpnode.cli.client import Clock, command, describe, member, show_room
from srpnode.errors import OperatorError
from srpnode.peer.events import Events, Message
from srpnode.peer.network import Network
from srpnode.peer.subcluster import Subcluster
from srpnode.terminal import printable


@command
async def listen(options: argparse.Namespace) -> int:
    """Prints events until --count have come. Raises OperatorError after --timeout without any."""
    clock = Clock(options.timeout or 30.0)
    async with member(options, clock, options.latest) as (net, sub):
        show_room(options, net, sub)
        events = sub.events(options.event or "#message")
        info = await net.ready(clock.left_s())
        if options.raw or options.lines:
            return await _write_payloads(options, net, sub, events)
        place = {"address": info.address, "port": info.port, "natType": info.nat_type}
        line({"ready": True, "peerId": info.peer_id, **place})
        sub.on("#join", lambda peer: line({"join": peer.peer_id, "direct": peer.direct}))
        sub.on("#leave", lambda peer: line({"leave": peer.peer_id, "direct": peer.direct}))
        sub.on("#gap", lambda _: line({"gap": True}))
        heard = 0
        while heard != options.count:
            message = await _next(events, options.timeout)
            event = describe(message) | {"cursor": message.cursor}
            if part := pipe.read_part(message):
                event |= {"train": part.pipe_id.hex(), "number": part.number, "last": part.is_last}
            line(event)
            heard += 1
    return 0


async def _write_payloads(
    options: argparse.Namespace, net: Network, sub: Subcluster, events: Events
) -> int:
    """Writes payloads; a whole pipe counts as one event. Returns 1 if the output is damaged."""
    last_problem = ""

    def report(problem: str) -> None:
        nonlocal last_problem
        if problem != last_problem:
            print(problem, file=sys.stderr)
        last_problem = problem

    sub.on("#gap", lambda _: report("events were lost before they were read: publish again"))
    pipes, complete = pipe.Reorderer(report), 0
    try:
        while complete != options.count:
            message = await _next(events, options.timeout)
            if net.dropped:
                report("events were lost because the output is too slow: write to a file instead")
            for part in pipes.add(message.public_key, message):
                ending = b"\n" if options.lines and part.is_last else b""
                await asyncio.to_thread(_write, part.data + ending)
                complete += part.is_last
    except (OperatorError, asyncio.CancelledError):
        pipes.close(only_started=False)
        raise
    pipes.close(only_started=True)
    return 1 if last_problem else 0


async def _next(events: Events, timeout_s: float | None) -> Message:
    try:
        async with asyncio.timeout(timeout_s):
            message: Message = await anext(events)
            return message
    except TimeoutError:
        raise OperatorError(f"no event arrived within {timeout_s:g} s") from None
    except StopAsyncIteration:
        raise OperatorError("the peer has closed") from None


def line(value: Any) -> None:
    """Prints one line of JSON immediately."""
    print(json.dumps(value), flush=True)


def _write(data: bytes) -> None:
    if sys.stdout.isatty():
        data = printable(data.decode(errors="backslashreplace")).encode()
    sys.stdout.buffer.write(data)
    sys.stdout.buffer.flush()
