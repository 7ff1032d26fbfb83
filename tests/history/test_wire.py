"""The log's wire format matches the vectors that srpnode.js shares."""

import json
from pathlib import Path

import pytest

from srpnode.core import logwire
from srpnode.peer.crypto import verify_whole

VECTORS = json.loads((Path(__file__).parents[1] / "vectors/log.json").read_text())
unhex = bytes.fromhex


def read_page(message):
    return logwire.read_page(logwire.decode(message))


@pytest.mark.parametrize("case", VECTORS["messages"])
def test_messages_match(case):
    frame = case["id"], case["header"], unhex(case["body"])
    assert logwire.encode(*frame).hex() == case["bytes"]
    assert logwire.decode(unhex(case["bytes"])) == frame


def test_the_proof_matches():
    case = VECTORS["proof"]
    nonce, cluster, room = (unhex(case[name]) for name in ("nonce", "cluster", "room"))
    challenge = logwire.room_challenge(nonce, cluster, room, case["host"])
    assert verify_whole(challenge, unhex(case["proof"]), room)


def test_the_record_matches():
    datagrams = [*map(unhex, VECTORS["record"]["datagrams"])]
    assert logwire.join_record(datagrams).hex() == VECTORS["record"]["bytes"]
    assert logwire.split_record(unhex(VECTORS["record"]["bytes"])) == datagrams


def test_a_page_leaves_out_large_records():
    page = read_page(unhex(VECTORS["page"]["bytes"]))
    rows = [[each.cursor, each.time_ms, each.size, each.data and each.data.hex()] for each in page]
    assert rows == VECTORS["page"]["records"]


PARSERS = {"badMessages": logwire.decode, "badRecords": logwire.split_record, "badPages": read_page}


@pytest.mark.parametrize(("kind", "text"), [(k, text) for k in PARSERS for text in VECTORS[k]])
def test_malformed_input_is_refused(kind, text):
    with pytest.raises(logwire.LogError):
        PARSERS[kind](unhex(text))
