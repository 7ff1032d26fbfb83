"""Turns [[peer]] into endpoints and peer IDs: resolves names, and pings each address for its ID.

DNS may block, so a thread does this once per keep-alive, and sooner while a node is missing.
"""

import contextlib
import ipaddress
import secrets
import selectors
import socket
import threading
import time
from collections.abc import Collection, Iterable, Iterator
from concurrent.futures import Future, wait
from dataclasses import dataclass, replace
from typing import NamedTuple

from srpnode import parse
from srpnode.config.schema import Config, Listen, Peer
from srpnode.core import codec
from srpnode.net import dns
from srpnode.net.clock import now_ns
from srpnode.net.ping import encode_ping
from srpnode.net.routes import source_towards

Endpoint = tuple[str, int]

REMOTES_MAX = 128
DNS_WAIT_S = 2.0  # a slower lookup is collected in a later round
PING_WAITS_S = (0.25, 0.5, 1.0)
RETRY_S = 1.0
SLACK_S = 0.1  # a loop reads its clock once for a batch of datagrams


class Remote(NamedTuple):
    """One identity that a [[peer]] stands for.

    state: connecting, found, self, silent, wrong_id, unresolved, or excess if the table is full
    peer_id: the pinned or last reported ID; "" if the core cannot use this endpoint
    """

    host: str
    address: str
    port: int
    state: str
    peer_id: str = ""
    reported_id: str = ""


class Responder(NamedTuple):
    """An identity that has answered a ping. Times are on our clock."""

    peer_id: str
    uptime_s: float  # at some moment between the next two
    asked_s: float
    answered_s: float

    def may_have_started_at(self, start_s: float) -> bool:
        """Whether its uptime fits this start."""
        return self.asked_s - SLACK_S <= start_s + self.uptime_s <= self.answered_s + SLACK_S


@dataclass(frozen=True)
class Plan:
    """The configured peers, and what tells this node from them."""

    peers: list[Peer]
    own_ids: Collection[str]
    own_endpoints: Collection[Endpoint]
    capacity: int


def capacity(config: Config) -> int:
    """How many remote identities a node that starts with this configuration can hold."""
    return REMOTES_MAX + len(config.peer)


def endpoints_of(peers: Iterable[Peer]) -> list[Endpoint]:
    """Host and port of each identity, before name resolution."""
    return [(peer.address, port) for peer in peers for port in _ports(peer)]


def has_unfound_server(remotes: Collection[Remote]) -> bool:
    """Whether a server has no link, because none of its identities has responded since our start.

    A server may listen on only one of the default ports, or only over IPv4.
    """
    found = [at for at in remotes if at.peer_id or at.state in ("self", "excess")]
    hosts = {at.host for at in found}
    addresses = {at.address for at in found if at.address}
    return any(
        at.address not in addresses and (at.host not in hosts or _is_ipv4(at.address))
        for at in remotes
    )


def _is_ipv4(address: str) -> bool:
    return bool(address) and ":" not in address


def _ports(peer: Peer) -> tuple[int, ...]:
    return (peer.port,) if peer.port else parse.DEFAULT_PORTS


def _literal(host: str) -> list[str]:
    with contextlib.suppress(ValueError):
        return [str(ipaddress.ip_address(host))]
    return []


def _routable(addresses: list[str]) -> list[str]:
    """Omits link-local IPv6 addresses, which systemd-resolved gives the machine's own name."""
    return [at for at in addresses if ":" not in at or not ipaddress.ip_address(at).is_link_local]


