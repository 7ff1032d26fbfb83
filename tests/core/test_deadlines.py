"""A ttl is a deadline, for any length up to the retention."""

import pytest

from srpnode.config.schema import Application
from srpnode.core import codec
from tests.core.walker import ALL, Walker, tags
from tests.support.core.applications import Host
from tests.support.core.world import SUB

HOUR, DAY = 3_600, 86_400


def publish(host, ttl_s):
    return host.publish("cluster", 1, subcluster_id=SUB, ttl=1000 * ttl_s)


def wait(host, seconds):
    """Jumps, and leaves the sweep a minute."""
    host.pass_time(seconds - 60)
    host.advance(60)


@pytest.mark.parametrize("kept", [(), (Application("cluster", cache_retention="7d"),)])
@pytest.mark.parametrize("ttl_s", [300, 5 * HOUR, 6 * HOUR + 30, 7 * HOUR, DAY, 6 * DAY])
def test_a_reader_gets_a_packet_until_its_deadline_even_before_the_sweep(kept, ttl_s):
    host = Host(*kept)
    ids = publish(host, ttl_s)
    wait(host, ttl_s - 2)
    walker = Walker(host)
    assert walker.walk() == tags(ids)

    host.pass_time(3)

    assert walker.walk() == []


def test_a_ttl_does_not_outlast_the_retention():
    host = Host()
    publish(host, 30 * DAY)

    wait(host, 7 * DAY + 1)

    assert Walker(host).walk() == []


@pytest.mark.parametrize(
    ("ttl_s", "after_s", "left_ms"),
    [
        (HOUR, 600, 3_000_000),
        (DAY, 600, 1000 * (DAY - 600)),
        (7 * HOUR, HOUR + 600, codec.TTL_MS - 1_800_001),
        (7 * HOUR, 5 * HOUR, 2000 * HOUR),
    ],
    ids=["short", "long", "never like the default", "long at first"],
)
def test_a_copy_carries_the_time_that_is_left(ttl_s, after_s, left_ms):
    host = Host()
    publish(host, ttl_s)
    wait(host, after_s)
    walker = Walker(host)

    walker.request(wanted=ALL)

    assert [each.frame["ttl"] for each in walker.packets] == [left_ms]
