"""The gateway for browsers: what a session costs, and a datagram."""

import os
import select
import time
from contextlib import suppress
from pathlib import Path

from tests.support.servers.gateway import Gateway
from tests.support.servers.node import Node
from tests.support.wire.webrtc import Browser

NAME = "browsers"
IDLE_SESSIONS = 500
SESSIONS = 2000
SENDERS = 20
DATAGRAMS = 20_000
BURST = 100  # fewer than a receive buffer holds
BURST_S = 0.001
DATAGRAM_BYTES = 300
IDLE_S = 5.0
BARS = {  # figure -> (unit, at most)
    "CPU time of a new session": ("ms", 1.5),
    "memory of a session": ("kB", 80.0),
    f"idle CPU of {IDLE_SESSIONS} sessions": ("%", 3.0),
    f"CPU time of a datagram of {DATAGRAM_BYTES} bytes": ("µs", 12.0),
}


class Crowd:
    """Browsers that are connected, and answer the heartbeats of the gateway."""

    def __init__(self, gateway: Gateway) -> None:
        self.gateway = gateway
        self.browsers: dict[int, Browser] = {}
        self._poll = select.epoll()

    def grow(self, size: int) -> None:
        """Connects browsers until there are so many."""
        while len(self.browsers) < size:
            browser = Browser(self.gateway.at)
            browser.dial()
            self.browsers[browser.socket.fileno()] = browser
            self._poll.register(browser.socket, select.EPOLLIN)
            self.serve(0)

    def serve(self, seconds: float) -> None:
        """Has all browsers answer what comes."""
        end_s = time.monotonic() + seconds
        while events := self._poll.poll(max(end_s - time.monotonic(), 0)):
            for descriptor, _ in events:
                with suppress(TimeoutError):
                    self.browsers[descriptor].read_chunks(0.01)

    def close(self) -> None:
        """Leaves without a word."""
        for browser in self.browsers.values():
            browser.socket.close()


def measure(core: int | None, repetitions: int) -> dict[str, list[float]]:
    """Figure -> repeated measurements, in the units of BARS.

    Raises RuntimeError when the gateway does not serve that many.
    """
    found: dict[str, list[float]] = {name: [] for name in BARS}
    for _ in range(repetitions):
        node = Node()
        gateway = Gateway(node)
        crowd = Crowd(gateway)
        try:
            gateway.configure(
                sessions=SESSIONS,
                sessions_per_address=0,
                sessions_per_prefix=0,
                connections_per_minute=0,
            )
            node.start()
            gateway.start(through=["taskset", "-c", str(core)] if core is not None else [])
            for name, value in zip(BARS, _measure(crowd), strict=True):
                found[name].append(value)
        except (AssertionError, TimeoutError) as error:
            raise RuntimeError(str(error)) from None
        finally:
            crowd.close()
            gateway.close()
            node.close()
    return found


def _measure(crowd: Crowd) -> tuple[float, float, float, float]:
    assert crowd.gateway.process is not None
    pid = crowd.gateway.process.pid
    crowd.grow(SENDERS)
    datagram_us = _send_datagrams(list(crowd.browsers.values()), pid)
    begin_s, begin_bytes, before = _cpu_s(pid), _resident(pid), len(crowd.browsers)
    crowd.grow(IDLE_SESSIONS)
    idle_s = _cpu_s(pid)
    crowd.serve(IDLE_S)
    idle_s = _cpu_s(pid) - idle_s
    crowd.grow(SESSIONS)
    new = SESSIONS - before
    return (
        (_cpu_s(pid) - begin_s - idle_s) / new * 1e3,
        (_resident(pid) - begin_bytes) / new / 1e3,
        idle_s / IDLE_S * 100,
        datagram_us,
    )


def _send_datagrams(browsers: list[Browser], pid: int) -> float:
    """CPU time of the gateway, in µs, for each datagram that pages send to a node.

    The datagrams are encrypted before, so that they come as fast as the gateway takes them.
    """
    ready = []
    for number in range(DATAGRAMS):
        browser = browsers[number % len(browsers)]
        node = browser.greeting["nodes"][0]
        ready += [(browser.socket, data) for data in browser.write(node, bytes(DATAGRAM_BYTES))]
    begin_s = _cpu_s(pid)
    for number, (socket, data) in enumerate(ready):
        socket.send(data)
        if number % BURST == 0:
            time.sleep(BURST_S)
    return (_cpu_s(pid) - begin_s) / DATAGRAMS * 1e6


def _cpu_s(pid: int) -> float:
    """CPU time that a process has used (clock_getcpuclockid's formula)."""
    return time.clock_gettime(~pid << 3 | 2)


def _resident(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
