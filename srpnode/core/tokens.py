"""Access tokens: their text, keys and proofs (docs/server/access.md).

cext/tokens.h is the same in C.

No error and no repr() shows a key.
"""

from __future__ import annotations

import base64
import hmac
import re
from dataclasses import dataclass, field
from typing import NamedTuple

CLAIMS_MAX = 52  # bytes; with a guest's expiry they fit the field `sig`
NAME = "[A-Za-z0-9_-]+"
CLAIMS = re.compile(f"({NAME}):([0-9]{{1,10}}):({NAME})(?:/([0-9]{{1,10}}))?")
EXPIRY_DIGITS = 10
HASH_CHARACTERS = 22  # of a subject: 132 bits
HASH_LABEL = b"srp-subject1\0"  # no claims start like this, so a subject is never a token's key

# What is wrong with a text that is no token: the first pattern that matches all of it.
MISTAKES = {
    r"(Bearer )?eyJ[^.]*\.[^.]*\.[^.]*": (
        "this is a JWT, not an access token: mint() makes one for the user who has logged in"
    ),
    r"[^:]+:([0-9]{11,}|[0-9]+\.[0-9]+):.*\.[0-9a-fA-F]{64}": (
        "the access token's expiry must be whole seconds since 1970, not milliseconds: use mint()"
    ),
    rf"{NAME}:[0-9]+:{NAME}(/[0-9]{{1,10}})?\.[0-9a-fA-F]{{64}}": (
        f"the access token's ISSUER:EXPIRY:SUBJECT has more than {CLAIMS_MAX} characters: "
        "mint() takes any user ID"
    ),
    r"[^:]+:[0-9]+:.+\.[0-9a-fA-F]{64}": (
        "the access token's issuer and subject may have only letters, digits, - and _: "
        "mint() takes any user ID"
    ),
}
TRUNCATED = "the access token is truncated or mistyped: copy all of it again"

# By their number on the wire, as in verdicts.pxd. The last six refuse nothing.
VERDICTS = (
    "admitted",
    "pending",
    "token_missing",
    "token_invalid",
    "token_expired",
    "token_revoked",
    "subject_full",
    "node_full",
    "quota",
    "cluster",
    "application_full",
    "unlisted",
    "wrong_secret",
    "wrong_address",
    "access_differs",
    "checks_tokens",
    "cloned",
)
# History sends these sentences too.
EXPLANATIONS = {
    "token_missing": "the node requires an access token: ask its operator for one",
    "token_invalid": "the node does not accept this access token: check that it is for this node",
    "token_expired": "the access token has expired: get a new one",
    "token_revoked": "the access token was revoked: ask the node's operator",
    "subject_full": "too many peers use this access token: close one, or ask the node's operator",
    "node_full": "the node has no room for another peer: try later, or ask its operator",
    "quota": "the node has used up its monthly traffic quota: ask its operator, or use another",
    "cluster": "the node does not serve this cluster: check the cluster ID, or ask its operator",
    "application_full": "the application is at its peer limit on the node: try later",
}


class Claims(NamedTuple):
    """The public part of a token."""

    issuer: str
    subject: str
    expires_s: int  # Unix time; for a guest the earlier of both


@dataclass(frozen=True)
class Token:
    """Claims, and the key that proves them."""

    claims: str
    key: bytes = field(repr=False)

    @property
    def text(self) -> str:
        return f"{self.claims}.{self.key.hex()}"

    @property
    def expires_s(self) -> int:
        return read_claims(self.claims).expires_s

    def prove(self, context: bytes) -> bytes:
        return hmac.digest(self.key, context, "sha256")

    def for_guest(self, expires_s: int) -> Token:
        """A token that ends no later than this one. A guest can only pass on its own."""
        if "/" in self.claims:
            return self
        suffix = f"/{min(expires_s, self.expires_s)}"
        return Token(self.claims + suffix, self.prove(suffix.encode()))


def read_claims(text: str) -> Claims:
    """Raises ValueError."""
    match = CLAIMS.fullmatch(text)
    if not match or match.end(3) > CLAIMS_MAX:
        raise ValueError(
            f"a token's ISSUER:EXPIRY:SUBJECT has at most {CLAIMS_MAX} characters, with an expiry "
            "in whole seconds and names of letters, digits, - and _"
        )
    issuer, expiry, subject, guest_expiry = match.groups()
    return Claims(issuer, subject, min(int(expiry), int(guest_expiry or expiry)))


def read(text: object) -> Token:
    """Parses the text of a token. Raises ValueError."""
    text = text.strip() if isinstance(text, str) else ""
    claims, _, key = text.rpartition(".")
    match = CLAIMS.fullmatch(claims)
    if not match or match.end(3) > CLAIMS_MAX or not re.fullmatch("[0-9a-fA-F]{64}", key):
        found = (message for pattern, message in MISTAKES.items() if re.fullmatch(pattern, text))
        raise ValueError(next(found, TRUNCATED))
    return Token(claims, bytes.fromhex(key))


def subject_of(secret: bytes, issuer: str, user: str) -> str:
    """A user ID itself if it fits into a token, else its keyed hash."""
    room = CLAIMS_MAX - len(f"{issuer}::") - EXPIRY_DIGITS
    if len(user) <= room and re.fullmatch(NAME, user):
        return user
    digest = hmac.digest(secret, HASH_LABEL + user.encode(errors="surrogatepass"), "sha256")
    return base64.urlsafe_b64encode(digest).decode()[: min(room, HASH_CHARACTERS)]


def derive(secret: bytes, claims: str) -> Token:
    """The token that an issuer's secret gives for these claims. Raises ValueError."""
    read_claims(claims)
    host, slash, guest_expiry = claims.encode().partition(b"/")
    key = hmac.digest(secret, host, "sha256")
    return Token(claims, hmac.digest(key, slash + guest_expiry, "sha256") if slash else key)


def log_context(nonce: bytes, cluster_id: bytes, host: str) -> bytes:
    """What a client proves its token over in the `hello` of the room log."""
    return b"srp-log-access1" + nonce + cluster_id + host.encode()
