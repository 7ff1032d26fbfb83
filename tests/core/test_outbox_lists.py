"""A node tells an outbox the state of many packets at once."""

import pytest

from srpnode.core import codec
from tests.support.core.shelf import CONFIRMED, LACKING, WITHHELD, Shelved
from tests.support.core.world import Peer, World, named, only


def publish(world, sender, texts):
    for text in texts:
        world.send(world.prove(sender), sender.publish(text))
    return [codec.sha256(text) for text in texts]


def test_a_list_shows_which_packets_are_saved_unsaved_and_unknown():
    world, peer = Shelved(), Peer("198.51.100.9")
    saved = publish(world, peer, [b"%d" % number for number in range(126)])
    world.shelf.commit()
    unsaved = publish(world, peer, [b"unsaved"])

    states = world.ask_states(peer, [named("unknown"), *unsaved, *saved])

    assert states == [LACKING, WITHHELD] + [CONFIRMED] * 126


@pytest.mark.parametrize("count", [0, 129])
def test_an_empty_or_overlong_list_is_dropped_and_counted(count):
    world = Shelved()
    assert world.ask_states(Peer("198.51.100.9"), [named("unknown")] * count) is None
    assert world.count("drop_summary") == 1


def test_a_pong_announces_that_the_node_takes_lists():
    world, peer = World(), Peer("198.51.100.9")
    (pong,) = only(world.send(peer, peer.ping()), codec.PONG)
    packet_id = pong.frame["packet_id"]
    assert packet_id[25] & 128
    assert packet_id[19] & 1


@pytest.mark.parametrize("kind", [World, Shelved])
def test_only_a_node_with_an_archive_offers_it_to_linked_servers(kind):
    world, peer = kind(), Peer("198.51.100.9")
    (pong,) = only(world.send(peer, peer.ping()), codec.PONG)
    packet_id = pong.frame["packet_id"]
    assert (packet_id[25] & 8, packet_id[19] & 128) == ((8, 128) if kind is Shelved else (0, 0))
