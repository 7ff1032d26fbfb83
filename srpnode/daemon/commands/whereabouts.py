"""Finds the peer that an operator names, at each identity."""

import ipaddress
import itertools
import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from srpnode import parse
from srpnode.daemon.node.info import endpoints
from srpnode.daemon.node.peer_table import Membership, PeerTable, Row
from srpnode.errors import OperatorError

ID_PREFIX = "(?:[0-9a-f]{2}){4,32}"
ROWS_MAX = 16  # that are read at each identity


@dataclass
class Sighting:
    """A peer at one identity."""

    table: PeerTable
    row: Row
    memberships: list[Membership]

    @property
    def rooms(self) -> list[Membership]:
        return [each for each in self.memberships if each.is_room]

    @property
    def clusters(self) -> list[Membership]:
        return [each for each in self.memberships if not each.is_room]


@dataclass
class Whereabouts:
    """All that the identities know of one peer."""

    query: str
    address: str = ""  # that the query names; empty if it names an ID
    sightings: dict[str, Sighting] = field(default_factory=dict)  # by identity
    rivals: list[Row] = field(default_factory=list)  # other endpoints with the same peer ID

    @property
    def addresses(self) -> list[str]:
        seen = [at.row["address"] for at in self.sightings.values()]
        return [address for address in dict.fromkeys([self.address, *seen]) if address]


def locate(tables: Sequence[PeerTable], query: str, own_ids: Collection[str] = ()) -> Whereabouts:
    """`query` is an address, perhaps with a port, or the start of an ID. Raises OperatorError."""
    found = Whereabouts(query.strip().lower())
    id_prefix, found.address, port = _read_query(found.query)
    rows = [row for table in tables for row in _search(table, id_prefix, found.address, port)]
    if found.address and not port:  # the identities share their address with local programs
        rows = [row for row in rows if row["peerId"] not in own_ids]
    asked = _prefer_responsive(rows)
    peer_ids = {id_of(row) for row in asked}
    if len(peer_ids) > 1:
        names = ", ".join(dict.fromkeys(f"{id_of(row)[:16]} at {endpoints(row)}" for row in asked))
        raise OperatorError(f"{found.query} fits several peers; name one of these: {names}")
    if not asked:
        return found
    meant = max(asked, key=lambda row: bool(row["peerId"]))
    peer_id = bytes.fromhex(id_of(meant))
    for table in tables:
        same_id = _search(table, peer_id) if peer_id else []
        if rows := same_id or [row for row in asked if row["identity"] == table.identity]:
            best = max(rows, key=lambda row: _measure_likeness(row, meant))
            found.sightings[table.identity] = Sighting(table, best, table.memberships(best))
            found.rivals += [row for row in rows if row is not best and not row["silent"]]
    return found


def _prefer_responsive(rows: list[Row]) -> list[Row]:
    """The old endpoint of a peer that has moved or restarted stays listed for a while."""
    return [row for row in rows if not row["silent"]] or rows


def _measure_likeness(row: Row, meant: Row) -> tuple[bool, ...]:
    """Behind a symmetric NAT, a peer has another port at each identity."""
    return (
        endpoints(row) == endpoints(meant),
        not row["silent"],
        row["address"] == meant["address"],
        row["peerId"] == meant["peerId"],
    )


def id_of(row: Row) -> str:
    """The peer ID that an endpoint holds or claims, or ""."""
    return str(row["peerId"] or row.get("claimedPeerId", ""))


def _read_query(query: str) -> tuple[bytes, str, int]:
    """The start of an ID, an address and a port. The parts that it lacks are empty."""
    if re.fullmatch(ID_PREFIX, query):
        return bytes.fromhex(query), "", 0
    try:
        host, port = parse.endpoint(query)
        return b"", str(ipaddress.ip_address(host)), port or 0
    except ValueError:
        wanted = "an IP address, ADDRESS:PORT or a peer ID, as `srpnode peers` prints them"
        raise OperatorError(f"{query!r}: must be {wanted}") from None


def _search(table: PeerTable, peer_id: bytes, address: str = "", port: int = 0) -> list[Row]:
    return list(itertools.islice(table.find(peer_id, address, port, with_traffic=True), ROWS_MAX))
