"""Data arrives as it was sent, keys are those of srpnode.js, and mistakes name their remedy."""

import asyncio
import json
import math
import pydoc
from datetime import datetime
from pathlib import Path

import pytest

import srpnode
from srpnode import Encryption
from srpnode.rooms import data, keys
from tests.rooms.virtual import SECRET, URL, join
from tests.support.clients.simulated import simulated

VECTORS = json.loads((Path(__file__).parents[1] / "vectors/rooms.json").read_text("utf-8"))
CYCLE = []
CYCLE.append(CYCLE)


def value_of(case):
    return bytes.fromhex(case["bytes"]) if "bytes" in case else case["json"]


@pytest.mark.parametrize("case", VECTORS["encoded"])
def test_data_has_one_encoding(case):
    assert data.encode(value_of(case)).hex() == case["payload"]


@pytest.mark.parametrize("case", VECTORS["encoded"] + VECTORS["decoded"])
def test_a_payload_has_one_meaning(case):
    assert repr(data.decode(bytes.fromhex(case["payload"]))) == repr(value_of(case))


@pytest.mark.parametrize("case", VECTORS["keys"])
def test_a_secret_yields_the_same_keys_in_both_clients(case):
    key = keys.room_key(case["secret"])
    cluster_id = Encryption.create_cluster_id(case["application"])
    room_id = Encryption.create_key_pair(key).public_key

    assert (key.hex(), keys.members_key(key).hex()) == (case["room_key"], case["members_key"])
    assert keys.fingerprint(cluster_id, room_id) == case["fingerprint"]
    assert keys.identity_keys(case["secret"]).public_key.hex() == case["id"]


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ({"a": [math.nan]}, r"data\['a'\]\[0\] is nan.*send None"),
        ({"at": datetime.now()}, "isoformat"),
        ([b""], "whole data"),
        ({1: 2}, r"str\(\)"),
        ({1, 2}, "type set"),
        (2**53 + 1, "as a string"),
        (CYCLE, "contains itself"),
    ],
)
def test_what_json_would_lose_is_refused(value, message):
    with pytest.raises((TypeError, ValueError), match=message):
        data.encode(value)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"secret": None}, "variable is set"),
        ({"secret": " "}, "variable is set"),
        ({"secret": "None"}, "variable is set"),
        ({"secret": "None", "public": True}, "variable is set"),
        ({"secret": "fifteen letters"}, "others can guess it.*public=True"),
        ({"secret": bytes(32)}, "must be a string"),
        ({"identity_secret": "alice"}, "fewer than 16"),
        ({"identity_secret": SECRET}, "also the room's secret"),
        ({"application": None}, "must be a name"),
        ({"server": None}, "must be a URL"),
        ({"identitySecret": SECRET}, "use state, token, identity_secret, .*network"),
        ({"network": {"peers": URL}}, "`server`"),
    ],
)
def test_a_wrong_argument_is_refused_before_anything_is_stored(tmp_path, change, message):
    arguments = {"server": URL, "application": "chat", "secret": SECRET, "state": tmp_path}

    with pytest.raises((TypeError, ValueError), match=message):
        asyncio.run(srpnode.join(**arguments | change))

    assert list(tmp_path.iterdir()) == []


@simulated
async def test_the_id_comes_from_the_identity_secret_or_else_the_state(world):
    case = VECTORS["keys"][0]
    first = await join(world, "state")
    await first.close()

    assert (await join(world, "state")).client.id == first.client.id
    assert (await join(world)).client.id != (await join(world)).client.id
    assert (await join(world, identity_secret=case["secret"])).client.id == case["id"]


@simulated
async def test_a_wrong_secret_shows_in_the_repr(world):
    right, wrong = await join(world), await join(world, secret=f"not {SECRET}")

    assert right.fingerprint in repr(right)
    assert right.fingerprint not in repr(wrong)


@simulated
async def test_a_short_secret_opens_only_a_public_room(world):
    client = (await join(world)).client
    event = await (await client.join("lobby", public=True)).send("said", "hello")

    with pytest.raises(ValueError, match="public=True"):
        await client.join("lobby")
    assert await (await client.join("lobby", public=True)).latest("said") == [event]


def test_help_and_completion_see_the_new_names_but_a_star_import_does_not():
    exec("from srpnode import *", imported := {})

    assert {"join", "connect", "Room", *srpnode.__all__} <= set(dir(srpnode))
    assert "async with join(" in pydoc.render_doc(srpnode)
    assert not {"join", "connect", "Event", "Client"} & imported.keys()
