"""What a datagram costs does not grow with the tables: instructions counted, not time."""

from __future__ import annotations

import os

import pytest

from tests.core.cost import FULL, FULL_LISTS, Size, measure
from tests.support.core import inside
from tests.support.core.world import CLUSTER, MAIN, Peer, World, named, number

pytestmark = pytest.mark.full

KINDS = {"ping", "publish", "duplicate", "stream", "question", "answer", "unvalidated"}
# Instructions that each kind may cost at any size, about half as much again as it does.
MOST = {
    "ping": 10_500,
    "publish": 7_000,
    "duplicate": 2_500,
    "stream": 2_500,
    "question": 7_000,
    "answer": 6_500,
    "unvalidated": 12_500,
}


def costs(size: Size, kinds: set[str] = KINDS) -> dict[str, float]:
    try:
        return measure(size, kinds, samples=1)
    except OSError as error:
        pytest.skip(f"COSTS ARE NOT CHECKED: {error}")


@pytest.mark.skipif(
    os.environ.get("SRPNODE_SANITIZE") == "1",
    reason="the sanitizer's own instructions would be counted",
)
def test_costs_are_flat() -> None:
    """A full cache and a hundred thousand peers add at most a tenth to the cost of a datagram."""
    one, thousand, all_full = (
        costs(Size(1, 0), KINDS - {"publish"}),
        costs(Size(1000, 0)),
        costs(Size(100_000, 13_000)),
    )
    assert set(all_full) == KINDS
    for kind, cost in all_full.items():
        assert cost <= MOST[kind], (kind, cost)
        assert cost > 500, (kind, cost, "nothing was done")
        for other in (one, thousand):
            if kind in other:
                assert cost <= 1.1 * other[kind] + 200, (kind, cost, other[kind])


@pytest.mark.skipif(
    os.environ.get("SRPNODE_SANITIZE") == "1",
    reason="the sanitizer's own instructions would be counted",
)
def test_ejection_is_flat() -> None:
    """Each insertion into a full cache ejects and relays another packet: not twice the cost."""
    small, *larger = (costs(size, {"publish"}) for size in FULL)
    for large in larger:
        assert large["publish"] <= 1.1 * small["publish"] + 200
        assert large["publish"] <= 2 * MOST["publish"]


@pytest.mark.skipif(
    os.environ.get("SRPNODE_SANITIZE") == "1",
    reason="the sanitizer's own instructions would be counted",
)
@pytest.mark.parametrize("lists", FULL_LISTS)
def test_full_access_lists_add_at_most_three_tenths(lists):
    kinds = {"ping", "publish", "duplicate", "stream"}
    without, full = costs(Size(1000, 0), kinds), costs(Size(1000, 0, lists=lists), kinds)

    ratios = {kind: full[kind] / without[kind] for kind in kinds}

    assert all(1 < ratio <= 1.3 for ratio in ratios.values()), ratios


def test_a_join_in_a_small_cluster_costs_the_same_however_many_rooms_its_sender_has():
    def cost(rooms):
        world = World(peers=4096)
        peer = world.connect(Peer("198.51.100.7", subcluster=named("new")))
        for room in range(rooms):
            inside.make_member(world.node, peer.endpoint, CLUSTER, named(str(room)))
        batch = [(peer.join(), number(peer.address), peer.port, MAIN)]
        try:
            return inside.instructions(world.node, batch, world.mono_us, world.wall_ms)
        except OSError as error:
            pytest.skip(f"COSTS ARE NOT CHECKED: {error}")

    few, many = cost(2), cost(250)
    assert 500 < many <= 1.1 * few
