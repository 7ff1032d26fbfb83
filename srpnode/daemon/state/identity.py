"""Identity keys: state_dir/NAME.key, made at the first start and never written again.

The file is text: a version line, the Ed25519 seed, and the peerId. The peerId is the public key of
the seed, so it shows whether the seed is damaged. The node does not start with a damaged file, and
does not change it.
"""

import os
import re
from dataclasses import dataclass

from nacl.bindings import crypto_sign_seed_keypair

from srpnode.config import secret_files
from srpnode.errors import OperatorError
from srpnode.process import state_dir

VERSION_LINE = "srpnode identity 1\n"


@dataclass(frozen=True, slots=True)
class Identity:
    """One key pair, 32 bytes each. The seed is secret and stays out of repr()."""

    name: str
    seed: bytes
    peer_id: bytes

    def __repr__(self) -> str:
        return f"Identity({self.name!r}, {self.peer_id.hex()})"


def path_of(directory: str, name: str) -> str:
    """The key file of an identity."""
    return os.path.join(directory, name + ".key")


def load_or_make(directory: str, name: str) -> Identity:
    """The identity of that name. Makes and stores a new one if necessary. Raises OperatorError."""
    path = path_of(directory, name)
    data = state_dir.load_or_make(path, lambda: _text(_from_seed(name, os.urandom(32))).encode())
    return decode(directory, name, data)


def decode(directory: str, name: str, data: bytes) -> Identity:
    """The identity in the content of its key file. Raises OperatorError."""
    path = path_of(directory, name)
    text = data.decode("ascii", "replace")
    if text.startswith("srpnode identity ") and not text.startswith(VERSION_LINE):
        raise OperatorError(f"{path}: identity was created by a newer srpnode; upgrade")
    seed = re.search(r"^seed ([0-9a-f]{64})$", text, re.MULTILINE)
    identity = _from_seed(name, bytes.fromhex(seed[1])) if seed else None
    if identity is None or _text(identity) != text:  # a damaged seed would be another peer
        remedy = "restore it from a backup, or move it away for a new identity (a new peer ID)"
        raise OperatorError(f"{path}: identity is corrupt; {remedy}")
    return identity


def was_replaced(directory: str, name: str, peer_id: str) -> bool:
    """Whether the next start would not find the key of this peer ID."""
    try:
        text = secret_files.read(path_of(directory, name), may_be_exposed=True)
        return peer_id.encode() not in text
    except OperatorError:
        return True


def _text(identity: Identity) -> str:
    return f"{VERSION_LINE}seed {identity.seed.hex()}\npeer_id {identity.peer_id.hex()}\n"


def _from_seed(name: str, seed: bytes) -> Identity:
    public, _ = crypto_sign_seed_keypair(seed)
    return Identity(name, seed, public)
