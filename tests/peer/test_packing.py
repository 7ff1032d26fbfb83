"""Events as packets, and back."""

from __future__ import annotations

import os
import sys
import time
from types import FrameType
from typing import TYPE_CHECKING, Any, cast

import pytest

from srpnode import Encryption
from srpnode.core import codec
from srpnode.peer import clock
from srpnode.peer.crypto import sign
from srpnode.peer.wire import packing
from srpnode.peer.wire.packing import REFUSALS_PER_SECOND, SocketPeers
from tests.peer.packets import PEER, frame, packer

if TYPE_CHECKING:
    from srpnode.core.codec import Frame


@pytest.mark.parametrize(("size", "count"), [(200, 20_000), (1500, 3000)], ids=["one", "split"])
def test_a_flood_from_one_peer_leaves_time_for_events(
    size: int, count: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Beyond a limit for each second, only messages with a member's tag are opened."""
    monkeypatch.setattr(clock.Clock, "monotonic", lambda _: 1.0)
    member = packer()
    (packet,) = packer().pack("news", b"true")
    opened = 0

    def count_opened(called: FrameType, event: str, _: object) -> None:
        nonlocal opened
        opened += event == "call" and called.f_code.co_name == "crypto_box_seal_open"

    invented = [codec.split(os.urandom(size), ts=n) for n in range(count)]
    flood = [
        frame({**packet, **part}, previous_id=part["previous_id"] or b"\0")
        for parts in invented
        for part in parts
    ]
    sys.setprofile(count_opened)
    try:
        heard = [member.unpack(junk, PEER, asked=False) for junk in flood]
        event = member.unpack(frame(packet), PEER, asked=False)
    finally:
        sys.setprofile(None)
    assert heard == [None] * len(flood)
    assert 0 < opened < 2 * REFUSALS_PER_SECOND
    assert member.unopened == count
    assert event == b"true"
    assert event.verified


@pytest.mark.parametrize("size", [100, 1500], ids=["one", "split"])
@pytest.mark.parametrize("sender", ["socket peer", "old tag"])
def test_a_flood_hides_no_event_that_the_room_accepts(
    sender: str, size: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The core has cached the packet, so no catch-up would bring it again."""
    monkeypatch.setattr(clock.Clock, "monotonic", lambda _: 1.0)
    member = packer(SocketPeers.WHOLE if sender == "socket peer" else SocketPeers.NONE)
    value = os.urandom(size)
    with monkeypatch.context() as earlier:
        earlier.setattr(packing, "wall_ms", lambda: int(1000 * (time.time() - 3 * 86_400)))
        packets = packer().pack("news", value)
    if sender == "socket peer":
        packets[0]["previous_id"] = codec.UNSET
    for n in range(REFUSALS_PER_SECOND + 1):
        for part in codec.split(os.urandom(size), ts=n):
            member.unpack(frame({**packets[0], **part}), PEER, asked=False)

    *_, event = [member.unpack(frame(packet), PEER, asked=False) for packet in packets]

    assert member.unopened == REFUSALS_PER_SECOND + 1
    assert event == value


@pytest.mark.parametrize("is_late", [False, True])
def test_a_changed_head_does_not_take_its_name_from_an_event(is_late: bool) -> None:
    head, *fragments = map(frame, packer().pack("file", os.urandom(50_000)))
    forged = cast("Frame", {**head, "usr1": os.urandom(32), "previous_id": b""})
    received = [forged, *fragments, head] if is_late else [forged, head, *fragments]
    member = packer()
    *_, event = filter(None, [member.unpack(packet, PEER, asked=False) for packet in received])
    assert event.verified
    assert event.event_id == codec.sha256(b"file")


@pytest.mark.parametrize("size", [200, 50_000])
@pytest.mark.parametrize("is_signed", [True, False])
def test_a_copy_by_another_member_does_not_hide_an_event(size: int, is_signed: bool) -> None:
    data = os.urandom(size)
    first, *others = packer().pack("news", data)
    thief = Encryption.create_key_pair("thief")
    copy = {**first, "usr2": thief.public_key, "sig": sign(data, thief.private_key)}
    if not is_signed:
        copy["usr2"] = first["usr2"]
    copy["previous_id"] = packer()._tag(copy, time.time_ns() // 1_000_000, ())
    member = packer()
    received = map(frame, [copy, *others, first, *others])
    copied, event = filter(None, [member.unpack(each, PEER, asked=False) for each in received])
    assert (copied.id == event.id) != is_signed  # without the thief's key, it is a mere replay
    assert event.verified
    assert event.public_key == first["usr2"]
    for packet in (copy, first, *others):
        assert member.unpack(frame(packet), PEER, asked=False) is None


def test_a_changed_copy_of_an_old_head_fetches_nothing() -> None:
    """The composer has forgotten the event by then."""
    packets = list(map(frame, packer().pack("file", os.urandom(5000))))
    member = packer()
    assert member.unpack(packets[0], PEER, asked=False) is None
    assert any(member.unpack(packet, PEER, asked=False) for packet in packets[1:])
    member.composer = packer().composer
    changed = cast("Frame", {**packets[0], "usr3": os.urandom(32)})
    assert member.unpack(changed, PEER, asked=False) is None
    assert member.composer.missing(time.monotonic() + 1, announced=True, most=64) == []


@pytest.mark.parametrize(
    ("hours", "verified"), [(-31, False), (-29, True), (24, True), (31, False)]
)
def test_a_tag_is_valid_for_six_hours_and_a_day_of_clock_skew(hours: int, verified: bool) -> None:
    (packet,) = packer().pack("news", old := b"old".ljust(100))
    member = packer()
    tag = packer()._tag(packet, packet_time_ms(packet) + hours * 3_600_000, ())
    event = member.unpack(frame(packet, previous_id=tag), PEER, asked=False)
    assert event == old
    assert event.signed
    assert event.verified == verified


def packet_time_ms(packet: dict[str, Any]) -> int:
    return int.from_bytes(packet["previous_id"][:8], "big")
