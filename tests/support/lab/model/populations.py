"""Who takes part in a run, behind which NAT, and what happens to them."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

from tests.support.lab.nat import NatKind

Mishap = Literal[
    "restart",
    "logIn",
    "reboot",
    "changePorts",
    "changeNetwork",
    "sleep",
    "disconnect",
    "cut",
    "stall",
    "setClockBack",
]
# Two kinds of symmetric NAT that only the model has.
ADDRESS_PER_FLOW = "address-per-flow"
PORT_PER_DATAGRAM = "port-per-datagram"


@dataclass(frozen=True)
class Member:
    nat: NatKind | str
    rooms: Sequence[str] = ("room",)
    # Wrong settings of its first start, which a restart repairs: cluster, secret, peerId, and the
    # number of the node's entries that it lists as entryCount.
    mistakes: dict[str, Any] = field(default_factory=dict)
    # The body of its token function. It can use the `seconds` since its start, sleep(seconds) and
    # mint(subject, seconds).
    token: str = ""
    # The body of a function that returns its peer, in place of the usual call of connect(). It can
    # use `options`, `entries`, `token`, the module's exports, `dns`, `device`, and the peer of its
    # `earlier` start.
    start: str = ""
    # As for Model.run(), if it differs from that of the others. A list has one for each start.
    module: bool | str | list[bool | str] | None = None


@dataclass(frozen=True)
class Disruption:
    """A method of member.mjs, which is called at a random time after the last arrival."""

    kind: Mishap
    member: int
    earliest_s: float = 30
    latest_s: float = 60
    length_s: float = 0  # of the last four kinds
    nat: NatKind | str | None = None  # after changeNetwork, if it is of another kind


@dataclass(frozen=True)
class Outage:
    """A server is cut off. The times count from the first arrival."""

    server: int
    from_s: float
    until_s: float | None = None


@dataclass(frozen=True)
class Move:
    """A node gets another address, which `name` then has. The time counts from the first arrival."""

    server: int
    at_s: float
    address: str
    name: str


@dataclass(frozen=True)
class Leap:
    """Hours or days pass, in which only the nodes run. All devices sleep, or stay closed.

    The time counts from the last arrival. Like all times of a population, it omits earlier leaps.
    """

    at_s: float
    length_s: int


@dataclass(frozen=True)
class Population:
    """The members arrive one after the other, and then talk for `length_s`.

    In each turn, a member sends a direct message to all others of its rooms. In some turns, it also
    publishes an event.
    """

    members: Sequence[Member]
    disruptions: Sequence[Disruption] = ()
    every_s: float = 5
    longest_turn_s: float | None = None  # each turn takes a random time from `every_s` to this
    turns_per_publish: int = 4
    length_s: float = 300
    metered_s: float | None = None  # traffic is measured for this long at the end; None: all along
    arrival_s: float = 12  # the longest pause between two arrivals
    mapping_s: float = 120  # how long a NAT keeps an idle flow
    shares_address: bool = False
    cluster: str = ""  # a name for createClusterId(); without one, the cluster ID is a hash
    loss: float = 0  # on each member's line, in each direction
    delay_ms: float = 10  # of each member's line, in each direction
    aged_hours: float = 0  # when the talk begins, the caches get the events of so many hours
    is_idle: bool = False  # the members send nothing
    rest_s: float = 0  # they are idle for so long at the end; only its second half counts datagrams
    offline_s: float = 0  # each member's network comes up this long after its start
    servers: int = 1  # they are linked, and the members have the entries of all
    uptime_s: float = 3  # of the servers, at the first arrival
    outages: Sequence[Outage] = ()
    moves: Sequence[Move] = ()
    leaps: Sequence[Leap] = ()
    records: dict[str, str] = field(default_factory=dict)  # the address of each name in the DNS
    recovery_s: float = 0  # direct messages count from this long after the last outage began


ADDRESS = NatKind.ADDRESS_RESTRICTED
PORT = NatKind.PORT_RESTRICTED
SYMMETRIC = NatKind.SYMMETRIC
MIXED_NATS = PORT, SYMMETRIC, PORT, SYMMETRIC, ADDRESS, PORT
MIXED = [Member(nat) for nat in MIXED_NATS]
PAIRS = [
    Member(nat, [f"room {number}"])
    for number, first in enumerate([ADDRESS, SYMMETRIC, NatKind.FULL_CONE, PORT, ADDRESS])
    for nat in (first, SYMMETRIC)
]
TWO_ROOMS = "ab", "bc", "cd", "da", "ac", "bd", "ca", "db"
IN_THREE_ROOMS = [
    Member(nat, ["all", *rooms]) for nat, rooms in zip(MIXED_NATS * 2, TWO_ROOMS, strict=False)
]
IN_LOBBY = [
    Member(nat, ["lobby", f"private {number // 2}"])
    for number, nat in enumerate([*MIXED_NATS, SYMMETRIC, SYMMETRIC])
]

POPULATIONS = {
    "homes": Population([Member(PORT)] * 2, cluster="TEST"),
    "phones": Population([Member(SYMMETRIC)] * 30, every_s=30, arrival_s=3),
    "office": Population([Member(PORT)] * 8, every_s=10, shares_address=True),
    "restarts": Population(MIXED, [Disruption("restart", 0), Disruption("restart", 1)]),
    "pairs": Population(PAIRS),
    "forgetful": Population(MIXED, every_s=40, mapping_s=30),
    "phone": Population(MIXED, [Disruption("sleep", 1, earliest_s=20, latest_s=50)]),
    "reboot": Population(MIXED, [Disruption("reboot", 0), Disruption("reboot", 1)]),
    "rooms": Population(IN_THREE_ROOMS, every_s=10),
    "lobby": Population(IN_LOBBY, every_s=10),
    "quiet": Population(MIXED, every_s=60, longest_turn_s=300, length_s=1200),
    "outage": Population([Member(SYMMETRIC)] * 4, servers=2, outages=[Outage(0, from_s=80)]),
    "outage-2": Population([Member(SYMMETRIC)] * 4, servers=2, outages=[Outage(1, from_s=80)]),
}
