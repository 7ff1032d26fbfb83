"""Prefixes, clusters and subjects that `srpnode block` refuses for a while, besides [access]."""

import dataclasses
import os
import re
import time
from collections.abc import Collection, Iterable
from typing import Any

from srpnode import parse
from srpnode.config.schema import RULES_MAX, Access
from srpnode.config.values import ID_PATTERN
from srpnode.core import tokens
from srpnode.core.access_settings import Issuer
from srpnode.errors import OperatorError
from srpnode.process.journal import Journal
from srpnode.process.state_files import StateFile

DURATION_MAX_S = 366 * 86_400.0
ID_KEYS = ("clusters", "clusterIds", "roomIds")  # of a peer's row; the first has both kinds


class Blocks:
    """Blocks survive a restart in state_dir/blocks.json."""

    def __init__(self, state_dir: str, log: Journal) -> None:
        self._file = StateFile(os.path.join(state_dir, "blocks.json"), "blocks", log)
        self._blocks: dict[str, float] = {}
        try:
            for what, until_s in (self._file.read() or {}).items():
                self._blocks[canonical(what)] = float(until_s)
        except (AttributeError, TypeError, ValueError, OperatorError):
            self._blocks = {}
            self._file.put_aside()

    def add(self, what: str, duration_s: float) -> dict[str, Any]:
        """Blocks an IP address, prefix or cluster. Returns its row. Raises OperatorError."""
        what = canonical(what)
        if not 0 < duration_s <= DURATION_MAX_S:
            raise OperatorError(f"a block lasts up to {DURATION_MAX_S:.0f} seconds")
        self.expire()
        if len(self._blocks) >= RULES_MAX and what not in self._blocks:
            raise OperatorError(f"there are {RULES_MAX} blocks already")
        self._blocks[what] = time.time() + duration_s
        self._file.write(self._blocks)
        return {"what": what, "seconds": duration_s, "until": self._blocks[what]}

    def remove(self, what: str) -> str:
        """Ends a block. Returns what was blocked. Raises OperatorError when there is none."""
        what = canonical(what)
        if self._blocks.pop(what, None) is None:
            raise OperatorError(f"{what} is not blocked")
        self._file.write(self._blocks)
        return what

    @property
    def is_unsaved(self) -> bool:
        """Whether a restart would lose the last change."""
        return self._file.failed

    def save_again(self) -> None:
        """Repeats a write that has failed."""
        if self.is_unsaved:
            self._file.write(self._blocks)

    def expire(self) -> bool:
        """Removes blocks that have ended. Returns whether there were any."""
        over = [what for what, until_s in self._blocks.items() if until_s <= time.time()]
        for what in over:
            del self._blocks[what]
        if over:
            self._file.write(self._blocks)
        return bool(over)

    def rows(self) -> list[dict[str, Any]]:
        """Blocks in the order of their end: {"what", "seconds" until then}."""
        return [
            {"what": what, "seconds": round(until_s - time.time(), 1)}
            for what, until_s in sorted(self._blocks.items(), key=lambda item: item[1])
        ]

    def merged(self, access: Access, has_issuers: bool = False) -> Access:
        """[access] with the blocks. Raises OperatorError if the core has no room for all rules."""
        return merge(access, self._blocks, has_issuers)

    def subjects(self, issuers: Iterable[Issuer]) -> frozenset[str]:
        """As tokens name them. A block keeps the user ID, so it outlasts a change of the secret."""
        secrets = {issuer.name: issuer.secret for issuer in issuers}
        blocked = (what.split(":", 1) for what in self._blocks if is_subject(what))
        return frozenset(
            f"{name}:{tokens.subject_of(secrets.get(name, b''), name, user)}"
            for name, user in blocked
        )


def is_subject(what: str) -> bool:
    """Whether this is ISSUER:USER, and does not look like an IPv6 address or prefix."""
    is_ipv6 = re.fullmatch(r"[0-9a-fA-F]{0,4}(:[0-9a-fA-F.]*){2,}(%\w+)?(/[0-9]+)?", what)
    return not is_ipv6 and bool(re.fullmatch(f"{tokens.NAME}:(?!//).+", what))


def is_short_id(what: str) -> bool:
    """Whether this is an ID as `top` and `peers` print it."""
    return bool(re.fullmatch("[0-9a-f]{16}", what))


def merge(access: Access, blocked: Collection[str], has_issuers: bool = False) -> Access:
    """[access] with blocked prefixes and clusters. Raises OperatorError if they conflict."""
    blocked = [what for what in blocked if not is_subject(what)]
    prefixes = [what for what in blocked if "/" in what]
    denied = {*access.deny_clusters, *(what for what in blocked if "/" not in what)}
    allowed = [name for name in access.allow_clusters if not name.startswith(tuple(denied))]
    if access.allow_clusters and not allowed:
        remedy = "block prefixes instead, or stop the node"
        raise OperatorError(f"every allowed cluster would be blocked; {remedy}")
    is_crowded = len(allowed) + len(denied) > RULES_MAX
    excludes_rest = allowed and not (has_issuers or access.require_token)  # tokens pass the list
    if is_crowded and excludes_rest and all(len(name) == 64 for name in (*allowed, *denied)):
        denied = {*sorted(denied)[: RULES_MAX - len(allowed)]}
    merged = dataclasses.replace(
        access,
        allow_clusters=allowed,
        deny_clusters=sorted(denied),
        deny_prefixes=sorted({*access.deny_prefixes, *prefixes}),
    )
    prefix_rules = len(merged.allow_prefixes) + len(merged.deny_prefixes)
    if max(prefix_rules, len(allowed) + len(denied)) > RULES_MAX:
        raise OperatorError(f"[access] and blocks together are more than {RULES_MAX} rules")
    return merged


def canonical(what: str) -> str:
    """An IP prefix without host bits, a cluster ID or a subject. Raises OperatorError."""
    if claims := tokens.CLAIMS.match(what.strip()) if re.search(r"\.\w{16}", what) else None:
        return f"{claims[1]}:{claims[3]}"  # of a pasted token
    if is_subject(what.strip()):
        return what.strip()
    if re.fullmatch(ID_PATTERN, what.strip().lower()):
        return what.strip().lower()
    try:
        return parse.prefix(what if "/" in what else parse.endpoint(what)[0])
    except ValueError:
        wanted = "an IP address or prefix, or an ID of 16 or 64 hexadecimal digits"
        wanted += ", or ISSUER:SUBJECT"
        raise OperatorError(f"{what!r}: must be {wanted}") from None


def find_target(what: str, peers: Iterable[dict[str, Any]]) -> str:
    """The prefix or cluster to block: a peer ID stands for its address. Raises OperatorError."""
    what = canonical(what)
    if "/" in what or is_subject(what):
        return what
    addresses = set()
    for peer in peers:
        # A cluster or room wins, because a peer can choose any ID.
        if any(what[:16] in peer.get(key, ()) for key in ID_KEYS):
            return what
        if (peer["peerId"] or "").startswith(what):
            addresses.add(peer["address"])
    if len(addresses) > 1:
        raise OperatorError(f"{what}: several peers have this ID; block an address instead")
    return addresses.pop() if addresses else what
