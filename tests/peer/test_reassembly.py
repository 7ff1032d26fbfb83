"""Split messages become whole in any order, whatever others add to them."""

from __future__ import annotations

import itertools
import os
import random
import sys
from typing import TYPE_CHECKING, Any, cast

import pytest

from srpnode.core import codec
from srpnode.peer.crypto import SealError
from srpnode.peer.wire.reassembly import LIFETIME_S, PACKETS_MAX, RIVALS_MAX, Composer
from tests.support.wire.vectors import load

if TYPE_CHECKING:
    from srpnode.core.codec import Frame


class Messages:
    """A composer with the messages that open. validated: a member has made all heads."""

    def __init__(self, *opening: bytes, validated: bool = False) -> None:
        self.composer: Composer[bytes] = Composer(self.promise, self.unseal)
        self.opening = opening
        self.validated = validated
        self.tried = 0

    def promise(self, head: Frame) -> str:
        return codec.sha256(self.opening[0]).hex() if self.validated else ""

    def unseal(self, head: Frame, sealed: bytes) -> bytes:
        self.tried += 1
        if sealed not in self.opening:
            raise SealError
        return sealed

    def missing(self, now_s: float, announced: bool = False) -> list[bytes]:
        return self.composer.missing(now_s, announced, PACKETS_MAX)

    def add(self, *packets: Frame, now_s: float = 0.0) -> list[bytes]:
        """The messages that these packets complete."""
        return [
            whole for packet in packets if (whole := self.composer.add(packet, now_s)) is not None
        ]


def split(message: bytes, ts: int = 1) -> list[Frame]:
    """The packets of a message."""
    return [
        codec.decode(codec.encode(codec.PUBLISH, **part)) for part in codec.split(message, ts=ts)
    ]


def changed(packet: Frame, **fields: Any) -> Frame:
    """The packet with other fields."""
    result = dict(packet)
    result.update(fields)
    return cast("Frame", result)


def following(before: Frame, message: bytes, **fields: Any) -> Frame:
    """An invented packet with the id that fits behind another."""
    packet_id = codec.sha256(codec.sha256(before["packet_id"]), codec.sha256(message))
    return changed(
        before,
        index=before["index"] + 1,
        packet_id=packet_id,
        message=message,
        next_id=b"\0",
        **fields,
    )


@pytest.mark.parametrize(
    "vector", [v for v in load("splits") if v["size"] > 1024], ids=lambda v: str(v["size"])
)
def test_a_message_that_the_reference_splits_becomes_whole_in_any_order(
    vector: dict[str, Any],
) -> None:
    packets = [codec.decode(bytes.fromhex(packet["hex"])) for packet in vector["packets"]]
    message = bytes.fromhex(vector["message"])
    for order in (packets, packets[::-1], random.Random(1).sample(packets, len(packets))):
        assert Messages(message).add(*order) == [message]


def test_a_head_to_which_the_reference_has_added_a_time_is_taken() -> None:
    message = os.urandom(3000)
    head, *fragments = split(message, ts=77)
    text = b'{"meta":{"ts":77},"ts":77,"size":3000,"indexes":3}'
    assert Messages(message).add(changed(head, message=text), *fragments) == [message]


@pytest.mark.parametrize(
    "text",
    [
        b"no JSON",
        b"[" * 1024,
        b'{"meta":' + b"{" * 1000,
        b'{"meta":{},"ts":1,"size":3000,"indexes":0}',
        b'{"meta":{},"ts":1,"size":3000,"indexes":9999}',
        b'{"meta":{},"ts":1,"size":3000,"indexes":"3"}',
    ],
)
def test_a_head_without_sense_is_dropped(text: bytes) -> None:
    messages = Messages()
    head = codec.decode(
        codec.encode(codec.PUBLISH, index=0, message=text, packet_id=codec.sha256(text))
    )
    assert messages.add(head) == []
    assert messages.missing(64.0) == []


def test_a_head_with_another_text_than_its_id_says_is_dropped() -> None:
    message = os.urandom(3000)
    head, *fragments = split(message)
    lie = changed(head, message=b'{"meta":{},"ts":1,"size":1024,"indexes":1}')
    assert Messages(message).add(lie, *fragments, head) == [message]


@pytest.mark.parametrize("validated", [False, True])
def test_invented_branches_do_not_hide_the_message(validated: bool) -> None:
    message = os.urandom(5000)
    text = f'{{"sha256":"{codec.sha256(message).hex()}"}}'
    packets = [
        codec.decode(codec.encode(codec.PUBLISH, **part))
        for part in codec.split(message, text, ts=1)
    ]
    messages = Messages(message, validated=validated)
    invented = [following(packet, os.urandom(1024)) for packet in packets[:-2]]
    invented += [following(packets[-2], os.urandom(900)) for _ in range(2)]
    invented += [changed(packet, next_id=os.urandom(32)) for packet in packets[1:-1]]
    assert messages.add(*packets[:-1], *invented, packets[-1]) == [message]
    assert messages.tried == (1 if validated else 3)


