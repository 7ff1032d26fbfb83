"""Checks secrets, and derives keys and fingerprints from them."""

import secrets
from hashlib import blake2b, sha256

from srpnode.peer.crypto import Encryption, KeyPair

SECRET_BYTES = 16
SECRET_CHARACTERS_MIN = 16
UNSET = ("", "undefined", "null", "None")  # what an unset variable becomes as text
REMEDY = "make one with srpnode.create_secret() or `openssl rand -hex 16`"


def create_secret() -> str:
    """A new random secret, for a room or an identity. It fits into a URL."""
    return secrets.token_hex(SECRET_BYTES)


def room_key(secret: str) -> bytes:
    """The shared key of a room's events. Raises TypeError, ValueError."""
    _check_secret(secret, "the room's secret")
    return Encryption.create_shared_key(secret)


def check_length(secret: str, is_public: bool, option: str = "public=True") -> None:
    """Raises ValueError if others could guess the secret of a private room."""
    if len(secret) < SECRET_CHARACTERS_MIN and is_public is not True:
        raise ValueError(
            f"the room's secret has fewer than {SECRET_CHARACTERS_MIN} characters, so others can "
            f"guess it: {REMEDY}. To open a room that anybody may read, pass {option}"
        )


def members_key(shared_key: bytes) -> bytes:
    """The shared key of the second room, in which the members meet."""
    return blake2b(b"srpnode\0members" + shared_key, digest_size=32).digest()


def identity_keys(secret: str) -> KeyPair:
    """Raises TypeError, ValueError."""
    _check_secret(secret, "identity_secret")
    if len(secret) < SECRET_CHARACTERS_MIN:
        raise ValueError(
            f"identity_secret has fewer than {SECRET_CHARACTERS_MIN} characters, so others could "
            f"guess it and act as this client: {REMEDY}"
        )
    return Encryption.create_key_pair(secret)


def check_apart(shared_key: bytes, identity: KeyPair) -> None:
    """Raises ValueError if the identity comes from the room's secret."""
    if Encryption.create_key_pair(shared_key).public_key == identity.public_key:
        raise ValueError(
            "identity_secret is also the room's secret, so every member could act as this "
            f"client. It needs a secret of its own: {REMEDY}"
        )


def fingerprint(cluster_id: bytes, subcluster_id: bytes) -> str:
    """A short name that people can compare. It reveals nothing that the server does not see."""
    digest = sha256(b"srpnode\0fingerprint" + cluster_id + subcluster_id).digest()
    return digest[:4].hex("-", 2)


def _check_secret(secret: object, name: str) -> None:
    if secret is None or (isinstance(secret, str) and secret.strip() in UNSET):
        raise ValueError(f"{name} is {secret!r}: check that its variable is set, or {REMEDY}")
    if not isinstance(secret, str):
        raise TypeError(f"{name} must be a string, not {type(secret).__name__}: {REMEDY}")
