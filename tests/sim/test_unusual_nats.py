"""Short mappings, small router tables and long keep-alives."""

import pytest

from srpnode.core import node
from tests.sim.rooms import DAY_S, OTHERS, PORT_RESTRICTED, SYMMETRIC, Internet

OPEN_PORTS_MAX = 2048


@pytest.mark.parametrize("keep_alive", [30, 90])
@pytest.mark.parametrize("timeout_s", [5, 10])
def test_short_mappings_cost_at_most_20_megabytes_a_day(timeout_s, keep_alive):
    internet = Internet()
    box = internet.world.add_box(SYMMETRIC, timeout_us=timeout_s * 10**6)
    internet.peer(box=box, metered=True, keep_alive=keep_alive)
    assert internet.megabytes_a_day(seconds=1800) < 20


@pytest.mark.parametrize("theirs", [PORT_RESTRICTED, SYMMETRIC])
def test_short_mappings_keep_their_paths(theirs):
    internet = Internet()
    box = internet.world.add_box(SYMMETRIC, timeout_us=10_000_000)
    a = internet.peer(box=box, metered=True)
    others = [internet.peer(theirs, group=OTHERS) for _ in "bc"]
    assert internet.megabytes_a_day(seconds=1800) < 20
    assert {a.path_to(each) for each in others} == {"relay" if theirs == SYMMETRIC else "direct"}


@pytest.mark.parametrize("is_told", [True, False])
def test_the_interval_returns_behind_an_ordinary_nat(is_told):
    internet = Internet()
    a = internet.peer(box=internet.world.add_box(SYMMETRIC, timeout_us=10_000_000), metered=True)
    internet.wait(600)
    internet.world.move(a.host, internet.world.add_box(SYMMETRIC))
    if is_told:
        a.command(node.REFLECT)
    else:
        internet.wait(DAY_S)
    assert internet.megabytes_a_day() < 4


@pytest.mark.parametrize("members", [8, 30])
def test_hole_punching_opens_a_bounded_number_of_ports(members):
    internet = Internet()
    others = [internet.peer(SYMMETRIC) for _ in range(members)]
    internet.wait(10)
    a = internet.peer(PORT_RESTRICTED)
    opened = [0] * 30
    for _ in range(200):
        internet.wait(1)
        opened.append(a.count("ports_opened"))
    in_30_s = [late - early for early, late in zip(opened, opened[30:], strict=False)]
    assert OPEN_PORTS_MAX // 2 < max(in_30_s) <= OPEN_PORTS_MAX
    paths = [a.path_to(each) for each in others]
    assert all(paths)
    assert paths.count("direct") >= 6
    internet.wait(600)
    assert [a.path_to(each) for each in others].count("direct") >= 2 / 3 * members  # 0.4.0: 60 %
    attempts = a.count("attempts")
    internet.wait(300)
    assert a.count("attempts") == attempts


@pytest.mark.parametrize(("keep_alive", "members"), [(0.05, 3), (120, 3), (3600, 3), (120, 70)])
def test_no_keep_alive_drops_a_client_from_its_room(keep_alive, members):
    internet = Internet(peers=256)
    others = [internet.peer(peers=256) for _ in range(members - 1)]
    a = internet.peer(keep_alive=keep_alive, peers=256)
    internet.wait(60)
    for _ in range(40):
        internet.wait(30)
        assert [internet.gauges(host)["memberships"] for host in internet.nodes] == [
            2 * members
        ] * 2
    assert [each.take("leave") for each in (a, *others)] == [[]] * members


@pytest.mark.parametrize("theirs", [PORT_RESTRICTED, SYMMETRIC])
def test_a_symmetric_nat_that_one_node_cannot_reveal_loses_no_messages(theirs):
    internet = Internet(nodes=1)
    a, b = internet.pair(SYMMETRIC, theirs)
    assert a.path_to(b) == "relay"
    assert internet.longest_gap_s(a, b, 100) == internet.longest_gap_s(b, a, 100) == 0
