"""Direct messages arrive once and in order through each mishap, in virtual time."""

from dataclasses import replace

import pytest

from srpnode.core.access_settings import AccessSettings
from tests.socket.cases import combine
from tests.socket.conversations import (
    HOME,
    NO_EVENTS,
    PUNCH_AT_ONCE,
    SCRIPT,
    assert_promise,
    cut_direct_paths,
    list_delays_ms,
    list_noted,
    play_punched,
)
from tests.socket.scenes import (
    ANN,
    BOB,
    PHONE,
    RESTART,
    Servers,
    disrupt,
    list_notes,
    name_own_servers,
    play,
)
from tests.support.lab.model.populations import SYMMETRIC, Disruption, Outage

pytestmark = pytest.mark.full

FOUR = [HOME, PHONE, HOME, PHONE]
SLEEP = """
if (device.address === '198.18.100.100') setTimeout(() => {{
  device.wakesMs = device.clock.ms + {seconds} * 1000
}}, 20_000)
"""
# Notes the way of each small message that leaves.
NOTE_WAYS = """
peer.on('#send', ({ type, index }, _port, address) => {
  if (type === 6 && index < 0) note(address.startsWith('198.51.') ? 'relayed' : 'direct')
})
"""


def move(nat, at_s=20, member=0):
    return Disruption("changeNetwork", member, at_s, at_s + 1, nat=nat)


def restart_server(at_s):
    return Servers(AccessSettings(), {at_s: RESTART}, keeps_cache=True)


MISHAPS = {
    "loss": lambda: {"loss": 0.03},
    "dead direct paths": lambda: {"habit": cut_direct_paths(20)},
    "sleep": lambda: {"habit": SLEEP.format(seconds=45), "length_s": 80},
    "move": lambda: {"disruptions": [move(SYMMETRIC)]},
    "move between linked servers": lambda: {
        "disruptions": [move(SYMMETRIC)],
        "members": name_own_servers(*FOUR),
        "servers": 2,
    },
    "server restart": lambda: {"cores": restart_server(25)},
    "outage": lambda: {"outages": [Outage(0, 20, 60)], "length_s": 100},
    "loss, move and restart": lambda: {
        "loss": 0.03,
        "disruptions": [move(SYMMETRIC)],
        "cores": restart_server(25),
        "length_s": 80,
    },
    "private server": lambda: {
        "habit": cut_direct_paths(20),
        "members": [replace(HOME, token=ANN), replace(HOME, token=BOB)],
        "cores": Servers(),
    },
}
COMBINED = {"move", "server restart"}  # "loss, move and restart" has both


@combine(MISHAPS.keys() - COMBINED, mishap=list(MISHAPS))
def test_four_members_lose_no_message(model, mishap):
    run = play(model, **{"members": FOUR, "length_s": 60} | MISHAPS[mishap]())

    assert_promise(run)


def test_messages_of_20_kb_arrive_whole_on_a_lossy_line(model):
    habit = """
    const filling = 'x'.repeat(20_000)
    room.on('#join', member => {
      const send = member.emit
      member.emit = (_name, text) => send('large', text + filling)
    })
    room.on('large', value => {
      const isWhole = String(value).endsWith(filling)
      note(isWhole ? String(value).slice(0, -filling.length) : 'damaged')
    })"""

    run = play(model, habit + "\n" + NO_EVENTS, members=[HOME, PHONE], loss=0.03, length_s=40)

    for sender, receiver in run.journals, reversed(run.journals):
        texts = [text for _, way, _, text in sender.sent if way == "send"]
        assert list_notes(receiver)[-15:] == texts[-15:]
    assert [each.errors for each in run.journals] == [[], []]


@combine(
    ["1-direct-0", "1-relayed-1", "2-direct-1", "2-relayed-0"],
    servers=[1, 2],
    members={"direct": [HOME] * 2, "relayed": [PHONE] * 2},
    mover=[0, 1],
)
def test_messages_go_on_within_five_seconds_of_a_move(model, servers, members, mover):
    members = name_own_servers(*members) if servers == 2 else members
    scene = {"members": members, "servers": servers, "disruptions": [move(SYMMETRIC, 20, mover)]}

    run = play(model, NO_EVENTS, every_s=1, length_s=60, **scene)

    assert max(list_delays_ms(run)) < 5000


