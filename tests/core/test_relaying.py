"""Which servers get a packet."""

import pytest

from tests.support.core.world import KEEP_ALIVE, MARK_RELAYS, NODE_ADDRESS, Peer, linked_to, named


def publish(world, sender, text):
    return [item.to for item in world.send(sender, sender.publish(text))]


def test_a_packet_also_goes_to_two_other_servers() -> None:
    remotes = [Peer(f"203.0.113.{i + 10}", 3511, peer_id=named(f"remote {i}")) for i in range(3)]
    world = linked_to(remotes)
    world.advance(1)
    sender, *others = world.connect_many(6)
    reached = set()
    for i in range(20):
        targets = [item.to for item in world.send(sender, sender.publish(b"%d" % i))]
        assert len(targets) == len(set(targets)) == 5
        assert set(targets[:3]) <= {peer.endpoint for peer in others}
        reached.update(targets[3:])
    assert reached == {peer.endpoint for peer in remotes}


@pytest.mark.parametrize("sibling_address", [NODE_ADDRESS, "127.0.0.1", "203.0.113.99"])
def test_every_packet_reaches_the_sibling_and_another_server(sibling_address):
    local = Peer(sibling_address, 3512, peer_id=named("sibling"), traits=4, mark=MARK_RELAYS)
    remote = Peer("203.0.113.10", 3511, peer_id=named("other server"))
    world = linked_to([remote], siblings=(local,))
    world.advance(1)
    sender = world.connect(Peer("198.51.100.7"))
    targets = [to for i in range(20) for to in publish(world, sender, b"%d" % i)]
    assert targets.count(remote.endpoint) == targets.count(local.endpoint) == 20
    assert remote.endpoint not in publish(world, local, b"from the sibling")


def test_reference_introducers_at_one_address_get_each_others_packets():
    one, other = (Peer("203.0.113.10", port, peer_id=named(str(port))) for port in (3511, 3512))
    world = linked_to([one, other])
    world.advance(1)
    assert other.endpoint in publish(world, one, b"event")


def test_the_indexed_peer_that_answers_is_preferred() -> None:
    """One that owes an answer gets packets only when there are too few others."""
    remotes = [Peer(f"203.0.113.{i + 10}", 3511, peer_id=named(f"remote {i}")) for i in range(4)]
    world = linked_to(remotes)
    world.advance(1)
    sender = world.connect(Peer("198.51.100.7"))
    remotes[0].alive = remotes[1].alive = False
    world.advance(KEEP_ALIVE + 2)
    world.pass_time(1)
    targets = [item.to for i in range(20) for item in world.send(sender, sender.publish(b"%d" % i))]
    assert set(targets) == {remotes[2].endpoint, remotes[3].endpoint}
    remotes[2].alive = remotes[3].alive = False
    world.advance(KEEP_ALIVE)
    world.pass_time(1)
    targets = [
        item.to for i in range(20, 60) for item in world.send(sender, sender.publish(b"%d" % i))
    ]
    assert set(targets) == {peer.endpoint for peer in remotes}
