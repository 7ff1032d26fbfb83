"""Values outlast the operator's work, while blocking Python and Node.js watch them."""

import signal
import threading
from contextlib import ExitStack
from unittest import mock

import pytest

from srpnode.sync import create_secret, join
from tests.compat.stored.stage import run_command
from tests.support.base.waiting import eventually
from tests.support.clients.evaluator import Evaluator, start_node
from tests.support.clients.release import RELEASED, TODAY
from tests.support.servers.cluster import Cluster
from tests.support.servers.site import Site

pytestmark = pytest.mark.full

APPLICATION = '[[application]]\nname = "chat"\nhistory = "7d"'


class Scene(ExitStack):
    def start(self, *lines):
        secret = create_secret()
        self.site = self.enter_context(Site(APPLICATION, *lines, gateway=False))
        self.room = self.enter_context(join(self.site.url, "chat", secret))
        self.nodejs = Evaluator(self.enter_context(start_node()), url=self.site.url, secret=secret)
        self.nodejs("my.room = await join(url, 'chat', secret)")
        self.nodejs("my.room.onValue('title', value => (my.seen = value?.data))")
        self.seen = []
        self.room.on_value("title", lambda value: self.seen.append(value and value.data))

    def start_nats(self):
        """Returns the lines that make it the engine."""
        nats = self.enter_context(Cluster(1))
        return "[history]", f'engine = "{nats.url}"', "replicas = 1"

    def restart(self, *lines, version=TODAY):
        self.site.service.end(signal.SIGTERM)
        self.site.configure(APPLICATION, *lines)
        version.runs(self.site).service.start()

    def history(self, *words, version=TODAY):
        return run_command(version, self.site, "history", *words)

    def expect(self, title):
        eventually(lambda: self.seen[-1:] == [title], f"Python sees {title}")
        eventually(lambda: self.nodejs("return my.seen") == title, f"Node.js sees {title}")
        value = self.room.get_value("title")
        assert (value and value.data) == title


@pytest.fixture
def scene():
    with Scene() as made:
        made.start()
        yield made


@pytest.mark.long
def test_listeners_get_the_restored_version_on_both_engines(scene, tmp_path):
    first = scene.room.set_value("title", "first")
    scene.history("export", tmp_path / "first")
    scene.nodejs("await my.room.setValue('title', 'second')")
    scene.expect("second")

    scene.restart(*scene.start_nats())
    scene.expect(None)
    scene.history("import", tmp_path / "first")
    scene.expect("first")
    assert scene.room.get_value("title") == first

    scene.room.set_value("title", "third")
    scene.history("export", tmp_path / "third")
    scene.restart()
    scene.expect("second")
    scene.history("import", tmp_path / "third")
    scene.expect("third")


@pytest.mark.long
def test_listeners_get_an_imported_change_that_is_older_than_a_renewal(scene, tmp_path):
    scene.room.set_value("title", "first")
    scene.history("export", tmp_path / "first")
    scene.room.set_value("title", "second")
    scene.history("export", tmp_path / "second")
    scene.restart(*scene.start_nats())
    scene.history("import", tmp_path / "first")
    scene.expect("first")
    with mock.patch("srpnode.rooms.values.register.RENEWAL_PART", 0):
        scene.room.get_value("title")

    scene.history("import", tmp_path / "second")

    scene.expect("second")


@pytest.mark.long
@pytest.mark.parametrize("engine", ["sqlite", "nats"])
def test_values_outlast_a_rollback(engine, tmp_path):
    RELEASED.require()
    with Scene() as scene:
        lines = scene.start_nats() if engine == "nats" else ()
        scene.start(*lines)
        roll_back_and_return(scene, lines, tmp_path)


def roll_back_and_return(scene, lines, tmp_path):
    scene.room.set_value("title", "first")
    scene.nodejs("await my.room.updateValue('title', title => title.repeat(1000))")

    scene.restart(*lines, version=RELEASED)
    assert scene.room.get_value("title").data == "first" * 1000
    scene.history("export", tmp_path / "old", version=RELEASED)
    scene.restart(*lines)

    scene.expect("first" * 1000)
    scene.room.update_value("title", lambda _: threading.current_thread().name)
    scene.expect(threading.current_thread().name)
    scene.room.delete_value("title")
    scene.history("import", tmp_path / "old")
    scene.expect(None)
