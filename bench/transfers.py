"""Streams and messages beside hyperswarm: python -m bench.transfers [CASE...]. Needs root.

Both programs move the same bytes from memory to memory, encrypted, in turns, on the same link. Time
counts from the request on an open connection to the last byte; CPU time is that of both ends. All
programs run in network namespaces without a way out, with bootstrap nodes of their own.
"""

import argparse
import contextlib
import os
import re
import select
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from bench.support import servers
from tests.support.base.needs import is_privileged
from tests.support.lab.link import Link
from tests.support.lab.namespaces import Namespace
from tests.support.lab.nat import NatKind
from tests.support.lab.world import INTRODUCERS, Host, World
from tools import node

SUPPORT = Path(__file__).with_name("support")
HOST = INTRODUCERS[0]
MB = 1_000_000
TIMEOUT_S = 600
SETTLE_S = 0.5  # for start-up work and hole punching to finish
TCP_HEAD_START_S = 2.0
LOSSY = Link(delay_ms=20, loss=0.01, mbit=100, queue_ms=40)
NOISY = Link(delay_ms=20, loss=0.05, mbit=20)
SHORT_QUEUE = Link(delay_ms=20, mbit=20, queue_ms=10)
FIGURES = ("MB/s", "CPU ms/MB", "peak MB, sender", "peak MB, receiver", "TCP's share, %")


@dataclass(frozen=True)
class Case:
    title: str
    size: int
    programs: tuple[str, ...] = ("hyperswarm", "srpnode")
    link: Link | None = None  # None: the loopback interface
    tcp_flows: int = 0
    message_bytes: int = 0  # 0: a byte stream


CASES = {
    "clean": Case("100 MB, loopback", 100 * MB),
    "lossy": Case(
        "100 MB, 100 Mbit/s, 40 ms, 1 % loss",
        100 * MB,
        ("hyperswarm", "srpnode", "srpnode-relayed"),
        LOSSY,
    ),
    "fairness": Case(
        "20 MB beside TCP CUBIC, 20 Mbit/s, 40 ms, 10 ms queue",
        20 * MB,
        link=SHORT_QUEUE,
        tcp_flows=1,
    ),
    "crowded": Case(
        "10 MB beside four flows of TCP CUBIC, 20 Mbit/s, 40 ms, 3 ms queue",
        10 * MB,
        link=SHORT_QUEUE.but(queue_ms=3),
        tcp_flows=4,
    ),
    "noisy": Case("20 MB, 20 Mbit/s, 40 ms, 5 % loss", 20 * MB, ("kernel-bbr", "srpnode"), NOISY),
    "jitter": Case(
        "20 MB, 20 Mbit/s, 40 ms, 5 % loss, 10 ms jitter that reorders",
        20 * MB,
        ("kernel-bbr", "srpnode"),
        NOISY.but(jitter_ms=10),
    ),
    "ordered-jitter": Case(
        "20 MB, 20 Mbit/s, 40 ms, 5 % loss, 10 ms jitter in order",
        20 * MB,
        ("kernel-bbr", "srpnode"),
        NOISY.but(jitter_ms=10, keeps_order=True),
    ),
    "bulk": Case("100 MB in messages of 100 kB, loopback", 100 * MB, message_bytes=100_000),
    "small": Case("200 000 messages of 100 bytes, loopback", 20 * MB, message_bytes=100),
    "memory": Case("10 GB, loopback", 10_000 * MB, ("srpnode",)),
}


class Program(subprocess.Popen[bytes]):
    """A process in a namespace, which is killed at the end of its block."""

    def __init__(self, namespace: Namespace, *command: str) -> None:
        super().__init__(namespace.enter(command), 0, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def __exit__(self, *_: object) -> None:
        self.kill()
        self.communicate()

    def expect(self, word: str) -> None:
        has_output = select.select([self.stdout], [], [], TIMEOUT_S)[0]
        line = self.stdout.readline().decode().strip() if has_output else ""
        if line != word:
            raise RuntimeError(f"{self.args} printed {line!r} instead of {word!r}")

    def cpu_s(self) -> float:
        return servers.cpu_s_of(self.pid)

    def peak_mb(self) -> float:
        status = Path(f"/proc/{self.pid}/status").read_text()
        return int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) * 1024 / MB


def command_of(program: str, has_messages: bool = False) -> list[str]:
    if program == "hyperswarm":
        return [node.node(), str(node.installed(SUPPORT / "hyperswarm") / "peer.js")]
    return [
        sys.executable,
        str(SUPPORT / ("message_peer.py" if has_messages else "stream_peer.py")),
    ]


@contextlib.contextmanager
def bootstrap(program: str, namespace: Namespace) -> Iterator[None]:
    """Runs the bootstrap nodes of a program. srpnode's have no rate limits."""
    if program == "hyperswarm":
        with Program(namespace, *command_of(program), "bootstrap", HOST) as nodes:
            nodes.expect("ready")
            yield
        return
    with tempfile.TemporaryDirectory() as folder:
        config = Path(folder, "srpnode.toml")
        text = servers.config(Path(folder), (3511, 3512), HOST, None, None)
        config.write_text(text.replace(servers.ADDRESS, HOST) + '[log]\nlevel = "error"\n')
        with Program(namespace, *servers.srpnode_command(), "run", "-c", str(config)):
            yield


