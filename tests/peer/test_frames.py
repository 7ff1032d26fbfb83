"""The compiled part of sessions, and the bursts in which their frames travel."""

import os
from collections import deque
from contextlib import AsyncExitStack

import pytest

from srpnode.core import codec
from srpnode.peer.delivery.sessions.channel import Record
from srpnode.peer.frames import Cipher, RecordCutter, RecordReader, group
from tests.peer.members import pair
from tests.support.base.coroutines import asynchronous, collect

HERE, THERE = ("192.0.2.1", 1), ("192.0.2.2", 1)


def cipher(**fields):
    template = codec.encode(codec.STREAM, **{"subcluster_id": bytes(16), **fields})
    return Cipher(bytes(32), bytes(32), template)


def unwrap(datagram):
    frame = codec.decode(datagram)
    return frame["message"], frame["packet_id"]


@pytest.mark.parametrize("segment_bytes", [1, 43, 44, 45, 930])
def test_records_survive_any_cut_into_segments(segment_bytes):
    records = [Record(bytes([size % 256]) * 32, 2**63 + size, b"x" * size) for size in (0, 1, 999)]
    stream = b"".join(record.encode() for record in records)
    segments, endings = RecordCutter(deque(records)).cut(len(stream), segment_bytes)
    reader = RecordReader(dict(enumerate(segments)), 999)
    reader.advance()
    assert b"".join(segments) == stream
    assert [record for _, ended in endings for record in ended] == records
    assert [Record(reader.ready, *reader.read()) for _ in records] == records
    assert reader.ready is None


def test_an_oversized_record_is_never_read():
    reader = RecordReader({0: Record(bytes(32), 0, bytes(10)).encode()}, 9)
    reader.advance()
    with pytest.raises(ValueError, match="no record"):
        reader.read()


def test_a_frame_opens_once_and_only_within_the_replay_window():
    ends = cipher()
    frames = [unwrap(ends.seal(b"x")) for _ in range(1026)]
    _, opened = ends.open(frames[index] for index in (1025, 1025, 2, 2, 1, 0))
    assert opened == [b"x", b"", b"x", b"", b"", b""]


@pytest.mark.parametrize("at", [1, 8, 9, 1023, 1024, 1039])
def test_a_changed_frame_does_not_open_or_spoil_the_true_one(at):
    ends = cipher()
    plain = b"\3" + os.urandom(1014)
    true = unwrap(ends.seal(plain))
    changed = bytearray(b"".join(true))
    changed[at] ^= 2
    forged = bytes(changed[:1024]), bytes(changed[1024:])
    assert ends.open([forged, true]) == ({}, [b"", plain])


def test_segments_open_by_number_and_a_truncated_one_is_no_segment():
    ends = cipher()
    segments = {2**64 - 1: os.urandom(1006), 0: b""}
    datagrams = [*ends.seal_segments([*segments.items()]), ends.seal(b"\1" + bytes(7))]
    assert ends.open(map(unwrap, datagrams)) == (segments, [b"\1" + bytes(7)])


def test_oversized_frames_are_refused():
    assert cipher().open([(b"\3" * 1025, bytes(16))]) == ({}, [b""])
    with pytest.raises(ValueError, match="does not fit"):
        cipher().seal_segments([(0, bytes(1007))])
    with pytest.raises(ValueError, match="does not fit"):
        cipher().seal(bytes(1016))


@pytest.mark.parametrize(
    ("fields", "source"),
    [
        ({"usr4": b"b"}, HERE),
        ({"subcluster_id": b"r" * 16}, HERE),
        ({"hops": 2}, HERE),
        ({}, THERE),
    ],
)
def test_a_run_ends_where_sender_room_or_path_changes(fields, source):
    ends, other = cipher(), cipher(**fields).seal(b"3")
    one, two = ends.seal(b"1"), ends.seal(b"2")
    runs = group([("stream", one, HERE), ("stream", two, HERE), ("stream", other, source)])
    assert runs == [("sealed", one, HERE, [unwrap(two)]), ("sealed", other, source, [])]


@pytest.mark.full
@asynchronous
async def test_a_client_does_not_apply_the_limit_of_a_relay_to_its_own_messages(new_world):
    async with AsyncExitStack() as stack:
        sender, receiver, peer = await pair(new_world(stack))
        received, sent = collect(receiver, "data"), [os.urandom(4_000_000) for _ in range(3)]
        for value in sent:
            await peer.emit("data", value)
        await peer.flush()
        assert received == sent
        assert sender.net.counters()["drop_address_bandwidth"] == 0
