"""Prefixes, clusters and subjects that `srpnode block` refuses for a while, besides [access]."""

import dataclasses
import os
import re
import time
from collections.abc import Collection, Iterable
from typing import Any

from srpnode import parse
from srpnode.config.schema import ADDRESS_BLOCKS_MAX, LONG_LIST_REMEDY, RULES_MAX, Access
from srpnode.config.values import ID_PATTERN
from srpnode.core import tokens
from srpnode.core.access_settings import Issuer
from srpnode.errors import OperatorError
from srpnode.process.exchange import Time
from srpnode.process.journal import Journal
from srpnode.process.state_files import StateFile

DURATION_MAX_S = 366 * 86_400.0
SUBJECT = re.compile(f"{tokens.NAME}:(?!//).+")
IPV6 = re.compile(r"[0-9a-fA-F]{0,4}(:[0-9a-fA-F.]*){2,}(%\w+)?(/[0-9]+)?")
ID_KEYS = ("clusters", "clusterIds", "roomIds")  # of a peer's row; the first has both kinds


class Blocks:
    """Blocks survive a restart in state_dir/blocks.json."""

    def __init__(self, state_dir: str, log: Journal) -> None:
        self._file = StateFile(os.path.join(state_dir, "blocks.json"), "blocks", log)
        self._blocks: dict[str, float] = {}
        try:
            for what, until_s in (self._file.load(dict[str, Time]) or {}).items():
                self._blocks[canonical(what)] = until_s
        except OperatorError:
            self._blocks = {}
            self._file.put_aside()

    def add(self, what: str, duration_s: object) -> dict[str, Any]:
        """Blocks an IP address, prefix or cluster. Returns its row. Raises OperatorError."""
        what = canonical(what)
        if not isinstance(duration_s, int | float) or not 0 < duration_s <= DURATION_MAX_S:
            raise OperatorError(f"a block lasts up to {DURATION_MAX_S:.0f} seconds")
        self._check_capacity(what)
        self.expire()
        self._blocks[what] = time.time() + duration_s
        self._file.write(self._blocks)
        return {"what": what, "seconds": duration_s, "until": self._blocks[what]}

    def _check_capacity(self, what: str) -> None:
        """Addresses have a limit of their own. Raises OperatorError."""
        now_s = time.time()
        others = [each for each, end_s in self._blocks.items() if each != what and end_s > now_s]
        addresses = sum(map(is_prefix, others))
        if is_prefix(what) and addresses >= ADDRESS_BLOCKS_MAX:
            problem = f"there are {ADDRESS_BLOCKS_MAX} blocks of addresses already"
            raise OperatorError(f"{problem}; unblock some, or {LONG_LIST_REMEDY}")
        if not is_prefix(what) and len(others) - addresses >= RULES_MAX:
            problem = f"there are {RULES_MAX} blocks of clusters and users already"
            raise OperatorError(f"{problem}; unblock some")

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
        now_s = time.time()
        over = [what for what, until_s in self._blocks.items() if until_s <= now_s]
        for what in over:
            del self._blocks[what]
        if over:
            self._file.write(self._blocks)
        return bool(over)

    def count(self) -> int:
        return len(self._blocks)

    def rows(self, among: Collection[str] | None = None) -> list[dict[str, Any]]:
        """Blocks in the order of their end: {"what", "seconds" until then}."""
        chosen = self._blocks if among is None else self._blocks.keys() & among
        return [
            {"what": what, "seconds": round(self._blocks[what] - time.time(), 1)}
            for what in sorted(chosen, key=self._blocks.__getitem__)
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
    return bool(SUBJECT.fullmatch(what)) and not IPV6.fullmatch(what)


def is_prefix(what: str) -> bool:
    """Whether a canonical block names addresses."""
    return "/" in what and not is_subject(what)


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
    if len(allowed) + len(denied) > RULES_MAX:
        problem = f"[access] and blocks together are more than {RULES_MAX} rules for clusters"
        raise OperatorError(f"{problem}; list or block fewer")
    if len(prefixes) > ADDRESS_BLOCKS_MAX:  # the file was edited by hand
        problem = f"blocks.json has more than {ADDRESS_BLOCKS_MAX} addresses"
        raise OperatorError(f"{problem}; {LONG_LIST_REMEDY}")
    return dataclasses.replace(
        access,
        allow_clusters=allowed,
        deny_clusters=sorted(denied),
        deny_prefixes=[*access.deny_prefixes, *prefixes],
    )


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
