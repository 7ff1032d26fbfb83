"""One scene with libsodium's ciphers, because a stand-in can hide a fault."""

import pytest

from tests.socket.scenes import SENDER, list_notes, play
from tests.support.lab.model.runner import Model
from tests.support.wire.reference import VERSIONS

HABIT = """
for (const name of ['event', 'message']) {
  room.on(name, (value, { verified }) => note(`${name} ${value.length} ${verified}`))
}
room.on('#join', member => {
  member.on('event', value => note(`its event ${value.length}`))
  for (const size of [100, 3000]) at(2, () => room.emit('event', 'x'.repeat(size)))
  for (const size of [100, 3000]) at(2, () => member.emit('message', 'x'.repeat(size)))
})"""


@pytest.mark.parametrize("version", VERSIONS)
def test_members_meet_and_talk_with_the_real_ciphers(version):
    model = Model(version, ciphers="real")

    run = play(model, SENDER + HABIT, is_idle=True, length_s=10)

    assert sorted(list_notes(run.journals[1])) == [
        "event 100 true",
        "event 3000 true",
        "its event 100",
        "its event 3000",
        "message 100 true",
        "message 3000 true",
    ]
    assert run.errors == []
