"""Starts a peer for the commands publish, listen, nat and trace, and describes events as JSON."""

from __future__ import annotations

import argparse
import asyncio
import functools
import json
import logging
import os
import signal
import sys
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from contextlib import asynccontextmanager, nullcontext, suppress
from typing import Any, ParamSpec

from srpnode.core import tokens
from srpnode.errors import OperatorError
from srpnode.parse import Via, file_text, format_endpoint
from srpnode.peer.crypto import Encryption
from srpnode.peer.errors import AccessError, NetworkError
from srpnode.peer.events import Message
from srpnode.peer.network import Network, network
from srpnode.peer.options import RANGES
from srpnode.peer.subcluster import Subcluster
from srpnode.rooms.keys import check_length, fingerprint

TOKEN_BYTES_MAX = 1024
ROOM_FLAGS = "public", "socket_peers", "clear_signatures"  # not every command has them

Given = ParamSpec("Given")


class Clock:
    """Measures the time that a command has to make its peer ready."""

    def __init__(self, timeout_s: float) -> None:
        self._end_s = time.monotonic() + timeout_s

    def left_s(self) -> float:
        """The time left, but at least 50 ms, so that a peer nearby is always found."""
        return max(0.05, self._end_s - time.monotonic())


def command(work: Callable[Given, Coroutine[Any, Any, int]]) -> Callable[Given, int]:
    """Turns a coroutine into a command. SIGINT and SIGTERM close its peer, then end it.

    The command raises OperatorError.
    """

    async def run(coroutine: Coroutine[Any, Any, int]) -> int:
        task = asyncio.ensure_future(coroutine)
        for number in (signal.SIGINT, signal.SIGTERM):
            asyncio.get_running_loop().add_signal_handler(number, task.cancel)
        try:
            return await task
        except asyncio.CancelledError:
            return 130

    @functools.wraps(work)
    def run_to_end(*args: Given.args, **kwargs: Given.kwargs) -> int:
        logging.getLogger("srpnode").addFilter(_is_no_refusal)
        try:
            return asyncio.run(run(work(*args, **kwargs)))
        except AccessError as error:
            hint = "; pass it with --token @FILE or SRPNODE_TOKEN" * (error.code == "token_missing")
            raise OperatorError(f"{error}{hint}") from None
        except (NetworkError, ValueError) as error:
            raise OperatorError(str(error)) from None

    return run_to_end


def token_of(options: argparse.Namespace) -> str | Callable[[], str] | None:
    """The option `token` of a peer. A file is read again for renewal. Raises ValueError."""
    given: str = options.token or os.environ.get("SRPNODE_TOKEN", "")
    if not given.startswith("@"):
        if os.path.isfile(given):
            raise ValueError(f"to read the token from that file, write @{given}")
        return given or None

    def read() -> str:
        try:
            with open(os.path.expanduser(given[1:]), "rb") as file:
                return tokens.read(file_text(file.read(TOKEN_BYTES_MAX), "replace")).text
        except OSError as error:  # the name may be a token with a stray @
            raise ValueError(f"cannot read the token's file: {error.strerror}") from None

    read()
    return read


@asynccontextmanager
async def _until_refused(net: Network) -> AsyncIterator[None]:
    """Ends the block with an AccessError when the nodes refuse the peer."""
    errors: list[AccessError] = []
    scope = asyncio.timeout(None)

    def end(error: AccessError) -> None:
        hide_warnings()
        errors.append(error)
        with suppress(RuntimeError):  # the block has ended
            scope.reschedule(0)

    try:
        async with scope:
            net.on("#error", end)
            yield
    except TimeoutError:
        if not errors:
            raise
        raise errors[0] from None


@asynccontextmanager
async def opened(
    via: Sequence[Via], clock: Clock, cluster_id: bytes, **more: Any
) -> AsyncIterator[Network]:
    """Starts a peer of a cluster from the peers in `via`. Raises OperatorError, NetworkError."""
    if not via and not more.get("lan"):
        raise OperatorError("no node is known: name one with --via HOST")
    peers = [at if isinstance(at, str) else format_endpoint(*at) for at in via]
    _, least_s, most_s = RANGES["timeout_s"]
    more["timeout_s"] = round(min(max(clock.left_s(), least_s), most_s), 2)  # errors quote it
    async with await network(cluster_id=cluster_id, peers=peers, **more) as net:
        yield net


@asynccontextmanager
async def member(
    options: argparse.Namespace, clock: Clock, latest: int | None = None, **more: Any
) -> AsyncIterator[tuple[Network, Subcluster]]:
    """Starts a peer that joins the cluster and the subcluster of the options."""
    check_length(options.subcluster, options.public, "--public")
    cluster_id = Encryption.create_cluster_id(options.cluster)
    key, token = Encryption.create_shared_key(options.subcluster), token_of(options)
    async with (
        opened(options.via, clock, cluster_id, lan=options.lan, token=token, **more) as net,
        nullcontext() if options.lan else _until_refused(net),
    ):
        flags: dict[str, Any] = {name: getattr(options, name, False) for name in ROOM_FLAGS}
        yield net, await net.subcluster(key, latest=latest, **flags)


def show_room(options: argparse.Namespace, net: Network, sub: Subcluster) -> None:
    """A wrong secret looks like an empty room, so people get a fingerprint to compare."""
    if not options.json:
        tell_terminal(f"room fingerprint: {fingerprint(net.cluster_id, sub.subcluster_id)}")


def tell_terminal(text: str) -> None:
    """Prints for a person, and keeps pipes and cron jobs as they are."""
    if sys.stderr and sys.stderr.isatty():
        print(text, file=sys.stderr)


def _is_no_refusal(record: logging.LogRecord) -> bool:
    """Commands report a refusal themselves, but it can arrive before they listen for it."""
    return not any(isinstance(value, AccessError) for value in record.args or ())


def hide_warnings() -> None:
    """Hides the library's advice to programmers, once a command has a failure to report itself."""
    logging.getLogger("srpnode").setLevel(logging.ERROR)


def describe(message: Message) -> dict[str, Any]:
    """An event as one JSON object, with its payload as JSON, as text, or as dataHex."""
    event: dict[str, Any] = {
        "event": message.event or None,
        "eventId": message.event_id.hex(),
        "verified": message.verified,
        "signed": message.signed,
        "publicKey": message.public_key.hex(),
        "author": message.author.hex() if message.author else None,
        "clock": message.clock,
        "parent": message.parent.hex() if message.parent else None,
        "id": message.id.hex(),
        "packetId": message.packet_id.hex(),
        "peerId": message.peer_id or None,
        "hops": message.hops,
        "from": format_endpoint(*message.source),
        "bytes": len(message),
    }
    try:
        event["data"] = message.decode()
    except UnicodeDecodeError:
        return {**event, "dataHex": message.hex()}
    with suppress(ValueError, RecursionError):
        value = message.json()
        json.dumps(value, allow_nan=False)  # NaN and 1e999 have no JSON form: they stay text
        if isinstance(value, dict | list):
            event["data"] = value
    return event
