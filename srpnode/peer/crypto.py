"""Keys, ids, seals and signatures, as applications of the Stream Relay Protocol use them.

A message is sealed to the subcluster's public key, signed with its private key, and sealed again.
Both keys follow from the shared key. So only peers with the shared key can read and write.
"""

from __future__ import annotations

import functools
import hashlib
import logging
import operator
import os
import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from nacl import bindings
from nacl.exceptions import CryptoError

from srpnode.peer.errors import KeyLengthError

SIGNATURE_BYTES = 64
# How the other statements of a signing key begin: ours, TLS's CertificateVerify, a mesh record.
# A new kind of statement must begin with "srpnode\0".
STATEMENT = re.compile(rb"srpnode(\0| hello| author)| {64}TLS 1\.3, |([0-9a-f]{64} ){3}")
ESCAPE = b"srpnode\0payload"
MESSAGE_LABEL = b"srpnode\0message"
MASKED = 0x80  # in the last byte of a signature; Ed25519 never sets this bit


class _Omitted:
    def __repr__(self) -> str:
        return "..."


OMITTED: Any = _Omitted()  # unlike None, which may come from an unset variable


class SealError(ValueError):
    """These keys do not open the message, or somebody changed it."""


REMEDIES = {  # for an argument of the wrong type or length
    "cluster_id": 'call Encryption.create_cluster_id("name")',
    "shared_key": "call Encryption.create_shared_key(), with your secret if you have one",
    "seed": "pass a str to derive the keys from a text",
    "packet_id": "pass the packet_id of a Message",
}
TEXT_KEY = "decode it first, for example with bytes.fromhex()"
OTHER_KEY = "use the keys of Encryption.create_key_pair()"


@dataclass(frozen=True)
class KeyPair:
    """An Ed25519 key pair: public_key has 32 bytes, private_key 64 (seed and public key)."""

    public_key: bytes
    private_key: bytes = field(repr=False)


def check_length(value: object, size: int, name: str) -> bytes:
    """Returns the value as bytes. Raises KeyLengthError if it has another size."""
    if not isinstance(value, bytes | bytearray) or len(value) != size:
        given = len(value) if isinstance(value, bytes | bytearray) else type(value).__name__
        remedy = REMEDIES.get(name, TEXT_KEY if isinstance(value, str) else OTHER_KEY)
        raise KeyLengthError(f"{name} must be {size} bytes, not {given}: {remedy}")
    return bytes(value)


def check_cluster_id(value: object) -> bytes:
    """Returns the value as bytes. Raises KeyLengthError."""
    if not isinstance(value, bytes | bytearray):
        problem = type(value).__name__
    elif value == b"\0":
        problem = "one zero byte"  # which means "none" in a packet
    elif not 1 <= len(value) <= 32:
        problem = str(len(value))
    else:
        return bytes(value)
    remedy = REMEDIES["cluster_id"]
    raise KeyLengthError(f"cluster_id must be 1 to 32 bytes, not {problem}: {remedy}")


class Encryption:
    """Makes IDs and keys. The same seed gives the same key. Without a seed they are random."""

    @staticmethod
    def create_id(seed: str | bytes | None = None) -> str:
        """A peer ID: 64 hex digits, SHA-256 of the seed."""
        return hashlib.sha256(_to_bytes(seed)).hexdigest()

    @staticmethod
    def create_cluster_id(seed: str | bytes | None = None) -> bytes:
        """A cluster ID: 32 bytes, SHA-256 of the seed."""
        return hashlib.sha256(_to_bytes(seed)).digest()

    @staticmethod
    def create_shared_key(seed: str | bytes | None = OMITTED) -> bytes:
        """The key of a room: 32 bytes, BLAKE2b of the seed. It lets a peer read and write."""
        if seed is None:
            _warn_of_none()
        if seed is None or seed is OMITTED:
            return os.urandom(32)
        return hashlib.blake2b(_to_bytes(seed), digest_size=32).digest()

    @staticmethod
    def create_key_pair(seed: str | bytes | None = None) -> KeyPair:
        """An Ed25519 key pair from 32 bytes, or from the BLAKE2b of a string.

        Never use the seed of a room's key, or that key itself: each member could derive this pair.

        Raises KeyLengthError.
        """
        if seed is None or isinstance(seed, str):
            seed = Encryption.create_shared_key(OMITTED if seed is None else seed)
        return KeyPair(*bindings.crypto_sign_seed_keypair(check_length(seed, 32, "seed")))

    @staticmethod
    def seal(data: bytes | str, public_key: bytes) -> bytes:
        """Encrypts for the owner of an Ed25519 key: libsodium's sealed box, 48 bytes longer.

        Anybody can make such a box, so it does not tell who did. Raises KeyLengthError.
        """
        plain = data.encode() if isinstance(data, str) else bytes(memoryview(data))
        return bytes(bindings.crypto_box_seal(plain, _to_x25519(public_key, "public_key")))

    @staticmethod
    def open(box: bytes, keys: KeyPair) -> bytes:
        """The reverse of seal(). Raises SealError, KeyLengthError."""
        private_key = check_length(getattr(keys, "private_key", None), 64, "keys.private_key")
        public = _to_x25519(keys.public_key, "keys.public_key")
        secret = bindings.crypto_sign_ed25519_sk_to_curve25519(private_key)
        try:
            return bytes(bindings.crypto_box_seal_open(bytes(memoryview(box)), public, secret))
        except CryptoError as error:
            raise SealError("the box was sealed for another key, or was changed") from error


