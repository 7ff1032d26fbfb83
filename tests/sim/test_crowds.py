"""The member rooms of join(), with the real core and default limits in virtual time."""

import ipaddress

import pytest

from srpnode.core import codec, node
from tests.sim.crowds import count_known, enter, gather, is_sampled
from tests.sim.rooms import OTHERS, PEERS, PORT_RESTRICTED, SYMMETRIC, Internet
from tests.support.core.world import CLUSTER, SUB


@pytest.mark.parametrize("nat", [PORT_RESTRICTED, pytest.param(SYMMETRIC, marks=pytest.mark.full)])
def test_a_hundred_members_behind_one_address_and_a_newcomer_know_each_other(nat):
    internet = Internet()
    members = gather(internet, 100, box=internet.world.add_box(nat))

    members.append(enter(internet))
    internet.wait(6)

    assert [*map(count_known, members)] == [100] * 101
    assert not any(map(is_sampled, members))


@pytest.mark.full
def test_a_hundred_members_that_start_together_make_up_for_lost_introductions():
    """The introductions exceed what a node sends to one address in a second."""
    internet = Internet(loss=0.01)
    box = internet.world.add_box(PORT_RESTRICTED)

    members = [enter(internet, box=box) for _ in range(100)]
    for member in members:
        member.offer_local_address()
    internet.wait(180)

    assert [*map(count_known, members)] == [99] * 100


@pytest.mark.parametrize(
    ("join", "limits"),
    [
        (node.JOIN, {}),
        (node.JOIN_WHOLE, {"room_members": 40}),
    ],
)
def test_other_rooms_and_those_beyond_a_limit_get_a_sample_and_know_it(join, limits):
    internet = Internet(**limits)
    gather(internet, 40, join)
    internet.wait(45)

    newcomer = enter(internet, join)
    internet.wait(3)

    assert 5 <= count_known(newcomer) <= 16
    assert is_sampled(newcomer)


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_a_low_rate_of_introductions_gives_a_sample_and_renewals_bring_the_rest(seed):
    """The next renewal of any member ends the sampling, so the test looks often."""
    internet = Internet(seed=seed, introductions_per_minute=70)
    gather(internet, 40)
    internet.wait(45)

    newcomer = enter(internet)
    was_sampled = False
    for _ in range(3000):
        internet.wait(0.001)
        was_sampled |= is_sampled(newcomer)
    sample = count_known(newcomer)
    internet.wait(120)

    assert was_sampled
    assert 5 <= sample <= 16
    assert (count_known(newcomer), is_sampled(newcomer)) == (40, False)


def test_a_member_that_joins_too_often_makes_nobody_think_that_the_room_is_too_large():
    internet = Internet(introductions_per_minute=200)
    *members, hasty = gather(internet, 40)

    for _ in range(6):
        hasty.command(node.LEAVE, CLUSTER + SUB)
        hasty.command(node.JOIN_WHOLE, CLUSTER + SUB)
        internet.wait(2)

    assert not any(map(is_sampled, [*members, hasty]))


def test_a_room_of_exactly_the_limit_is_whole():
    internet = Internet(room_members=40)
    *_, last = gather(internet, 40)
    internet.wait(3)
    assert (count_known(last), is_sampled(last)) == (39, False)


def test_relayed_handshakes_cause_no_rapid_probes():
    """The newcomer is too slow to respond, and probes of a path in use would take 50 datagrams."""
    internet = Internet()
    member, newcomer = enter(internet, nat=SYMMETRIC), enter(internet, nat=SYMMETRIC, group=OTHERS)
    internet.wait(10)
    internet.restrict(newcomer.host, internet.nodes)
    before = internet.world.traffic(PEERS)["sent"]
    ends = {"subcluster_id": SUB[:16], "usr3": newcomer.id, "usr4": member.id}

    for salt in range(5):
        member.command(node.STREAM, codec.encode(codec.STREAM, message=bytes([1, salt]), **ends))
        internet.wait(1)

    assert 5 <= internet.world.traffic(PEERS)["sent"] - before < 15


# --- confirmations ---


def talk(internet, pair, seconds, source=None):
    """Each end streams once a second, and confirms what arrives. Returns the other datagrams."""
    before = internet.world.traffic(PEERS)["sent"]
    for _ in range(seconds):
        for sender, receiver in (pair, pair[::-1]):
            sender.stream(receiver)
            internet.wait(0.05)
            for event in receiver.take("stream"):
                endpoint = source or event[2]
                receiver.command(node.CONFIRM_PATH, node.pack_bootstrap(*endpoint, sender.id))
        internet.wait(0.9)
    return internet.world.traffic(PEERS)["sent"] - before - 2 * seconds


def talking(nat=PORT_RESTRICTED):
    internet = Internet()
    pair = enter(internet, nat=nat), enter(internet, nat=PORT_RESTRICTED)
    internet.wait(100)
    talk(internet, pair, 3)
    return internet, pair


@pytest.mark.parametrize("nat", [PORT_RESTRICTED, SYMMETRIC])
def test_confirmations_replace_the_probes_of_a_path(nat):
    """Probes would take four datagrams a second."""
    internet, (a, b) = talking(nat)

    assert talk(internet, (a, b), 200) < 200

    assert a.take("leave") == b.take("leave") == []
    a.stream(b)
    internet.wait(0.05)
    (event,) = b.take("stream")
    relays = {internet.world.endpoint(each)[0] for each in internet.nodes}
    assert int(ipaddress.ip_address(event[2][0])) not in relays


def test_a_frame_from_a_relay_confirms_no_direct_path():
    internet, pair = talking()
    address, port = internet.world.endpoint(internet.nodes[0])
    assert talk(internet, pair, 20, (str(ipaddress.ip_address(address)), port)) > 70


@pytest.mark.parametrize("is_doubted", [False, True])
def test_a_confirmed_path_that_dies_is_left(is_doubted):
    internet, (a, b) = talking()
    internet.restrict(a.host, [b.host])

    if is_doubted:
        a.command(node.DOUBT_PATH, b.id)
    internet.wait(0.85 if is_doubted else 1.05)

    assert a.path_to(b) == "relay"


def test_the_first_large_datagram_has_a_narrow_path_measured():
    internet = Internet()
    a, b = enter(internet), enter(internet)
    internet.restrict(a.host, [b.host], max_bytes=1000)
    internet.wait(10)
    talk(internet, (a, b), 3)
    assert a.count("paths_narrow") == 0

    a.stream(b, 1200)
    internet.wait(1.5)
    a.stream(b, 1200)
    internet.wait(0.1)

    assert len(b.take("stream")) == 1
