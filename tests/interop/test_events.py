"""Events of applications: they arrive opened and verified, and the node keeps them for those who come later."""

from __future__ import annotations

import os

import pytest

from tests.support.base.waiting import settled
from tests.support.servers.fixtures import Clients, NewRaw, StartNode
from tests.support.servers.sut import Introducer
from tests.support.wire import datagram
from tests.support.wire.datagram import Packet
from tests.support.wire.raw import RawPeer
from tests.support.wire.reference import Client

pytestmark = pytest.mark.full

SUBCLUSTER = "subcluster"
EVENT = "news"


def joined(clients: Clients, node: Introducer, **options: object) -> Client:
    """A client that listens to EVENT; it does so before it is ready, or what comes first would be opened by nobody."""
    client = clients(node, **options)
    client.listen(SUBCLUSTER, EVENT)
    client.ready()
    return client


def packed(clients: Clients, *events: bytes, cluster: str = "cluster") -> list[list[bytes]]:
    """For each event the datagrams that publish it, made by the reference."""
    result = []
    for data in events:
        answer = clients.process.request(
            "pack",
            cluster=cluster,
            subcluster=SUBCLUSTER,
            event=EVENT,
            data=datagram.base64_text(data),
        )
        result.append([bytes.fromhex(text) for text in answer["datagrams"]])
    return result


def ids(datagrams: list[list[bytes]]) -> set[str]:
    """packetIds of encoded packets."""
    found = set()
    for event in datagrams:
        for data in event:
            packet = datagram.decode(data)
            assert packet is not None
            found.add(packet.packet_id.hex())
    return found


@pytest.mark.parametrize("direct", [True, False], ids=["with-each-other", "through-the-node-only"])
def test_events_of_all_sizes_arrive(node: Introducer, clients: Clients, direct: bool) -> None:
    a = joined(clients, node)
    # Without a path to each other, all there is goes through the node.
    b = joined(clients, node, blocked=[] if direct else [a.address])
    if direct:
        a.wait_join(b)
        b.wait_join(a)
    for sender, receiver in ((a, b), (b, a)):
        for size in (20, 10_000, 200_000):
            data = os.urandom(size)
            sender.emit(SUBCLUSTER, EVENT, data)
            receiver.wait_message(data)


@pytest.mark.main_job
def test_stored_and_forwarded(node: Introducer, clients: Clients, raw: NewRaw) -> None:
    """A publishes and leaves; only then B comes."""
    a = joined(clients, node)
    counter = raw()
    events = [b"while you were away", os.urandom(10_000)]
    for data in events:
        a.emit(SUBCLUSTER, EVENT, data)
    counter.wait_cache_size(len(a.cache()), *node.entries)
    a.close()
    b = joined(clients, node)
    for data in events:
        b.wait_message(data)


# The reference converts the cached packet itself into its answer, so that it is no longer a publish
# packet afterwards.
@pytest.mark.reference_fails("an answered packet is no longer served to late joiners")
def test_query_for_a_packet_that_only_the_node_holds(
    node: Introducer, clients: Clients, raw: NewRaw
) -> None:
    data = b"only the node knows"
    a = joined(clients, node)
    (packet_id,) = a.emit(SUBCLUSTER, EVENT, data)
    counter = raw()
    counter.wait_cache_size(1, *node.entries)
    a.close()
    for _ in range(2):  # a second asker is answered like the first
        b = joined(clients, node)
        b.wait_message(data)
        b.forget()
        b.query(packet_id)
        answer = b.wait("answer")
        assert answer["packetId"] == packet_id
        opened = clients.process.request("open", subcluster=SUBCLUSTER, data=answer["message"])[
            "data"
        ]
        assert bytes.fromhex(opened) == data
        assert f"{answer['address']}:{answer['port']}" in {entry.endpoint for entry in node.entries}
        b.close()
    # An answer is a copy: the packet itself is still what it was, also for somebody who comes after
    # the questions.
    late = joined(clients, node)
    assert late.wait_message(data)["type"] == datagram.PUBLISH


