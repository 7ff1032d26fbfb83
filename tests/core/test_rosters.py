"""A node tells socket-relay.js who is in its rooms, and whether an event has reached them all."""

import pytest

from srpnode.core import codec, node
from tests.support.core.world import CLUSTER, SUB, Peer, World, named, only

POLL, ROSTERS = b"\x14", b"\x15"
TOKEN = b"toke"
TOO_LARGE, NO_MEMBER = 254, 255
HARD_NAT = 128
SYMMETRIC = 5
SERVED_HOPS = 15


class Device(Peer):
    """Its pongs have the mark of the current module."""

    def pong(self, ping, **message):
        text = codec.decode(super().pong(ping, **message))["message"]
        return codec.encode(codec.PONG, next_id=b"\x01", message=text)


def enter(world, count, kind=Device, first=1, **values):
    values = {"subcluster": SUB, **values}
    return [world.connect(kind(f"198.18.{n}.1", **values)) for n in range(first, first + count)]


def poll(world, peer, rooms=(SUB,), cookie=None):
    """Returns the code and the entries of each record, by position."""
    [pong] = only(world.send(peer, peer.ping()), codec.PONG)
    message = TOKEN + (cookie or pong.data[7:11]) + b"".join(rooms)
    request = codec.encode(codec.SYNC, cluster_id=CLUSTER, usr1=POLL, message=message)
    records = {}
    for response in only(world.send(peer, request), codec.SYNC):
        body = response.frame["message"]
        assert (response.frame["usr1"], body[:5]) == (ROSTERS, TOKEN + b"\0")
        body = body[5:]
        while body:
            end = 6 + 4 * body[1] * (body[1] < TOO_LARGE)
            records[body[0]] = body[1], {body[at : at + 3]: body[at + 3] for at in range(6, end, 4)}
            body = body[end:]
    return records


def list_hops(world, sender, text=b"event"):
    sent = only(world.send(sender, sender.publish(text)), codec.PUBLISH)
    return {each.to: each.frame["hops"] for each in sent}


def test_a_roster_has_the_other_members_with_their_nat_and_silence():
    world = World()
    asker, home = enter(world, 2)
    [phone] = enter(world, 1, first=3, nat_type=SYMMETRIC)
    enter(world, 1, first=4, subcluster=named("other"))
    world.pass_time(7)

    assert poll(world, asker) == {0: (2, {home.peer_id[:3]: 7, phone.peer_id[:3]: HARD_NAT + 7})}


def test_a_poll_shows_nothing_of_a_room_that_the_asker_has_not_joined():
    world = World()
    [asker] = enter(world, 1)
    enter(world, 2, first=2, subcluster=named("other"))

    assert poll(world, asker, [named("other"), SUB]) == {0: (NO_MEMBER, {}), 1: (0, {})}
    assert poll(world, asker, [named("other")]) == {0: (NO_MEMBER, {})}


def test_a_poll_shows_nothing_of_a_room_that_the_operator_has_blocked_since():
    world = World()
    asker, _ = enter(world, 2)

    world.node.run_command(node.RULES, bytearray(node.pack_rules(denied=[SUB[:8]])))

    assert poll(world, asker) == {0: (NO_MEMBER, {})}


def test_polls_keep_a_membership_that_would_have_ended():
    world = World()
    asker, _ = enter(world, 2)

    for _ in range(20):
        world.advance(30)
        records = poll(world, asker)

    assert records == {0: (0, {})}


def test_a_member_that_misses_a_ping_is_not_listed():
    world = World()
    asker, gone = enter(world, 2)
    gone.alive = False
    world.advance(45)

    assert poll(world, asker) == {0: (0, {})}


@pytest.mark.parametrize(("members", "code"), [(240, 239), (241, TOO_LARGE)])
def test_the_largest_rosters_come_in_a_datagram_each(members, code):
    world = World()
    asker, *_ = enter(world, members)

    records = poll(world, asker, [SUB] * 3)

    assert [each for each, _ in records.values()] == [code] * 3


