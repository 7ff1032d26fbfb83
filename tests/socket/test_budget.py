"""Uploads and channels share the device's line, and small messages go first, in virtual time."""

import pytest

from tests.socket.cases import combine, mark_long
from tests.socket.conversations import FOR_EVER_S, HOME
from tests.socket.scenes import MODULE, disrupt
from tests.socket.transfers import (
    DEEP_MS,
    FILE,
    JITTER,
    KBIT,
    MBIT,
    PART_BYTES,
    PHOTO,
    TO_ALL,
    TO_FIRST,
    limit,
    transfer,
)
from tests.support.lab.model.runner import RELEASE

pytestmark = pytest.mark.full

SENDS = {"file": FILE, "photo": PHOTO}
INVITED_S = 32  # by then, the new server has invited the sender's cache, which leaves at once
LONG_WAY = "device.delayMs = 290"


@pytest.mark.one_version
@combine(["8-short", "8-deep"], members=[8, 29], queue_ms={"short": 100, "deep": DEEP_MS})
def test_a_photo_for_each_member_is_sent_about_once_and_chat_goes_on(model, members, queue_ms):
    size = 100_000
    scene = {"members": [HOME] * (members + 1), "arrival_s": 0.2, "length_s": 18 + 1.2 * members}

    result = transfer(model, TO_ALL, size, limit(MBIT, queue_ms), chats=True, start_s=15, **scene)

    assert members * (size // PART_BYTES) <= result.parts < 1.3 * members * size / PART_BYTES
    assert max(result.chat_ms) < 1000


@pytest.mark.parametrize("send", SENDS.values(), ids=SENDS)
def test_chat_goes_on_beside_a_large_message_on_a_slow_line_with_a_deep_queue(model, send):
    line = limit(128 * KBIT, DEEP_MS)

    result = transfer(model, send, 200_000, line, chats=True, start_s=INVITED_S, length_s=62)

    assert max(result.chat_ms) < 1000
    assert result.seconds < 24  # the photo and the chat fill the line for 21 s


@pytest.mark.one_version
def test_chat_goes_on_beside_a_file_of_60_kb_for_each_member(model):
    scene = {"members": [HOME] * 6, "length_s": 20}

    result = transfer(model, TO_ALL, 60_000, limit(MBIT, DEEP_MS), chats=True, **scene)

    assert max(result.chat_ms) < 1000


@pytest.mark.one_version
def test_only_the_first_file_of_60_kb_delays_chat_on_a_slow_line(model):
    """A line counts as fast until it has been full. Each file takes 5 s, or seven lines."""
    send = f"(async () => {{ for (let count = 0; count < 4; count++) await {FILE} }})()"

    result = transfer(model, send, 60_000, limit(128 * KBIT, DEEP_MS), chats=True, length_s=40)

    assert max(result.chat_ms[7:]) < 1000


@pytest.mark.one_version
def test_a_photo_passes_a_slow_line_with_a_short_queue(model):
    """Its packets fill the line for 5.5 s, and the queue holds fewer than four."""
    result = transfer(model, PHOTO, 200_000, limit(400 * KBIT, 100), length_s=25)

    assert result.seconds < 10  # batches of two use two thirds of the line, and then a tick passes
    assert result.parts < 1.15 * 200_000 / PART_BYTES


@pytest.mark.one_version
def test_late_responses_to_an_upload_that_has_ended_do_not_slow_down_the_next(model):
    """A batch is lost, and leaves again between the responses to its two lists."""
    habit = """
    at(5, async () => {
      device.largestBytes = 1200
      await room.emit('small', 'x'.repeat(3000))
      await sleep(0.1)
      let stalls = 0
      peer.on('#send', ({ type }) => {
        if (type === 5 && stalls++ === 0) device.stallsUntilMs = device.clock.ms + 1500
      })
    })
    at(9, () => (device.largestBytes = Infinity))"""

    result = transfer(model, PHOTO, 500_000, habit=habit, start_s=12, length_s=30)

    assert result.seconds < 5


@pytest.mark.one_version
def test_a_photo_needs_few_lists(model):
    result = transfer(model, PHOTO, 295 * PART_BYTES, length_s=15)

    assert result.lists <= 78 / 4


@pytest.mark.one_version
@combine(
    ["file-jitter", "photo-jitter", "file-1 Mbit"],
    send=SENDS,
    line={"fast": "", "jitter": JITTER, "1 Mbit": limit(MBIT, DEEP_MS), "600 ms": LONG_WAY},
)
def test_a_single_transfer_takes_no_more_bytes_and_hardly_longer_than_released(model, send, line):
    """On a long way, the budget's start costs a round trip, and a confirmation waits a tick."""
    ours, released = (
        transfer(model, send, 400_000, line, module=module, length_s=24)
        for module in (MODULE, RELEASE)
    )

    assert ours.sent_bytes <= 1.01 * released.sent_bytes
    assert ours.seconds <= 1.03 * released.seconds + (1 if line == LONG_WAY else 0.1)


@pytest.mark.one_version
@pytest.mark.parametrize("line", [JITTER, *mark_long("")], ids=["jitter", "no jitter"])
def test_the_losses_of_a_radio_do_not_slow_down_a_file_for_each_member(model, line):
    """One window that shrank at each loss would need over 8 s with jitter."""
    scene = {"members": [HOME] * 7, "length_s": 18}

    result = transfer(model, TO_ALL, 150_000, f"{line}; device.loss = 0.03", **scene)

    assert result.seconds < 4


@pytest.mark.one_version
@combine(
    ["file-silent", "file-short queue", "photo-deep queue"],
    send={
        "file": TO_FIRST,
        "photo": f"({TO_ALL.replace('values()]', 'values()].slice(1)')}, {PHOTO})",
    },
    trouble=["silent", "deep queue", "short queue"],
)
def test_troubled_members_hold_up_nobody(model, send, trouble):
    """Three of four members are silent, or have 64 kbit/s. Each of them gets a file."""
    slow_line = limit(64 * KBIT, DEEP_MS if trouble == "deep queue" else 100)
    habit = f"if (Number(device.address.split('.')[2]) > 101) setTimeout(() => {slow_line}, 5000)"
    quits = [disrupt("restart", 7, FOR_EVER_S, each) for each in (2, 3, 4) if trouble == "silent"]
    scene = {"members": [HOME] * 5, "disruptions": quits, "habit": habit, "length_s": 24}

    result = transfer(model, send, 500_000, limit(MBIT, DEEP_MS), chats=True, **scene)

    assert result.seconds < 10  # alone, it takes 6 s; with an even share of the line, 20 s
    assert max(result.chat_ms) < 1000


@pytest.mark.one_version
@combine(["file-600"], send=SENDS, round_trip_ms=[200, 600])
def test_a_transfer_goes_on_when_the_round_trip_grows(model, send, round_trip_ms):
    """The new delay looks like a queue at first. The line takes 10 s for the file."""
    habit = f"at(12, () => (device.delayMs = {round_trip_ms / 2 - 10}))"

    result = transfer(model, send, 1_000_000, limit(MBIT, DEEP_MS), habit=habit, length_s=32)

    # A photo's packets are larger, and its confirmation needs a tick and a further round trip.
    assert result.seconds < (19 if send == PHOTO else 16)
    assert result.parts < 1.1 * 1_000_000 / PART_BYTES
