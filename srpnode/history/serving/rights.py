"""What a connection has proved about a room, and may therefore do in it. No I/O."""

from typing import NamedTuple

from nacl.bindings import crypto_sign_open
from nacl.exceptions import CryptoError

from srpnode.core import logwire
from srpnode.core.logwire import LogError
from srpnode.history.serving.requests import Request

# By role: what others than the owner may do, and the reason that refuses the rest.
READING = "read", "follow", "refill", "back", "find", "fetch"
OPEN_TO_ALL = {
    "": ((*READING, "append", "snapshot", "ping"), "only a room with an owner can be erased"),
    logwire.WRITER: ((*READING, "ping"), "only the room's owner changes it; use its key pair"),
    logwire.READER: (("append",), "only its owner reads or empties an inbox; use its key pair"),
}


class Rights(NamedTuple):
    role: str  # empty in an ordinary room
    is_owner: bool
    is_value: bool  # only the room of a value is owned by its own key

    @property
    def writes_letters(self) -> bool:
        return self.role == logwire.READER and not self.is_owner

    def check(self, request: Request) -> None:
        """Raises LogError."""
        allowed, reason = OPEN_TO_ALL[self.role]
        op = "append" if request.op == "probe" else request.op
        if request.replaces:
            op = "replace" if request.expected else "snapshot"
        if not self.is_owner and op not in allowed:
            raise LogError("denied", reason)


def prove(request: Request, challenge: bytes) -> Rights:
    """Checks an `open`. Raises LogError."""
    role = request.role
    owner = request.owner
    key = request.key or request.room
    if role and logwire.owned_room_id(role, owner, key) != request.room:
        raise LogError("denied", "the room's ID does not follow from role, owner and key")
    _verify(request.proof + challenge, key, "the proof is wrong; check the room key")
    if request.owner_proof:
        signed = request.owner_proof + logwire.owner_challenge(challenge)
        _verify(signed, owner, "the owner's proof is wrong; check the key pair")
    return Rights(role, bool(request.owner_proof), role == logwire.WRITER and owner == key)


def _verify(signed: bytes, public_key: bytes, refusal: str) -> None:
    try:
        crypto_sign_open(signed, public_key)
    except CryptoError:
        raise LogError("denied", refusal) from None
