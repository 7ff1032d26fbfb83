"""Today's socket-relay.js works with the last release's node, in virtual time."""

import json
import subprocess
from dataclasses import replace

import pytest

from tests.support.base.needs import ROOT
from tests.support.clients.release import RELEASED
from tests.support.lab.model.habits import AS_ADVISED
from tests.support.lab.model.populations import SYMMETRIC, Disruption, Member, Population
from tests.support.lab.model.runner import Cores, Model
from tests.support.wire.reference import VERSIONS

pytestmark = pytest.mark.full

PAIR = Population([Member(SYMMETRIC)] * 2, arrival_s=1, every_s=4, turns_per_publish=1)
NOTE_REQUESTS = "peer.on('#send', ({ type, usr1 }) => type === 7 && usr1[0] === 8 && note('page'));"


class ReleasedCores(Cores):
    def __init__(self, process):
        super().__init__({})
        self._process = process

    def start(self, *values):
        self.step(*values)

    def step(self, *values):
        print(json.dumps(values), file=self._process.stdin, flush=True)
        return json.loads(self._process.stdout.readline())


@pytest.mark.parametrize("kind", ["restart", "disconnect", "cut"])
@pytest.mark.parametrize("version", VERSIONS)
def test_a_node_without_pages_brings_the_events_of_an_absence(version, kind):
    """The others fall silent before the absence ends, so only the cache has these events."""
    RELEASED.require()
    absence = Disruption(kind, 0, 40, 40, 150)
    population = replace(PAIR, disruptions=[absence], length_s=170, rest_s=70)
    command = [*RELEASED.python, ROOT / "tests/support/lab/model/released_node.py"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}

    with Model(version) as model, subprocess.Popen(command, **pipes) as process:
        habit = NOTE_REQUESTS + AS_ADVISED
        run = model.run(population, 1, module=True, habit=habit, cores=ReleasedCores(process))

    device, partner = run.journals
    events = {text for _, way, _, text in partner.sent if way == "publish"}
    arrivals = zip(device.received, device.received_ms, strict=True)
    last_s = (max(ms for text, ms in arrivals if text in events) - run.start_ms) / 1000
    assert events <= set(device.received)
    assert last_s < 190 + (35 if kind == "cut" else 10)
    assert (device.notes, run.errors) == ([], [])
