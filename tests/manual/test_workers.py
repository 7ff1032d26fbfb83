"""The workers of the manual fill a database exactly once, however they are stopped."""

import asyncio
import contextlib
import os
import signal
import sqlite3
import sys

import pytest

from srpnode import Encryption
from srpnode.testing import private_node
from tests.manual.pages import blocks
from tests.node import node as nodejs
from tests.node import web_dir
from tests.peer.conftest import asynchronous, eventually

pytestmark = pytest.mark.end_to_end

SHOP = '[[application]]\nname = "shop"\nhistory = "7d"\ngossip = false'
ORDERS = [f"order {number}" for number in range(300)]
# Appending one line is this database's transaction.
FILE_DATABASE = """
import fs from 'node:fs'
const path = `${process.argv[1]}/orders.txt`
await work({
  readCursor: () => fs.readFileSync(path, 'utf8').split(/[,\\n]/).at(-2) ?? '',
  store: (_, body, cursor) => fs.promises.appendFile(path, `${body},${cursor}\\n`)
}, Buffer.from(fs.readFileSync(`${process.argv[1]}/room.key`, 'utf8'), 'hex'))
"""


def stored(folder):
    if text := (folder / "orders.txt").read_text():
        return [line.split(",")[0] for line in text.splitlines()]
    with contextlib.closing(sqlite3.connect(folder / "orders.sqlite", timeout=60)) as db:
        is_ready = db.execute("SELECT 1 FROM sqlite_master").fetchone()
        return [row[0] for row in db.execute("SELECT body FROM orders")] if is_ready else []


async def start_worker(language, url, folder):
    program = blocks("docs/workers.md", language)[0].replace("http://127.0.0.1:3516", url)
    if language == "python":
        return await asyncio.create_subprocess_exec(sys.executable, "-c", program, cwd=folder)
    words = "--input-type=module", "-e", program + FILE_DATABASE, folder
    return await asyncio.create_subprocess_exec(nodejs(), *words, cwd=web_dir())


@pytest.mark.parametrize("language", ["python", "js"])
@asynchronous
async def test_a_worker_stores_each_order_once(language, tmp_path):
    key = os.urandom(32)
    (tmp_path / "room.key").write_text(key.hex())
    (tmp_path / "orders.txt").touch()
    async with private_node(SHOP) as node:
        net = await node.network(cluster_id=Encryption.create_cluster_id("shop"))
        room = await net.subcluster(key)

        for end, how in (100, signal.SIGKILL), (200, signal.SIGTERM), (300, signal.SIGTERM):
            for order in ORDERS[end - 100 : end]:
                await room.emit("order", order)
            await room.flush()
            enough = end if end == len(ORDERS) else end - 90
            worker = await start_worker(language, node.peers[0], tmp_path)
            try:
                await eventually(lambda at=enough: len(stored(tmp_path)) >= at, "orders")
            finally:
                worker.send_signal(how)
                await worker.wait()

    assert stored(tmp_path) == ORDERS
