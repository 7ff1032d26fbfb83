"""How soon a program hears that a server has saved its event, in virtual time."""

import pytest

from tests.socket.scenes import SENDER, list_notes, play

pytestmark = [pytest.mark.full, pytest.mark.one_version]

ROUND_TRIP_MS = 20


@pytest.mark.parametrize(("size", "gap_s"), [(100, 0.37), (100, 1.73), (5000, 0.73)])
def test_sent_resolves_with_the_next_regular_commit(model, size, gap_s):
    habit = f"""
    for (let number = 0; number < 12; number++) at(12 + {gap_s} * number, async () => {{
      const emittedMs = Date.now()
      await sent(room.emit('said', `${{number}}`.padEnd({size})))
      note(Date.now() - emittedMs)
    }})"""

    run = play(model, SENDER + habit, is_idle=True, length_s=40)

    waits_ms = list_notes(run.journals[0])
    assert len(waits_ms) == 12
    assert max(waits_ms) < 300 + ROUND_TRIP_MS


def test_sent_resolves_with_the_commit_that_follows_the_upload_of_a_photo(model):
    habit = """
    let leftMs
    peer.on('#send', ({ type }) => type === 5 && (leftMs = Date.now()))
    for (let number = 0; number < 4; number++) at(12 + 2.25 * number, async () => {
      await sent(room.emit('photo', `${number}`.padEnd(100_000)))
      note(Date.now() - leftMs)
    })"""

    run = play(model, SENDER + habit, is_idle=True, length_s=22)

    waits_ms = list_notes(run.journals[0])
    assert len(waits_ms) == 4
    assert max(waits_ms) < 300 + 2 * ROUND_TRIP_MS
