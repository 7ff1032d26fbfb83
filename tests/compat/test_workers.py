"""Workers that were copied from the manual of 0.5.0 still handle every event."""

import asyncio
import contextlib
import os
import shutil
import signal
import sqlite3
import sys
from types import SimpleNamespace

import pytest

from srpnode import Encryption
from srpnode.testing import private_node
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import DEADLINE_S
from tests.support.base.waiting import eventually_async as eventually
from tests.support.clients.manual import blocks, shell
from tools.node import node as nodejs
from tools.node import web_dir

pytestmark = pytest.mark.full

HELLO = '[[application]]\nname = "hello"\nhistory = "7d"\ngossip = false'
EXACTLY_ONCE = "Exactly once, in order"
ORDERS = [f"order {number}" for number in range(300)]
# Appending one line is this database's transaction.
FILE_DATABASE = """
import fs from 'node:fs'
const read = () => fs.readFileSync('orders.txt', 'utf8')
await work({
  readCursor: () => read().split(/[,\\n]/).at(-2) ?? '',
  async store(packetId, body, cursor) {
    const id = Buffer.from(packetId).toString('hex')
    if (read().includes(id)) return
    await fs.promises.appendFile('orders.txt', `${body},${id},${cursor}\\n`)
  }
})
"""

both_languages = pytest.mark.parametrize("language", ["python", "js"])


def stored(folder):
    if text := (folder / "orders.txt").read_text():
        return [line.split(",")[0] for line in text.splitlines()]
    with contextlib.closing(sqlite3.connect(folder / "orders.sqlite", timeout=DEADLINE_S)) as db:
        is_ready = db.execute("SELECT 1 FROM sqlite_master").fetchone()
        return [row[0] for row in db.execute("SELECT body FROM orders")] if is_ready else []


@contextlib.asynccontextmanager
async def worker(language, heading, node, folder, how=signal.SIGTERM):
    """Runs the sample of a section, and ends it with the signal `how`."""
    (program,) = blocks("tests/compat/released/1b3b3803-workers.md", language, heading)
    program = program.replace("http://127.0.0.1:3516", node.peers[0])
    command = [sys.executable, "-c", program]
    if language == "js":
        program = program.replace("'srpnode'", repr(f"{web_dir()}/src/node.js"))
        database = FILE_DATABASE if heading == EXACTLY_ONCE else ""
        command = [nodejs(), "--input-type=module", "-e", program + database]
    (folder / "orders.txt").touch()
    environment = os.environ | {"ROOM_KEY": "secret"}
    process = await asyncio.create_subprocess_exec(
        *command, cwd=folder, env=environment, stdout=asyncio.subprocess.PIPE
    )
    try:
        yield process.stdout
    finally:
        process.send_signal(how)
        await process.wait()


async def join(node):
    net = await node.network(cluster_id=Encryption.create_cluster_id("hello"))
    return await net.subcluster(Encryption.create_shared_key("secret"))


async def publish(room, orders):
    for order in orders:
        await room.emit("order", order)
    await room.flush()


@both_languages
@asynchronous
async def test_a_worker_with_state_continues_after_a_restart(language, tmp_path):
    async with private_node(HELLO) as node:
        room, printed = await join(node), []
        for order in "tea", "cake":
            await publish(room, [order])
            async with worker(language, "At least once", node, tmp_path) as output:
                printed.append(await output.readline())

    assert printed == [b"shipping tea\n", b"shipping cake\n"]


@both_languages
@asynchronous
async def test_a_worker_stores_each_order_once(language, tmp_path):
    async with private_node(HELLO) as node:
        room = await join(node)
        for end, how in (100, signal.SIGKILL), (200, signal.SIGTERM), (300, signal.SIGTERM):
            await publish(room, ORDERS[end - 100 : end])
            enough = end if end == len(ORDERS) else end - 90
            async with worker(language, EXACTLY_ONCE, node, tmp_path, how):
                await eventually(lambda at=enough: len(stored(tmp_path)) >= at, "orders")

    assert stored(tmp_path) == ORDERS


@pytest.mark.parametrize("language", [pytest.param("python", marks=pytest.mark.long), "js"])
@asynchronous
async def test_a_worker_that_is_ahead_of_a_restored_server_stores_nothing_twice(language, tmp_path):
    async with private_node(HELLO) as node, worker(language, EXACTLY_ONCE, node, tmp_path):
        room, server = await join(node), SimpleNamespace(file=node.config_file)
        await publish(room, ORDERS[:5])
        await asyncio.to_thread(shell, f"srpnode history export {tmp_path}/backup", server)
        await publish(room, ORDERS[5:10])
        await eventually(lambda: len(stored(tmp_path)) == 10, "the orders before the loss")

        await node.stop()
        shutil.rmtree(next(node.config_file.parent.rglob("history.sqlite")).parent)
        await room.emit("order", ORDERS[10])
        await asyncio.to_thread(shell, f"srpnode history import {tmp_path}/backup", server)
        await node.start()
        await eventually(lambda: ORDERS[10] in stored(tmp_path), "the order from the outage")

    assert stored(tmp_path) == ORDERS[:11]
