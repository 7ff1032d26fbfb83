"""Each event reaches a server, also one that is too full to invite an upload, in virtual time."""

from dataclasses import replace

import pytest

from tests.socket.cases import mark_long
from tests.socket.scenes import (
    FROM_SAVED_STATE,
    PHONE,
    SENDER,
    disrupt,
    list_notes,
    list_received,
    play,
)
from tests.support.lab.model.runner import Cores

pytestmark = pytest.mark.full

SMALL_SERVER = {"cache_max_bytes": 16_384}  # it remembers 64 IDs
FILLERS = 80
HOUR_S = 3600
# That server keeps about 20 packets. At this pace, a walk lists each one before its eviction.
FILL_SERVER = f"{SENDER}at(5, () => emitMany('filler', {FILLERS}, 0.25))\n"
# A new server ends no first visit, and one that ends after the fillers gets a notice of their loss.
EARLY_VISIT = {"uptime_s": 60, "is_idle": True}
REOPENING = [replace(PHONE, start=FROM_SAVED_STATE), PHONE]


def count_taken(run):
    return max(each["cache_inserted"] for each in run.counters)


@pytest.mark.parametrize("hours", [0, 12], ids=["at once", "on the next day"])
def test_events_from_a_dead_line_arrive_after_a_start_from_the_saved_state(model, hours):
    run = play(
        model,
        FILL_SERVER + "at(215, () => emitMany('dead', 3))",
        cores=Cores(SMALL_SERVER),
        members=REOPENING,
        disruptions=[
            disrupt("cut", 210, 20),
            disrupt("setClockBack", 228, -hours * HOUR_S),
            disrupt("restart", 229, 3),
            disrupt("setClockBack", 245, hours * HOUR_S),
        ],
        is_idle=True,
        length_s=280,
    )

    assert sorted(list_received(run, "dead")) == ["dead 0", "dead 1", "dead 2"]
    assert count_taken(run) == FILLERS + 3


@pytest.mark.parametrize("hours", [5, 7])
def test_an_event_that_was_saved_right_after_its_emission_is_sent_again(model, hours):
    """Such a state does not tell whether the line was dead. The habit ages it.

    The device has no localStorage, which would tell.
    """
    keep = """
    at(15, async () => {
      await room.emit('said', 'last')
      device.saved = structuredClone(core.config.srpOutbox)
    })"""
    aged = f"""
    device.storage = undefined
    device.saved[0].addedMs -= {1000 * hours * HOUR_S}
    state.config.srpOutbox = device.saved
    state.data = []"""
    start = FROM_SAVED_STATE.replace("const peer =", f"{aged}\nconst peer =")

    run = play(
        model,
        SENDER + keep,
        members=[replace(PHONE, start=start), PHONE],
        disruptions=[disrupt("cut", 10, 10), disrupt("restart", 19, 3)],
        is_idle=True,
    )

    assert list_received(run, "last") == ["last"]


def test_a_saved_state_brings_no_delivered_event_again(model):
    run = play(
        model,
        FILL_SERVER,
        cores=Cores(SMALL_SERVER),
        members=REOPENING,
        disruptions=[disrupt("restart", 300)],
        is_idle=True,
        length_s=340,
    )

    assert count_taken(run) == len(list_received(run, "filler")) == FILLERS


def test_an_event_is_confirmed_within_two_seconds_and_needs_no_copy(model):
    habit = """
    at(10, () => room.emit('said', 'once'))
    at(10.1, () => peer.on('#send', ({ type }) => type === 5 && note('copy')))
    at(12, () => note(countWaiting()))"""

    run = play(model, SENDER + habit, is_idle=True, length_s=70)

    assert list_notes(run.journals[0]) == [0]


@pytest.mark.one_version
@pytest.mark.parametrize("lost_s", [1, *mark_long(20), 55])
def test_an_event_arrives_although_its_first_copies_are_lost(model, lost_s):
    habit = f"""
    at(215, () => {{
      const send = device.send
      device.send = (data, ...rest) => data[4] !== 5 && send.call(device, data, ...rest)
      setTimeout(() => delete device.send, {1000 * lost_s})
      room.emit('said', 'unlucky')
    }})"""

    run = play(model, FILL_SERVER + habit, cores=Cores(SMALL_SERVER), length_s=400, **EARLY_VISIT)

    assert (list_received(run, "unlucky"), run.warnings) == (["unlucky"], [])


@pytest.mark.one_version
def test_each_event_reaches_the_server_at_ten_percent_loss(model):
    habit = """
    at(20, () => {
      device.loss = 0.1
      let number = 0
      setInterval(() => number < 500 && room.emit('said', `lossy ${number++}`), 500)
    })"""
    cores = Cores(SMALL_SERVER)

    run = play(model, SENDER + habit, cores=cores, members=[PHONE], is_idle=True, length_s=330)

    assert count_taken(run) == 500


@pytest.mark.parametrize("is_closed", [False, True], ids=["running", "closed"])
def test_more_offline_events_than_the_cache_holds_all_arrive(model, is_closed):
    habit = "core.cache.maxSize = 64\nat(220, () => emitMany('offline', 150))"

    run = play(
        model,
        FILL_SERVER + habit,
        cores=Cores(SMALL_SERVER),
        members=REOPENING,
        disruptions=[disrupt("disconnect", 210, 30), *[disrupt("restart", 230, 20)] * is_closed],
        is_idle=True,
        length_s=500,
    )

    assert sorted(list_received(run, "offline")) == sorted(f"offline {n}" for n in range(150))
    # This cache cannot hold a burst until its commit, so the outbox repeats what it has dropped.
    # The server also evicts some events before it has confirmed them, and takes those once more.
    dropped = sum(each["cache_dropped"] for each in run.counters)
    assert FILLERS + 150 <= count_taken(run) <= FILLERS + 2 * 150 + dropped


@pytest.mark.one_version
def test_an_event_that_the_server_never_takes_stays_in_the_outbox_with_a_warning(model):
    habit = """
    at(10, () => {
      const send = device.send
      device.send = (data, ...rest) => data[4] !== 5 && send.call(device, data, ...rest)
      room.emit('said', 'unwanted')
    })
    at(60, () => note(countWaiting()))
    at(110, () => note(countWaiting()))"""

    run = play(model, SENDER + habit, is_idle=True, length_s=120)

    assert list_notes(run.journals[0]) == [1, 1]
    assert ["does not confirm" in warning for warning in run.warnings] == [True]


@pytest.mark.one_version
def test_two_outages_in_a_row_do_not_make_the_outbox_give_up(model):
    """The module notices each outage only after 40 s. No copy gets through between the two."""
    habit = """
    at(215, () => {
      const send = device.send
      device.send = (data, ...rest) => data[4] !== 5 && send.call(device, data, ...rest)
      setTimeout(() => delete device.send, 130_000)
      room.emit('said', 'unlucky')
    })"""

    run = play(
        model,
        FILL_SERVER + habit,
        cores=Cores(SMALL_SERVER),
        disruptions=[disrupt("cut", 219, 60), disrupt("cut", 290, 70)],
        length_s=450,
        **EARLY_VISIT,
    )

    assert (list_received(run, "unlucky"), run.warnings) == (["unlucky"], [])
