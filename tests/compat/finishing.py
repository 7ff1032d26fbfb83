"""Runs the programs of tests/policy/finishing.json as real processes."""

import asyncio
import contextlib
import json
import tempfile
import uuid
from pathlib import Path

from srpnode import Encryption, network
from tests.support.clients.finishing import compare_warnings, expected_outcome
from tests.support.clients.programs import parse_numbers
from tests.support.clients.release import ROOT, TODAY
from tests.support.servers.site import Site
from tools.node import node

APPLICATION = "[[application]]", 'name = "chat"', 'history = "7d"', "gossip = false"
HANG_S = 200


@contextlib.asynccontextmanager
async def serving():
    """The server's URL, and a writer's network."""
    with Site(*APPLICATION, gateway=False) as site:
        cluster_id = Encryption.create_cluster_id("chat")
        async with await network(cluster_id=cluster_id, peers=site.url) as net:
            yield site.url, net


async def publish(net, case, name, numbers):
    for room_number in range(case.get("rooms", 1) if numbers else 0):
        if case.get("inbox"):
            room = await net.inbox(Encryption.create_key_pair(name).public_key)
        else:
            key = Encryption.create_shared_key(f"{name} {room_number}")
            room = await net.subcluster(key, presence=False)
        for number in numbers:
            event = "odd" if number in parse_numbers(case.get("odd", "")) else "news"
            await room.emit(event, str(number).ljust(case.get("size", 0)))
        await room.flush(None)
        room.leave()


async def perform(language, arguments):
    """Returns the outcome of one run, and its warnings."""
    command = [*TODAY.python, ROOT / "tests/support/clients/programs.py"]
    if language == "javascript":
        command = [node(), ROOT / "web/tests/program.js", TODAY.web / "src/node.js"]
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        *command, json.dumps(arguments), stdout=pipe, stderr=pipe
    )
    killing = asyncio.get_running_loop().call_later(HANG_S, process.kill)
    output, errors = await process.communicate()
    killing.cancel()
    facts = [json.loads(line) for line in output.splitlines()]
    outcome = {
        "crashes": process.returncode != 0,
        "result": next((each["result"] for each in facts if "result" in each), None),
        "handled": sorted(each["handled"] for each in facts if "handled" in each),
    }
    if process.returncode > 0 and b"cannot store" not in errors:
        outcome["result"] = next((e for e in errors.decode().split("\n")[::-1] if "Error" in e), "")
    return outcome, errors.decode().splitlines()


async def play(server, language, case):
    """For each run: what the vectors say, its outcome, and its missing warnings."""
    url, net = server
    name, count, results = uuid.uuid4().hex, case["events"], []
    await publish(net, case, name, range(count))
    with tempfile.TemporaryDirectory() as folder:
        for run in (each for each in case["runs"] for _ in range(each.get("times", 1))):
            await publish(net, case, name, range(count, count + run.get("publishes", 0)))
            count += run.get("publishes", 0)
            patient = {**run, "lasts_s": run.get("lasts_s", 8) + 12}  # a real start takes time
            arguments = {"case": case, "run": patient, "name": name, "url": url, "count": count}
            outcome, lines = await perform(
                language, {**arguments, "state": str(Path(folder, "state"))}
            )
            results.append((expected_outcome(run), outcome, compare_warnings(run, lines)[0]))
    return results
