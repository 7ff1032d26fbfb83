"""The Python face of the codec where the reference has no say: limits, errors, hashes."""

import pytest

from srpnode.core import codec
from tests.cext.generate import SCHEMAS
from tests.support.wire.vectors import MAXIMA, frame

ID = "ab" * 32


@pytest.mark.parametrize("field", MAXIMA)
def test_encode_refuses_a_field_over_its_maximum(field: str) -> None:
    most = MAXIMA[field]
    assert len(codec.encode(codec.PUBLISH, **{field: bytes(most)})) > most  # type: ignore[arg-type]
    for length in (most + 1, 65536, 65536 + most):
        with pytest.raises(ValueError, match="maximum"):
            codec.encode(codec.PUBLISH, **{field: bytes(length)})  # type: ignore[arg-type]


def test_the_largest_datagram_has_1421_bytes() -> None:
    fields = {name: bytes([7]) * most for name, most in MAXIMA.items()}
    data = codec.encode(codec.STREAM, **fields)  # type: ignore[arg-type]
    assert len(data) == 1421
    assert codec.decode(data)["sig"] == fields["sig"]


def test_encode_takes_only_known_types() -> None:
    for kind in (0, 9, -1, 256):
        with pytest.raises(ValueError, match="type"):
            codec.encode(kind)


def test_numbers_at_their_limits() -> None:
    data = codec.encode(codec.SYNC, clock=2**32 - 1, hops=2**32 - 1, index=-(2**31), ttl=0)
    packet = codec.decode(data)
    assert (packet["clock"], packet["hops"], packet["index"], packet["ttl"]) == (
        2**32 - 1,
        2**32 - 1,
        -(2**31),
        0,
    )
    with pytest.raises(OverflowError):
        codec.encode(codec.SYNC, hops=2**32)


def test_the_clock_wraps_at_two_billion() -> None:
    assert codec.decode(codec.encode(codec.SYNC, clock=2_000_000_000))["clock"] == 0
    assert codec.decode(codec.encode(codec.SYNC, clock=1_999_999_999))["clock"] == 1_999_999_999


def test_decode_says_why() -> None:
    with pytest.raises(codec.Malformed) as caught:
        codec.decode(b"\x01")
    assert caught.value.reason == "short"
    with pytest.raises(codec.Malformed) as caught:
        codec.read_message(frame(codec.PING, b"{}"))
    assert caught.value.reason == "missing"
    assert codec.decode(frame(codec.PING, b"{}"))["message"] == b"{}"


@pytest.mark.parametrize(
    ("address", "good"),
    [
        ("0.0.0.0", True),
        ("255.255.255.255", True),
        ("1.20.30.4", True),
        ("256.0.0.1", False),
        ("1.2.3", False),
        ("1.2.3.", False),
        ("1.2.3.4.", False),
        ("1.2.3.4.5", False),
        (".1.2.3.4", False),
        ("1..2.3", False),
        ("01.2.3.4", False),
        ("1.2.3.00", False),
        ("1.2.3.1000", False),
        ("1.2.3.4 ", False),
        (" 1.2.3.4", False),
        ("1,2,3,4", False),
        ("-1.2.3.4", False),
        ("::1", False),
        ("localhost", False),
        ("", False),
    ],
)
def test_only_dotted_ipv4_addresses_are_read(address: str, good: bool) -> None:
    text = f'{{"requesterPeerId":"{ID}","responderPeerId":"{ID}","address":"{address}"}}'
    read = codec.read_message(frame(codec.PONG, text.encode()))
    assert read.get("address") == (address if good else None)


LONGEST = {
    "PeerId": ID,
    "packetId": ID,
    "Hash": ID[:40],
    "pingId": "0123456789abc",
    "reflectionId": "0123456789ab",
    "key": "k" * 128,
    "ddress": "255.255.255.255",
    "ort": 65535,
    "Type": 31,
    "uptime": 2**53 - 1,
    "cacheSize": 2**53 - 1,
    "timestamp": 2**53 - 1,
    "Deadline": 2**53 - 1,
}


@pytest.mark.parametrize("kind", SCHEMAS)
def test_a_message_with_the_longest_values_is_read_and_written(kind: int) -> None:
    message = {
        key: next((value for end, value in LONGEST.items() if key.endswith(end)), False)
        for key in SCHEMAS[kind].split()
    }
    assert codec.read_message(frame(kind, codec.write_message(message))) == message


PING = {"requesterPeerId": ID}
# read_message() passes its result through the writer of the core, so these tests cover both.
NUMBERS = sorted({0, *(10**n + step for n in range(16) for step in (-1, 0, 1)), 1234567890123456})


@pytest.mark.parametrize("number", NUMBERS)
def test_numbers_of_every_length_are_read_and_written(number: int) -> None:
    message = {**PING, "uptime": number, "timestamp": number}
    assert codec.read_message(frame(codec.PING, codec.write_message(message))) == message


def test_every_port_and_every_byte_of_an_address_is_read_and_written() -> None:
    messages = [
        {**PING, "natType": 31, "port": port, "address": f"{port >> 8}.0.{port & 255}.{port >> 8}"}
        for port in range(1, 65536)
    ]
    read = [codec.read_message(frame(codec.JOIN, codec.write_message(m))) for m in messages]
    assert read == messages


def is_key_known(kind: int, key: str) -> bool:
    try:
        codec.read_message(frame(kind, codec.write_message({key: 0})))
    except codec.Malformed as error:
        return error.reason != "key"
    return True


@pytest.mark.parametrize("kind", [codec.PING, codec.PONG, codec.INTRO, codec.JOIN])
def test_a_key_with_one_wrong_letter_is_unknown(kind: int) -> None:
    keys = SCHEMAS[kind].split()
    misspelt = [f"{key[:at]}_{key[at + 1 :]}" for key in keys for at in range(len(key))]
    assert [key for key in keys + misspelt if is_key_known(kind, key)] == keys
