"""Prefixes and clusters that `srpnode block` refuses for a while, in addition to [access]."""

import os
import re
import time
from typing import Any

from srpnode import parse
from srpnode.config.schema import RULES_MAX, Access
from srpnode.daemon.journal import Journal
from srpnode.daemon.state_files import StateFile
from srpnode.errors import OperatorError

DURATION_MAX_S = 366 * 86_400.0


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

    def merged(self, access: Access) -> Access:
        """[access] with the blocks. Raises OperatorError if the core has no room for all rules."""
        prefixes = [what for what in self._blocks if "/" in what]
        clusters = {what for what in self._blocks if "/" not in what}
        allowed = [cluster for cluster in access.allow_clusters if cluster not in clusters]
        if access.allow_clusters and not allowed:
            remedy = "block prefixes instead, or stop the node"
            raise OperatorError(f"every allowed cluster would be blocked; {remedy}")
        merged = Access(
            allow_clusters=allowed,
            deny_clusters=sorted({*access.deny_clusters, *clusters}) if not allowed else [],
            allow_prefixes=access.allow_prefixes,
            deny_prefixes=sorted({*access.deny_prefixes, *prefixes}),
        )
        prefix_rules = len(merged.allow_prefixes) + len(merged.deny_prefixes)
        if max(prefix_rules, len(merged.deny_clusters)) > RULES_MAX:
            raise OperatorError(f"[access] and blocks together are more than {RULES_MAX} rules")
        return merged


def canonical(what: str) -> str:
    """An IP prefix without host bits, or the 64 hexadecimal digits of a cluster.

    Raises OperatorError.
    """
    if re.fullmatch(r"[0-9A-Fa-f]{64}", what):
        return what.lower()
    try:
        return parse.prefix(what)
    except ValueError:
        wanted = "an IP address or prefix, or a cluster of 64 hexadecimal digits"
        raise OperatorError(f"{what!r}: must be {wanted}") from None
