"""The last release still finds the losses that we keep by room, and can back them up."""

import subprocess
from contextlib import closing

import pytest

from tests.compat.stored.weeks import DatedNode, on_day, visiting
from tests.support.clients.release import RELEASED, TODAY

pytestmark = [pytest.mark.full, pytest.mark.lossless("nothing repeats a publish")]

LOST, SILENT = ("chat", "lost"), ("chat", "silent")


def list_notices(node, version, day):
    node.boot(version, on_day(day))
    with visiting(node) as visitor:
        notices = [visitor.gets_notice(room, on_day(0.5)) for room in (LOST, SILENT)]
    node.end()
    return notices


def run(node, version, day, *words):
    command = [*version.srpnode, *words, "-c", node.file]
    subprocess.run(command, env=node.make_environment(on_day(day)), check=True)


def test_a_loss_is_told_after_going_back_and_after_a_further_upgrade():
    RELEASED.require()
    with closing(DatedNode("")) as node:
        assert list_notices(node, RELEASED, 0) == [False, False]
        node.boot(TODAY, on_day(1))
        with visiting(node) as visitor:
            visitor.await_confirmation(visitor.publish(LOST, b"regretted"))
        node.purge(*LOST)
        node.end()

        assert list_notices(node, RELEASED, 2) == [True, False]
        run(node, RELEASED, 2, "backup", node.directory / "backup")
        assert list_notices(node, TODAY, 3) == [True, False]
