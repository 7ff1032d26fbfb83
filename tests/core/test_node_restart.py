"""A client joins again as soon as its restarted bootstrap node pings it."""

from dataclasses import replace

import pytest

from srpnode.core import codec
from tests.core.behind import HUBS, Behind
from tests.support.core.world import only


class WithCookies(Behind):
    def answer(self, item):
        messages = [codec.decode(pong)["message"] for pong in super().answer(item) if pong]
        return [*(codec.encode(codec.PONG, clock=77, message=each) for each in messages), None][:2]


@pytest.mark.parametrize(("uptime_ms", "has_restarted"), [(1500, True), (60_000, False)])
def test_a_ping_without_our_cookie_reveals_a_restart(uptime_ms, has_restarted):
    nat = WithCookies(31)
    nat.find_out()
    for _ in range(100):
        nat.carry(nat.world.advance(0.1))
    node = replace(HUBS[0], uptime_ms=uptime_ms, cookie=78)

    (ping,) = only(nat.world.send(node, node.ping()), codec.PING)
    sent = nat.world.send(node, node.pong(ping)) + nat.world.advance(0.1)

    assert bool(only(sent, codec.JOIN)) == has_restarted
