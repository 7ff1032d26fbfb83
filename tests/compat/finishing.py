"""Runs the programs of tests/policy/finishing.json as real processes, with any version's client.

`python -m tests.compat.finishing [PATTERN [VERSION…]]` prints how the clients of 0.3.0 to 0.5.0
and today differ from the vectors, in all cases or in those whose name matches the pattern.
"""

import asyncio
import contextlib
import itertools
import json
import re
import sys
import tempfile
import uuid
from pathlib import Path

from srpnode import Encryption, network
from tests.support.clients.finishing import CASES, compare_warnings, expected_outcome
from tests.support.clients.programs import parse_numbers
from tests.support.clients.release import ROOT, TODAY, WITH_FEEDS, WITH_HISTORY, WITH_PUSH
from tests.support.servers.site import Site
from tools.node import node

APPLICATION = "[[application]]", 'name = "chat"', 'history = "7d"', "gossip = false"
VERSIONS = {"0.3.0": WITH_HISTORY, "0.4.0": WITH_FEEDS, "0.5.0": WITH_PUSH, "today": TODAY}
HANG_S = 200
AT_ONCE = 12
# Too large for virtual time. With its default memory, 0.3.0 has 400 events in each room.
LARGE_ROOMS = {
    "events": 400,
    "size": 10_000,
    "rooms": 5,
    "runs": [
        {
            "program": "history_of_rooms",
            "rooms": 5,
            "handled": "",
            "result": 400,
            "warns": ["memory_?[bB]ytes"],  # unless it has all events
        }
    ],
}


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


async def perform(version, language, arguments):
    """Returns the outcome of one run, and its warnings."""
    command = [*version.python, ROOT / "tests/support/clients/programs.py"]
    if language == "javascript":
        command = [node(), ROOT / "web/tests/program.js", version.web / "src/node.js"]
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


async def play(server, version, language, case):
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
                version, language, {**arguments, "state": str(Path(folder, "state"))}
            )
            results.append((expected_outcome(run), outcome, compare_warnings(run, lines)[0]))
    return results


def describe(outcome):
    ranges = []
    for number in outcome["handled"]:
        if ranges and ranges[-1][1] == number - 1:
            ranges[-1][1] = number
        else:
            ranges.append([number, number])
    words = [f"{first}-{last}" if last > first else str(first) for first, last in ranges]
    words += ["crash"] * outcome["crashes"]
    words += [f"result={outcome['result']}"] * (outcome["result"] is not None)
    return " ".join(words) or "nothing"


async def compare(pattern="", *labels):
    turn = asyncio.Semaphore(AT_ONCE)

    async def report(server, name, case, language, label):
        async with turn:
            results = await play(server, VERSIONS[label], language, case)
        verdict = "as the vectors"
        if any(expected != outcome for expected, outcome, _ in results):
            verdict = " | ".join(describe(outcome) for _, outcome, _ in results)
        if any(missing for _, _, missing in results):
            verdict += ", without a warning"
        print(f"{name}; {language} {label}: {verdict}", flush=True)

    # The default memory holds the events of the small case.
    cases = {name: case for name, case in CASES.items() if "memory_bytes" not in case}
    cases["history() in five large rooms"] = LARGE_ROOMS
    async with serving() as server, asyncio.TaskGroup() as group:
        for name, case in cases.items():
            is_new = case.get("inbox") or case.get("ordered")
            languages = [case["only"]] if "only" in case else ["python", "javascript"]
            for language, label in itertools.product(languages, labels or VERSIONS):
                if re.search(pattern, name) and not (is_new and label == "0.3.0"):
                    group.create_task(report(server, name, case, language, label))


if __name__ == "__main__":
    asyncio.run(compare(*sys.argv[1:]))
