"""A server introduces a member that sleeps, so the sender cannot know that it has the module."""

import pytest

from tests.socket.conversations import HOME, SCRIPT, list_heard, list_noted, map_outcomes
from tests.socket.scenes import PHONE, disrupt, play

pytestmark = pytest.mark.full


@pytest.mark.parametrize("sleeper", [HOME, PHONE], ids=["same endpoint", "new endpoint"])
def test_a_message_to_a_member_that_sleeps_at_our_start_is_reported_when_it_wakes(model, sleeper):
    script = "if (isSender && !isFirstStart) setTimeout(() => tell('a'), 15_000)"
    mishaps = [disrupt("sleep", 10, member=1), disrupt("restart", 15)]

    run = play(
        model,
        SCRIPT + script,
        members=[HOME, sleeper],
        disruptions=mishaps,
        is_idle=True,
        length_s=160,
    )

    sender, receiver = run.journals
    assert (map_outcomes(sender), list_heard(receiver)) == ({"a": "unconfirmable"}, [])
    errors = [(code, peer_id) for code, peer_id, _ in list_noted(sender, "error")]
    assert errors == [("undelivered", receiver.peer_id)]
