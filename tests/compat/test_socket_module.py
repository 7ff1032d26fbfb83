"""Today's socket-relay.js works with the last release's node, in virtual time."""

from dataclasses import replace

import pytest

from tests.support.clients.release import RELEASED
from tests.support.lab.model.habits import AS_ADVISED
from tests.support.lab.model.populations import SYMMETRIC, Disruption, Member, Population
from tests.support.lab.model.runner import Model
from tests.support.wire.reference import VERSIONS

pytestmark = pytest.mark.full

PAIR = Population([Member(SYMMETRIC)] * 2, arrival_s=1, every_s=4, turns_per_publish=1)
PHOTO = """
await room.on('photo', value => note(value.length))
if (!device.hasStarted && device.address === '198.18.100.100') {
  setTimeout(() => room.emit('photo', 'x'.repeat(300_000)), 8000)
}
device.hasStarted = true
caughtUp(room).then(() => note('caught up'))
"""


def play(version, population, habit=""):
    cores = RELEASED.make_cores()
    return Model(version).run(population, 1, module=True, habit=habit + AS_ADVISED, cores=cores)


@pytest.mark.parametrize(
    "kind",
    [
        "restart",
        pytest.param("disconnect", marks=pytest.mark.long),
        pytest.param("cut", marks=pytest.mark.long),
    ],
)
@pytest.mark.parametrize("version", VERSIONS)
def test_the_node_brings_the_events_of_an_absence(version, kind):
    """The others fall silent before the absence ends, so only the cache has these events."""
    absence = Disruption(kind, 0, 40, 40, 150)
    population = replace(PAIR, disruptions=[absence], length_s=170, rest_s=70)

    run = play(version, population)

    device, partner = run.journals
    events = {text for _, way, _, text in partner.sent if way == "publish"}
    arrivals = zip(device.received, device.received_ms, strict=True)
    last_s = (max(ms for text, ms in arrivals if text in events) - run.start_ms) / 1000
    assert events <= set(device.received)
    assert last_s < 190 + (35 if kind == "cut" else 10)
    assert run.errors == []


@pytest.mark.parametrize("version", VERSIONS)
def test_a_photo_reaches_an_online_reader_and_one_who_returns(version):
    absence = Disruption("restart", 2, 3, 3, 22)
    scene = {"disruptions": [absence], "uptime_s": 60, "is_idle": True, "length_s": 35}
    population = replace(PAIR, members=[Member(SYMMETRIC)] * 3, **scene)

    run = play(version, population, PHOTO)

    _, online, returning = ([value for _, value in each.notes] for each in run.journals)
    assert online == ["caught up", 300_000]
    assert returning == ["caught up", 300_000, "caught up"]
    assert run.errors == []


def test_a_late_handler_gets_its_events_and_only_download_is_unsupported():
    """The reader's second start has no handlers but the gallery's, and its third has all."""
    habit = """
    const start = (device.starts = (device.starts ?? 0) + 1)
    if (device.address === '198.18.100.100') setTimeout(async () => {
      for (const name of ['tile', 'photo']) await room.emit(name, 'x'.repeat(70_000))
      await room.emit('line', 'hello')
    }, 6000)
    else if (start > 1) {
      const open = (_, { id }) => download(room, id).catch(error => note(error.code))
      room.on('tile', (...event) => void setTimeout(() => open(...event), 2000), { onDemand: true })
      for (const name of start === 3 ? ['line', 'photo'] : []) room.on(name, it => note(it.length))
    }"""
    restarts = [Disruption("restart", 1, 3, 3, 10), Disruption("restart", 1, 20, 20)]
    population = replace(PAIR, disruptions=restarts, uptime_s=60, is_idle=True, length_s=28)

    run = play(VERSIONS[0], population, "{" + habit + "}")

    assert [value for _, value in run.journals[1].notes] == ["unsupported", 5, 70_000]
    assert run.errors == []
