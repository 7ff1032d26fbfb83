"""The vectors of short keep-alives, which web/tests/keepalives.test.js checks on srpnode.js."""

import json
from pathlib import Path

import pytest

from srpnode.core import codec
from tests.support.core import inside
from tests.support.core.world import CLUSTER, PROGRAM, Peer, World, only, with_cookie

VECTORS = json.loads((Path(__file__).parents[1] / "policy" / "keepalives.json").read_text())
ECHO, CLOCK_AT = slice(4, 8), 17


def fill(world: World, asker: Peer, rooms: list[dict]) -> None:
    """Gives the receiver the members and packets of a row."""
    members: dict[str, Peer] = {}
    for room in rooms:
        room_id = bytes.fromhex(room["id"])
        for peer_id in set(room["members"]) - set(members):
            peer = Peer(f"198.51.{len(members)}.1", peer_id=bytes.fromhex(peer_id))
            members[peer_id] = world.connect(peer)
        for peer in [asker, *(members[peer_id] for peer_id in room["members"])]:
            inside.make_member(world.node, peer.endpoint, CLUSTER, room_id)
        for packet_id in map(bytes.fromhex, room["packets"]):
            packet = asker.publish(packet_id, packet_id=packet_id, subcluster_id=room_id)
            world.send(asker, packet)


AGREED = VECTORS["exchanges"][0]
WITHOUT_MEMBERS = {
    **AGREED,
    "name": "a node lacks the members, which the client leaves out",
    "receiverRooms": [{**room, "members": []} for room in AGREED["receiverRooms"]],
    "request": VECTORS["withoutMembers"],
}


@pytest.mark.parametrize(
    "row", [*VECTORS["exchanges"], WITHOUT_MEMBERS], ids=lambda row: row["name"]
)
def test_a_request_gets_the_response_of_the_vectors(row):
    sibling = Peer("203.0.113.5", 3512)
    world = World(siblings=(sibling,)) if row["toNode"] else World(**PROGRAM)
    if not row["toNode"]:
        for room in row["receiverRooms"]:
            world.node.join(CLUSTER, bytes.fromhex(room["id"]))
    asker = world.connect(Peer("192.0.2.1"))
    fill(world, asker, row["receiverRooms"])
    (pong,) = only(world.send(asker, asker.ping()), codec.PONG)
    request = bytes.fromhex(row["request"])

    (sent,) = only(world.send(asker, with_cookie(request, pong)), codec.SYNC)

    # The challenge, the cookie, the uptime and the traits are the receiver's own.
    message = sent.frame["message"]
    wanted = bytes.fromhex(row["response"])
    wanted_message = codec.decode(wanted)["message"]
    assert sent.data.replace(message, wanted_message) == wanted
    assert message[CLOCK_AT:] == wanted_message[CLOCK_AT:]
    assert int.from_bytes(message[ECHO]) == VECTORS["common"]["challenge"]
    assert int.from_bytes(message[ECHO.stop : ECHO.stop + 4]) == pong.frame["clock"]
