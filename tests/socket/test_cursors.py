"""A member's place in a server's cache hides no event, in virtual time."""

import pytest

from srpnode.core.access_settings import AccessSettings
from tests.socket.scenes import RESTART, SENDER, Servers, disrupt, play

pytestmark = [pytest.mark.full, pytest.mark.one_version]


@pytest.mark.parametrize("missed", ["a", "b", "c"])
def test_a_cursor_from_before_a_lost_cache_skips_no_uploaded_event(model, missed):
    """The uploads come in the order of their IDs, so `read` may again be the second packet."""
    habit = f"""{SENDER}
    at(5, () => room.emit('said', 'brief', {{ ttl: 20_000 }}))
    at(6, () => room.emit('said', 'read'))
    at(25, () => room.emit('said', '{missed}'))"""
    mishaps = [disrupt("restart", 10, member=1), disrupt("cut", 20, 70, member=1)]
    cores = Servers(AccessSettings(), {100: RESTART})

    run = play(
        model, habit, cores=cores, disruptions=mishaps, uptime_s=60, is_idle=True, length_s=280
    )

    assert run.journals[1].received.count(missed) == 1