@contextlib.contextmanager
def tcp_flow(source: Host, sink: Host, control: bytes = b"cubic") -> Iterator[Callable[[], int]]:
    """Runs a bulk transfer over TCP. Yields a function that returns the bytes received so far."""
    received = 0

    def drain(connection: socket.socket) -> None:
        nonlocal received
        with connection:
            while (data := connection.recv(MB)) and not stopped.is_set():
                received += len(data)

    def fill() -> None:
        with client, contextlib.suppress(ConnectionError):
            while True:
                client.sendall(bytes(MB))

    stopped = threading.Event()
    with sink.namespace.call(socket.create_server, (sink.address, 0)) as listener:
        client = source.namespace.socket(socket.AF_INET, socket.SOCK_STREAM)
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, control)
        client.connect(listener.getsockname())
        threading.Thread(target=drain, args=[listener.accept()[0]], daemon=True).start()
    threading.Thread(target=fill, daemon=True).start()
    try:
        yield lambda: received
    finally:
        stopped.set()


def measure_kernel_bbr(case: Case, source: Host, sink: Host) -> tuple[float, ...]:
    with tcp_flow(source, sink, b"bbr") as count:
        start_s = time.monotonic()
        while count() < case.size and time.monotonic() < start_s + TIMEOUT_S:
            time.sleep(0.01)
        return count() / MB / (time.monotonic() - start_s), 0, 0, 0, 0


def measure(case: Case, program: str) -> tuple[float, ...]:
    """One transfer in a new network. Returns FIGURES."""
    with World() as world, bootstrap(program, world.introducers), contextlib.ExitStack() as stack:
        hosts = [Host(world.introducers, HOST)] * 2
        if case.link:
            sites = world.site("a", NatKind.NONE, link=case.link), world.site("b", NatKind.NONE)
            hosts = [site.hosts[0] for site in sites]
            if program.endswith("relayed"):
                world.part(*sites)
        if program == "kernel-bbr":
            return measure_kernel_bbr(case, *hosts)
        ends: list[Program] = []
        command = command_of(program, case.message_bytes > 0)
        arguments = [HOST, str(case.size), os.urandom(32).hex()]
        arguments += [str(case.message_bytes)] if case.message_bytes else []
        for host, role in zip(hosts, ("sender", "receiver"), strict=True):
            ends.append(stack.enter_context(Program(host.namespace, *command, role, *arguments)))
            ends[-1].expect("ready")
        time.sleep(SETTLE_S)
        tcp_counters = [stack.enter_context(tcp_flow(*hosts)) for _ in range(case.tcp_flows)]
        if tcp_counters:
            time.sleep(TCP_HEAD_START_S)

        def read_meters() -> tuple[float, ...]:
            tcp_bytes = sum(count() for count in tcp_counters)
            return time.monotonic(), sum(end.cpu_s() for end in ends), tcp_bytes

        before = read_meters()
        ends[1].stdin.write(b"\n")
        ends[1].expect("done")
        seconds, cpu_s, tcp = (now - then for now, then in zip(read_meters(), before, strict=True))
        size_mb, share = case.size / MB, 100 * tcp / (tcp + case.size)
        return size_mb / seconds, 1000 * cpu_s / size_mb, *(end.peak_mb() for end in ends), share


def summarize(values: list[float]) -> str:
    spread = f" ({min(values):.3g} to {max(values):.3g})" if len(values) > 1 else ""
    return f"{statistics.median(values):.3g}{spread}" if any(values) else ""


def print_row(*cells: str) -> None:
    print(f"| {' | '.join(cells)} |", flush=True)


def report(case: Case, programs: list[str], repetitions: int) -> None:
    """Prints medians and ranges. Ratios to the first program are taken within a repetition."""
    runs = [{each: measure(case, each) for each in programs} for _ in range(repetitions)]
    rival = case.programs[0]
    for program in programs:
        figures = [[run[program][i] for run in runs] for i in range(len(FIGURES))]
        compared = runs if program != rival and rival in programs else []
        ratios = [
            [run[program][i] / run[rival][i] for run in compared if run[rival][i]] for i in (0, 1)
        ]
        print_row(case.title, program, *map(summarize, figures + ratios))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("cases", nargs="*", metavar="CASE", help=", ".join(CASES))
    parser.add_argument("--program", nargs="+", choices=("kernel-bbr", *CASES["lossy"].programs))
    parser.add_argument("--repetitions", type=int, default=3, metavar="N")
    options = parser.parse_args()
    if not set(options.cases) <= set(CASES) or options.repetitions < 1:
        parser.error(f"the cases are {', '.join(CASES)}, with at least one repetition")
    if not is_privileged():
        sys.exit("the transfer benchmark creates network namespaces: run it as root")
    head = ("case", "program", *FIGURES, "speed / first", "CPU / first")
    print_row(*head)
    print_row(*["---"] * len(head))
    for case in (CASES[name] for name in options.cases or CASES):
        programs = [each for each in case.programs if each in (options.program or case.programs)]
        report(case, programs, options.repetitions)


if __name__ == "__main__":
    main()
