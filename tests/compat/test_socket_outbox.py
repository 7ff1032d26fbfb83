"""Today's outbox of socket-relay.js works with other servers than today's, in virtual time."""

from dataclasses import replace

import pytest

from tests.support.clients.release import RELEASED
from tests.support.lab.model.populations import SYMMETRIC, Disruption, Member, Population
from tests.support.lab.model.runner import Model
from tests.support.wire.reference import VERSIONS

pytestmark = pytest.mark.full

PAIR = Population([Member(SYMMETRIC)] * 2, arrival_s=1, is_idle=True, length_s=70)
HOUR_MS = 3_600_000
HABIT = f"""
if (device.address !== '198.18.100.100') {{
  await room.on('event', (value, {{ ttl }}) => note([value.length, ttl]))
}} else setTimeout(async () => {{
  await room.emit('event', 'x'.repeat(200_000))
  await room.emit('event', 'a', {{ ttl: 300_000 }})
  await room.emit('event', 'ab', {{ ttl: {24 * HOUR_MS} }})
  await room.emit('event', 'abc', {{ ttl: {8 * 24 * HOUR_MS} }})
  await sent(peer)
  note('sent')
}}, 12_000)
return {{}}"""


@pytest.mark.parametrize("version", VERSIONS)
def test_a_photo_and_commands_from_an_outage_arrive_and_none_can_be_late(version):
    population = replace(PAIR, disruptions=[Disruption("cut", 0, 5, 5, 25)])

    run = Model(version).run(population, 1, module=True, habit=HABIT, cores=RELEASED.make_cores())

    sender, reader = ([value for _, value in each.notes] for each in run.journals)
    ttls_ms = dict(reader)
    assert sender == ["sent"]
    assert run.errors == []
    assert [size for size, _ in reader] == [1, 2, 3, 200_000]
    assert 275_000 < ttls_ms[1] < 285_000
    assert 24 * HOUR_MS - 25_000 < ttls_ms[2] < 24 * HOUR_MS - 15_000
    assert ttls_ms[3] > 7 * 24 * HOUR_MS


def test_a_plain_socket_peer_as_the_server_confirms_an_event():
    habit = "setTimeout(() => sent(room.emit('event', 'a')).then(() => note('sent')), 8000)"

    model = Model(VERSIONS[0])
    run = model.run(replace(PAIR, length_s=15), 1, "reference", module=True, habit=habit)

    assert [[value for _, value in each.notes] for each in run.journals] == [["sent"]] * 2
