"""Without history, flush() returns only when the node's file has the events."""

import pytest

from tests.promises.scene import DEADLINE, Room, Server
from tests.support.base.waiting import eventually

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("promises")]


def test_a_bad_disk_is_named_and_flushed_events_survive_a_power_failure(disk, drivers, language):
    with Server(disk) as server, Room(server, drivers[language]) as room:
        writer = room.join(application="plain")
        writer.commit("early")
        with disk.failing(server.state):
            writer.emit(text="withheld")
            eventually(lambda: "to its disk" in writer.explain_stall(timeout="1s"), "the reason")
        assert writer.flush(timeout=DEADLINE) is None
        writer.commit("late", size=5000)
        rebooted = Server(disk)
        disk.after_power_failure(server.state, rebooted.state)
        writer.close()

        with rebooted:
            reader = room.join(application="plain", peers=rebooted.url)
            eventually(lambda: len(reader.look(what="events")) == 3, "the events")
            assert sorted(reader.look(what="events")) == ["early", "late", "withheld"]
