"""Links with delay, loss and a rate limit, between namespaces or on the loopback interface.

Not every kernel has netem, so link.c forwards the frames between TAP devices. Needs root.
"""

import contextlib
import fcntl
import os
import socket
import struct
import subprocess
from collections.abc import Iterator
from dataclasses import astuple, dataclass, replace
from pathlib import Path

from tests.support.base import replay
from tests.support.base.c_files import built
from tests.support.base.parallel import has_own_network
from tests.support.base.waiting import DEADLINE_S
from tests.support.lab.namespaces import Namespace

TUNSETIFF = 0x400454CA
IFF_TAP = 0x2
IFF_NO_PI = 0x1000
TAP_MAX_MTU = 65521
TAP_QUEUE = 20_000  # frames that wait while the emulator is not scheduled
FORWARDED_MARK = 0x6C6E


@dataclass(frozen=True)
class Link:
    """The properties of each direction of a link.

    delay_ms      one-way delay
    jitter_ms     largest additional random delay
    loss          fraction of the frames that is lost at random
    mbit          rate in Mbit/s, including IP headers; 0 is unlimited
    queue_ms      length of the drop-tail queue in front of the rate limit
    keeps_order   a delayed frame holds up the later ones, as on Wi-Fi; otherwise they overtake it
    """

    delay_ms: float = 0
    jitter_ms: float = 0
    loss: float = 0
    mbit: float = 0
    queue_ms: float = 100
    keeps_order: bool = False

    def but(self, **changes: float) -> "Link":
        """The same link with some properties changed."""
        return replace(self, **changes)

    def half(self) -> "Link":
        """The link for each of two sites, so that the path between them is this link."""
        loss = 1 - (1 - self.loss) ** 0.5
        return self.but(delay_ms=self.delay_ms / 2, jitter_ms=self.jitter_ms / 2, loss=loss)


PERFECT = Link()
REALISTIC = Link(delay_ms=20, loss=float(os.environ.get("SRPNODE_LOSS") or 0.01), mbit=20)
LOSSLESS = REALISTIC.but(loss=0)
OUTAGE = Link(loss=1)


class Emulator:
    """A running link. It takes ownership of the two file descriptors."""

    def __init__(self, ends: tuple[int, int], mode: str, link: Link) -> None:
        seed = replay.dice.getrandbits(32)
        self._process = subprocess.Popen(
            [built("link"), str(seed), *map(str, ends), mode],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            pass_fds=ends,
            bufsize=0,
        )
        for end in ends:
            os.close(end)
        self.set(link)

    def set(self, link: Link) -> None:
        """Changes the link. Frames in transit still arrive."""
        numbers = " ".join(f"{value:.17g}" for value in astuple(link))
        self._process.stdin.write(numbers.encode() + b"\n")
        assert self._process.stdout.read(1) == b"\n", "the link emulator has exited"
        self.link = link

    @contextlib.contextmanager
    def changed(self, link: Link) -> Iterator[None]:
        """Changes the link for the duration of a block."""
        before = self.link
        self.set(link)
        try:
            yield
        finally:
            self.set(before)

    def close(self) -> None:
        """Removes the TAP devices. Frames in transit are lost."""
        self._process.kill()
        self._process.communicate()


def _run(*argv: str, stdin: str = "") -> None:
    subprocess.run(argv, check=True, input=stdin, text=True, timeout=DEADLINE_S)


def _open_tap(name: str, mtu: int = 1500) -> int:
    tap = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(tap, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TAP | IFF_NO_PI))
    settings = f"addrgenmode none mtu {mtu} txqueuelen {TAP_QUEUE} gso_max_segs 1"
    _run("ip", "-batch", "-", stdin=f"link set {name} {settings}\nlink set {name} up\n")
    return tap


def connect(one: Namespace, name: str, other: Namespace, other_name: str, link: Link) -> Emulator:
    """Connects two namespaces, each through a new interface."""
    return Emulator((one.call(_open_tap, name), other.call(_open_tap, other_name)), "both", link)


@contextlib.contextmanager
def on_loopback(link: Link = REALISTIC) -> Iterator[Emulator]:
    """Sends all UDP on the loopback interface through a link, with one uplink for each address."""
    if not has_own_network():
        raise RuntimeError("needs root, and `pytest -n 1` or parallel.enter_own_network()")
    # Injected frames are routed again, and would be dropped as martians.
    for key in ("route_localnet", "accept_local"):
        Path("/proc/sys/net/ipv4/conf/lo", key).write_text("1")
    back = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
    back.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, FORWARDED_MARK)
    back.bind(("lo", 0))
    rules = f"""table netdev link {{
        chain divert {{
            type filter hook ingress device lo priority 0
            meta l4proto udp meta mark != {FORWARDED_MARK} fwd to emulator
        }}
    }}
    """
    ends = (_open_tap("emulator", TAP_MAX_MTU), back.detach())
    with contextlib.closing(Emulator(ends, "hosts", link)) as emulator:
        _run("nft", "-f", "-", stdin=rules)
        try:
            yield emulator
        finally:
            _run("nft", "delete table netdev link")
