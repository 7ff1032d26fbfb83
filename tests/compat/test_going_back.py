"""An operator upgrades, goes back to the last release for a day, and upgrades again."""

from contextlib import closing

import pytest

from tests.compat.stored.record_week import ROOMS, say
from tests.compat.stored.weeks import DatedNode, on_day, visiting
from tests.support.clients.release import RELEASED, TODAY

pytestmark = [pytest.mark.full, pytest.mark.lossless("nothing repeats a publish")]


def read(visitor, room):
    return [each["message"].decode() for each in visitor.fetch_room(ROOMS[room])]


def test_both_releases_continue_with_the_week_and_the_purges_of_the_other():
    RELEASED.require()
    with closing(DatedNode("")) as node:
        node.boot(RELEASED, on_day(0))
        with visiting(node) as visitor:
            say(visitor, "lines", "before")
        node.end()
        node.boot(TODAY, on_day(1))
        with visiting(node) as visitor:
            say(visitor, "lines", "upgraded")
            say(visitor, "purged", "regretted")
            assert read(visitor, "lines") == ["before", "upgraded"]
        node.end()

        node.boot(RELEASED, on_day(1) + 60)
        with visiting(node) as visitor:
            assert read(visitor, "lines") == ["before", "upgraded"]
            say(visitor, "lines", "gone back")
        assert node.purge(*ROOMS["purged"]) == 1
        node.end()

        node.boot(TODAY, on_day(2))
        with visiting(node) as visitor:
            say(visitor, "purged", "regretted", "new")
            assert read(visitor, "purged") == ["new"]
            assert read(visitor, "lines") == ["before", "upgraded", "gone back"]
            assert not visitor.gets_notice(ROOMS["lines"], on_day(0.5))
