"""How often a punch through a symmetric NAT succeeds. Fixed seeds make the count exact."""

from tests.sim.rooms import PORT_RESTRICTED, SYMMETRIC, Internet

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
