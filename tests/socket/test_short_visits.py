"""A pair that would have to guess ports punches only if both stay, in virtual time."""

import itertools
from dataclasses import replace

import pytest

from tests.socket.cases import combine
from tests.socket.conversations import FOR_EVER_S, HOME, PUNCH_AT_ONCE, assert_promise, play_punched
from tests.socket.scenes import (
    ANN,
    BOB,
    PHONE,
    Servers,
    disrupt,
    list_notes,
    name_own_servers,
    play,
)
from tests.support.lab.model.populations import MIXED, SYMMETRIC
from tests.support.lab.model.runner import RELEASE

pytestmark = pytest.mark.full

VISIT = """
if (device.address === '198.18.100.100') room.emit('said', 'line')
setTimeout(() => {
  note(device.sentBytes + device.receivedBytes)
  device.restart(10_000_000)
}, 20_000)"""
# Notes the first datagram of each punch.
NOTE_PUNCHES = """
if (!device.isWatched) {
  device.isWatched = true
  const send = device.send.bind(device)
  let lastMs = -Infinity
  device.send = (data, ownPort, port, address) => {
    const isGuess = device.nat === 'symmetric' ? data.includes('timestamp') : data.length === 1
    if (isGuess && address.startsWith('198.18.')) {
      if (device.clock.ms > lastMs + 5000) note('punch')
      lastMs = device.clock.ms
    }
    send(data, ownPort, port, address)
  }
}
"""
PAIRS = {
    "one server": lambda pair: {"members": pair},
    "linked servers": lambda pair: {"members": name_own_servers(*pair), "servers": 2},
    "private server": lambda pair: {
        "members": [replace(pair[0], token=ANN), replace(pair[1], token=BOB)],
        "cores": Servers(),
    },
}


def list_punches_s(run, member):
    """The times count from the start of the later member."""
    return [(at_ms - run.journals[-1].started_ms) / 1000 for at_ms, _ in run.journals[member].notes]


@pytest.mark.one_version
@pytest.mark.parametrize(
    ("servers", "most_bytes"), [(1, 200_000), pytest.param(2, 250_000, marks=pytest.mark.long)]
)
def test_reading_a_line_among_thirty_visitors_is_cheap_for_a_phone(model, servers, most_bytes):
    run = play(
        model, VISIT, members=MIXED * 5, servers=servers, arrival_s=3.5, is_idle=True, length_s=22
    )

    phones = [each for each in run.journals if each.nat == SYMMETRIC]
    assert [each.received for each in phones] == [["line"]] * 10
    assert max(list_notes(each)[0] for each in phones) < most_bytes


@combine(
    ["one server-home-idle", "linked servers-home-talking", "private server-phone-talking"],
    scene=PAIRS,
    pair={"home": [HOME, PHONE], "phone": [PHONE, HOME]},
    is_idle={"idle": True, "talking": False},
)
def test_a_pair_that_stays_punches_within_a_minute_and_turns_direct(model, scene, pair, is_idle):
    run = play(model, NOTE_PUNCHES, is_idle=is_idle, length_s=100, **scene(pair))

    (first_s,), (second_s,) = list_punches_s(run, 0), list_punches_s(run, 1)
    assert 40 < first_s < 60
    assert abs(first_s - second_s) < 0.2
    assert [(len(each.joins), len(each.direct)) for each in run.journals] == [(1, 1)] * 2
    if not is_idle:
        assert_promise(run)


def test_join_comes_as_soon_as_with_a_punch(model):
    runs = [
        play(model, habit, members=[HOME, PHONE], is_idle=True, length_s=6)
        for habit in ("", PUNCH_AT_ONCE)
    ]

    postponed_ms, punched_ms = (max(each.joins[0][0] for each in run.journals) for run in runs)
    assert postponed_ms <= punched_ms


@pytest.mark.one_version
@combine(["released-0", "plain-1"], module={"released": RELEASE, "plain": False}, older=[0, 1])
def test_a_pair_with_another_program_punches_at_once(model, module, older):
    members = [HOME, PHONE]
    members[older] = replace(members[older], module=module)

    def is_direct(run):
        return all(each.direct for each in run.journals)

    run = play_punched(model, NOTE_PUNCHES, is_direct, members=members, is_idle=True, length_s=15)

    assert all(list_punches_s(run, member)[0] < 3 for member in (0, 1))


def test_a_phone_that_stays_never_punches_towards_a_member_that_has_quit(model):
    quits = disrupt("restart", 20, FOR_EVER_S, member=1)

    run = play(
        model, NOTE_PUNCHES, members=[PHONE, HOME], disruptions=[quits], is_idle=True, length_s=200
    )

    assert list_punches_s(run, 0) == []


@pytest.mark.one_version
def test_each_visit_of_a_phone_has_its_own_wait(model):
    visits = [disrupt("restart", at_s, 5, member=1) for at_s in (25, 55, 85)]

    run = play(
        model, NOTE_PUNCHES, members=[HOME, PHONE], disruptions=visits, is_idle=True, length_s=160
    )

    (punch_s,) = list_punches_s(run, 1)
    assert 90 + 40 < punch_s < 90 + 60
    assert len(run.journals[1].direct) == 1


@pytest.mark.one_version
def test_a_lost_request_and_a_failed_punch_are_repeated_at_growing_intervals(model):
    habit = """
    const send = device.send.bind(device)
    let requests = 0
    device.send = (data, ownPort, port, address) => {
      const isRequest = data.includes('rendezvousRequesterPeerId')
      if (isRequest) note(++requests)
      const isLost = (isRequest && requests === 1) || (data.length === 1 && requests === 2)
      if (!isLost) send(data, ownPort, port, address)
    }"""

    run = play(model, habit, members=[HOME, PHONE], is_idle=True, length_s=800)

    first_s, second_s = (b - a for a, b in itertools.pairwise(list_punches_s(run, 0)))
    assert 2 * 60 <= first_s < second_s / 2
    assert [len(each.direct) for each in run.journals] == [1, 1]
