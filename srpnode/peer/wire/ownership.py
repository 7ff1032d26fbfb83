"""The rule of a room with an owner, and the letters of an inbox.

See docs/internals/history-protocol.md.
"""

from __future__ import annotations

from hashlib import sha256
from typing import NamedTuple

from srpnode.core import logwire
from srpnode.peer.crypto import Encryption, KeyPair, SealError, check_key_pair, check_public_key

INBOX_KEY = sha256(b"srpnode\0inbox").digest()  # the shared key of all inboxes


class Rule(NamedTuple):
    """What only the owner may do.

    role    logwire.WRITER or logwire.READER
    keys    the owner's, if we are the owner
    """

    role: str
    owner: bytes
    keys: KeyPair | None = None

    @classmethod
    def of(cls, role: str, owner: bytes | KeyPair, own_keys: KeyPair) -> Rule:
        """Raises KeyLengthError."""
        if isinstance(owner, KeyPair):
            return cls(role, owner.public_key, check_key_pair(owner))
        owner = check_public_key(owner, "the owner's public key")
        return cls(role, owner, own_keys if owner == own_keys.public_key else None)

    @property
    def is_inbox(self) -> bool:
        return self.role == logwire.READER

    def room_id(self, room_key: bytes) -> bytes:
        return logwire.owned_room_id(self.role, self.owner, room_key)

    def wrap(self, value: bytes, author: bytes) -> bytes:
        """The payload of an event with this value."""
        return Encryption.seal(author + value, self.owner) if self.is_inbox else value

    def unwrap(self, payload: bytes, author: bytes | None) -> bytes:
        """The value of an event with this proved author. Raises SealError if it breaks the rule."""
        if not self.is_inbox and author == self.owner:
            return payload
        if self.is_inbox and author and self.keys:
            letter = Encryption.open(payload, self.keys)
            if letter.startswith(author):
                return letter[len(author) :]
        raise SealError("the event's author may not publish it in this room")
