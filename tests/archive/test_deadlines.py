"""A ttl is a deadline, for any length up to the retention."""

import pytest

from srpnode.config.schema import Application
from srpnode.core import codec
from tests.support.core.archived import DAY_S, HOUR_S, WEEK_S, Server
from tests.support.core.walker import ALL, Walker, tags


@pytest.mark.parametrize("kept", [(), (Application("cluster", cache_retention="7d"),)])
@pytest.mark.parametrize("ttl_s", [300, 5 * HOUR_S, 6 * HOUR_S + 30, 7 * HOUR_S, DAY_S, 6 * DAY_S])
def test_a_reader_gets_a_packet_until_its_deadline_and_no_longer(kept, ttl_s):
    server = Server(*kept)
    ids = server.publish(ttl=1000 * ttl_s)
    server.wait(ttl_s - 2)
    walker = Walker(server)
    assert walker.walk() == tags(ids)

    server.pass_time(3)

    assert walker.walk() == []


def test_a_ttl_does_not_outlast_the_retention():
    server = Server()
    server.publish(ttl=30_000 * DAY_S)

    server.wait(WEEK_S + 1)

    assert server.read() == []


@pytest.mark.parametrize(
    ("ttl_s", "after_s", "left_ms"),
    [
        (HOUR_S, 600, 3_000_000),
        (DAY_S, 600, 1000 * (DAY_S - 600)),
        (7 * HOUR_S, HOUR_S + 600, codec.TTL_MS - 1_800_001),
        (7 * HOUR_S, 5 * HOUR_S, 2000 * HOUR_S),
    ],
    ids=["short", "long", "never like the default", "long at first"],
)
def test_a_copy_carries_the_time_that_is_left(ttl_s, after_s, left_ms):
    server = Server()
    server.publish(ttl=1000 * ttl_s)
    server.wait(after_s)
    walker = Walker(server)

    walker.request(wanted=ALL)

    assert [each.frame["ttl"] for each in walker.packets] == [left_ms]
