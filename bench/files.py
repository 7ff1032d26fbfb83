"""Whole commands that send files, beside magic-wormhole: python -m bench.files. Needs root.

Time counts from the start of the sender to the exit of the receiver. Each program runs in a network
namespace without a way out, with a server of its own.
"""

import argparse
import os
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from bench.support import servers
from bench.transfers import HOST, TIMEOUT_S, Program, bootstrap, print_row, summarize
from tests.support.lab.namespaces import Namespace
from tests.support.lab.world import World

CASES = {"a file of 6 bytes": (1, 6), "20 000 files of 1 kB": (20_000, 1000)}
SERVER_START_S = 3.0
CODE = "1-bench-mark"
WORMHOLE = ("wormhole", f"--relay-url=ws://{HOST}:4000/v1", f"--transit-helper=tcp:{HOST}:4001")
MAILBOX = (
    "twistd3",
    "-n",
    "--pidfile=",
    "-l/dev/null",
    "wormhole-mailbox",
    "--channel-db=:memory:",
)


def measure(namespace: Namespace, program: str, offer: Path) -> float:
    """Returns the seconds of one transfer."""
    is_ours, srpnode = program == "srpnode", servers.srpnode_command()
    send = [*srpnode, "send", "--via", HOST] if is_ours else [*WORMHOLE, "send", "--code", CODE]
    receive = [*srpnode, "receive"] if is_ours else [*WORMHOLE, "receive", "--accept-file"]
    with tempfile.TemporaryDirectory() as target:
        quiet = {"stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL, "cwd": target}
        os.sync()
        start_s = time.monotonic()
        with subprocess.Popen(namespace.enter([*send, str(offer)]), **quiet) as sender:
            try:
                receive.append(sender.stdout.readline().decode().strip() if is_ours else CODE)
                subprocess.run(namespace.enter(receive), check=True, timeout=TIMEOUT_S, **quiet)
                seconds = time.monotonic() - start_s
                sender.wait(TIMEOUT_S)
            finally:
                sender.kill()
        subprocess.run(["diff", "-r", offer, Path(target, offer.name)], check=True)
    return seconds


def report(namespace: Namespace, title: str, repetitions: int) -> None:
    count, size = CASES[title]
    with tempfile.TemporaryDirectory() as folder:
        for number in range(count):
            Path(folder, str(number)).write_bytes(os.urandom(size))
        offer = Path(folder, "0" if count == 1 else "")
        runs = [
            [measure(namespace, program, offer) for program in ("srpnode", "wormhole")]
            for _ in range(repetitions)
        ]
    ratio = statistics.median(ours / theirs for ours, theirs in runs)
    print_row(title, *(summarize(list(each)) for each in zip(*runs, strict=True)), f"{ratio:.2f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--repetitions", type=int, default=3, metavar="N")
    options = parser.parse_args()
    print_row("case", "srpnode, s", "magic-wormhole, s", "ratio")
    print_row(*["---"] * 4)
    with (
        World() as world,
        bootstrap("srpnode", world.introducers),
        Program(world.introducers, *MAILBOX),
    ):
        time.sleep(SERVER_START_S)
        for title in CASES:
            report(world.introducers, title, options.repetitions)


if __name__ == "__main__":
    main()
