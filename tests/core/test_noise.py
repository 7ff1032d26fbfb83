"""In the cache, quiet addresses lose nothing while each holds less than a noisy one."""

import pytest

from tests.support.core import inside
from tests.support.core.shelf import Shelved
from tests.support.core.world import Peer, named

PACKETS = 500  # fill the cache


class Host(Shelved):
    def __init__(self):
        super().__init__(cache_max_bytes=PACKETS * 8 * 160, replicated_per_minute=0)

    def publish(self, user, percent, room="room"):
        """Each user has an address and a room of its own."""
        sender = self.prove(Peer(f"198.51.{user}.1", subcluster=named(f"{room} {user}")))
        first = self.count("cache_inserted")
        ids = [named(str(first + n)) for n in range(PACKETS * percent // 100)]
        for each in ids:
            self.send(sender, sender.publish(bytes(1000), packet_id=each))
        self.shelf.commit()
        return ids

    def publish_chats(self, users, percent):
        return [each for user in range(users) for each in self.publish(user, percent)]

    def holds(self, ids):
        return set(ids) <= inside.packets(self.node).keys()


@pytest.mark.parametrize(("quiet", "percent", "noisy"), [(1, 40, 1), (10, 4, 1), (15, 2, 5)])
def test_noisy_users_lose_their_own_packets_and_get_all_unused_space(quiet, percent, noisy):
    host = Host()
    chats = host.publish_chats(quiet, percent)

    for turn in range(40):
        newest = host.publish(100 + turn % noisy, 5)

    assert host.holds(chats + newest)
    assert host.cached() == PACKETS
    inside.check(host.node)


def test_a_quiet_room_outlasts_a_noisy_one_at_the_same_address():
    host = Host()
    chats = host.publish_chats(1, 20)

    for _ in range(40):
        host.publish(0, 5, "another")

    assert host.holds(chats)
