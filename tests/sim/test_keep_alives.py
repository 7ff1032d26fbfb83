"""Short keep-alives replace pings, renewals and cache checks, and lose none of their effects."""

import statistics

import pytest

from srpnode.core import node, tokens
from srpnode.core.access_settings import AccessSettings, Issuer, pack_token
from tests.sim import convergence, idle
from tests.sim.rooms import DAY_S, PORT_RESTRICTED, SYMMETRIC, Internet
from tests.support.core.world import CLUSTER, START_MS, SUB, named

ROOMS = [SUB, *(named(f"room {number}") for number in range(99))]
SENT = ("out_ping", "out_pong", "out_join")


def settled(count=2, **settings):
    internet = Internet(**settings)
    peers = [internet.peer(rooms=ROOMS[:5]) for _ in range(count)]
    internet.wait(400)
    return internet, *peers


def growth(internet, peer, seconds, names=SENT):
    before = [peer.count(name) for name in names]
    internet.wait(seconds)
    return [peer.count(name) - count for name, count in zip(names, before, strict=True)]


def memberships(internet):
    return [internet.gauges(host)["memberships"] for host in internet.nodes]


def configure(internet, kind, data):
    for host in internet.nodes:
        internet.world.node(host).run_command(kind, bytearray(data))


def pages(internet):
    return sum(internet.world.node(host).counters()["sync_pages"] for host in internet.nodes)


# --- silence ---


def test_a_silent_client_costs_at_most_6_megabytes_a_day_and_a_further_room_little():
    one = idle.alone(rooms=1)
    assert one < 6
    assert (idle.alone(rooms=11) - one) / 10 < 0.3


def test_a_silent_room_of_ten_costs_at_most_20_megabytes_a_day():
    assert idle.silent_room(PORT_RESTRICTED) < 20


def test_silent_members_send_neither_pings_nor_joins_nor_page_requests():
    internet, a, _ = settled()
    before = pages(internet)
    assert growth(internet, a, 1200) == [0, 0, 0]
    assert pages(internet) - before == 0


def test_silent_members_stay_members_while_cookies_change():
    internet, a, b = settled()
    for _ in range(4 * 60):
        internet.wait(60)
        assert memberships(internet) == [12, 12]
    assert a.take("leave") == b.take("leave") == []
    assert a.count("drop_forged") == 0

    newcomer = internet.peer()
    internet.wait(2)
    assert newcomer.path_to(a) == newcomer.path_to(b) == "direct"
    internet.restrict(a.host, [newcomer.host, *internet.nodes])
    internet.restrict(b.host, [newcomer.host])
    a.publish()
    internet.wait(0.1)
    assert b.take("packet")


def test_a_room_that_keeps_differing_renews_few_others():
    internet = Internet()
    a = internet.peer(rooms=ROOMS, subclusters=len(ROOMS))
    internet.wait(10)
    for host in internet.nodes:
        internet.world.restrict(host, a.host, 250)  # passes no introduction
    member = internet.peer(SYMMETRIC)
    internet.restrict(member.host, [a.host])
    internet.wait(400)
    [joins] = growth(internet, a, 1200, ["out_join"])
    assert 2 * 40 <= joins <= 2 * 40 * 10
    assert memberships(internet) == [len(ROOMS) + 3] * 2


@pytest.mark.parametrize("nat", [PORT_RESTRICTED, SYMMETRIC])
@pytest.mark.parametrize("idle_s", range(400, 424, 4))
def test_a_mapping_of_15_seconds_stays_open_to_the_nodes(nat, idle_s):
    internet = Internet()
    a = internet.peer(box=internet.world.add_box(nat, timeout_us=15_000_000))
    internet.wait(idle_s)
    internet.peer(SYMMETRIC)
    internet.wait(1.5)
    assert a.count("in_intro") != 0


def test_a_clock_that_is_set_is_learnt_from_keep_alives():
    internet, a, _ = settled()
    for host in internet.nodes:
        internet.world.set_skew(host, -1000 * DAY_S)
    internet.wait(13)
    newcomer = internet.peer()
    internet.wait(2)
    assert (a.path_to(newcomer), a.count("drop_intro_stale")) == ("direct", 0)


def test_a_node_knows_its_distance_to_a_client():
    internet, a = settled(1)
    data = bytearray(node.PEERS_BYTES)
    internet.world.node(internet.nodes[0]).run_command(node.PEERS, data)
    [row] = [row for row in node.unpack_peers(data) if row["peerId"] == a.id.hex()]
    assert 35 <= row["distance"] <= 45