# The reference multicasts an answer on its way back instead of following the return route.
@pytest.mark.reference_fails("answers do not follow the return route")
def test_an_answer_finds_its_way_back(start_node: StartNode, clients: Clients, raw: NewRaw) -> None:
    """What only another client holds is answered through the node, to the asker and to nobody else."""
    node = start_node(limits=("separate_rooms = false",))  # these peers share no room
    ((wanted,),) = packed(clients, b"in one client's cache")
    packet = datagram.decode(wanted)
    assert packet is not None
    entry = node.entries[0]
    asker, bystander = raw(), raw()
    for peer in (asker, bystander):
        peer.connect(entry)
    holder = raw()
    holder.connect(entry)
    asker.query(packet.packet_id, entry)
    question = holder.wait(lambda a: a.packet.type == datagram.QUERY, "the question, relayed")
    assert question.packet.json == {"packetId": packet.packet_id.hex()}
    holder.send(packet.answer_to(question.packet), entry)
    found = asker.wait(
        lambda a: a.packet.type == datagram.QUERY and a.packet.usr4 == b"2",
        "the answer on the way it came",
    )
    assert found.packet.packet_id == packet.packet_id
    assert found.packet.message == packet.message
    bystander.ping(entry)  # what the node sent before has come
    assert not [a for a in bystander.arrivals(datagram.QUERY) if a.packet.usr4 == b"2"]


def stream_packet(sender: RawPeer, receiver_id: str, payload: bytes, hops: int = 1) -> Packet:
    return Packet(
        datagram.STREAM,
        hops=hops,
        message=payload,
        usr3=bytes.fromhex(receiver_id),
        usr4=bytes.fromhex(sender.peer_id),
    )


def test_streams_go_through_the_node_as_proxy(node: Introducer, raw: NewRaw) -> None:
    """A stream to a peer that the node knows goes to that one alone; one to a stranger goes nowhere."""
    entry = node.entries[0]
    a, b, bystander = raw(), raw(), raw()
    for peer in (a, b, bystander):
        peer.connect(entry)
    payload = os.urandom(900)
    a.send(stream_packet(a, b.peer_id, payload), entry)
    arrival = b.wait(lambda arrival: arrival.packet.type == datagram.STREAM, "the stream")
    assert arrival.packet.message == payload
    assert arrival.packet.usr3.hex() == b.peer_id
    assert arrival.packet.usr4.hex() == a.peer_id
    assert arrival.source == (entry.address, entry.port)
    a.send(stream_packet(a, os.urandom(32).hex(), payload), entry)
    for peer in (a, b, bystander):
        peer.ping(entry)  # what the node sent before has come
    assert [len(peer.arrivals(datagram.STREAM)) for peer in (a, b, bystander)] == [0, 1, 0]


# The reference forwards streams with the hops that they came with.
@pytest.mark.reference_fails("does not count the hops of a stream")
def test_hops_of_a_stream_are_counted(node: Introducer, raw: NewRaw) -> None:
    entry = node.entries[0]
    a, b = raw(), raw()
    for peer in (a, b):
        peer.connect(entry)
    for hops in (0, 15, 16, 17, 2**32 - 1):
        a.send(stream_packet(a, b.peer_id, f"hops {hops}".encode(), hops), entry)
    for peer in (a, b):
        peer.ping(entry)
    arrived = {a.packet.message: a.packet.hops for a in b.arrivals(datagram.STREAM)}
    assert arrived == {b"hops 0": 1, b"hops 15": 16}


# The reference gates a summary by its bytes, so that it serves only the first of several late
# joiners; the others are saved two seconds later by a sync that they mean for a peer behind a proxy
# and send to the proxy, the node.
def test_partly_overlapping_caches_converge_for_all_late_joiners(
    node: Introducer, clients: Clients, raw: NewRaw
) -> None:
    events = [f"event {i}".encode() * (1 + i % 7) for i in range(40)]
    datagrams = packed(clients, *events)
    everything = ids(datagrams)
    # The node holds the first 25, a client that comes with what it kept holds the last 25.
    first = joined(clients, node, preload=[data for event in datagrams[:25] for data in event])
    counter = raw()
    counter.wait_cache_size(25, *node.entries)
    first.close()
    second = joined(clients, node, preload=[data for event in datagrams[15:] for data in event])
    second.wait_cached(everything)
    counter.wait_cache_size(40, *node.entries)
    for data in events[:15]:
        second.wait_message(data)
    second.close()
    # Several at once, with nothing and with something, who hear nobody but the node.
    hosts = [clients.net.host() for _ in range(5)]
    late = [
        clients(
            node,
            address=host,
            blocked=[other for other in hosts if other != host],
            preload=[data for event in datagrams[:10] for data in event] if i % 2 else [],
        )
        for i, host in enumerate(hosts)
    ]
    for client in late:
        client.listen(SUBCLUSTER, EVENT)
    for client in late:
        client.wait_cached(everything)
    for i, client in enumerate(late):
        for data in events[10 if i % 2 else 0 :]:
            client.wait_message(data)
    # Converged: nobody keeps sending.
    settled(lambda: [len(client.log(datagram.PUBLISH)) for client in late], quiet_s=2.0)