@pytest.mark.parametrize(
    ("changes", "counter"), [({"cookie": b"fake"}, "drop_forged"), ({"rooms": []}, "drop_summary")]
)
def test_a_bad_poll_is_dropped_and_counted(changes, counter):
    world = World()
    asker, _ = enter(world, 2)

    assert poll(world, asker, **changes) == {}
    assert world.count(counter) == 1


def test_a_lookup_introduces_only_the_named_members_of_a_large_room():
    world = World()
    asker, *others = enter(world, 200)
    wanted = others[10::20]
    tags = b"".join(each.peer_id[:3] for each in wanted)
    message = codec.decode(asker.join())["message"]
    ids = {"cluster_id": CLUSTER, "subcluster_id": SUB}

    sent = world.send(asker, codec.encode(codec.JOIN, hops=1, usr4=tags, message=message, **ids))

    assert {each.to for each in only(sent, codec.INTRO)} == {p.endpoint for p in [asker, *wanted]}


def test_only_the_current_module_is_told_that_an_event_has_reached_all_members():
    world = World()
    sender, current = enter(world, 2)
    [plain] = enter(world, 1, Peer, first=3)

    assert list_hops(world, sender) == {current.endpoint: SERVED_HOPS, plain.endpoint: 2}


def test_an_event_that_misses_a_member_is_unmarked_and_returns_to_its_sender():
    world = World(publish_fan_out=3)
    sender, *_ = enter(world, 6)

    hops = list_hops(world, sender)

    assert list(hops.values()) == [2] * 4
    assert sender.endpoint in hops


@pytest.mark.parametrize(
    ("kind", "members", "hops"),
    [(Device, 215, [SERVED_HOPS] * 214), (Device, 216, [2] * 109), (Peer, 215, [2] * 108)],
    ids=["served whole", "too large", "plain peers"],
)
def test_a_room_with_the_module_gets_up_to_twice_the_fan_out(kind, members, hops):
    world = World()
    sender, *_ = enter(world, members, kind)

    assert list(list_hops(world, sender).values()) == hops


def test_a_member_of_a_crowded_network_displaces_nobody_in_a_small_room():
    world = World()
    sender, *_ = enter(world, 7)
    for host in range(1, 40):
        world.connect(Device(f"198.19.0.{host}", subcluster=named("other")))
    world.connect(Device("198.19.0.99", subcluster=SUB))

    assert list(list_hops(world, sender).values()) == [SERVED_HOPS] * 7


def test_no_copy_is_marked_if_a_limit_refuses_one():
    world = World()
    sender, alone = enter(world, 2)
    for port in range(9000, 9004):
        world.connect(Device("198.18.3.1", port, subcluster=SUB))
    world.node.set_limits(address_out_bytes_per_second=2000)
    world.pass_time(2)

    events = [list_hops(world, sender, bytes([number]) * 300) for number in range(3)]

    missed = next(hops for hops in events if sum(at == "198.18.3.1" for at, _ in hops) < 4)
    assert missed[alone.endpoint] == 2


def test_an_event_returns_to_a_sender_whose_membership_a_restart_has_ended():
    world = World()
    [sender] = enter(world, 1, subcluster=named("other"))
    sender.subcluster = SUB

    assert list_hops(world, sender) == {sender.endpoint: 2}


@pytest.mark.parametrize(
    ("index", "mark", "is_relayed"),
    [(1, b"\1", True), (2, b"\1", False), (64, None, True), (65, None, False)],
)
def test_only_plain_peers_get_the_payload_of_a_large_event_unasked(index, mark, is_relayed):
    world = World()
    sender, device = enter(world, 2)
    [plain] = enter(world, 1, Peer, first=3)

    sent = world.send(sender, sender.publish(b"fragment", index=index, usr4=mark))

    receivers = {each.to for each in only(sent, codec.PUBLISH)}
    assert (plain.endpoint in receivers, device.endpoint in receivers) == (True, is_relayed)
