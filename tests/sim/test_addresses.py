"""By default, clients of different applications never learn each other's addresses."""

import pytest

from tests.sim.rooms import FULL_CONE, Internet
from tests.support.core import inside
from tests.support.core.world import named


def list_contacts(internet, client):
    """The hosts other than nodes that a client has an entry for."""
    known = {row["peerId"] for row in inside.peers_of(internet.world.node(client.host))}
    return known - {peer_id.hex() for *_, peer_id in internet.entries}


@pytest.mark.parametrize(("settings", "meet"), [({}, False), ({"separate_rooms": False}, True)])
def test_four_clients_of_four_applications_meet_only_without_separate_rooms(settings, meet):
    internet = Internet(**settings)
    clients = [internet.peer(FULL_CONE, cluster=named(f"application {n}")) for n in range(4)]

    for _ in range(10):
        internet.wait(30)
        for client in clients:
            client.publish()

    assert [bool(list_contacts(internet, client)) for client in clients] == [meet] * 4
    assert any(client.count("in_intro") + client.count("in_join") for client in clients) == meet
