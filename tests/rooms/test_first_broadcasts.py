"""A client that has used only events listens for broadcasts, and at once asks a bot for them."""

import subprocess
import sys

import pytest

from srpnode import create_secret
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.evaluator import PAGE, Evaluator, node_command
from tests.support.clients.internet import Internet
from tests.support.lab.fixtures import laboratory
from tests.support.lab.networks import block_udp

__all__ = ["laboratory"]

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("first broadcasts")]

PIECES = list(range(100))
BOT = """
const room = await join(...where)
room.on('asked', async () => {
  for (const piece of pieces) {
    await room.broadcast('piece', piece)
    await new Promise(resolve => setTimeout(resolve, 20))
  }
  await room.send('answered')
}, { after: 'start' })
room.on('left', () => (my.hasLeft = true), { after: 'start' })
await room.broadcast('ready')
"""
JAVASCRIPT = """
const room = await join(...where)
const heard = []
let isAnswered = false
room.on('answered', () => (isAnswered = true), { after: (await room.send('joined')).cursor })
room.onBroadcast('piece', ({ data }) => heard.push(data))
await room.send('asked')
await until(() => isAnswered && (!heard.length || heard.at(-1) === pieces.at(-1)))
await room.close()
return heard
"""
PYTHON = """
import queue, sys, srpnode.sync
with srpnode.sync.join(*sys.argv[1:]) as room:
    heard = queue.Queue()
    room.send("joined")
    room.on_broadcast("piece", lambda piece: heard.put(piece.data))
    room.send("asked")
    print([heard.get(), *iter(heard.get, 99), 99])
"""
UNLOAD = """
const room = await join(...where)
await room.send('joined')
setTimeout(() => {
  room.onBroadcast('piece', () => {})
  room.send('left')
  location.href = 'about:blank'
}, 500)
"""


@pytest.fixture(scope="module")
def internet(laboratory):
    with Internet() as made:
        yield made


@pytest.fixture(scope="module")
def bot(internet):
    where = [internet.server.keep_history("chat"), "chat", create_secret()]
    evaluate = Evaluator(internet.terminal(node_command()), where=where, pieces=PIECES)
    evaluate(BOT)
    return evaluate


def test_python_without_udp_gets_every_piece(internet, bot):
    home = internet.home("python")
    block_udp(internet.homes["python"])
    command = home.namespace.enter([sys.executable, "-c", PYTHON, *bot.values["where"]])

    assert subprocess.check_output(command, text=True, timeout=DEADLINE_S) == f"{PIECES}\n"


def test_nodejs_without_udp_gets_every_piece(internet, bot):
    nodejs = Evaluator(internet.terminal(node_command()), **bot.values)
    block_udp([*internet.homes.values()][-1])

    assert nodejs(JAVASCRIPT) == PIECES


def test_a_page_gets_every_piece_and_sends_its_held_event_when_it_unloads(internet, bot):
    page = Evaluator(internet.page("chromium", PAGE), **bot.values)

    assert page(JAVASCRIPT) == PIECES

    page(UNLOAD)
    bot("await until(() => my.hasLeft)")
