"""Brings the host of a ticket and its guests together, in a cluster of their own.

A node introduces a newcomer to every member only in a room of up to 33. So a host with several
guests also joins some side rooms, and a guest that misses it in the main room tries one of those.
"""

from __future__ import annotations

import asyncio
import math
import secrets
import time
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

from srpnode.errors import OperatorError
from srpnode.peer.crypto import KeyPair
from srpnode.peer.errors import NotReadyError, UnreachableError
from srpnode.peer.network import Network
from srpnode.peer.options import TokenOption, complete
from srpnode.peer.server import Handler
from srpnode.peer.streams import Pair
from srpnode.peer.subcluster import Peer, Subcluster
from srpnode.transfer.ticket import Kind, Ticket, derive, fingerprint_of, format_peers

HOST_S = 60.0  # after a crash of its node, a host may need a keep-alive of 30 s to join again
NOTICE_S = 5.0
SIDE_ROOMS = 12  # both ends must agree on this number
SIDE_ROOM_GUESTS = 3  # even in a crowded room, a restarted host is introduced to this many
SIDE_ROOM_S = 0.5
REDIAL_S = 0.5
GUEST_S = 86_400
HOSTS = {Kind.RECEIVE: "srpnode send", Kind.CONNECT: "srpnode expose"}

Note = Callable[[str], None]


@asynccontextmanager
async def started(
    ticket: Ticket,
    timeout_s: float | None,
    note: Note,
    keys: KeyPair | None = None,
    token: TokenOption = None,
) -> AsyncIterator[Network]:
    """Starts a peer in the ticket's cluster. Raises NetworkError."""
    options = complete(
        {
            "cluster_id": derive("cluster", ticket.secret),
            "peers": format_peers(ticket.nodes),
            "signing_keys": keys,
            "metered": True,
            "token": token or ticket.token or None,
        }
    )
    async with Network(options) as net:
        net.on("#error", lambda error: note(f"Refused: {error}") if net.info else None)
        await _wait_for_nodes(net, timeout_s or math.inf, note)
        yield net


async def _wait_for_nodes(net: Network, timeout_s: float, note: Note) -> None:
    end_s, left_s, reported = time.monotonic() + timeout_s, timeout_s, ""
    while True:
        try:
            return await net.wait_for_nodes(min(NOTICE_S, left_s))
        except UnreachableError as error:
            if (left_s := end_s - time.monotonic() - REDIAL_S) <= 0:
                if reported:  # the error names only the time of the last attempt
                    error.args = (f"gave up after {timeout_s:g} s: {reported}",)
                raise
            if str(error) != reported:
                reported = str(error)
                note(f"Waiting for the node: {error}")
        await asyncio.sleep(REDIAL_S)


async def host(net: Network, ticket: Ticket, servers: Mapping[str, Handler]) -> None:
    """Serves the byte streams of the ticket's guests from now on."""

    async def serve_in(purpose: str) -> Subcluster:
        room = await net.subcluster(derive(purpose, ticket.secret))
        for name, handler in servers.items():
            room.start_server(name, handler)
        return room

    async def open_side_rooms(_: Peer) -> None:
        if len(main.peers) >= SIDE_ROOM_GUESTS and len(net.subclusters) == 1:
            for number in range(SIDE_ROOMS):
                await serve_in(f"room {number}")

    main = await serve_in("room")
    main.on("#join", open_side_rooms)


async def invite(net: Network, ticket: Ticket, *, is_lasting: bool) -> Ticket:
    """The ticket to hand out, once the nodes serve its host. Raises AccessError.

    is_lasting  its guest token is valid as long as the host's, instead of for a day
    """
    with suppress(NotReadyError):
        await net.ready(NOTICE_S)
        await net.access.confirm_join(next(iter(net.subclusters)))
    if not (token := await net.access.token_for_guests()):
        return ticket
    expires_s = token.expires_s if is_lasting else int(time.time()) + GUEST_S
    return replace(ticket, token=token.for_guest(expires_s).text)


class Guest:
    """Finds the host of a ticket, also after either of them was offline or restarted."""

    def __init__(self, net: Network, ticket: Ticket) -> None:
        self._net, self._ticket = net, ticket
        self._side_room = f"room {secrets.randbelow(SIDE_ROOMS)}"
        self._members: list[Peer] = []  # of both rooms, oldest first
        self._has_changed = asyncio.Event()
        net.on("#join", self._add)
        net.on("#leave", self._remove)

    async def find_host(self, timeout_s: float | None) -> Peer:
        """Raises OperatorError."""
        async with self._expecting_host(timeout_s):
            return await self._find()

    async def dial(self, server: str, timeout_s: float) -> Pair:
        """Opens a byte stream to the host. Raises OperatorError, NetworkError."""
        async with self._expecting_host(timeout_s):
            while True:
                peer, start_s = await self._find(), time.monotonic()
                opening = asyncio.create_task(peer.open_connection(server, timeout_s=None))
                restart = asyncio.create_task(self._find(other_than=peer.peer_id))
                try:
                    await asyncio.wait([opening, restart], return_when=asyncio.FIRST_COMPLETED)
                    if opening.done():
                        return opening.result()
                    restart.result()
                except UnreachableError:
                    # In an outage, a handshake times out while the host is still listed.
                    is_outage = time.monotonic() - start_s > NOTICE_S
                    await asyncio.sleep(REDIAL_S)
                    if peer in self._members and self._net.online and not is_outage:
                        raise
                finally:
                    opening.cancel()
                    restart.cancel()

    def _add(self, peer: Peer) -> None:
        self._members.append(peer)
        self._has_changed.set()

    def _remove(self, peer: Peer) -> None:
        self._members = [each for each in self._members if each is not peer]

    def _newest_host(self) -> Peer | None:
        """After a crash, the host is listed under two peer IDs for a while."""
        hosts = [
            peer
            for peer in self._members
            if peer.reliable  # only a session proves the key
            if peer.public_key and fingerprint_of(peer.public_key) == self._ticket.fingerprint
        ]
        return next((peer for peer in hosts if peer.peer_id == hosts[-1].peer_id), None)

    async def _find(self, other_than: str = "") -> Peer:
        if not self._net.subclusters:
            await self._net.subcluster(derive("room", self._ticket.secret))
        if not self._net.info:
            await self._net.ready(None)
        side_s = time.monotonic() + SIDE_ROOM_S
        while not (peer := self._newest_host()) or peer.peer_id == other_than:
            if not peer and (refusal := self._net.access.any_refusal()):
                raise refusal
            self._has_changed.clear()
            if time.monotonic() >= side_s and len(self._net.subclusters) == 1:
                await self._net.subcluster(derive(self._side_room, self._ticket.secret))
            with suppress(TimeoutError):
                async with asyncio.timeout(SIDE_ROOM_S):
                    await self._has_changed.wait()
        return peer

    @asynccontextmanager
    async def _expecting_host(self, timeout_s: float | None) -> AsyncIterator[None]:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                yield
                return
        if self._newest_host():
            raise OperatorError(
                f"the other machine accepted no connection within {timeout_s:g} s: it has lost "
                "its network, or is at its limit of guests or connections"
            )
        if not self._net.online:
            raise OperatorError("the node does not respond: check this network with `srpnode nat`")
        raise OperatorError(
            f"nobody answered to this ticket within {timeout_s:g} s: check that "
            f"`{HOSTS[self._ticket.kind]}` is still running and that this is its latest ticket"
        )
