"""Authors, causal order and replay protection of published events; the shared vectors."""

import json
import os
import time

import pytest

from srpnode import Encryption
from srpnode.core import codec
from srpnode.peer.crypto import sign_whole, verify, verify_whole
from srpnode.peer.wire import history
from srpnode.peer.wire.authorship import STAMP, Proof
from srpnode.peer.wire.history import History
from srpnode.peer.wire.packing import Packer
from tests.peer import vectors
from tests.peer.packets import PEER, frame, packer

VECTORS = json.loads(vectors.PATH.read_text())


def read(packets, member=None):
    member = member or packer()
    return [member.unpack(frame(packet), PEER, asked=False) for packet in packets][-1]


def retagged(packet, **fields):
    """What another member can make of a packet, since it has the key of the tag."""
    packet = {**packet, **fields}
    return {**packet, "previous_id": packer()._tag(packet, time.time_ns() // 1_000_000, ())}


def test_sessions_match_the_shared_vectors():
    assert vectors.session_vectors() == VECTORS["session"]


@pytest.mark.parametrize("vector", VECTORS["publishes"], ids=["short", "reply", "fragmented"])
def test_publishes_match_the_shared_vectors(vector, monkeypatch):
    monkeypatch.setattr(time, "time", lambda: vectors.TIME_MS / 1000)
    member = Packer(vectors.CLUSTER_ID, vectors.SHARED_KEY, Encryption.create_key_pair())
    frames = [codec.decode(bytes.fromhex(datagram)) for datagram in vector["datagrams"]]
    *_, message = [member.unpack(each, PEER, asked=False) for each in frames]
    assert message.decode() == vector["text"]
    assert message.author.hex() == vector["author"]
    assert message.clock == vector["clock"]
    assert (message.parent and message.parent.hex()) == vector["parent"]


@pytest.mark.parametrize("field", ["message", "usr1", "next_id"])
def test_another_member_cannot_keep_the_author_on_a_changed_event(field):
    (packet,) = packer().pack("pay", b"1")
    other = {
        "message": packer().pack("pay", b"1000")[0]["message"],
        "usr1": codec.sha256(b"refund"),
        "next_id": bytes(12) + packet["next_id"][12:],
    }
    forged = read([retagged(packet, **{field: other[field]})])
    assert forged.verified
    assert forged.author is None
    assert read([packet]).author == packet["usr2"]


def test_publishing_chosen_bytes_signs_no_proof_of_authorship():
    (target,) = packer().pack("pay", b"1000")
    digest = codec.sha256(target["message"])
    fields = (target["cluster_id"], target["subcluster_id"], target["usr1"], digest)
    chosen = b"".join((bytes(64), b"srpnode author", *fields, STAMP.pack(1, 2)))
    (bridged,) = packer().pack("file", chosen)
    assert not Proof(1, 2, b"", bridged["sig"]).holds({**target, "usr2": bridged["usr2"]}, digest)
    assert (read([bridged]), read([bridged]).author) == (chosen, bridged["usr2"])


@pytest.mark.parametrize("vector", VECTORS["signatures"])
def test_only_payloads_that_read_as_statements_are_escaped(vector):
    keys = Encryption.create_key_pair(vectors.A["seed"])
    text, sig = vector["text"].encode(), bytes.fromhex(vector["sig"])
    assert vector in vectors.signature_vectors()
    assert verify_whole(text, sig, keys.public_key) != vector["isEscaped"]
    assert verify(bytes(64) + text, sig, keys.public_key)
    assert verify(bytes(64) + text, sign_whole(text, keys.private_key), keys.public_key)


def test_printing_a_key_pair_leaves_out_its_private_key():
    keys = Encryption.create_key_pair()
    assert repr(keys) == f"KeyPair(public_key={keys.public_key!r})"


def test_a_relay_cannot_strip_the_author_or_move_an_event():
    (packet,) = packer().pack("news", b"hello", position=(7, b""))
    member = packer()
    assert read([{**packet, "usr3": None}], member) is None
    message = read([{**packet, "clock": 99, "packet_id": os.urandom(32)}], member)
    assert message.author == packet["usr2"]
    assert (message.clock, message.packet_id) == (7, packet["packet_id"])


def test_a_reply_sorts_after_its_parent_although_its_clock_is_a_day_behind():
    now_s = time.time()
    question = read(packer().pack("say", b"?", position=(History().tick(now_s, None), b"")))
    position = History().tick(now_s - 86_400, question), question.packet_id
    reply = read(packer().pack("say", b"!", position=position))
    reader = History()
    reader.add(reply, now_s)
    reader.add(question, now_s)
    assert reader.select("say") == [b"?", b"!"]
    assert reply.parent == question.packet_id


def test_a_direct_message_is_not_verified_again_after_its_id_was_evicted(monkeypatch):
    monkeypatch.setattr(history, "SEEN_MAX", 4)
    route = os.urandom(32), os.urandom(32)
    member, events = packer(), [packer().pack("news", bytes([n]), route=route) for n in range(3)]
    assert all(read(event, member).verified for event in events)
    replay = read(events[0], member)
    assert not replay.verified
    assert replay.author is None
