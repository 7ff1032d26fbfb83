"""The policy vectors, which web/tests/policy.test.js checks on srpnode.js."""

import json
from pathlib import Path

import pytest

from tests.core.world import Peer, client, number

SCOPE = json.loads((Path(__file__).parents[1] / "policy" / "scope.json").read_text())


@pytest.mark.parametrize(
    "row",
    [row for row in SCOPE if ":" not in row["address"]],
    ids="{own} to {address} port {port}".format_map,
)
def test_a_peer_contacts_only_endpoints_within_its_scope(row):
    node, target = Peer("203.0.113.1", 3511), Peer(row["address"], row["port"])
    world = client(address=number(row["own"]), siblings=(node,))
    world.prove(node)

    sent = world.send(node, node.intro(target)) + world.advance(1)

    assert any(item.to == target.endpoint for item in sent) == row["allowed"]
