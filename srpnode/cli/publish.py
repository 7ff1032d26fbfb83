"""The command `srpnode publish`: publishes its argument, or standard input of any size."""

from __future__ import annotations

import argparse
import asyncio
import os
import sys
from collections.abc import AsyncIterator, Coroutine
from typing import Any

from srpnode.cli import pipe
from srpnode.cli.client import Clock, command, hide_warnings, member, show_room, tell_terminal
from srpnode.cli.formatting import progress, show
from srpnode.errors import OperatorError
from srpnode.peer.delivery.publishing.publisher import pace_log
from srpnode.peer.errors import DeliveryError, StalledError, Undelivered
from srpnode.peer.network import Network
from srpnode.peer.subcluster import Subcluster
from srpnode.peer.wire.packing import PACKET_BYTES
from srpnode.process.units import amount

PROGRESS_S = 0.2
DATAGRAM_BYTES = 1_360  # roughly, of a full packet
STDIN = 0
WAITING_S = 3.0
WAITING = "waiting for the end of the input; to publish each line at once, use --lines"
# Only the HTTP service knows whether an application has history.
NO_URL = (
    "warning: nothing was stored in history, because --via names no URL; "
    "use --via https://HOST, or --no-history if the application has none"
)


@command
async def publish(options: argparse.Namespace) -> int:
    """Publishes one event, or several for a long pipe or for lines. Raises OperatorError."""
    result: dict[str, Any] = {"event": options.event, "events": 0, "packets": 0, "bytes": 0}
    payloads = (pipe.split_lines if options.lines else pipe.split)(_read(options.data))
    first = None if options.lines else await _read_first(payloads)
    total = _total_bytes(*first) if first else None
    clock = Clock(options.timeout)
    more = {"publish_per_minute": options.per_minute, "history": not options.no_history}
    async with member(options, clock, **more) as (net, sub):
        show_room(options, net, sub)
        pace_log.disabled = not options.lines  # else the progress bar shows the rate
        failures: list[Undelivered] = []
        sub.on("#undelivered", failures.append)

        async def send(payload: bytes, size: int) -> None:
            timeout_s = options.timeout
            ids = await sub.emit(options.event, payload, ttl_s=options.ttl, timeout_s=timeout_s)
            result.setdefault("packetId", ids[0].hex())
            result["events"] += 1
            result["packets"] += len(ids)
            result["bytes"] += size

        async def send_all() -> None:
            if first:
                await send(*first)
            async for payload, size in payloads:
                await send(payload, size)

        shown = asyncio.create_task(_show_progress(net, total)) if first else None
        try:
            await _unless_undelivered(send_all(), sub, failures)
            await _flush(net, sub, options.timeout)
        except DeliveryError:
            hide_warnings()
            raise
        finally:
            if shown:
                shown.cancel()
    packets = f"{result['packets']} packet{'s' if result['packets'] != 1 else ''}"
    outcome = "history has committed them" if sub.has_history else "the network holds them"
    text = f"published {result['bytes']:,} bytes in {packets}; {outcome}"
    has_url = any(isinstance(at, str) for at in options.via or ())
    if options.via and not (has_url or options.no_history or options.json):
        print(NO_URL, file=sys.stderr)
    show(options, {**result, "held": True, "committed": bool(sub.has_history)}, text)
    return 0


async def _read_first(payloads: AsyncIterator[tuple[bytes, int]]) -> tuple[bytes, int]:
    hint = asyncio.get_running_loop().call_later(WAITING_S, tell_terminal, WAITING)
    try:
        return await anext(payloads)
    finally:
        hint.cancel()


def _total_bytes(first_payload: bytes, size: int) -> int | None:
    return size if len(first_payload) == size else os.fstat(STDIN).st_size or None


async def _unless_undelivered(
    work: Coroutine[Any, Any, None], sub: Subcluster, failures: list[Undelivered]
) -> None:
    """Raises DeliveryError at the first failure, also while the input is silent."""
    sending = asyncio.create_task(work)
    sub.on("#undelivered", lambda _: sending.cancel())
    try:
        await sending
    except asyncio.CancelledError:
        if failures:
            raise DeliveryError(failures) from None
        raise


async def _flush(net: Network, sub: Subcluster, timeout_s: float) -> None:
    """Waits as long as confirmations keep coming, because a server may limit their rate."""
    while True:
        before = net.counters()["outbox_confirmed"]
        try:
            return await net.flush(timeout_s)
        except StalledError:
            if net.counters()["outbox_confirmed"] == before:
                hide_warnings()
                if sub.has_history is not False:
                    raise
                raise OperatorError(
                    f"no peer confirmed all events within {timeout_s:g} s: check the network, "
                    "and the drops that `srpnode status` shows on the server"
                ) from None


async def _read(argument: str | None) -> AsyncIterator[bytes]:
    """Yields the argument, or else standard input in chunks. Raises OperatorError."""
    if argument is not None and argument != "-":
        yield os.fsencode(argument)
        return
    if sys.stdin is None:
        raise OperatorError("standard input is closed: pass the data as an argument or in a pipe")
    while chunk := await _read_chunk():
        yield chunk


async def _read_chunk() -> bytes:
    """Waits in the event loop, because Ctrl-C could not interrupt a thread that blocks in read."""
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    try:
        loop.add_reader(STDIN, readable.set)
        await readable.wait()
    except PermissionError:
        pass  # epoll refuses regular files, which never block
    finally:
        loop.remove_reader(STDIN)
    return os.read(STDIN, pipe.PART_BYTES)


async def _show_progress(net: Network, total: int | None) -> None:
    """Shows how much is sent, until it is cancelled."""
    with progress("publishing", total) as show_done:
        while True:
            counters = net.counters()
            packets = counters["history_appended_bytes"] // DATAGRAM_BYTES or counters["published"]
            sent = PACKET_BYTES * packets
            show_done(sent, f"publishing {amount(total or sent, 'B')}")
            await asyncio.sleep(PROGRESS_S)
