"""Reference peers on a node whose clock is wrong, or that serves only listed clusters."""

import dataclasses
import os

import pytest

from tests.interop.watched import Watched, allow_only, cluster_id
from tests.support.base.waiting import eventually
from tests.support.lab.model.outcome import count
from tests.support.lab.model.populations import POPULATIONS, PORT, Member
from tests.support.wire import datagram

pytestmark = pytest.mark.full

HOMES = dataclasses.replace(POPULATIONS["homes"], length_s=100)


@pytest.mark.parametrize("behind_ms", [45_000, -45_000])
def test_peers_meet_although_the_node_has_a_wrong_clock(model, behind_ms):
    watched = Watched()
    watched.behind_ms = behind_ms

    outcome = count([model.run(HOMES, 1, cores=watched)])

    assert outcome.messages > 0
    assert outcome.lost_messages == 0


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_a_list_of_clusters_costs_its_members_no_publish_or_time_even_after_a_restart(model, seed):
    """With more than three partners, a peer's join misses one of the two identities."""
    population = dataclasses.replace(HOMES, members=[Member(PORT)] * 6, arrival_s=25, length_s=60)
    plan = {40: Watched.restart}

    closed = model.run(
        population, seed, cores=Watched(plan, rules=allow_only(model.version, b"TEST"))
    )
    opened = model.run(population, seed, cores=Watched(plan))

    assert count([closed]).lost_publishes == count([opened]).lost_publishes
    assert count([closed]).meetings_s == pytest.approx(count([opened]).meetings_s, abs=1)


def start_for_chat(start_node, is_linked, **settings):
    """Returns two servers that serve only the cluster chat. They are one unless they are linked."""
    chat = cluster_id(os.environ["SRPNODE_REFERENCE"], b"chat")
    access = (f'allow_clusters = ["{chat.hex()}"]',)
    first = last = start_node(access=access, **settings)
    if is_linked:
        last = start_node(access=access, peers=tuple(first.entries), **settings)
        first.set_peers(last.entries)
        eventually(lambda: {at["state"] for at in last.status()["federation"]} == {"up"}, "a link")
    return first, last


def test_a_member_of_a_restarted_server_gets_the_publishes_of_a_linked_one(start_node, clients):
    first, last = start_for_chat(start_node, is_linked=True)
    reader = clients(first, cluster="chat", keep_alive_ms=5000)
    reader.ready()
    reader.listen("room", "said")

    first.restart()
    writer = clients(last, cluster="chat", keep_alive_ms=5000)
    writer.ready()
    writer.join("room")
    writer.emit("room", "said", b"after the restart")

    reader.wait_message(b"after the restart")
    reader.wait_join(writer)


@pytest.mark.parametrize("is_linked", [False, True])
def test_a_refused_peer_hears_nothing_of_a_listed_cluster(start_node, clients, raw, is_linked):
    first, last = start_for_chat(start_node, is_linked, limits=("separate_rooms = false",))
    stranger = clients(first, cluster="shop")
    stranger.ready()
    stranger.join("room")
    eventually(lambda: sum(row["refused"] for row in first.peers()) == 2, "two refused joins")

    a, b = clients(first, cluster="chat"), clients(last, cluster="chat")
    for member in (a, b):
        member.ready()
        member.listen("room", "said")
    a.wait_join(b)
    for number in range(20):
        a.emit("room", "said", b"%d" % number)
        b.wait_message(b"%d" % number)
    raw().wait_cache_size(20, *first.entries)

    late = clients(first, cluster="shop")
    late.ready()
    eventually(lambda: late.log(datagram.SYNC), "an offer of the cache")
    late.join("room")
    eventually(lambda: sum(row["refused"] for row in first.peers()) == 4, "four refused joins")

    heard = {entry["type"] for entry in stranger.log() + late.log()}
    assert heard <= {datagram.PING, datagram.PONG, datagram.SYNC}
