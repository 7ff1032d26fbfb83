"""Bots in a room without history, as real processes, with this server and the last release's."""

import contextlib
import json
import signal
import sys
from pathlib import Path

import pytest

from srpnode import Encryption, network
from tests.support.base.c_files import built
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually, eventually_async
from tests.support.clients.manual import blocks, substitute, talking
from tests.support.clients.members import Room, start_driver
from tests.support.clients.release import RELEASED, TODAY
from tests.support.clients.socket_runtime import FIRST_PROGRAM, fill_in_sample, make_command
from tests.support.servers.site import Site
from tools.node import node as node_js
from tools.node import web_dir

pytestmark = pytest.mark.full

DAY = 86_400
HERE = Path(__file__).parent
FROM_SOCKET = '{"food":true} signed'


class Scene:
    """A node and its bots, whose clocks all move to the same day."""

    def __init__(self, node, version, cluster=b"TEST"):
        self.node, self._version, self._cluster = node, version, cluster
        self._first_day = None

    def restart(self, day, number=signal.SIGTERM):
        if self._first_day is None:
            self._first_day = day
        self._shift = ["env", f"SKEW_S={day * DAY}"]
        self._preload = f"LD_PRELOAD={built('skew.so')}"
        prefix = *self._shift, self._preload, f"BOOT_SKEW_S={(day - self._first_day) * DAY}"
        self.node.command = lambda *words: [*prefix, *self._version.srpnode, *words]
        if self.node.process:
            self.node.end(number)
        self.node.start()

    @contextlib.contextmanager
    def bot(self, language, state=None, url=None):
        options = {"cluster": self._cluster.hex(), "peers": url or self.node.query("info")}
        text = json.dumps(options | ({"state": str(state)} if state else {}))
        command = [node_js(), HERE / "bot.mjs", text, f"{web_dir()}/src/node.js"]
        if language == "python":
            command = [self._preload, sys.executable, HERE / "bot.py", text]
        with talking([*self._shift, *command]) as bot:
            yield bot
            bot.type("")
            bot.wait_for("closed")

    def emit(self, language, *events):
        with self.bot(language) as sender:
            sender.type(json.dumps(events))
            sender.wait_for("confirmed")


def wait_for_visit(node, pages):
    """A reader asks for further pages only after it has finished its first walks."""
    eventually(lambda: count_pages(node) >= pages + 5, "the walks", nap_s=0.2)


def count_pages(node):
    return sum(each["counters"]["sync_pages"] for each in node.query("status")["identities"])


@pytest.fixture
def stopped():
    with contextlib.closing(Site(gateway=False)) as site:
        yield site.node


@pytest.mark.parametrize(
    ("version", "language"),
    [
        pytest.param(TODAY, "python", id="today-python", marks=pytest.mark.long),
        pytest.param(TODAY, "nodejs", id="today-nodejs"),
        pytest.param(RELEASED, "python", id="released-python"),
        pytest.param(RELEASED, "nodejs", id="released-nodejs", marks=pytest.mark.long),
    ],
)
def test_a_bot_with_state_continues_after_days(stopped, version, language, tmp_path):
    RELEASED.require()
    scene = Scene(stopped, version)
    scene.restart(0)
    scene.emit(language, ["had", None])
    pages = count_pages(stopped)
    with scene.bot(language, tmp_path) as bot:
        bot.wait_for("had verified")
        wait_for_visit(stopped, pages)
    scene.emit(language, ["brief", 3600], ["small", None], ["large".ljust(5000), None])
    source = fill_in_sample(stopped.query("info"), FIRST_PROGRAM)
    with scene.bot(language) as witness, talking(make_command("0.5.4", source)):
        witness.wait_for(FROM_SOCKET)

    scene.restart(3)
    with scene.bot(language, tmp_path) as bot:
        for line in "small", "large", FROM_SOCKET:
            bot.wait_for(line)
    assert sorted(bot.lines) == ["closed", "large verified", "small verified", FROM_SOCKET]

    scene.emit(language, ["lost", None])
    scene.restart(11)
    with scene.bot(language, tmp_path) as bot:
        bot.wait_for("events_missed")
    assert bot.lines == ["events_missed", "closed"]


