"""srpnode.js through deployments, restores, upgrades and logouts, against the real service."""

import os
import subprocess

import pytest

from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.members import Room, start_driver
from tests.support.clients.release import RELEASED, TODAY
from tests.support.lab.fixtures import laboratory
from tests.support.servers.site import Site
from tools.node import node, web_dir

__all__ = ["laboratory"]

# The tests share a server and a browser.
pytestmark = [pytest.mark.full, pytest.mark.xdist_group("history javascript")]

CHAT = '[[application]]\nname = "chat"\nhistory = "{}"\ngossip = false'


@pytest.fixture(scope="module")
def site():
    with Site(CHAT.format("30d")) as running:
        yield running


@pytest.fixture(scope="module")
def driver(request):
    kind = getattr(request, "param", "node")
    if kind != "node":
        request.getfixturevalue("laboratory")
    with start_driver(kind) as running:
        yield running


@pytest.fixture
def room(site, driver):
    with Room(site, driver) as made:
        yield made


@pytest.fixture
def state(tmp_path):
    return str(tmp_path / "state")


def run(program, room, state, version=TODAY, status=0):
    """The events that a program of web/tests/deployed.js has handled."""
    words = [version.web / "src/node.js", program, room.site.url, room.application, room.key, state]
    command = [node(), web_dir() / "tests/deployed.js", *words]
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    assert done.returncode == status, done.stderr
    return done.stdout.split()


def restart(site, *lines):
    site.service.end()
    site.configure(*lines)
    site.service.start()


def test_a_worker_that_closes_on_sigterm_stores_each_event_once(room, state):
    events = [str(number) for number in range(600)]
    room.append(*events)

    assert run("work", room, state) + run("rest", room, state) == events


@pytest.mark.parametrize("program", ["closeInCallback", "closeInLoop", "exitAfterBreak"])
def test_a_program_that_takes_one_event_and_exits_advances(room, state, program):
    room.append("first")
    assert run(program, room, state) == ["first"]
    room.append("second")

    assert run("rest", room, state) == ["second"]


def test_the_event_of_a_loop_that_crashes_comes_again(room, state):
    room.append("first")

    run("failInLoop", room, state, status=1)

    assert run("rest", room, state) == ["first"]


def test_the_state_of_a_release_repeats_and_loses_nothing(room, state):
    RELEASED.require()
    room.append("old")
    assert run("rest", room, state, RELEASED) == ["old"]
    room.append("new")

    assert run("rest", room, state) == ["new"]
    room.append("rollback")
    assert run("rest", room, state, RELEASED) == ["rollback"]


def test_events_wait_for_a_rebuilt_server_until_history_is_turned_off(room, site, state):
    writer = room.join(state=state)
    writer.hear()
    try:
        restart(site)
        writer.emit(texts=["queued"])
        writer.close()
        writer = room.join(state=state)
        assert writer.flush(timeout="3s") == "StalledError"

        restart(site, CHAT.format("30d"))
        assert writer.flush() == ""
        assert room.join().hear() == ["queued", "#synced"]

        restart(site, CHAT.format("off"))
        eventually(lambda: writer.status()["has_history"] is False, "history given up")
    finally:
        restart(site, CHAT.format("30d"))


def play(room, scene, state, **options):
    where = {"url": room.site.url, "application": room.application, "key": room.key}
    return room.driver.request("play", scene=scene, state=state, **where, **options)


@pytest.mark.parametrize("driver", ["chromium"], indirect=True)
@pytest.mark.parametrize("by_hand", [False, True])
def test_removing_a_state_closes_its_tabs_and_blocks_no_new_one(room, by_hand):
    outcome = play(room, "logOut", os.urandom(8).hex(), byHand=by_hand)

    assert outcome == {"told": [["StateError", True]] * 3, "left": [], "isNew": True}


@pytest.mark.parametrize(
    "driver", ["chromium", pytest.param("firefox", marks=pytest.mark.long)], indirect=True
)
def test_a_page_whose_callback_closes_advances(room, state):
    room.append("first")
    assert play(room, "closeInCallback", state) == "first"
    room.append("second")

    assert room.join(state=state).hear() == ["second", "#synced"]
