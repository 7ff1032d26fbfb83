"""The rows of the table: which contestants, under which load, and the bar each has to reach."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from bench.support import servers, turn
from bench.support.measure import LOAD_PORT, endpoint_base
from bench.support.servers import Spec

ENDPOINTS = 1000
GSO_RUN = 32
NODE_PAUSE = ("--pause-us", "100")  # BACKOFF_US of srpnode/net/loop.pyx
TURN_PAIRS = 100
ROOM_BYTES = 1_000_000_000  # more than four seconds of publishing fill
FILL_16_MB = 16_000  # full packets: more than 16 MB hold
FILL_1_GB = 900_000
ROOMS_OF_4 = "--rooms", "--cluster-size", "4"
INTRODUCTIONS = 6  # datagrams: the first in a room is introduced to three peers of its cluster


@dataclass(frozen=True)
class Contestant:
    """A server, the load it gets and how that load is read."""

    label: str
    spec: Spec
    workload: str
    fanout: float = 1.0  # expected answers for each datagram; counted before the first repetition
    silent: bool = False
    flood: bool = False  # open loop beyond what the server can take; else a closed loop
    window: int = 1024
    endpoints: int = ENDPOINTS
    options: tuple[str, ...] = ()
    follow: Callable[[int, int], Spec] | None = (
        None  # the spec once srpnode's fan-out and bytes per answer are known
    )
    prepare: Callable[[int], None] | None = None  # gets the port of the server before each load

    def load_options(self) -> list[str]:
        pace = ["--flood"] if self.flood else ["--window", str(self.window)]
        return [*pace, "--endpoints", str(self.endpoints), "--port", str(LOAD_PORT), *self.options]


@dataclass(frozen=True)
class Bar:
    """`who` compared with `against`.

    figure: speed (datagrams/s), per cpu (datagrams for a second of CPU time), cpu (CPU time of a
    datagram) or p99 (at half load).
    """

    who: str
    against: str
    figure: str
    at_least: float | None = None
    at_most: float | None = None

    def text(self) -> str:
        sign, value = ("≥", self.at_least) if self.at_least is not None else ("≤", self.at_most)
        names = {"speed": "", "per cpu": "by CPU time ", "cpu": "CPU time ", "p99": "p99 "}
        return f"{names[self.figure]}{sign} {value:.3g} x {self.against}"


@dataclass(frozen=True)
class Row:
    name: str
    title: str
    contestants: Callable[[Path], list[Contestant]]  # gets the bare program
    bars: tuple[Bar, ...] = ()
    latency: bool = False  # also p50 and p99 at half load
    default: bool = True  # part of a run that names no workload
    note: str = ""


def _fan(program: Path, copies: int, out_bytes: int = 0) -> Spec:
    destinations = [
        "--to",
        f"{endpoint_base(0)}:{LOAD_PORT}",
        "--spread",
        str(ENDPOINTS),
        "--copies",
        str(copies),
    ]
    return servers.bare(program, "fan", *destinations, "--out-bytes", str(out_bytes))


def _ping(program: Path) -> list[Contestant]:
    return [
        Contestant("bare", servers.bare(program, "echo"), "ping", flood=True),
        Contestant("srpnode", servers.node(separate_rooms=True), "ping", flood=True),
        Contestant("reference", servers.reference(), "ping", window=16),
    ]


def _publish_room(program: Path) -> list[Contestant]:
    return [
        Contestant("bare", _fan(program, 3), "publish", 3),
        Contestant("srpnode", servers.node(cache_bytes=ROOM_BYTES), "publish", 3),
        Contestant("reference", servers.reference(), "publish", 3, window=16),
    ]


def _publish_like(*options: str) -> Callable[[Path], list[Contestant]]:
    """The same two programs with another load."""

    def contestants(program: Path) -> list[Contestant]:
        return [replace(c, options=options) for c in _publish_room(program)[:2]]

    return contestants


def _publish_full(program: Path) -> list[Contestant]:
    fill = ("--fill", str(FILL_16_MB))
    return [
        Contestant("bare", _fan(program, 3), "publish", 3),
        Contestant("srpnode", servers.node(), "publish", 3, options=fill),
        Contestant("reference", servers.reference(cache_full=True), "publish", 6, window=16),
    ]


def _publish_rooms(program: Path) -> list[Contestant]:
    node = servers.node(separate_rooms=True)
    return [
        Contestant("bare", _fan(program, 3), "publish", 3),
        Contestant("srpnode", node, "publish", 3, options=(*ROOMS_OF_4, "--fill", str(FILL_16_MB))),
    ]


def _stream(program: Path) -> list[Contestant]:
    last = f"{endpoint_base(ENDPOINTS - 1)}:{LOAD_PORT}"
    runs = ("--gso-run", str(GSO_RUN))
    single = servers.bare(program, "fan", "--to", last, *NODE_PAUSE, label="bare-single")
    return [
        Contestant("bare", servers.bare(program, "gso", "--to", last), "stream", options=runs),
        Contestant("bare-single", single, "stream", options=runs),
        Contestant("srpnode", servers.node(separate_rooms=True), "stream", options=runs),
        Contestant(
            "reference", servers.reference(), "stream", window=16, options=("--gso-run", "1")
        ),
    ]


def _stream_single(program: Path) -> list[Contestant]:
    return [replace(c, options=("--gso-run", "1")) for c in _stream(program)[1:3]]


def _join(program: Path) -> list[Contestant]:
    return [
        Contestant(
            "bare",
            _fan(program, INTRODUCTIONS),
            "join",
            INTRODUCTIONS,
            window=128,
            follow=lambda n, size: _fan(program, n, out_bytes=size),
        ),
        Contestant("srpnode", servers.node(), "join", INTRODUCTIONS, window=128),
        Contestant("reference", servers.reference(), "join", 8, window=8),
    ]


def _duplicate(program: Path) -> list[Contestant]:
    return [
        Contestant("bare", servers.bare(program, "echo"), "duplicate", flood=True, silent=True),
        Contestant("srpnode", servers.node(), "duplicate", flood=True, silent=True),
    ]


def _garbage(program: Path) -> list[Contestant]:
    return [
        Contestant("bare", servers.bare(program, "echo"), "garbage", flood=True, silent=True),
        Contestant("srpnode", servers.node(), "garbage", flood=True, silent=True),
    ]


def _identities(_program: Path) -> list[Contestant]:
    return [
        Contestant("srpnode", servers.node(), "ping", flood=True),
        Contestant("srpnode-2", servers.node("srpnode-2", identities=2), "ping", flood=True),
    ]


def _stun(_program: Path) -> list[Contestant]:
    coturn = servers.coturn()
    node = Contestant("srpnode", servers.node(separate_rooms=True), "ping", flood=True)
    return [Contestant("coturn", coturn, "stun", flood=True), node] if coturn else []


def _turn(pairs: int, _program: Path) -> list[Contestant]:
    coturn = servers.coturn(relays=True)
    if coturn is None:
        return []
    options = ("--pairs", "--gso-run", "1")
    spec = servers.node(separate_rooms=True)
    node = Contestant("srpnode", spec, "stream", window=256, endpoints=pairs + 1, options=options)
    channel = (*options, "--channel", str(turn.CHANNEL))
    prepare = partial(turn.bind_channels, pairs)
    return [replace(node, label="coturn", spec=coturn, options=channel, prepare=prepare), node]


def _peers(program: Path) -> list[Contestant]:
    found = []
    for peers in (1, 1_000, 100_000, 1_000_000):
        found.append(
            Contestant(
                f"bare-{peers}",
                servers.bare(program, "echo", label=f"bare-{peers}"),
                "ping",
                flood=True,
                endpoints=peers,
            )
        )
        spec = servers.node(
            f"srpnode-{peers}", peers=min(max(2 * peers, 100_000), 1_000_000)
        )  # as large as a table may be
        found.append(Contestant(f"srpnode-{peers}", spec, "ping", flood=True, endpoints=peers))
    return found


def _cache(_program: Path) -> list[Contestant]:
    gigabyte = 1_000_000_000
    shapes = [
        ("empty-16MB", None, 0),
        ("full-16MB", None, FILL_16_MB),
        ("empty-1GB", gigabyte, 0),
        ("full-1GB", gigabyte, FILL_1_GB),
    ]
    return [
        Contestant(
            f"srpnode-{label}",
            servers.node(f"srpnode-{label}", cache_bytes=size),
            "ping",
            flood=True,
            options=("--fill", str(fill)) if fill else (),
        )
        for label, size, fill in shapes
    ]


ROWS = (
    Row(
        "ping",
        "ping → pong, reference-shaped pings",
        _ping,
        (
            Bar("srpnode", "bare", "per cpu", at_least=0.97),
            Bar("srpnode", "reference", "speed", at_least=200),
            Bar("srpnode", "bare", "p99", at_most=3),
        ),
        latency=True,
    ),
    Row(
        "publish-room",
        "publish, unique full packets to 3 peers, room in the cache",
        _publish_room,
        (
            Bar("srpnode", "bare", "per cpu", at_least=1.2),
            Bar("srpnode", "reference", "speed", at_least=200),
        ),
        latency=True,
    ),
    Row(
        "publish-clusters",
        "the same, each publisher in a cluster of its own",
        _publish_like("--clusters", str(ENDPOINTS)),
        (Bar("srpnode", "bare", "per cpu", at_least=1.0),),
    ),
    Row(
        "publish-sizes",
        "the same, datagrams of 200 to 1400 bytes",
        _publish_like("--mixed"),
        (Bar("srpnode", "bare", "per cpu", at_least=1.1),),
    ),
    Row(
        "publish-full",
        "the same, cache full: each insertion evicts another, which only the reference sends on",
        _publish_full,
        (
            Bar("srpnode", "bare", "per cpu", at_least=1.1),
            Bar("srpnode", "reference", "speed", at_least=200),
        ),
        latency=True,
    ),
    Row(
        "publish-members",
        "publish to the other members of a room of 4, with separate rooms and a full cache",
        _publish_rooms,
        (Bar("srpnode", "bare", "per cpu", at_least=0.8),),
    ),
    Row(
        "stream",
        f"stream forward, GSO runs of {GSO_RUN} to one destination",
        _stream,
        (
            Bar("srpnode", "bare", "speed", at_least=1.0),
            Bar("srpnode", "reference", "speed", at_least=200),
        ),
        latency=True,
        note="bare forwards whole GSO runs, bare-single single datagrams",
    ),
    Row(
        "stream-single",
        "stream forward, datagrams one by one",
        _stream_single,
        (Bar("srpnode", "bare-single", "per cpu", at_least=1.1),),
        note="both pause for 0.1 ms after a small batch",
    ),
    Row(
        "turn",
        "relaying beside coturn's TURN relay, single datagrams of one pair",
        partial(_turn, 1),
        (Bar("srpnode", "coturn", "per cpu", at_least=2.0),),
    ),
    Row(
        "turn-pairs",
        f"the same, {TURN_PAIRS} pairs taking turns",
        partial(_turn, TURN_PAIRS),
        (Bar("srpnode", "coturn", "per cpu", at_least=2.0),),
    ),
    Row(
        "join",
        "join → introductions",
        _join,
        (
            Bar("srpnode", "bare", "speed", at_least=0.6),
            Bar("srpnode", "reference", "speed", at_least=200),
        ),
        latency=True,
        note="bare sends as many datagrams for each join as srpnode sends introductions",
    ),
    Row(
        "duplicate",
        "duplicate publish: gate hit",
        _duplicate,
        (Bar("srpnode", "bare", "cpu", at_most=1 / 2),),
    ),
    Row("garbage", "garbage rejected", _garbage, (Bar("srpnode", "bare", "cpu", at_most=1 / 3),)),
    Row(
        "identities",
        "ping → pong, one identity and two, on one core",
        _identities,
        (Bar("srpnode-2", "srpnode", "cpu", at_most=1.1),),
    ),
    Row(
        "stun",
        "ping → pong against STUN bindings on coturn, requests of about equal size",
        _stun,
        (Bar("srpnode", "coturn", "speed", at_least=1.5),),
    ),
    Row(
        "peers",
        "ping → pong, every one of 1 … 1 000 000 known peers pinging",
        _peers,
        tuple(
            Bar(f"srpnode-{n}", "srpnode-1000", "cpu", at_most=1.15)
            for n in (1, 100_000, 1_000_000)
        ),
        default=False,
    ),
    Row(
        "cache",
        "ping → pong, cache empty and full",
        _cache,
        tuple(
            Bar(f"srpnode-{n}", "srpnode-empty-16MB", "cpu", at_most=1.15)
            for n in ("full-16MB", "empty-1GB", "full-1GB")
        ),
        default=False,
    ),
)
