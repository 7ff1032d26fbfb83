"""The formats of rooms with an owner. A record without `author` in the vectors must be dropped."""

import json
from pathlib import Path

import pytest

from srpnode import Encryption, KeyLengthError, KeyPair, SealError
from srpnode.core import codec, logwire
from srpnode.history.serving import requests, rights
from srpnode.peer.crypto import sign_whole
from srpnode.peer.wire.ownership import INBOX_KEY, Rule
from srpnode.peer.wire.packing import Packer, SocketPeers

VECTORS = json.loads((Path(__file__).parents[1] / "vectors/owned.json").read_text())
CLUSTER = bytes.fromhex(VECTORS["cluster"])
KEYS = {
    name: Encryption.create_key_pair(bytes.fromhex(each["seed"]))
    for name, each in VECTORS["keys"].items()
}
OWNER = KEYS["owner"]


def packer(role, name):
    shared_key = bytes.fromhex(VECTORS["rooms"][role]["shared_key"])
    return Packer(CLUSTER, shared_key, KEYS[name], Rule.of(role, OWNER.public_key, KEYS[name]))


@pytest.mark.parametrize("role", logwire.ROLES)
def test_ids_and_proofs(role):
    header, room_id = VECTORS["rooms"][role]["open"], packer(role, "author").subcluster_id
    assert room_id.hex() == header["room"]
    assert INBOX_KEY.hex() == VECTORS["rooms"]["reader"]["shared_key"]
    nonce = bytes.fromhex(VECTORS["nonce"])
    challenge = logwire.room_challenge(nonce, CLUSTER, room_id, VECTORS["host"])
    request = requests.parse(logwire.Frame(1, header, b""))
    assert rights.prove(request, challenge) == (role, True, False)


@pytest.mark.parametrize("case", VECTORS["records"], ids=lambda case: case["name"])
def test_records(case):
    reader = packer(case["room"], "owner" if case["room"] == "reader" else "author")
    message = reader.open_record(bytes.fromhex(case["bytes"]))
    if case["author"] is None:
        assert (message, reader.unopened) == (None, 1)
    else:
        assert (message.decode(), message.verified) == (case["value"], True)
        assert message.author == KEYS[case["author"]].public_key


@pytest.mark.parametrize(("role", "name"), [("writer", "owner"), ("reader", "author")])
def test_nothing_in_the_clear_depends_on_the_value(role, name):
    (packet,) = packer(role, name).pack("note", value := bytes(100))
    assert packet["sig"].hex() == VECTORS["keys"][name]["constant_signature"]
    record = logwire.join_record([codec.encode(**packet)])
    assert packer(role, "owner").open_record(record) == value
    assert packer(role, "stranger").open_record(record) == (value if role == "writer" else None)


def test_a_published_payload_never_yields_the_owners_proof():
    header, nonce = VECTORS["rooms"]["writer"]["open"], bytes.fromhex(VECTORS["nonce"])
    room_id = bytes.fromhex(header["room"])
    statement = logwire.owner_challenge(
        logwire.room_challenge(nonce, CLUSTER, room_id, VECTORS["host"])
    )
    assert sign_whole(statement, OWNER.private_key).hex() == header["owner_proof"]
    (packet,) = Packer(CLUSTER, bytes(32), OWNER, None, SocketPeers.CLEAR).pack(
        "echo", bytes(64) + statement
    )
    assert packet["sig"].hex() != header["owner_proof"]


def test_the_sealed_box():
    box, value = bytes.fromhex(VECTORS["box"]["bytes"]), VECTORS["box"]["value"]
    assert Encryption.open(box, OWNER).decode() == value
    assert Encryption.open(Encryption.seal(b"", OWNER.public_key), OWNER) == b""
    for damaged, keys in (box, KEYS["stranger"]), (box[:-1], OWNER), (b"", OWNER):
        with pytest.raises(SealError):
            Encryption.open(damaged, keys)


@pytest.mark.parametrize("key", [b"short", bytes(32), OWNER.public_key.hex(), None])
def test_an_invalid_key_is_refused(key):
    with pytest.raises(KeyLengthError):
        Encryption.seal(b"", key)
    with pytest.raises(KeyLengthError):
        Rule.of("writer", key, OWNER)
    with pytest.raises(KeyLengthError):
        Rule.of("writer", KeyPair(key, OWNER.private_key), OWNER)
