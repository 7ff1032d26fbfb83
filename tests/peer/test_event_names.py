"""A listener for an event that cannot occur causes a warning, and no other listener does."""

import re
from pathlib import Path

from srpnode.peer.listening.listeners import OWN_EVENTS
from tests.support.clients.simulated import simulated

ROOT = Path(__file__).parents[2]


def names_in(*paths):
    return {name for path in paths for name in re.findall("[\"'](#[a-z]+)[\"']", path.read_text())}


@simulated
async def test_a_mistyped_event_causes_a_warning(world, caplog):
    room = await world.join()
    for event in ("#join", "joined", "#joined"):
        room.on(event, print)

    (warning,) = caplog.messages
    assert re.match("there is no event '#joined': use .*#join,", warning)


def test_every_event_of_the_source_is_known():
    assert names_in(*ROOT.glob("srpnode/**/*.py")) == set(OWN_EVENTS)
    assert names_in(*ROOT.glob("web/src/**/*.js")) == names_in(ROOT / "web/src/base/events.js")