def check_public_key(value: bytes, name: str) -> bytes:
    """Returns the value as bytes. Raises KeyLengthError if it is no Ed25519 public key."""
    _to_x25519(value, name)
    return bytes(value)


def check_key_pair(keys: KeyPair) -> KeyPair:
    """Raises KeyLengthError if its two keys do not belong together."""
    if Encryption.create_key_pair(check_length(keys.private_key, 64, "private_key")[:32]) != keys:
        raise KeyLengthError("the two keys do not match: call Encryption.create_key_pair()")
    return keys


def _to_x25519(public_key: bytes, name: str) -> bytes:
    try:
        return bindings.crypto_sign_ed25519_pk_to_curve25519(check_length(public_key, 32, name))
    except CryptoError:
        raise KeyLengthError(f"{name}: not a public key; pass that of a key pair") from None


def _to_bytes(seed: str | bytes | None) -> bytes:
    if seed is None:
        return os.urandom(32)
    return seed.encode() if isinstance(seed, str) else bytes(seed)


def sign(message: bytes, private_key: bytes) -> bytes:
    """Signs an event. Like the reference peer, it leaves out the first 64 bytes of the message.

    Somebody else may have chosen the payload, so one that reads as a statement is escaped.
    """
    part = message[SIGNATURE_BYTES:]
    return sign_whole(ESCAPE + part if STATEMENT.match(part) else part, private_key)


def verify(message: bytes, signature: bytes, public_key: bytes) -> bool:
    """Whether sign() made this signature, or a peer that escapes nothing."""
    part = message[SIGNATURE_BYTES:]
    if STATEMENT.match(part) and verify_whole(ESCAPE + part, signature, public_key):
        return True
    return verify_whole(part, signature, public_key)


def sign_whole(message: bytes, private_key: bytes) -> bytes:
    """A detached Ed25519 signature."""
    return bytes(bindings.crypto_sign(message, private_key)[:SIGNATURE_BYTES])


def verify_whole(message: bytes, signature: bytes, public_key: bytes) -> bool:
    """Whether sign_whole() made this signature."""
    if len(signature) != SIGNATURE_BYTES or len(public_key) != 32:
        return False
    try:
        bindings.crypto_sign_open(signature + message, public_key)
    except (CryptoError, ValueError):
        return False
    return True


class Sealer:
    """Seals, opens and authenticates for the members of one subcluster."""

    def __init__(self, keys: KeyPair) -> None:
        self._keys = keys
        self._public = bindings.crypto_sign_ed25519_pk_to_curve25519(keys.public_key)
        self._secret = bindings.crypto_sign_ed25519_sk_to_curve25519(keys.private_key)

    def seal(self, message: bytes) -> bytes:
        """The sealed message."""
        inner = bindings.crypto_box_seal(message, self._public)
        signature = bindings.crypto_sign(inner, self._keys.private_key)[:SIGNATURE_BYTES]
        return bytes(bindings.crypto_box_seal(signature + inner, self._public))

    def open(self, sealed: bytes, is_authentic: bool = False) -> bytes:
        """The reverse of seal(). Raises SealError.

        is_authentic    a member's code covers `sealed`, so the room's signature proves no more
        """
        try:
            outer = bindings.crypto_box_seal_open(sealed, self._public, self._secret)
            if not is_authentic:
                bindings.crypto_sign_open(outer, self._keys.public_key)
            inner = outer[SIGNATURE_BYTES:]
            return bytes(bindings.crypto_box_seal_open(inner, self._public, self._secret))
        except (CryptoError, ValueError, TypeError) as error:
            raise SealError(
                "not sealed with this subcluster's key, or changed on its way"
            ) from error

    def make_statement(self, kind: int, named: Iterable[bytes], sealed: bytes) -> bytes:
        """What a sender signs in a room with Socket peers, as socket-relay.js does.

        named    the cluster ID and the event's ID; in a direct message, also receiver and sender
        """
        code = hashlib.blake2b(bytes([kind]), key=self._keys.private_key)
        for each in named:
            code.update(bytes([len(each)]) + each)
        code.update(sealed)
        return MESSAGE_LABEL + code.digest()

    def unmask(self, signature: bytes, sealed: bytes) -> bytes:
        """Removes the mask that 0.19.0 has put on a signature. A clear one stays as it is."""
        if len(signature) != SIGNATURE_BYTES or not signature[-1] & MASKED:
            return signature
        pad = bytearray(hashlib.blake2b(sealed, key=self._keys.private_key).digest())
        pad[-1] |= MASKED
        return bytes(map(operator.xor, signature, pad))

    def authenticate(self, *fields: bytes) -> bytes:
        """A code of 24 bytes for these fields. Only members of the subcluster can compute it."""
        code = hashlib.blake2b(digest_size=24, key=self._keys.private_key, person=b"srpnode event")
        for each in fields:
            code.update(len(each).to_bytes(2, "big") + each)
        return code.digest()


@functools.cache  # so it warns once
def _warn_of_none() -> None:
    logging.getLogger("srpnode").warning(
        "create_shared_key(None) makes a random key, which no other client has: check that the "
        "secret's variable is set. For a random key, pass no argument"
    )