@pytest.mark.parametrize("mover", [0, 1], ids=["sender", "receiver"])
def test_a_file_goes_on_within_five_seconds_of_a_move(model, mover):
    """The file takes 20 s, so its emit is long past."""
    script = """
    if (isSender) device.limitRate(100_000, 500)
    at(10, () => tell('x'.repeat(200_000)))"""
    scene = {"members": [PHONE] * 2, "is_idle": True, "length_s": 60}

    runs = [
        play(model, SCRIPT + script, disruptions=moves, **scene)
        for moves in ([], [move(SYMMETRIC, 18, mover)])
    ]

    calm_ms, moved_ms = (list_noted(run.journals[1], "heard")[0][-1] for run in runs)
    assert moved_ms < calm_ms + 5000


def test_a_dead_direct_path_delays_messages_by_under_three_seconds(model):
    run = play(model, cut_direct_paths(20), members=[HOME] * 2, length_s=200)

    assert max(list_delays_ms(run)) < 3000


@pytest.mark.parametrize("members", [[HOME] * 2, [HOME, PHONE]], ids=["homes", "home and phone"])
@pytest.mark.parametrize(
    "mishap",
    [
        {"disruptions": [disrupt("stall", 20, 1.5)]},
        {"disruptions": [disrupt("stall", 20, 6)]},
        {"disruptions": [disrupt("cut", 20, 10)]},
        {"habit": cut_direct_paths(20, 40)},
        {"habit": SLEEP.format(seconds=45), "length_s": 100},
    ],
    ids=["short stall", "long stall", "cut", "dead path", "sleep"],
)
def test_a_pair_returns_to_its_direct_path(model, members, mishap):
    scene = {"members": members, "every_s": 0.5, "length_s": 70, "habit": ""} | mishap
    scene["habit"] += PUNCH_AT_ONCE + NO_EVENTS + NOTE_WAYS

    def begins_direct(run):
        return all(list_notes(member)[10] == "direct" for member in run.journals)

    run = play_punched(model, has_punched=begins_direct, **scene)

    assert_promise(run)
    assert [list_notes(member)[-1] for member in run.journals] == ["direct"] * 2


@pytest.mark.parametrize("other", [PHONE, HOME], ids=["phone", "home"])
def test_a_pair_is_direct_again_after_ten_minutes_of_sleep(model, other):
    """The NATs have closed the old path by then."""
    habit = SLEEP.format(seconds=600) + NO_EVENTS + NOTE_WAYS

    run = play(model, habit, members=[HOME, other], every_s=5, length_s=780)

    list_delays_ms(run, from_s=660)
    assert [list_notes(member)[-1] for member in run.journals] == ["direct"] * 2


@pytest.mark.one_version
@pytest.mark.parametrize("members", [[HOME] * 2, [PHONE] * 2], ids=["direct", "relayed"])
@pytest.mark.parametrize("round_trip_ms", [1200, 3000])
def test_a_message_goes_out_only_once_soon_after_the_round_trip_has_jumped(
    model, members, round_trip_ms
):
    script = f"""
    for (let number = 0; number < 30; number++) at(5 + number / 3, () => tell('quick'))
    at(19, () => (device.delayMs = {round_trip_ms} / 2))
    for (let number = 0; number < 16; number++) at(20 + 5 * number, () => tell('slow'))
    const noteCopy = ({{ type, index }}) => type === 6 && index < 0 && note(['copy'])
    at(59, () => peer.on('#send', noteCopy))"""

    run = play(model, SCRIPT + script, members=members, is_idle=True, length_s=102)

    assert len(list_noted(run.journals[1], "heard")) == 46
    assert len(list_noted(run.journals[0], "copy")) == 8


@pytest.mark.one_version
def test_earlier_stalls_of_the_line_do_not_delay_the_next_detour(model):
    """Each earlier message meets a stall, so none of them yields a sample."""
    script = f"""{cut_direct_paths(140)}
    for (let second = 21; second < 140; second += 20) at(second, () => tell('stalled'))
    at(145, () => tell('next'))"""
    stalls = [disrupt("stall", at_s, 14) for at_s in range(18, 130, 20)]

    run = play(
        model, SCRIPT + script, members=[HOME] * 2, disruptions=stalls, is_idle=True, length_s=160
    )

    text, _, heard_ms = list_noted(run.journals[1], "heard")[-1]
    assert text == "next"
    assert heard_ms - run.journals[0].started_ms < 145_000 + 3000


def test_an_idle_channel_is_silent(model):
    habit = """
    room.on('#join', member => member.emit('hello', 'hi'))
    setTimeout(() => peer.on('#send', ({ type }) => type === 6 && note('stream')), 10_000)"""

    run = play(model, habit, members=[HOME] * 2, is_idle=True, length_s=200)

    assert [member.notes for member in run.journals] == [[], []]
