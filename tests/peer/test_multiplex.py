"""Byte streams in a session, in virtual time: use of the link, and frames that break the rules."""

import pytest

from srpnode.peer.delivery.sessions.channel import Sender
from srpnode.peer.delivery.sessions.multiplex import (
    CREDIT,
    DATA,
    END,
    HEAD,
    OPEN,
    RESET,
    STREAMS_MAX,
    WINDOW_BYTES,
    Multiplexer,
)
from tests.peer.virtual import pair


@pytest.mark.parametrize(("loss", "share"), [(0, 0.7), (0.01, 0.6)])
def test_a_stream_fills_most_of_a_link(loss, share):
    net, a, b = pair(loss=loss)
    near, far = a.roster.session(b.id).streams, b.roster.session(a.id).streams
    near.write(near.open_stream(), bytes(8_000_000), 0)
    size, started_s = 0, net.now_s
    while net.now_s < started_s + 3:
        net.run(0.01)
        for member, streams in ((a, near), (b, far)):
            while member.received:
                streams.receive(member.received.pop(0))
        size += sum(len(far.read(each, WINDOW_BYTES)) for each in far.take_news()[2])
    assert 8e-6 * size / (net.now_s - started_s) > share * net.mbit


@pytest.mark.parametrize(
    "frames",
    [
        [(DATA, bytes(WINDOW_BYTES)), (DATA, b"x")],
        [(END, b""), (DATA, b"x")],
        [(CREDIT, (1).to_bytes(8))],
        [(OPEN, b"")],
        [(99, b"")],
    ],
    ids=["beyond the window", "after the end", "unearned credit", "opened twice", "unknown"],
)
def test_a_frame_that_breaks_the_rules_resets_its_stream(frames):
    streams = Multiplexer(sender := Sender())
    for kind, body in [(OPEN, b""), *frames]:
        streams.receive(HEAD.pack(kind, 0) + body)
    assert streams.status(1).is_over
    assert sender.unacknowledged()[-1].payload == HEAD.pack(RESET, 1)


def test_a_stream_beyond_the_limit_is_reset():
    streams = Multiplexer(sender := Sender())
    for number in range(STREAMS_MAX + 1):
        streams.receive(HEAD.pack(OPEN, 2 * number))
    (response,) = sender.unacknowledged()
    assert response.payload == HEAD.pack(RESET, 2 * STREAMS_MAX + 1)
    assert len(streams.take_news()[2]) == STREAMS_MAX