@pytest.mark.parametrize("language", ["python", pytest.param("nodejs", marks=pytest.mark.long)])
def test_flushed_events_survive_a_killed_relay(stopped, language):
    scene = Scene(stopped, TODAY)
    scene.restart(0)
    with scene.bot(language) as sender:
        sender.type(json.dumps([[f"event {number}", None] for number in range(5)]))
        eventually(lambda: sender.lines, "the confirmation", nap_s=0.001)
        stopped.process.kill()
    scene.restart(0, signal.SIGKILL)

    with scene.bot(language) as reader:
        for number in range(5):
            reader.wait_for(f"event {number} verified")


@pytest.mark.wide
def test_a_page_continues_through_the_gateway():
    with Site() as site, start_driver("chromium") as driver, Room(site, driver) as room:
        room.key = "lobby"
        scene = Scene(site.node, TODAY, Encryption.create_cluster_id("chat"))
        scene.restart(-3)
        first = room.join(state="bot")
        eventually(lambda: first.status()["has_history"] is False, "the server's answer")
        wait_for_visit(site.node, count_pages(site.node))
        first.close()
        scene.emit("python", ["missed", None])

        scene.restart(0)
        page = room.join(state="bot")

        eventually(page.origins, "the event")
        assert [verified for verified, *_ in page.origins()] == [True]


@pytest.mark.parametrize("language", ["python", "nodejs"])
def test_a_bot_with_the_url_gets_missed_events_oldest_first(language, tmp_path):
    with contextlib.closing(Site(gateway=False)) as site:
        scene = Scene(site.node, TODAY, Encryption.create_cluster_id("chat"))
        scene.restart(-2)
        site.service.start()
        with scene.bot(language, tmp_path, site.url):
            wait_for_visit(site.node, count_pages(site.node))
        scene.emit("python", ["17", None])
        scene.restart(0)
        scene.emit("python", ["21", None])

        with scene.bot(language, tmp_path, site.url) as bot:
            bot.wait_for("17 verified")
            bot.wait_for("21 verified")

        assert bot.lines == ["17 verified", "21 verified", "closed"]


@pytest.mark.parametrize("language", ["python", "nodejs"])
def test_a_bot_opens_the_events_of_a_socket_program_that_have_a_meta(stopped, language):
    scene = Scene(stopped, TODAY)
    scene.restart(0)
    emits = """['small', 'large'.padEnd(3000)].forEach(text => {
      cats.emit('mew', text, { meta: { name: 'cat' } })
    })"""
    program = substitute(FIRST_PROGRAM, {"cats.emit('mew', { food: true })": emits})
    source = fill_in_sample(stopped.query("info"), program)

    with scene.bot(language) as bot, talking(make_command("0.5.4", source)):
        bot.wait_for("small signed")
        bot.wait_for("large signed")


def test_the_bot_of_the_guide_answers_the_first_program(stopped, tmp_path):
    stopped.start()
    entries = stopped.query("info")
    (code,) = blocks("docs/guide/network.md", "python", "A bot for a Socket program")
    peers = ",".join(f"{entry['address']}:{entry['port']}" for entry in entries)
    settings = f"--chdir={tmp_path}", f"SRPNODE_PEERS={peers}", "SRPNODE_SECRET=lobby"

    with (
        talking(["env", *settings, sys.executable, "-c", code]) as bot,
        talking(make_command("0.5.4", fill_in_sample(entries, FIRST_PROGRAM))) as program,
    ):
        bot.wait_for('the bot heard {"food":true}')
        program.wait_for("the room heard here is your food")


@asynchronous
async def test_members_with_a_short_cluster_id_exchange_messages_and_bytes(stopped):
    async def shout(reader, writer):
        writer.write((await reader.read()).upper())
        writer.close()

    stopped.start()
    options = {"cluster_id": b"T", "peers": stopped.query("info")}
    key = Encryption.create_shared_key("lobby")
    async with await network(**options) as one, await network(**options) as other:
        here, there = await one.subcluster(key), await other.subcluster(key)
        heard = []
        there.on("said", heard.append)
        there.start_server("shout", shout)
        await eventually_async(lambda: here.peers, "the other member")
        (member,) = here.peers.values()

        await member.emit("said", bytes(50_000))
        reader, writer = await member.open_connection("shout")
        writer.write(b"hello")
        writer.write_eof()

        assert await reader.read() == b"HELLO"
        writer.close()
        await eventually_async(lambda: heard == [bytes(50_000)], "the direct message")
