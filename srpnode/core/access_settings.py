"""Packs the structs AccessSettings and Token of state.pxd, for the commands of these names."""

import hashlib
import ipaddress
import struct
from collections.abc import Iterable
from dataclasses import dataclass, field

from srpnode.core import ranges
from srpnode.core.tokens import Token

ISSUERS_MAX = 16
CLUSTERS_MAX = 64
ADDRESSES_MAX = 64
REVOKED_MAX = 16_384
OPEN_EDGES = 516
ISSUER = struct.Struct("=8sQ32s52sI")
ACCESS_SETTINGS = struct.Struct(
    f"=8I8s64s{16 * ADDRESSES_MAX}s{32 * CLUSTERS_MAX}s"
    f"{ISSUER.size * ISSUERS_MAX}s{8 * REVOKED_MAX}sQ{ranges.EDGE.size * OPEN_EDGES}s"
)
TOKEN = struct.Struct("=II32s64s")


@dataclass(frozen=True)
class Issuer:
    name: str
    secret: bytes = field(repr=False)
    clusters: frozenset[bytes] = frozenset()  # none: all
    peers_per_subject: int = 0

    @property
    def stamp(self) -> bytes:
        """Changes when its peers have to be admitted anew."""
        return _digest([self.name.encode(), self.secret, *sorted(self.clusters)])


@dataclass(frozen=True)
class AccessSettings:
    """Whom a node admits."""

    requires_token: bool = False
    issuers: tuple[Issuer, ...] = ()
    revoked: frozenset[str] = frozenset()  # ISSUER:SUBJECT
    blocked: frozenset[str] = frozenset()  # the same, on this server alone
    open_prefixes: tuple[ipaddress.IPv4Network | ipaddress.IPv6Network, ...] = ()
    secrets: tuple[bytes, ...] = field(default=(), repr=False)  # of the federation; at most two
    requires_secret: bool = True
    is_exhausted: bool = False  # the quota is why the prefix rules refuse everyone

    @property
    def digest(self) -> bytes:
        """Is the same on servers that accept the same tokens."""
        stamps = sorted(issuer.stamp for issuer in self.issuers)
        revoked = " ".join(sorted(self.revoked)).encode()
        return _digest([bytes([self.requires_token]), *stamps, revoked])

    def pack_revoked(self) -> bytes:
        """The hashes of all refused subjects, as sorted 64-bit numbers."""
        subjects = (_digest([name.encode()]) for name in self.revoked | self.blocked)
        hashes = sorted(int.from_bytes(subject, "little") for subject in subjects)
        return struct.pack(f"={len(hashes)}Q", *hashes)

    def pack(self, own_addresses: Iterable[str] = (), port: int = 0) -> bytes:
        """Proofs that name their destination must name one of these addresses, and this port."""
        addresses = [*map(_map_to_ipv6, own_addresses)][:ADDRESSES_MAX]
        clusters = sorted({cluster for issuer in self.issuers for cluster in issuer.clusters})
        revoked = self.revoked | self.blocked
        if len(revoked) > REVOKED_MAX or len(self.issuers) > ISSUERS_MAX or len(self.secrets) > 2:
            raise ValueError("too many revocations, issuers or secrets")
        prefixes = [(str(net.network_address), net.prefixlen, True) for net in self.open_prefixes]
        closed = ranges.find_refused(prefixes, default_allow=False)
        if len(closed) > OPEN_EDGES:
            raise ValueError("too many open prefixes")
        return ACCESS_SETTINGS.pack(
            self.requires_token,
            self.requires_secret,
            self.is_exhausted,
            port,
            len(self.secrets),
            len(addresses),
            len(self.issuers),
            len(revoked),
            self.digest,
            b"".join(self.secrets),
            b"".join(addresses),
            b"".join(clusters),
            b"".join(_pack_issuer(issuer, clusters) for issuer in self.issuers),
            self.pack_revoked(),
            len(closed),
            ranges.pack(closed),
        )


def pack_token(token: Token | None, *, is_awaited: bool = False) -> bytes:
    """is_awaited: a token will follow, so challenges are ignored until then."""
    if not token:
        return TOKEN.pack(0, is_awaited, b"", b"")
    claims = token.claims.encode()
    return TOKEN.pack(len(claims), is_awaited, token.key, claims)


def _pack_issuer(issuer: Issuer, clusters: list[bytes]) -> bytes:
    mask = sum(1 << clusters.index(cluster) for cluster in issuer.clusters)
    name = issuer.name.encode()
    return ISSUER.pack(issuer.stamp, mask, issuer.secret, name, issuer.peers_per_subject)


def _map_to_ipv6(address: str) -> bytes:
    return ipaddress.IPv6Address(address if ":" in address else f"::ffff:{address}").packed


def _digest(parts: Iterable[bytes]) -> bytes:
    return hashlib.sha256(b"\0".join(parts)).digest()[:8]