class Survey:
    """The results of DNS lookups and pings so far. They outlive a failure of either."""

    def __init__(self) -> None:
        self.addresses: dict[str, list[str]] = {}  # by host
        self.ids: dict[Endpoint, str] = {}
        self.responding: set[Endpoint] = set()  # in the last round
        self.local: set[str] = set()  # the addresses that belong to this machine

    def endpoints(self, peer: Peer) -> list[Endpoint]:
        """The endpoints of one [[peer]]."""
        addresses = _literal(peer.address) or self.addresses.get(peer.address, [])
        return [(address, port) for address in addresses for port in _ports(peer)]

    def remotes(self, plan: Plan) -> list[Remote]:
        """Each endpoint and each peer ID once. Pinned entries win over the others."""
        result: list[Remote] = []
        taken: set[object] = set()
        room = plan.capacity
        for peer in sorted(plan.peers, key=lambda peer: not peer.peer_id):
            for remote in self._expand(peer, plan):
                keys = {(remote.address or remote.host, remote.port), remote.peer_id} - {""}
                if not keys & taken:
                    taken |= keys
                    room -= bool(remote.peer_id)
                    excess = remote.peer_id and room < 0
                    result.append(remote._replace(state="excess", peer_id="") if excess else remote)
        return result

    def _expand(self, peer: Peer, plan: Plan) -> list[Remote]:
        if peer.peer_id and any(own.startswith(peer.peer_id) for own in plan.own_ids):
            return [Remote(peer.address, "", peer.port, "self")]
        endpoints = self.endpoints(peer)
        # An address family that has never responded is probably not routed from here.
        families = {":" in at[0] for at in endpoints if at in self.ids} | {
            ":" in at[0] for at in endpoints if at in plan.own_endpoints
        }
        usable = [at for at in endpoints if not families or (":" in at[0]) in families]
        remotes = [self._classify(peer, at, plan) for at in usable]
        if any(remote.state == "self" for remote in remotes):
            # Our own name may stand for every interface, also those where we do not listen.
            remotes = [
                at
                for at in remotes
                if at.state == "self" or at.reported_id or at.address not in self.local
            ]
        remotes.sort(key=lambda at: (at.state != "found", at.state != "silent", ":" in at.address))
        unresolved = Remote(peer.address, "", peer.port, "unresolved")
        return (remotes[:1] if peer.peer_id else remotes) or [unresolved]

    def _classify(self, peer: Peer, at: Endpoint, plan: Plan) -> Remote:
        reported = self.ids.get(at, "")
        pinned = peer.peer_id if len(peer.peer_id) == 64 else ""
        if reported in plan.own_ids or (not reported and at in plan.own_endpoints):
            return Remote(peer.address, *at, "wrong_id" if peer.peer_id else "self", "", reported)
        if reported and not reported.startswith(peer.peer_id):
            return Remote(peer.address, *at, "wrong_id", pinned, reported)
        state = "found" if at in self.responding else "silent"
        return Remote(peer.address, *at, state, pinned or reported, reported)


