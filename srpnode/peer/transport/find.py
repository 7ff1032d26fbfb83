"""Finds the endpoints and peer IDs behind bootstrap entries."""

import asyncio
import contextlib
import ipaddress
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from srpnode import parse
from srpnode.net import dns
from srpnode.peer.errors import NoPeersError, UnreachableError
from srpnode.peer.options import TIMEOUT_S
from srpnode.peer.transport import nat64, probe

FIRST_WAIT_S = 0.25  # for the first answer; twice as long for each further one
IPV6_DELAY_S = 0.4  # IPv4 is preferred, even after one lost ping: all peers understand it
LOOKUP_AGAIN_S = 1.0
TCP_PORTS = (3515, 443)  # where a server with default ports may have its gateway
HTTP_PORTS = (80, 443, 3516)
ADDRESSES_MAX = 16  # of one name
CHECK_NAME = "check the name"


@dataclass(eq=False)
class Entry:
    """A bootstrap entry: names or addresses, a port, and perhaps a pinned peer ID."""

    hosts: tuple[str, ...]
    port: int
    pinned: str | None
    tcp_ports: tuple[int, ...] = ()  # of its gateway
    problem: str = ""  # why the last search failed, if more is known than silence
    was_looked_up: bool = False

    @property
    def awaits_dns(self) -> bool:
        return not self.was_looked_up and not all(map(is_address, self.hosts))

    def __str__(self) -> str:
        problem = f" ({self.problem})" if self.problem else ""
        return f"{parse.format_endpoint(self.hosts[0], self.port)}{problem}"


def read_entries(peers: object) -> list[Entry]:
    """The entries of the option `peers`. Raises NoPeersError."""
    try:
        given = parse.bootstrap(peers or ())
    except ValueError as error:
        raise NoPeersError(str(error)) from None
    return [
        Entry(
            tuple(str(each[key]) for key in ("address", "address6") if each.get(key)),
            each["port"],
            each.get("peerId"),
            _tcp_ports(each),
        )
        for each in given
    ]


def _tcp_ports(entry: Mapping[str, Any]) -> tuple[int, ...]:
    match entry.get("web"):
        case {"tcpPort": int(port)}:
            return (port,) if 0 < port < 65536 else ()
    return TCP_PORTS if entry["port"] in parse.DEFAULT_PORTS else ()


def is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


async def resolve(host: str) -> list[str]:
    """All addresses of a host. Raises OSError, UnicodeError."""
    if is_address(host):
        return [host]
    return (await asyncio.wrap_future(dns.look_up(host)))[:ADDRESSES_MAX]


async def routable(host: str) -> list[str]:
    """The addresses of a host, translated for NAT64 where needed. Raises OSError, UnicodeError."""
    found = await resolve(host)
    if any(":" in address for address in found) or not any(map(nat64.is_needed, found)):
        return found
    discovered = await resolve(nat64.DISCOVERY_NAME)
    return [form for address in found for form in nat64.synthesize(address, discovered)]


async def addresses_of(entry: Entry) -> list[str]:
    """The addresses of those hosts of an entry that resolve, IPv4 first."""
    addresses: list[str] = []
    for host in entry.hosts:
        with contextlib.suppress(OSError, UnicodeError):
            addresses += await routable(host)
    return sorted(dict.fromkeys(addresses), key=lambda address: ":" in address)


async def search(entry: Entry, seconds: float, on_found: Callable[[probe.Pong], None]) -> None:
    """Looks an entry up once, and pings each address until it answers or the time is over."""
    addresses: list[str] = []
    for host in entry.hosts:
        try:
            addresses += await resolve(host)
            if entry.problem.endswith(CHECK_NAME):
                entry.problem = ""
        except (OSError, UnicodeError) as error:
            entry.problem = f"{error}: {CHECK_NAME}"
    entry.was_looked_up = True

    async def ask(address: str) -> None:
        if ":" in address and any(":" not in other for other in addresses):
            await asyncio.sleep(IPV6_DELAY_S)
        pong = await _ping_until_answered(address, entry.port, seconds)
        if pong is not None and entry.pinned not in (None, pong.peer_id):
            entry.problem = f"its peer ID is {pong.peer_id}, not the given one"
        elif pong is not None:
            on_found(pong)

    async def ask_through_nat64(address: str) -> None:
        with contextlib.suppress(OSError):
            translated = nat64.synthesize(address, await resolve(nat64.DISCOVERY_NAME))
            await asyncio.gather(*map(ask, translated))

    await asyncio.gather(
        *(
            ask_through_nat64(at) if nat64.is_needed(at) else ask(at)
            for at in dict.fromkeys(addresses)
        )
    )


