"""A node tells an outbox the state of many packets at once."""

import pytest

from srpnode.core import codec
from tests.support.core.applications import Host
from tests.support.core.disk import Disk
from tests.support.core.world import Peer, named, only

LIST, STATES = b"\x09", b"\x0a"
LACKING, WITHHELD, CONFIRMED = 1, 2, 3


def ask(host, packet_ids):
    """The states in the node's response, or None without one."""
    peer = host.connect(Peer("198.51.100.9"))
    items = b"".join(each[:6] + b"\0" for each in packet_ids)
    request = codec.encode(codec.SYNC, usr1=LIST, message=items, packet_id=named("list"))
    for response in only(host.send(peer, request), codec.SYNC):
        message = response.frame["message"]
        assert response.frame["usr1"] == STATES
        assert len(message) == len(items)
        assert [message[at : at + 6] for at in range(0, len(items), 7)] == [
            each[:6] for each in packet_ids
        ]
        return list(message[6::7])
    return None


def test_a_list_shows_which_packets_are_saved_unsaved_and_unknown():
    host = Host()
    disk = Disk(lambda: (host.wall_ms, host.mono_us))
    disk.start(host.node)
    saved = host.publish("chat", 126)
    disk.step()
    unsaved = host.publish("chat", 1)

    states = ask(host, [named("unknown"), *unsaved, *saved])

    assert states == [LACKING, WITHHELD] + [CONFIRMED] * 126


@pytest.mark.parametrize("count", [0, 129])
def test_an_empty_or_overlong_list_is_dropped_and_counted(count):
    host = Host()
    assert ask(host, [named("unknown")] * count) is None
    assert host.count("drop_summary") == 1


def test_a_pong_announces_that_the_node_takes_lists():
    host, peer = Host(), Peer("198.51.100.9")
    (pong,) = only(host.send(peer, peer.ping()), codec.PONG)
    packet_id = pong.frame["packet_id"]
    assert packet_id[25] & 128
    assert packet_id[19] & 1