class Federation:
    """Keeps `remotes` current. Pinned addresses are in it from the start."""

    def __init__(self, config: Config, own_ids: Collection[str], own: Collection[Endpoint]) -> None:
        self._plan = Plan(config.peer, own_ids, own, capacity(config))
        self._listen = config.listen[0]
        self._interval_s = config.keep_alive
        self._survey = Survey()
        self._lookups: dict[str, Future[list[str]]] = {}
        self._changed = threading.Event()
        self._stopped = False
        self.remotes = self._survey.remotes(self._plan)
        self.surveyed: list[Peer] | None = None  # the [[peer]] tables of the last round
        self.responders: dict[Endpoint, Responder] = {}  # of the last round

    def start(self) -> None:
        """Starts the thread."""
        threading.Thread(target=self._run, name="federation", daemon=True).start()

    def stop(self) -> None:
        """Ends the thread after its current round."""
        self._stopped = True
        self._changed.set()

    def update(self, peers: list[Peer], own: Collection[Endpoint]) -> None:
        """Starts a round at once if the configuration or our own endpoints have changed."""
        plan = replace(self._plan, peers=peers, own_endpoints=own)
        if plan != self._plan:
            self._plan = plan
            self._changed.set()

    def list_remotes(self, peers: list[Peer]) -> list[Remote]:
        """`remotes`, and as "connecting" those of any [[peer]] that no round has covered yet."""
        surveyed = self.surveyed  # read first, because the thread writes it last
        remotes = self.remotes
        if surveyed is None:
            return [at._replace(state="connecting") for at in remotes]
        added = replace(self._plan, peers=[peer for peer in peers if peer not in surveyed])
        known = {(at.host, at.port) for at in remotes}
        return remotes + [
            at._replace(state="connecting")
            for at in Survey().remotes(added)
            if at.state != "self" and (at.host, at.port) not in known
        ]

    @property
    def resolved(self) -> dict[str, list[str]]:
        """The addresses of each host name."""
        return self._survey.addresses

    def preview(self, peers: list[Peer]) -> list[Remote]:
        """What these tables stand for, as far as earlier rounds have shown."""
        return self._survey.remotes(replace(self._plan, peers=peers))

    def _run(self) -> None:
        retry_s = RETRY_S
        while not self._stopped:
            self._changed.clear()
            self._refresh(self._plan)
            is_complete = all(remote.state in ("found", "self") for remote in self.remotes)
            pause_s = self._interval_s if is_complete else min(retry_s, self._interval_s)
            retry_s = RETRY_S if self._changed.wait(pause_s) or is_complete else 2 * pause_s

    def _refresh(self, plan: Plan) -> None:
        survey = self._survey
        self._resolve({peer.address for peer in plan.peers if not _literal(peer.address)})
        endpoints = {at for peer in plan.peers for at in survey.endpoints(peer)}
        responders = _identify(endpoints, self._listen)
        reported = {at: responder.peer_id for at, responder in responders.items()}
        self.responders = responders
        survey.ids = {at: known for at, known in survey.ids.items() if at in endpoints} | reported
        survey.responding = set(reported)
        survey.local = {address for address, _ in endpoints if source_towards(address) == address}
        self.remotes = survey.remotes(plan)
        self.surveyed = plan.peers

    def _resolve(self, hosts: set[str]) -> None:
        lookups = {host: self._lookups.get(host) or dns.look_up(host) for host in hosts}
        done = wait(lookups.values(), DNS_WAIT_S).done
        self._lookups = {host: lookup for host, lookup in lookups.items() if lookup not in done}
        found = {
            lookup: sorted(_routable(lookup.result())) for lookup in done if not lookup.exception()
        }
        self._survey.addresses = {
            host: found.get(lookup) or self._survey.addresses.get(host, [])
            for host, lookup in lookups.items()
        }


def _identify(endpoints: set[Endpoint], listen: Listen) -> dict[Endpoint, Responder]:
    """Pings all endpoints from the node's address. Returns those that respond."""
    pending = {secrets.token_hex(6): at for at in endpoints}  # by pingId
    found = {}
    with contextlib.ExitStack() as stack:
        selector = stack.enter_context(selectors.PollSelector())
        sockets = {}
        for local in (listen.address, listen.address6 if ":" in listen.address6 else "::"):
            with contextlib.suppress(OSError):
                family = socket.AF_INET6 if ":" in local else socket.AF_INET
                sock = stack.enter_context(socket.socket(family, socket.SOCK_DGRAM))
                sock.setblocking(False)
                sock.bind((local, 0))
                selector.register(sock, selectors.EVENT_READ, sock)
                sockets[":" in local] = sock
        asked_s = now_ns() / 1e9
        for wait_s in PING_WAITS_S:
            for ping_id, at in pending.items():
                with contextlib.suppress(OSError, KeyError):
                    sockets[":" in at[0]].sendto(encode_ping(pingId=ping_id, isProbe=True), at)
            deadline = time.monotonic() + wait_s
            while pending and (left_s := deadline - time.monotonic()) > 0:
                for ping_id, responder in _pongs(selector, left_s, asked_s):
                    if ping_id in pending:
                        found[pending.pop(ping_id)] = responder
    return found


def _pongs(
    selector: selectors.BaseSelector, timeout_s: float, asked_s: float
) -> Iterator[tuple[str, Responder]]:
    for key, _ in selector.select(timeout_s):
        with contextlib.suppress(OSError, KeyError, ValueError, codec.Malformed):
            message = dict(codec.read_message(key.data.recv(2048)))
            uptime_s = message.get("uptime", 0) / 1000
            peer_id = parse.hex_id(message["responderPeerId"])
            yield str(message["pingId"]), Responder(peer_id, uptime_s, asked_s, now_ns() / 1e9)