def test_a_node_soon_removes_departed_clients_under_churn():
    internet, running = Internet(), []
    for number in range(150):
        running.append(internet.peer(metered=True, rooms=[named(f"{number}")]))
        if len(running) > 20:
            internet.world.stop(running.pop(0).host)
        internet.wait(3)

    assert internet.gauges(internet.nodes[0])["connected"] - len(running) <= 12


# --- differences ---


@pytest.mark.parametrize(
    ("fault", "mean_s"),
    [
        (convergence.lost_introductions, 15),
        (convergence.lost_relayed_joins, 22),
        (convergence.lost_publish, 15),
        (convergence.restart, 21),
        (convergence.outage, 3),
        (convergence.crash, 39),
    ],
)
def test_faults_are_repaired_within_seconds(fault, mean_s):
    assert statistics.mean(fault(seed) for seed in range(10)) <= mean_s


def test_a_membership_whose_leave_was_lost_expires_alone():
    internet, a = settled(1)
    internet.restrict(a.host, internet.nodes)
    a.command(node.LEAVE, CLUSTER + SUB)
    internet.wait(0.1)
    internet.world.lift_restrictions()
    internet.wait(600)
    assert memberships(internet) == [5, 5]
    assert growth(internet, a, 600) == [0, 0, 0]


def test_a_member_that_left_a_room_is_no_longer_sent_its_packets():
    internet, a, b = settled()
    b.command(node.LEAVE, CLUSTER + SUB)
    internet.wait(900)
    assert internet.gauges(a.host)["memberships"] == 5
    assert growth(internet, a, 600) == [0, 0, 0]


def test_a_cluster_that_is_blocked_later_is_refused_and_its_memberships_end():
    internet, a = settled(1)
    configure(internet, node.RULES, node.pack_rules(clusters=[CLUSTER]))
    internet.wait(13)
    assert "cluster" in {event[2] for event in a.take("verdict")}
    internet.wait(600)
    assert memberships(internet) == [0, 0]


def test_members_whose_tags_were_evicted_keep_joining():
    def joins_of(count):
        internet = Internet()
        peers = [internet.peer(rooms=[named("elsewhere")]) for _ in range(count)]
        for peer in peers:
            peer.command(node.JOIN, CLUSTER + SUB + b"the tag!")
        internet.wait(400)
        before = sum(peer.count("out_join") for peer in peers)
        internet.wait(300)
        return sum(peer.count("out_join") for peer in peers) - before

    assert joins_of(4) == 0 < joins_of(5)


# --- access tokens ---

SHOP = Issuer("shop", bytes(range(32)))


class Shop:
    def __init__(self, lifetime_s):
        self.internet = Internet(checks_access=1)
        self.configure()
        self.client = self.internet.peer()
        self.give_token(lifetime_s)
        self.internet.wait(400)
        self.client.take("verdict")

    def configure(self, **more):
        access_settings = AccessSettings(requires_token=True, issuers=(SHOP,), **more)
        configure(self.internet, node.ACCESS_SETTINGS, access_settings.pack())

    def give_token(self, lifetime_s, subject="ann"):
        expires_s = START_MS // 1000 + self.internet.world.now_us // 10**6 + lifetime_s
        token = tokens.derive(SHOP.secret, f"shop:{expires_s}:{subject}")
        self.client.command(node.TOKEN, pack_token(token))

    def verdicts(self, seconds):
        self.internet.wait(seconds)
        return {event[2] for event in self.client.take("verdict")}


def test_a_token_expires_although_keep_alives_continue():
    shop = Shop(lifetime_s=1000)
    assert shop.verdicts(590) == set()
    assert shop.client.count("out_join") < 20
    assert shop.verdicts(45) == {"token_expired"}
    assert memberships(shop.internet) == [0, 0]


@pytest.mark.parametrize("ahead_s", [5, 40, 300])
def test_a_token_that_is_replaced_in_time_causes_no_refusal(ahead_s):
    shop = Shop(lifetime_s=1000)
    shop.internet.wait(600 - ahead_s)
    shop.give_token(3600)
    assert shop.verdicts(1000) == set()


def test_a_revocation_finds_the_subject_of_a_replaced_token():
    shop = Shop(lifetime_s=DAY_S)
    shop.give_token(DAY_S, "eve")
    assert shop.verdicts(125) == {"pending", "admitted"}
    shop.configure(revoked={"shop:eve"})
    assert memberships(shop.internet) == [0, 0]
    assert shop.verdicts(13) == {"token_revoked"}
