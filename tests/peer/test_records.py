"""The altered records of the shared vectors, which web/tests/records.test.js also reads."""

import json

import pytest

from srpnode import Encryption
from srpnode.peer.wire.history import History, trace_of
from srpnode.peer.wire.packing import Packer
from tests.peer.record_vectors import PATH

VECTORS = json.loads(PATH.read_text())
GENUINE = bytes.fromhex(VECTORS["records"][0]["bytes"])
CASES = pytest.mark.parametrize("case", VECTORS["records"], ids=lambda case: case["name"])


def reader():
    cluster_id, shared_key = (bytes.fromhex(VECTORS[name]) for name in ("clusterId", "sharedKey"))
    return Packer(cluster_id, shared_key, Encryption.create_key_pair())


def judge(message):
    if message is None:
        return "dropped"
    assert message.decode() == VECTORS["text"]
    if message.author is None:
        assert message.id.hex() != VECTORS["id"]
        return "anonymous"
    assert (message.author.hex(), message.id.hex()) == (VECTORS["author"], VECTORS["id"])
    return "authored"


@CASES
def test_a_record_gets_the_shared_verdict(case):
    assert judge(reader().open_record(bytes.fromhex(case["bytes"]))) == case["verdict"]


@CASES
def test_the_genuine_event_changes_no_verdict(case):
    packer, record = reader(), bytes.fromhex(case["bytes"])
    genuine = packer.open_record(GENUINE)
    packer.remember(genuine)

    assert judge(packer.open_record(record)) == case["verdict"]
    assert case["verdict"] != "anonymous" or packer.recall(record) != trace_of(genuine)


def test_history_lists_a_replayed_event_once():
    packer, history = reader(), History()

    for case in VECTORS["records"]:
        if case["verdict"] == "authored":
            history.add(packer.open_record(bytes.fromhex(case["bytes"])), 0)

    assert len(history.select(None)) == 1
