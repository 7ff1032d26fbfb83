"""What the writer does about the old packets that a linked server brings."""

import pytest

from tests.support.core.linking import cut, linked, mend, post, regular
from tests.support.core.walker import tags


def test_a_cursor_skips_no_late_packet_in_a_room_that_was_empty_meanwhile():
    net, a, b = linked(None, None)
    cut(net)
    late = post(net, a, 1)
    net.run(10)
    post(net, b, 1, ttl=30_000)
    reader = regular(net, b)
    net.run(1300)
    assert b.stored() == []

    mend(net)

    assert reader.walk(b) == tags(late)


@pytest.mark.parametrize("refilled", [0, 3])
def test_a_server_takes_back_old_copies_from_its_peers_only_without_a_refill(refilled):
    net, a, b = linked(None, None)
    post(net, a, refilled)
    b.reboot()
    net.run(60)
    net.client().join(b.endpoints[0])
    net.run(1)

    copies = post(net, b, 1, hops=16)

    assert b.lacking(copies) == bool(refilled)
