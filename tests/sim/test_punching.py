"""How often a punch through a symmetric NAT succeeds. Fixed seeds make the count exact."""

import pytest

from tests.sim.rooms import PORT_RESTRICTED, SYMMETRIC, Internet
from tests.support.core.world import CLUSTER, named

SEEDS = range(200)


def is_punched_at_once(seed):
    internet = Internet(seed=seed)
    a, b = internet.peer(PORT_RESTRICTED), internet.peer(SYMMETRIC)
    internet.wait(5)  # one attempt, and no second one
    return a.path_to(b) == b.path_to(a) == "direct"


def test_nearly_every_first_attempt_succeeds():
    """256 sockets meet one of 1024 open ports in 98.35 % of the attempts."""
    successes = sum(map(is_punched_at_once, SEEDS))

    assert successes >= 0.95 * len(SEEDS)


@pytest.mark.parametrize("cluster", [CLUSTER, named("another application")])
def test_a_silent_client_opens_ports_only_for_a_member_of_its_room(cluster):
    internet = Internet()
    silent = internet.peer(PORT_RESTRICTED)
    for number in range(4):
        internet.peer(SYMMETRIC, cluster=cluster, rooms=[named(f"room {number}")])
    internet.wait(300)
    assert silent.count("ports_opened") == 0

    member = internet.peer(SYMMETRIC)
    internet.wait(5)

    assert silent.count("ports_opened") > 0
    assert silent.path_to(member) == "direct"
