"""A long message ends at most its own session, whichever of its fragments are lost."""

import mmap
import secrets
import struct
from pathlib import Path

import pytest

from tests.support.core.world import Peer
from tests.support.servers.gateway import Page
from tests.support.wire.webrtc import (
    BINARY,
    DATA,
    FIRST,
    FORWARD_TSN,
    LAST,
    UNORDERED,
    encode_chunk,
    packet,
)

pytestmark = pytest.mark.full

FRAGMENT = bytes(1000)
LONG = 70  # fragments


@pytest.fixture
def neighbour(gateway):
    with Page(gateway.at) as page:
        page.dial()
        yield page


def talk(page):
    node = tuple(page.greeting["nodes"][0])
    ping_id = secrets.token_hex(6)
    page.send(node, Peer("0.0.0.0").ping(isReflection=True, pingId=ping_id))
    while ping_id.encode() not in page.receive()[1]:
        pass


def send_message(page, fragments, lost=(), sequence=None):
    """Returns the value of a FORWARD TSN that abandons it. With a sequence number it is ordered."""
    for i in range(fragments):
        flags = FIRST * (i == 0) | LAST * (i == fragments - 1) | UNORDERED * (sequence is None)
        if i not in lost:
            head = struct.pack("!IHHI", page.tsn, 0, sequence or 0, BINARY)
            page.send_chunk(DATA, head + FRAGMENT, flags)
        page.tsn += 1
    streams = b"" if sequence is None else struct.pack("!HH", 0, sequence)
    return struct.pack("!I", page.tsn - 1) + streams


@pytest.mark.parametrize("sequences", [(None, None), (1, 2)], ids=["unordered", "ordered"])
def test_no_lost_fragment_of_a_long_message_stops_another_session(gateway, neighbour, sequences):
    """The sender abandons a message while the last fragment of the second is still on its way."""
    for lost in range(2 * LONG):
        print("lost fragment", lost)
        # At one address, a page could get the port of an earlier one whose session still exists.
        with Page(gateway.at, f"127.1.{lost}.1") as page:
            page.dial()
            forwards = []
            for i, sequence in enumerate(sequences):
                missing = [each - i * LONG for each in (lost, 2 * LONG - 1)]
                forwards.append(send_message(page, LONG, missing, sequence))
                talk(neighbour)
            page.send_chunk(FORWARD_TSN, forwards[lost // LONG])
            talk(neighbour)


@pytest.mark.parametrize("sequence", [None, 1], ids=["unordered", "ordered"])
def test_a_long_message_ends_its_session(gateway, sequence):
    with Page(gateway.at) as page:
        page.dial()
        send_message(page, LONG, sequence=sequence)
        with pytest.raises(ConnectionError):
            page.receive()
    assert gateway.count("drop_message") == 1


def send_broken_messages(page):
    """Abandoning the first starts the partial delivery of the second, which is then abandoned."""
    first_tsn = page.tsn
    page.tsn += 3 * LONG
    send_message(page, 1)  # usrsctp fills the gap before it, even beyond the receive window
    page.tsn = first_tsn
    forwards = [send_message(page, 3, [1]), send_message(page, LONG, [LONG - 2])]
    send_message(page, LONG, [LONG - 2])
    return forwards


def test_no_record_is_read_after_a_long_message_in_the_same_datagram(gateway, neighbour):
    with Page(gateway.at) as page:
        page.dial()
        for forward in send_broken_messages(page):
            page.dtls.send(packet(FORWARD_TSN, forward, page.tag))
        page.socket.send(page.dtls.bio_read(65536))
        talk(neighbour)


def test_a_packet_that_abandons_twice_stops_no_other_session(gateway, neighbour):
    with Page(gateway.at) as page:
        page.dial()
        first, second = send_broken_messages(page)
        page.dtls.send(packet(FORWARD_TSN, first, page.tag) + encode_chunk(FORWARD_TSN, second))
        page.flush()
        talk(neighbour)
    assert gateway.count("drop_malformed") == 1


def resident_bytes(gateway):
    return int(Path(f"/proc/{gateway.process.pid}/statm").read_text().split()[1]) * mmap.PAGESIZE


@pytest.mark.parametrize("named", [0, 0xFFFF])
def test_a_long_message_that_is_abandoned_at_once_leaks_no_memory(gateway, named):
    """The FORWARD TSN that starts its partial delivery also lists its sequence number."""
    resident = []
    for i in range(40):
        with Page(gateway.at, f"127.1.{i}.1") as page:
            page.dial()
            forward, _ = send_broken_messages(page)
            page.send_chunk(FORWARD_TSN, forward + struct.pack("!HH", 0, named))
            with pytest.raises(ConnectionError):
                page.receive()
        resident.append(resident_bytes(gateway))
    assert resident[-1] - resident[9] < 30 * LONG * len(FRAGMENT) / 2