async def _ping_until_answered(address: str, port: int, seconds: float) -> probe.Pong | None:
    with contextlib.suppress(TimeoutError, UnreachableError):
        async with asyncio.timeout(seconds):
            wait_s = FIRST_WAIT_S
            while True:
                # After an ICMP error, asyncio on Windows receives nothing more on that socket.
                async with probe.opened(address, port) as peer:
                    try:
                        return await peer.ping(wait_s)
                    except probe.QuotaError as error:  # the core reports it, and waits for its end
                        return error.pong
                    except UnreachableError:  # perhaps it is about to start
                        await asyncio.sleep(min(wait_s / 4, 1.0))
                        wait_s = min(2 * wait_s, seconds)
    return None


def unreachable(silent: list[Entry], timeout_s: float) -> UnreachableError:
    if names := dict.fromkeys(entry.hosts[0] for entry in silent if entry.awaits_dns):
        return UnreachableError(
            f"the DNS lookup of {', '.join(names)} is still pending after {timeout_s:g} s: "
            "check this machine's name servers, or raise the timeout"
        )
    remedy = "is the port right, does a firewall drop UDP?"
    if any(entry.port in HTTP_PORTS for entry in silent):
        remedy += " If you meant the server's URL, start it with http:// or https://"
    return UnreachableError(
        f"no answer from {', '.join(map(str, silent))} within {timeout_s:g} s: {remedy}"
    )


async def find_peers(
    places: Iterable[str | tuple[str, int]], timeout_s: float | str = TIMEOUT_S
) -> list[dict[str, Any]]:
    """Pings all endpoints. Returns {"address", "port", "peerId"} for each peer that responds.

    Waits at most timeout_s. Raises NoPeersError for a string that is not HOST[:PORT], and
    UnreachableError if fewer than two peers respond. One response is enough for a single
    endpoint. network() needs no such list: given names, it keeps looking them up.
    """
    timeout_s = parse.seconds(timeout_s, "timeout_s")
    places = list(places) if isinstance(places, Iterator) else places
    entries = read_entries(places)
    if parse.urls(places or ()):
        raise NoPeersError("find_peers() takes HOST[:PORT]: pass a URL to network() as `peers`")
    if not entries:
        raise NoPeersError('places is empty: pass a host name, such as ["node.example.org"]')
    answers = await asyncio.gather(*(_first_answer(entry, timeout_s) for entry in entries))
    found = {pong.peer_id: pong for pong in answers if pong}
    if len(found) < min(2, len(entries)):
        silent = [entry for entry, pong in zip(entries, answers, strict=True) if not pong]
        raise unreachable(silent, timeout_s) if silent else same_peer(entries)
    return [
        {"address": pong.address, "port": pong.port, "peerId": pong.peer_id}
        for pong in found.values()
    ]


def same_peer(entries: list[Entry]) -> UnreachableError:
    names = " and ".join(map(str, entries))
    problem = "are the same peer" if len(entries) > 1 else "is a single peer"
    return UnreachableError(f"{names} {problem}: name a second one")


async def _first_answer(entry: Entry, timeout_s: float) -> probe.Pong | None:
    answers: asyncio.Queue[probe.Pong] = asyncio.Queue()

    async def keep_searching() -> None:
        while True:
            await search(entry, timeout_s, answers.put_nowait)
            await asyncio.sleep(LOOKUP_AGAIN_S)

    task = asyncio.create_task(keep_searching())
    try:
        return await asyncio.wait_for(answers.get(), timeout_s)
    except TimeoutError:
        if task.done():
            task.result()  # a failed search is no timeout
        return None
    finally:
        task.cancel()
        await asyncio.wait([task])
