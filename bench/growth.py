"""Measures how work grows with its input: python -m bench.growth [ROW ...] [--against DIR]

send        `srpnode room send` with piped lines; CPU time of the command and the server
gather      the same events from asyncio.gather() in Python; likewise
read        `srpnode room read` of as many events; likewise
listeners   a listener for each name of a room, with ten events each; CPU time of the server
stream      a byte stream between two peers in one Node.js process; CPU time of it and the server
upload-python, upload-node, download-python, download-node
            an attachment; CPU time of the client and the server

With --against, another checkout runs the rows too. Build both with `make build web OPTIMIZE=full`.
With --nats, the server is the HTTP service, whose three NATS servers are not counted.
"""

import argparse
import asyncio
import itertools
import os
import resource
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

from bench.support import bulk
from bench.support.servers import cpu_s_of
from srpnode import Event, create_secret, join
from tests.support.base.waiting import eventually_async
from tests.support.clients.release import TODAY, Version
from tests.support.servers.cluster import Cluster
from tests.support.servers.site import Site

APPLICATION = '[[application]]\nname = "bench"\nhistory = "7d"\nhistory_source_bytes = 0'
EVENTS_PER_NAME = 10


def run_command(version: Version, site: Site, secret: str, action: str, lines: bytes) -> float:
    def spent_s() -> float:
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        return usage.ru_utime + usage.ru_stime + cpu_s_of(site.service.process.pid)

    options = "--server", site.url, "--application", "bench"
    command = [*version.srpnode, "room", action, "line", *options]
    environment = os.environ | {"SRPNODE_SECRET": secret}
    before_s = spent_s()
    output = subprocess.check_output(command, input=lines, env=environment)
    assert output.count(b"\n") == lines.count(b"\n")
    return spent_s() - before_s


def make_lines(count: int) -> bytes:
    return b"".join(b'{"number": %d}\n' % number for number in range(count))


def send(version: Version, site: Site, count: int) -> float:
    return run_command(version, site, create_secret(), "send", make_lines(count))


def gather(_: Version, site: Site, count: int) -> float:
    async def send_all() -> None:
        async with await join(site.url, "bench", create_secret()) as room:
            sends = (room.send("line", {"number": each}, timeout_s=None) for each in range(count))
            await asyncio.gather(*sends)

    before_s = time.process_time() + cpu_s_of(site.service.process.pid)
    asyncio.run(send_all())
    return time.process_time() + cpu_s_of(site.service.process.pid) - before_s


def read(version: Version, site: Site, count: int) -> float:
    secret = create_secret()
    run_command(TODAY, site, secret, "send", make_lines(count))
    return run_command(version, site, secret, "read", make_lines(count))


def listeners(_: Version, site: Site, count: int) -> float:
    return asyncio.run(listen(site, [f"name {number}" for number in range(count)]))


async def listen(site: Site, names: list[str]) -> float:
    events: list[Event] = []
    async with await join(site.url, "bench", create_secret()) as room:
        for number in range(EVENTS_PER_NAME):
            await asyncio.gather(*(room.send(name, number) for name in names))
        before_s = cpu_s_of(site.service.process.pid)
        for name in names:
            room.on(name, events.append, after="start")
        await eventually_async(lambda: len(events) == EVENTS_PER_NAME * len(names))
        return cpu_s_of(site.service.process.pid) - before_s


ROWS = {"send": send, "gather": gather, "read": read, "listeners": listeners, **bulk.ROWS}


def measure(versions: dict[str, Version], options: argparse.Namespace) -> None:
    """The versions take turns in each row, because the machine's speed drifts."""
    sizes = {"listeners": options.names, **dict.fromkeys(bulk.ROWS, options.file_mb)}
    sizes["stream"] = options.stream_mb
    with ExitStack() as stack:
        sites = {label: start(stack, each, options.nats) for label, each in versions.items()}
        for row in options.rows:
            for size, label in itertools.product(sizes.get(row, options.lines), versions):
                cpu_s = ROWS[row](versions[label], sites[label], size)
                print(f"| {row} | {size} | {label} | {cpu_s:.2f} |", flush=True)


def start(stack: ExitStack, version: Version, has_nats: bool) -> Site:
    nats = stack.enter_context(Cluster()) if has_nats else None
    engine = ["[history]", f'engine = "{nats.url}"'] if nats else []
    return stack.enter_context(version.runs(Site(APPLICATION, *engine, gateway=False)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rows", nargs="*", default=[*ROWS], help=", ".join(ROWS))
    parser.add_argument("--lines", nargs="+", type=int, default=[2000, 20_000])
    parser.add_argument("--names", nargs="+", type=int, default=[20, 300])
    parser.add_argument("--stream-mb", nargs="+", type=int, default=[5, 50])
    parser.add_argument("--file-mb", nargs="+", type=int, default=[4, 40])
    parser.add_argument("--nats", action="store_true")
    parser.add_argument("--against", type=lambda name: Path(name).resolve(), metavar="DIR")
    options = parser.parse_args()
    if not {*options.rows} <= {*ROWS}:
        parser.error(f"the rows are {', '.join(ROWS)}")
    print("| row | input | version | CPU seconds |\n|---|---:|---|---:|")
    versions = {"this tree": TODAY}
    if other := options.against:
        python = ["env", f"PYTHONPATH={other}", *TODAY.python]
        versions[other.name] = Version(other, python)
    measure(versions, options)


if __name__ == "__main__":
    main()
