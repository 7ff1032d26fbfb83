"""A server that has lost its cache invites only the uploads that can help, in virtual time."""

import pytest

from srpnode.core.access_settings import AccessSettings
from tests.socket.scenes import RESTART, SENDER, Servers, play

pytestmark = [pytest.mark.full, pytest.mark.one_version]


@pytest.mark.parametrize(("line", "is_invited"), [("", False), ("room.emit('said', 'kept')", True)])
def test_an_expired_command_is_no_reason_for_an_upload(model, line, is_invited):
    habit = f"""{SENDER}
    at(5, () => room.emit('said', 'brief', {{ ttl: 5000 }}))
    at(6, () => {{ {line} }})"""
    cores = Servers(AccessSettings(), {20: RESTART})

    play(model, habit, cores=cores, is_idle=True, length_s=100)

    rounds = sum(each.counters()["syncs_started"] for each in cores.nodes)
    assert (rounds > 0) == is_invited
