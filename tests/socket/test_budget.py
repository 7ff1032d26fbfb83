"""All that a device sends shares its line, and small messages go first, in virtual time."""

from dataclasses import dataclass

import pytest

from tests.socket.cases import mark_long
from tests.socket.conversations import FOR_EVER_S, HOME, SCRIPT, list_heard, list_noted
from tests.socket.scenes import MODULE, disrupt, list_codes, play
from tests.support.lab.model.runner import RELEASE

pytestmark = [pytest.mark.full, pytest.mark.one_version]

KBIT, MBIT = 1000, 1_000_000
DEEP_MS = 30_000
PART_BYTES = 1024
FILE = "sent(partner.emit('told', payload))"
PHOTO = "sent(room.emit('told', payload))"
TO_ALL = "Promise.all([...room.peers.values()].map(each => sent(each.emit('told', payload))))"
# The sender emits a line of chat every 0.7 s, from `start` until the payload is confirmed.
TRANSFER = """
let [parts, lists] = [0, 0]
peer.on('#send', ({{ type, usr1, message }}) => {{
  parts += message?.length === 1024
  lists += type === 7 && usr1[0] === 9
}})
room.on('chat', sentMs => note(['chat', Date.now() - Number(String(sentMs))]))
at(9, () => {{ {line} }})
at(10, async () => {{
  const [payload, startMs, startBytes] = ['x'.repeat({size}), Date.now(), device.offeredBytes]
  const chat = {chats} && setInterval(() => room.emit('chat', `${{Date.now()}}`), 700)
  await {send}
  note(['sent', (Date.now() - startMs) / 1000, device.offeredBytes - startBytes, parts, lists])
  await sleep({chats_after_s})
  clearInterval(chat)
}})
"""


@dataclass
class Transfer:
    seconds: float
    sent_bytes: int
    parts: int  # with their repeats
    lists: int
    chat_ms: float  # the longest delay of a line


def limit(bits_per_second, queue_ms):
    return f"device.limitRate({bits_per_second}, {queue_ms})"


def transfer(model, send, size, line="", *, chats=True, chats_after_s=0, habit="", **changes):
    fields = {"send": send, "size": size, "line": line, "chats_after_s": chats_after_s}
    script = SCRIPT + TRANSFER.format(chats=int(chats), **fields) + habit
    run = play(model, script, **{"members": [HOME] * 2, "is_idle": True} | changes)

    sender, *others = run.journals
    assert (list_codes(run)[0], run.errors) == ([], [])
    ((*figures, _),) = list_noted(sender, "sent")
    assert size in [length for _, length, _ in list_noted(others[0], "heard")]
    return Transfer(*figures, max((ms for ms, _ in list_noted(others[0], "chat")), default=0))


@pytest.mark.parametrize(
    ("members", "queue_ms"),
    [(8, 100), (8, DEEP_MS), *(pytest.param(29, ms, marks=pytest.mark.long) for ms in (100, 5000))],
)
def test_a_photo_for_each_member_is_sent_about_once_and_chat_goes_on(model, members, queue_ms):
    size = 100_000
    scene = {"members": [HOME] * (members + 1), "length_s": 14 + 1.2 * members}

    result = transfer(model, TO_ALL, size, limit(MBIT, queue_ms), **scene)

    assert result.parts < 1.3 * members * size / PART_BYTES
    assert 0 < result.chat_ms < 1000


@pytest.mark.parametrize("send", [FILE, PHOTO], ids=["file", "photo"])
def test_chat_goes_on_beside_a_large_message_on_a_slow_line_with_a_deep_queue(model, send):
    """After the photo, the new server also invites the sender's whole cache."""
    line = limit(128 * KBIT, DEEP_MS)

    result = transfer(model, send, 200_000, line, chats_after_s=15, length_s=50)

    assert 0 < result.chat_ms < 1000
    assert result.seconds < 26  # the photo and the chat fill the line for 21 s


def test_a_photo_passes_a_slow_line_with_a_short_queue(model):
    """Its packets fill the line for 5.5 s."""
    result = transfer(model, PHOTO, 200_000, limit(400 * KBIT, 100), chats=False)

    assert result.seconds < 9
    assert result.parts < 1.15 * 200_000 / PART_BYTES


def test_a_photo_needs_few_lists(model):
    result = transfer(model, PHOTO, 295 * PART_BYTES, chats=False, length_s=15)

    assert result.lists <= 78 / 4


@pytest.mark.parametrize("send", [FILE, PHOTO], ids=["file", "photo"])
@pytest.mark.parametrize(
    "line", [limit(MBIT, 100), *mark_long("", limit(MBIT, DEEP_MS), limit(128 * KBIT, DEEP_MS))]
)
def test_a_single_transfer_takes_no_more_bytes_and_hardly_longer_than_released(model, send, line):
    ours, released = (
        transfer(model, send, 400_000, line, chats=False, module=module, length_s=60)
        for module in (MODULE, RELEASE)
    )

    assert ours.sent_bytes <= 1.01 * released.sent_bytes
    assert ours.seconds <= 1.03 * released.seconds + 0.1


@pytest.mark.parametrize("trouble", ["silent", "slow", "slow with a short queue"])
def test_troubled_members_do_not_hold_up_another(model, trouble):
    """Three of four members are troubled. The fourth alone would have its file after 5 s."""
    send = """Promise.any([...room.peers.values()].map(each => sent(each.emit('told', payload))))"""
    queue_ms = DEEP_MS if trouble == "slow" else 100
    habit = f"if (Number(device.address.split('.')[2]) > 101) {limit(64 * KBIT, queue_ms)}"
    quits = [disrupt("restart", 5, FOR_EVER_S, each) for each in (2, 3, 4) if trouble == "silent"]
    scene = {"members": [HOME] * 5, "disruptions": quits, "length_s": 20}

    result = transfer(model, send, 500_000, limit(MBIT, DEEP_MS), habit=habit, **scene)

    assert result.seconds < 10  # an even share of the line would take 20 s
    assert result.chat_ms < 1000


@pytest.mark.parametrize("delay_ms", [190, 590])
def test_a_file_goes_on_when_the_round_trip_grows(model, delay_ms):
    """The new delay looks like a queue at first. The line takes 10 s for the file."""
    habit = f"at(12, () => (device.delayMs = {delay_ms / 2}))"

    result = transfer(model, FILE, 1_000_000, limit(MBIT, DEEP_MS), habit=habit, length_s=35)

    assert result.seconds < 16


@pytest.mark.parametrize(("from_s", "round_trip_ms"), [(0, 600), (15, 200)])
def test_each_message_is_sent_once_on_a_long_round_trip(model, from_s, round_trip_ms):
    script = f"""
    at({from_s}, () => (device.delayMs = {round_trip_ms / 2}))
    for (let number = 0; number < 20; number++) at(10 + number, () => tell(`${{number}}`))
    peer.on('#send', ({{ type, index }}) => type === 6 && index < 0 && note(['message']))"""

    run = play(model, SCRIPT + script, members=[HOME] * 2, is_idle=True, length_s=35)

    sender, receiver = run.journals
    assert (len(list_heard(receiver)), len(list_noted(sender, "message"))) == (20, 20)
