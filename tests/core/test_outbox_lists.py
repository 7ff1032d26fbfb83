"""A node tells an outbox the state of many packets at once."""

import pytest

from srpnode.core import codec
from tests.support.core.shelf import (
    CONFIRMED,
    ITEM_BYTES,
    LACKING,
    LIST,
    STATE_AT,
    WITHHELD,
    Shelved,
)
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


# --- lists that await their commit


class Module(Peer):
    def pong(self, ping, **message):
        text = codec.decode(super().pong(ping, **message))["message"]
        return codec.encode(codec.PONG, next_id=b"\1", message=text)


def ask_early(world, peer, ids):
    items = b"".join(each[:STATE_AT] + b"\1" for each in ids)
    return read_states(world.send(peer, codec.encode(codec.SYNC, usr1=LIST, message=items)))


def read_states(sent):
    return [list(each.frame["message"][STATE_AT::ITEM_BYTES]) for each in only(sent, codec.SYNC)]


def test_a_marked_list_gets_its_response_when_its_commit_ends_and_hastens_none():
    world, peer = Shelved(), Module("198.51.100.9")
    publish(world, peer, [b"earlier"])
    _, place, _ = world.core.export(1)
    assert ask_early(world, peer, publish(world, peer, [b"one", b"two"])) == []
    world.core.note_saved(place)
    assert read_states(world.take()) == []

    world.shelf.commit()

    assert read_states(world.take()) == [[CONFIRMED] * 2]
    assert (list(world.core.take_questions()), read_states(world.advance(2))) == ([], [])


def test_a_marked_list_may_overtake_its_packet():
    world, peer = Shelved(), Module("198.51.100.9")
    ask_early(world, world.prove(peer), [codec.sha256(b"line")])

    publish(world, peer, [b"line"])
    world.shelf.commit()

    assert read_states(world.take()) == [[CONFIRMED]]


@pytest.mark.parametrize(("texts", "state"), [([b"line"], WITHHELD), ([], LACKING)])
def test_without_a_commit_a_marked_list_gets_its_response_within_a_second(texts, state):
    world, peer = Shelved(), Module("198.51.100.9")
    publish(world, peer, texts)
    ask_early(world, world.prove(peer), [codec.sha256(b"line")])

    sent = world.advance(0.7)
    world.shelf.answer()

    assert read_states(sent + world.take()) == [[state]]


def test_a_marked_list_of_saved_packets_does_not_wait():
    world, peer = Shelved(), Module("198.51.100.9")
    ids = publish(world, peer, [b"line"])
    world.shelf.commit()

    assert ask_early(world, peer, ids) == [[CONFIRMED]]


def test_the_spare_byte_of_our_own_clients_marks_nothing():
    world, peer = Shelved(), Peer("198.51.100.9")

    ask_early(world, peer, publish(world, peer, [b"line"]))

    assert len(list(world.core.take_questions())) == 1


def test_marked_lists_beyond_their_buffer_get_their_responses_at_once():
    world, responses = Shelved(), []
    peers = [world.prove(Module(f"198.51.100.{n}")) for n in range(1, 11)]
    ids = publish(world, peers[0], [b"line"]) * 16

    for peer in peers * 26:
        responses.append(ask_early(world, peer, ids))
        world.pass_time(0.001)

    assert responses == [[]] * 256 + [[[WITHHELD] * 16]] * 4
    assert world.count("lists_unawaited") == 4
