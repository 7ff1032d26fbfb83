"""A server introduces a member that sleeps or has quit, so no hello tells of its module."""

import pytest

from tests.socket.conversations import (
    FOR_EVER_S,
    HOME,
    SCRIPT,
    list_heard,
    list_noted,
    map_outcomes,
)
from tests.socket.scenes import PHONE, disrupt, play
from tests.support.lab.model.populations import Member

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


@pytest.mark.parametrize("quitter", [HOME, PHONE], ids=["direct", "relayed"])
def test_a_message_to_a_member_that_has_quit_before_our_start_is_reported(model, quitter):
    script = "if (isSender && !isFirstStart) room.on('#join', () => tell('a'))"
    mishaps = [disrupt("restart", 10, FOR_EVER_S, member=1), disrupt("restart", 5, 15)]

    run = play(
        model,
        SCRIPT + script,
        members=[HOME, quitter],
        disruptions=mishaps,
        is_idle=True,
        length_s=400,
    )

    sender, receiver = run.journals
    ((code, peer_id, at_ms),) = list_noted(sender, "error")
    assert (code, peer_id) == ("undelivered", receiver.peer_id)
    assert at_ms - run.start_ms < 20_000 + 70_000


@pytest.mark.parametrize("nat", [HOME.nat, PHONE.nat], ids=["direct", "relayed"])
def test_a_silent_member_without_the_module_is_not_taken_for_one_that_has_quit(model, nat):
    members = [PHONE, Member(nat, module=False)]

    run = play(
        model, SCRIPT + "at(10, () => tell('a'))", members=members, is_idle=True, length_s=300
    )

    assert (list_heard(run.journals[1]), run.journals[0].errors) == (["a"], [])
