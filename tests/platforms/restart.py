"""Runs a main job twice against a real server, and restarts both in between."""

import asyncio
import contextlib
import json
import os
import re
from functools import partial
from pathlib import Path

from srpnode.testing import private_node
from tests.platforms import main_job
from tests.support.base.waiting import DEADLINE_S

HERE = Path(__file__).parent
HELLO = '[[application]]\nname = "hello"\nhistory = "7d"\n'
SLOW_START = re.compile("srpnode: (offline:|online again)")  # on a busy machine


async def run_program(command, folder, environment):
    """Returns what it prints, which must be only JSON."""
    process = await asyncio.create_subprocess_exec(
        *command,
        cwd=folder,
        env=os.environ | environment,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    try:
        output, _ = await process.communicate()
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
    text = output.decode(errors="replace")
    assert process.returncode == 0, text
    lines = [line for line in text.splitlines() if not SLOW_START.match(line)]
    assert len(lines) == 1, text
    return json.loads(lines[0])


async def run_once(start_partner, do_job, folder, run):
    """The partner is a client on the compiled loop."""
    settings = {"cluster_id": main_job.CLUSTER_ID, "signing_keys": main_job.PARTNER}
    async with await start_partner(**settings, state=folder / "partner") as net:
        room = await main_job.serve(net)
        replies = main_job.listen(room, "reply")
        feed = await net.subcluster(main_job.FEED_KEY, writer=main_job.PARTNER)
        await room.emit("news", run)
        await feed.emit("post", run)
        await net.flush(DEADLINE_S)
        report = await do_job()
        assert await replies.get() == run.encode() * 1000
        return report


async def run_with_restart(program, folder, environment):
    """Returns the report of the second run."""
    reports = []
    async with private_node(HELLO, timeout_s=DEADLINE_S) as node:
        for run in ("first", "again"):
            await node.start()
            command = [*program, node.peers[0], "state", run]
            do_job = partial(run_program, command, folder, environment)
            reports.append(await run_once(node.network, do_job, folder, run))
            assert (folder / "state").exists() == (run == "first")
            await node.stop()
    assert reports[0]["peerId"] == reports[1]["peerId"]
    return reports[1]
