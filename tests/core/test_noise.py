"""Quiet addresses lose nothing while together they hold under half of the cache."""

import pytest

from srpnode.config.schema import Application
from tests.support.core import inside
from tests.support.core.applications import Host
from tests.support.core.world import Peer, named

DAY = 86_400
PACKETS = 500  # fill the cache


def make_host(*applications):
    return Host(*applications, cache_max_bytes=PACKETS * 8 * 160)


def publish(host, user, percent, cluster, room="room"):
    """Each user has an address and a room of its own."""
    host.publisher = Peer(f"198.51.{user}.1", cluster=None)
    return host.publish(cluster, PACKETS * percent // 100, subcluster_id=named(f"{room} {user}"))


def wait_a_day(host):
    host.pass_time(DAY)
    host.advance(200)


def publish_chats(host, users, percent):
    ids = [each for user in range(users) for each in publish(host, user, percent, "chat")]
    wait_a_day(host)
    return ids


@pytest.mark.parametrize(("quiet", "percent", "noisy"), [(1, 45, 1), (10, 4, 1), (15, 2, 5)])
def test_noisy_users_lose_their_own_packets_and_get_all_unused_space(quiet, percent, noisy):
    host = make_host()
    chats = publish_chats(host, quiet, percent)

    for turn in range(40):
        newest = publish(host, 100 + turn % noisy, 5, "game")

    assert host.held("chat") == chats
    assert host.held("game")[-len(newest) :] == newest
    assert host.cached() == PACKETS
    inside.check(host.node)


@pytest.mark.parametrize("later_room", ["room", "another"])
def test_a_user_that_is_noisy_for_days_loses_its_own_oldest_packets(later_room):
    """The quiet address has more expired packets than the noisy one."""
    host = make_host()
    chats = publish_chats(host, 1, 45)
    publish(host, 100, 30, "game")
    wait_a_day(host)

    newest = publish(host, 100, 45, "game", later_room)

    assert host.held("chat") == chats
    assert set(newest) < set(host.held("game"))


def test_a_quiet_room_outlasts_a_noisy_one_at_the_same_address():
    host = make_host()
    chats = publish_chats(host, 1, 20)

    publish(host, 0, 200, "game", "another")

    assert host.held("chat") == chats


def test_a_photo_that_fits_into_half_of_a_full_cache_keeps_its_beginning():
    host = make_host()
    publish_chats(host, 25, 4)

    photo = publish(host, 100, 49, "photos")

    assert host.held("photos") == photo


def test_spare_packets_cost_no_application_its_own_retention():
    host = make_host(Application("kept", cache_retention="7d"))
    publish_chats(host, 10, 4)

    kept = publish(host, 100, 90, "kept")

    assert host.held("kept") == kept
