"""What the log asks of the server around it: who may connect, and how fast it may send."""

import math
from collections import Counter
from collections.abc import Iterable
from typing import Any, NamedTuple

SHARED_TOKENS = 8  # that the status reports


class Applicant(NamedTuple):
    """A client, as its `hello` presents it."""

    address: str
    cluster: bytes
    claims: str  # empty without an access token
    proof: bytes
    context: bytes
    is_review: bool = False  # of a connection that was admitted earlier


class Grant(NamedTuple):
    """An admission. It is checked again when it expires or the rules change."""

    applicant: Applicant
    revision: int
    expires_s: float = math.inf  # Unix time


def count_tokens(grants: Iterable[Grant]) -> dict[str, Any]:
    """For the status file, which everybody can read. So it names no subject."""
    shown = Counter((each.expires_s, each.applicant.claims) for each in grants)
    ignored = sum(n for (expires_s, claims), n in shown.items() if claims and expires_s == math.inf)
    valid = [(expires_s, n) for (expires_s, _), n in shown.most_common() if expires_s != math.inf]
    return {"ignored_tokens": ignored, "shared_tokens": valid[:SHARED_TOKENS]}


class Admission:
    """Admits everybody, without limits. The HTTP service substitutes the rules of its node."""

    revision = 0  # of the rules

    async def admit(self, applicant: Applicant) -> Grant:
        """Raises LogError."""
        return Grant(applicant, self.revision)

    def count(self, size: int) -> None:
        """Adds a message of an admitted client to the monthly volume."""

    def allow_message(self, size: int) -> bool:
        """Does pace() and count() for a message that need not wait, and nothing for another."""
        return True

    async def pace(self, source: bytes, size: int) -> None:
        """Waits until the bandwidth limit allows a message to an admitted client."""
