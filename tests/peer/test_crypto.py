"""Keys, seals and split messages against vectors that the reference peer made."""

from __future__ import annotations

import os

import pytest

from srpnode import Encryption
from srpnode.core import codec
from srpnode.peer.crypto import Sealer, SealError, sign, verify, verify_whole
from tests.support.wire.vectors import load


@pytest.mark.parametrize("vector", load("keys"), ids=lambda v: v["text"][:12])
def test_ids_and_keys_are_those_of_the_reference(vector: dict[str, str]) -> None:
    text = vector["text"]
    assert Encryption.create_id(text) == vector["id"]
    assert Encryption.create_cluster_id(text).hex() == vector["cluster_id"]
    shared_key = Encryption.create_shared_key(text)
    assert shared_key.hex() == vector["shared_key"]
    for seed in (shared_key, text):
        pair = Encryption.create_key_pair(seed)
        assert pair.public_key.hex() == vector["public_key"]
        assert pair.private_key.hex() == vector["private_key"]


def test_random_keys_differ() -> None:
    for make in (
        Encryption.create_id,
        Encryption.create_cluster_id,
        Encryption.create_shared_key,
        Encryption.create_key_pair,
    ):
        assert make() != make()


@pytest.mark.parametrize("number", range(len(load("sealed"))))
def test_messages_of_the_reference_open(number: int) -> None:
    vector = {name: bytes.fromhex(value) for name, value in load("sealed")[number].items()}
    sealer = Sealer(Encryption.create_key_pair(vector["shared_key"]))
    message = vector["message"]
    assert sealer.open(vector["sealed"]) == message
    assert verify(message, vector["sig"], vector["user_public_key"])
    for kind, route in (codec.PUBLISH, b""), (codec.STREAM, vector["route"]):
        named = filter(None, [vector["cluster_id"], vector["event_id"], route[:32], route[32:]])
        statement = sealer.make_statement(kind, named, vector["sealed"])
        sig = vector["direct_sig" if route else "event_sig"]
        assert verify_whole(statement, sig, vector["user_public_key"])
    for sig in vector["sig"], vector["masked_sig"]:
        assert sealer.unmask(sig, vector["sealed"]) == vector["sig"]
    again = sealer.seal(message)
    assert again != vector["sealed"]
    assert len(again) == len(vector["sealed"])
    assert sealer.open(again) == message
    for at in (0, 31, 32, 47, 48, len(again) // 2, len(again) - 1):
        changed = bytearray(again)
        changed[at] ^= 1
        with pytest.raises(SealError):
            sealer.open(bytes(changed))
    for cut in (0, 1, 63, 64, len(again) - 1):
        with pytest.raises(SealError):
            sealer.open(again[:cut])
    with pytest.raises(SealError):
        Sealer(Encryption.create_key_pair()).open(again)


def test_signatures_cover_what_comes_after_byte_64() -> None:
    keys = Encryption.create_key_pair()
    message = os.urandom(200)
    signature = sign(message, keys.private_key)
    assert verify(message, signature, keys.public_key)
    assert verify(
        bytes(64) + message[64:], signature, keys.public_key
    )  # as it is with the reference
    assert not verify(message[:-1] + bytes([message[-1] ^ 1]), signature, keys.public_key)
    assert not verify(message, signature, Encryption.create_key_pair().public_key)
    assert not verify(message, signature[:-1], keys.public_key)
    assert not verify(message, signature, keys.public_key[:-1])