def test_an_answer_is_taken_in_however_many_rivals_it_has() -> None:
    message = os.urandom(3000)
    head, first, second, third = split(message)
    messages = Messages(message)
    messages.add(head, *(changed(second, packet_id=os.urandom(32)) for _ in range(RIVALS_MAX)))
    assert messages.add(second, first) == []
    assert messages.missing(1.0)[0] == second["packet_id"]
    assert messages.composer.add(second, 1.0, asked=True) is None
    assert messages.add(third) == [message]


def test_the_next_packet_is_taken_in_however_many_rivals_it_has() -> None:
    message = os.urandom(3000)
    packets = split(message)
    invented = [following(packets[1], os.urandom(1024)) for _ in range(RIVALS_MAX)]
    assert Messages(message).add(*packets[:2], *invented, *packets[2:]) == [message]


def test_invented_gaps_do_not_keep_us_from_asking_for_the_true_packet() -> None:
    """Each invented packet names another one that nobody has."""
    packets = split(os.urandom(50_000))
    messages = Messages()
    messages.add(*packets[:3])
    last = packets[2]
    for _ in range(40):
        last = following(last, os.urandom(1024))
        twin = changed(last, next_id=os.urandom(32))
        messages.add(changed(last, next_id=os.urandom(32)), twin)
    turns = [messages.composer.missing(2.0**turn, False, 64) for turn in range(8)]
    assert packets[3]["packet_id"] in itertools.chain(*turns)


def test_invented_bytes_under_the_next_packets_id_do_not_keep_it_away() -> None:
    message = os.urandom(3000)
    packets = split(message)
    invented = [changed(packets[2], message=os.urandom(1024)) for _ in range(RIVALS_MAX)]
    assert Messages(message).add(*packets[:2], *invented, *packets[2:]) == [message]


def test_invented_packets_that_name_the_next_do_not_keep_it_away() -> None:
    """They and changed copies take all places for the true packet before it."""
    message = os.urandom(1500)
    packets = split(message)
    invented = [changed(packets[1], packet_id=os.urandom(32)) for _ in range(2)]
    invented += [changed(packets[1], next_id=os.urandom(32)) for _ in range(2)]
    assert Messages(message).add(packets[0], *invented, *packets[1:]) == [message]


def test_a_finished_message_is_not_collected_again() -> None:
    message = os.urandom(3000)
    packets = split(message)
    messages = Messages(message)
    assert messages.add(*packets, *packets, following(packets[1], os.urandom(1024))) == [message]
    assert messages.missing(64.0) == []


def test_no_more_packets_are_held_than_allowed() -> None:
    messages = Messages()
    first, *_, last = (os.urandom(32) for _ in range(PACKETS_MAX + 10))
    fragment = split(os.urandom(3000))[1]
    messages.add(changed(fragment, previous_id=first))
    for _ in range(PACKETS_MAX - 1):
        messages.add(changed(fragment, previous_id=os.urandom(32)))
    assert first in messages.missing(64.0)
    messages.add(changed(fragment, previous_id=last))
    missing = messages.missing(64.0)
    assert first not in missing
    assert len(missing) == PACKETS_MAX


def test_a_message_without_new_packets_is_forgotten() -> None:
    messages = Messages()
    messages.add(split(os.urandom(3000))[1], now_s=1.0)
    messages.add(split(os.urandom(3000))[1], now_s=LIFETIME_S + 2)
    assert len(messages.missing(LIFETIME_S + 3)) == 1


def test_each_packet_is_looked_at_once() -> None:
    """The number of calls for a fragment does not grow with the fragments that are here."""
    message = os.urandom(400_000)
    packets = split(message)
    random.Random(1).shuffle(packets)
    calls = 0

    def count(*_: object) -> None:
        nonlocal calls
        calls += 1

    messages = Messages(message)
    sys.setprofile(count)
    try:
        whole = messages.add(*packets)
    finally:
        sys.setprofile(None)
    assert whole == [message]
    assert calls < 150 * len(packets)


class TestMissing:
    """What to ask for."""

    def test_packets_that_others_name_as_their_next(self) -> None:
        packets = split(os.urandom(8000))
        messages = Messages()
        messages.add(*(packets[i] for i in (0, 1, 3, 5, 6)))
        assert messages.missing(0.5) == []
        wanted = {packets[i]["packet_id"] for i in (2, 4, 7)}
        asked_at_s = [second for second in range(1, 40) if set(messages.missing(second)) == wanted]
        assert asked_at_s == [1, 2, 4, 8, 16, 32]

    def test_the_head(self) -> None:
        packets = split(os.urandom(3000))
        messages = Messages()
        messages.add(packets[2])
        assert messages.missing(1.0) == [packets[0]["packet_id"]]

    def test_messages_of_members_are_told_apart(self) -> None:
        packets = split(os.urandom(3000))
        messages = Messages(b"", validated=True)
        messages.add(packets[0])
        assert messages.missing(1.0, announced=True) == [packets[1]["packet_id"]]
