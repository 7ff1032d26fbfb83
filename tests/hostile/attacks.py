"""What honest peers still get while each known attack goes on, and for ten seconds after it.

    python -m tests.hostile.attacks [--seconds S] [--json] [ATTACK…]

Twenty members of one subcluster publish, ping and request pages, rosters and confirmations all the
time, and newcomers join. Half of the members are at each identity of one `srpnode run`.
The attacker is a process of its own.
Everything stays on loopback. The exit status is 1 when a figure misses its bar.
"""

from __future__ import annotations

import argparse
import itertools
import json
import multiprocessing
import os
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import asdict, dataclass, replace
from typing import Final

from srpnode.config.schema import Limits
from tests.hostile.attack import Crowd
from tests.hostile.stage import (
    TOKEN_BYTES,
    Member,
    Stage,
    Subcluster,
    ask_below,
    connection_ping_of,
    cookie_of,
    join_of,
    outbox_list_of,
    page_request_of,
    ping_of,
    poll_of,
    pong_of,
    publish_of,
    stream_of,
)
from tests.support.wire import datagram
from tests.support.wire.datagram import Packet
from tests.support.wire.forge import Endpoint, Forger, Watch
from tests.support.wire.raw import RawPeer
from tests.support.wire.reference import Entry

MEMBERS: Final = 20
AFTER_S: Final = 10.0
PATIENCE_S: Final = 5.0  # of a newcomer, and of whoever waits for a packet
TICK_S: Final = 0.05
PUBLISH_TICKS: Final = 5
NEWCOMER_TICKS: Final = 20
RETRY_TICKS: Final = 10
ENOUGH: Final = 0.95
VICTIM_MOST: Final = 1.1 * Limits().address_out_bytes_per_second  # from an identity, with a burst
# That limit does not cover responses. Pings from a known address get half of the budget for
# unvalidated sources, and each gets at most three times its 250 bytes.
RESPONSES_MOST: Final = Limits().unvalidated_per_second / 2 * 3 * 250
FULL_BYTES: Final = 1024  # the longest message
FLOODED: Final = 8
QUOTA_PER_S: Final = 17  # publishes that a node takes from one endpoint
POLLED_ROOMS: Final = 31  # that fit in a message
LISTED_PACKETS: Final = 128  # that a node takes in one list
LOOKED_UP: Final = 10  # members in one lookup, each by three bytes of its ID


@dataclass(frozen=True)
class Target:
    """What the attacker knows: every member of the subcluster does."""

    entries: list[Entry]
    subcluster: Subcluster
    members: list[tuple[str, Endpoint]]  # peerId and where it is
    net: str

    @property
    def endpoints(self) -> list[Endpoint]:
        return [(entry.address, entry.port) for entry in self.entries]

    @property
    def endpoint(self) -> Endpoint:
        return self.endpoints[0]

    @property
    def own_address(self) -> str:
        """Of the attacker."""
        return f"{self.net}.251.1"


def paced(rate: float) -> Iterator[int]:
    """Counts up at that rate for ever."""
    start = time.monotonic()
    count = 0
    while True:
        if count > (time.monotonic() - start) * rate:
            time.sleep(0.001)
        else:
            yield count
            count += 1


def fill_room(target: Target, subcluster: Subcluster) -> Crowd:
    """200 members on one address, each with a cookie."""
    crowd = Crowd([target.own_address] * 200, [target.endpoint])
    crowd.connect()
    crowd.say(lambda peer_id, endpoint: join_of(peer_id, endpoint, subcluster))
    crowd.say(lambda peer_id, _: connection_ping_of(peer_id))
    return crowd


def repeat_requests(crowd: Crowd, request_of: Callable[[str, Endpoint], Packet]) -> None:
    """Each peer sends its request as fast as it can."""
    requests = {
        sock: request_of(crowd.names[sock.fileno()], sock.getsockname()).encode()
        for sock in crowd.sockets
    }
    while True:
        for sock, request in requests.items():
            sock.sendto(request, crowd.targets[0])
        crowd.answer(0.0)


# --- attacks: each runs until it is killed --------------------------------------------------------


def nothing(target: Target) -> None:
    time.sleep(3600)


def crowd_on_one_address(target: Target) -> None:
    """300 members of the subcluster on one address, heard every second."""
    crowd = Crowd([target.own_address] * 300, target.endpoints)
    crowd.connect()
    crowd.say(lambda peer_id, endpoint: join_of(peer_id, endpoint, target.subcluster))
    for _ in paced(1):
        crowd.say(lambda peer_id, _: connection_ping_of(peer_id))


def fan_out_to_one_address(target: Target) -> None:
    """One member publishes as much as it may to 109 others, all on one address."""
    subcluster = Subcluster.new()
    crowd = Crowd([target.own_address] * 110, [target.endpoint])
    crowd.connect()
    crowd.say(lambda peer_id, endpoint: join_of(peer_id, endpoint, subcluster))
    for _ in paced(QUOTA_PER_S):
        crowd.sockets[0].sendto(
            publish_of(os.urandom(FULL_BYTES), subcluster).encode(), target.endpoint
        )
        crowd.answer(0.0)


def cache_to_one_address(target: Target) -> None:
    """200 members on one address fill the cache. Then each asks for all of it, again and again."""
    crowd = Crowd([target.own_address] * 200, [target.endpoint])
    crowd.connect()
    crowd.say(lambda peer_id, endpoint: join_of(peer_id, endpoint, target.subcluster))
    for _ in range(QUOTA_PER_S):
        crowd.say(lambda *_: publish_of(os.urandom(FULL_BYTES), target.subcluster))
    for _ in paced(1):
        crowd.say(lambda *_: ask_below(""))


def pages_to_one_address(target: Target) -> None:
    """200 peers on one address fill a room, and request its first page as fast as they can."""
    subcluster = Subcluster.new()
    crowd = Crowd([target.own_address] * 200, [target.endpoint])
    crowd.connect()
    crowd.say(lambda *_: publish_of(os.urandom(FULL_BYTES), subcluster))
    crowd.say(lambda peer_id, _: connection_ping_of(peer_id))
    repeat_requests(crowd, lambda peer_id, _: page_request_of(subcluster, crowd.cookies[peer_id]))


def rosters_to_one_address(target: Target) -> None:
    """The members of a large room ask for its roster, many times in each poll."""
    subcluster = Subcluster.new()
    crowd = fill_room(target, subcluster)
    repeat_requests(
        crowd, lambda peer_id, _: poll_of(subcluster, crowd.cookies[peer_id], POLLED_ROOMS)
    )


def lookups_in_a_large_room(target: Target) -> None:
    """Its members ask for introductions to ten of them, for which the node searches the room."""
    subcluster = Subcluster.new()
    crowd = fill_room(target, subcluster)
    wanted = b"".join(bytes.fromhex(each)[:3] for each in list(crowd.cookies)[-LOOKED_UP:])
    repeat_requests(crowd, lambda *peer: replace(join_of(*peer, subcluster), usr4=wanted))


def lists_of_unsaved_packets(target: Target) -> None:
    """Each peer publishes and at once asks for the confirmation, so that the node always syncs."""
    crowd = fill_room(target, Subcluster.new())
    for sock in itertools.cycle(crowd.sockets):
        packet = publish_of(os.urandom(10), Subcluster.new())
        sock.sendto(packet.encode(), target.endpoint)
        sock.sendto(outbox_list_of([packet.packet_id] * LISTED_PACKETS).encode(), target.endpoint)
        crowd.answer(0.0)


def busy_address(target: Target) -> None:
    """Three members on one address publish as much as they may: much at once, then steadily."""
    crowd = Crowd([target.own_address] * 3, [target.endpoint])
    crowd.connect()
    crowd.say(lambda peer_id, endpoint: join_of(peer_id, endpoint, target.subcluster))
    for number in itertools.chain(
        itertools.islice(paced(1000), 3 * QUOTA_PER_S * 60), paced(3 * QUOTA_PER_S)
    ):
        crowd.sockets[number % 3].sendto(
            publish_of(os.urandom(FULL_BYTES), target.subcluster).encode(), target.endpoint
        )
        crowd.answer(0.0)


def pings_from_a_known_address(target: Target) -> None:
    """As many pings as possible from unused ports of an address where one peer is validated."""
    peer = RawPeer(target.own_address)
    peer.connect(target.entries[0])
    forger = Forger()
    ping = ping_of(os.urandom(32).hex()).encode()
    for number in itertools.count():
        forger.send((target.own_address, 1024 + number % 64000), target.endpoint, ping)


def publishes_from_unused_ports(target: Target) -> None:
    """Small publishes from the addresses of some members."""
    forger = Forger()
    packet = publish_of(b"x", target.subcluster).encode()
    for number in itertools.count():
        _, (address, _) = target.members[number % FLOODED]
        forger.send((address, 1024 + number % 64000), target.endpoint, packet)


def streams_to_a_member(target: Target) -> None:
    """As many streams as possible to one member."""
    peer = RawPeer(target.own_address)
    peer.connect(target.entries[0])
    stream = stream_of(os.urandom(FULL_BYTES), peer.peer_id, target.members[0][0]).encode()
    while True:
        peer.send(stream, target.entries[0])


def claims_of_all_names(target: Target) -> None:
    """One peer says again and again that it has the name of every member."""
    peer = RawPeer(target.own_address)
    peer.connect(target.entries[0])
    for number in paced(300):
        question = peer.arrivals(datagram.PING)[-1].packet.json
        peer.send(
            pong_of(target.members[number % len(target.members)][0], question), target.entries[0]
        )


def forged_pings(target: Target) -> None:
    """Pings in the name of every member that name other subclusters, and probe."""
    forger = Forger()
    for number in paced(200):
        peer_id, endpoint = target.members[number % len(target.members)]
        ping = ping_of(
            peer_id, Subcluster.new(), natType=5, isConnection=True, probeExternalPort=9001
        )
        forger.send(endpoint, target.endpoint, ping.encode())


def forged_joins(target: Target) -> None:
    """Joins in the name of every member for other subclusters, one a second for each."""
    forger = Forger()
    for number in paced(len(target.members)):
        peer_id, endpoint = target.members[number % len(target.members)]
        forger.send(
            endpoint, target.endpoint, join_of(peer_id, endpoint, Subcluster.new()).encode()
        )


def forged_publishes(target: Target) -> None:
    """Publishes in the name of every member, more than it may send."""
    forger = Forger()
    for number in paced(len(target.members) * 10 * QUOTA_PER_S):
        _, endpoint = target.members[number % len(target.members)]
        forger.send(
            endpoint, target.endpoint, publish_of(os.urandom(10), Subcluster.new()).encode()
        )


@dataclass(frozen=True)
class Attack:
    """What the attacker does, and how much the node may send to one address meanwhile."""

    act: Callable[[Target], None]
    victim_most_bytes_per_s: float = VICTIM_MOST
    requests_least: float = ENOUGH

    @property
    def name(self) -> str:
        return self.act.__name__


ATTACKS: Final[list[Attack]] = [
    Attack(nothing),
    Attack(crowd_on_one_address),
    Attack(fan_out_to_one_address),
    Attack(cache_to_one_address),
    Attack(pages_to_one_address),
    Attack(rosters_to_one_address),
    Attack(lookups_in_a_large_room),
    Attack(lists_of_unsaved_packets),
    Attack(busy_address),
    Attack(pings_from_a_known_address, victim_most_bytes_per_s=RESPONSES_MOST),
    Attack(publishes_from_unused_ports),
    Attack(streams_to_a_member),
    Attack(claims_of_all_names),
    Attack(forged_pings),
    Attack(forged_joins),
    Attack(forged_publishes),
]


# --- honest peers ---------------------------------------------------------------------------------


@dataclass
class Result:
    attack: str
    packets: float  # parts that arrived, were answered, met somebody
    pings: float
    joins: float
    requests: float
    victim_bytes_per_s: int  # from one identity, at the address that got most
    victim_most_bytes_per_s: float
    requests_least: float

    @property
    def is_harmless(self) -> bool:
        is_served = min(self.packets, self.pings, self.joins) >= ENOUGH
        is_served &= self.requests >= self.requests_least
        return is_served and self.victim_bytes_per_s <= self.victim_most_bytes_per_s


class Honest:
    """Peers that publish, ping, send requests and join all the time."""

    def __init__(self, stage: Stage) -> None:
        self.stage = stage
        self.subcluster = Subcluster.new()
        at_a = stage.members(MEMBERS // 2, self.subcluster)
        at_b = stage.members(MEMBERS // 2, self.subcluster, stage.other_entry)
        self.members = [(member, stage.entry) for member in at_a] + [
            (member, stage.other_entry) for member in at_b
        ]
        self.packets: dict[bytes, Member] = {}  # message: publisher
        self.pings: list[tuple[Member, str]] = []
        self.tokens: set[bytes] = set()  # of the requests
        self.newcomers: list[Member] = []

    def live(self, seconds: float) -> None:
        for tick in range(int(seconds / TICK_S)):
            member, entry = self.members[tick % MEMBERS]
            ping_id = os.urandom(6).hex()
            member.send(ping_of(member.peer_id, pingId=ping_id, natType=31), entry)
            self.pings.append((member, ping_id))
            if tick % PUBLISH_TICKS == 0:
                member, entry = self.members[tick // PUBLISH_TICKS % MEMBERS]
                self.packets |= dict.fromkeys(member.publish(entry, 1), member)
                self._send_requests(member, entry)
            if tick % NEWCOMER_TICKS == 0:
                self.newcomers.append(self.stage.peer(self.subcluster))
            if tick % RETRY_TICKS == 0:
                self._let_newcomers_join()
            time.sleep(TICK_S)

    def _send_requests(self, member: Member, entry: Entry) -> None:
        cookie = cookie_of(member, entry)
        for request in (
            page_request_of(self.subcluster, cookie, wants_packets=False),
            poll_of(self.subcluster, cookie),
            outbox_list_of([os.urandom(32)]),
        ):
            self.tokens.add(request.message[:TOKEN_BYTES])
            member.send(request, entry)

    def _let_newcomers_join(self) -> None:
        for peer in self.newcomers[-int(PATIENCE_S / TICK_S / NEWCOMER_TICKS) :]:
            if not peer.arrivals(datagram.INTRO):
                peer.send(connection_ping_of(peer.peer_id), self.stage.entry)
                peer.send(join_of(peer.peer_id, peer.endpoint, self.subcluster), self.stage.entry)

    def packets_arrived(self) -> float:
        """How many reached other members than their publisher."""
        arrived = sum(
            member.count_now(
                {m for m, by in self.packets.items() if by != member}, datagram.PUBLISH
            )
            for member, _ in self.members
        )
        return arrived / (len(self.packets) * (MEMBERS - 1))

    def pings_answered(self) -> float:
        answered = {
            a.packet.json.get("pingId")
            for member, _ in self.members
            for a in member.arrivals(datagram.PONG)
        }
        return sum(ping_id in answered for _, ping_id in self.pings) / len(self.pings)

    def requests_answered(self) -> float:
        answered = {
            a.packet.message[:TOKEN_BYTES]
            for member, _ in self.members
            for a in member.arrivals(datagram.SYNC)
        }
        return len(answered & self.tokens) / len(self.tokens)

    def joins_answered(self) -> float:
        """The last newcomers are not counted: they had less time."""
        counted = self.newcomers[: -int(PATIENCE_S / TICK_S / NEWCOMER_TICKS)]
        return sum(bool(peer.arrivals(datagram.INTRO)) for peer in counted) / len(counted)


def measure(honest: Honest, attack: Attack, seconds: float) -> Result:
    stage = honest.stage
    members = [(member.peer_id, member.endpoint) for member, _ in honest.members]
    target = Target(stage.node.entries, honest.subcluster, members, stage.net)
    victims = [
        Watch(address, 9) for address in (target.own_address, members[0][1][0], members[1][1][0])
    ]
    attacker = multiprocessing.get_context("spawn").Process(
        target=attack.act, args=(target,), daemon=True
    )
    attacker.start()
    start = time.monotonic()
    try:
        honest.live(seconds)
        took = time.monotonic() - start
        most = max(each for victim in victims for each in victim.bytes.values())
        if not attacker.is_alive():
            raise AssertionError(f"{attack.name} ended by itself")
    finally:
        attacker.kill()
        attacker.join()
        for victim in victims:
            victim.close()
    honest.live(AFTER_S)
    time.sleep(PATIENCE_S)
    return Result(
        attack.name,
        honest.packets_arrived(),
        honest.pings_answered(),
        honest.joins_answered(),
        honest.requests_answered(),
        int(most / took),
        attack.victim_most_bytes_per_s,
        attack.requests_least,
    )


def row(result: Result) -> str:
    cells = [
        result.attack.replace("_", " "),
        f"{result.packets:.1%}",
        f"{result.pings:.1%}",
        f"{result.joins:.1%}",
        f"{result.requests:.1%}",
        f"{result.victim_bytes_per_s / 1000:,.0f}",
        "yes" if result.is_harmless else "NO",
    ]
    return f"| {' | '.join(cells)} |"


def head() -> str:
    bar = f"≥ {ENOUGH:.0%}"
    victim = f"kB/s at a victim ≤ {VICTIM_MOST / 1000:.0f}, responses ≤ {RESPONSES_MOST / 1000:.0f}"
    served = " | ".join(f"{name} {bar}" for name in ("packets", "pings", "joins", "requests"))
    return f"| attack | {served} | {victim} | harmless |\n|---|---:|---:|---:|---:|---:|---|"


def main() -> None:
    names = {attack.name: attack for attack in ATTACKS}
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("attack", nargs="*", choices=[*names, []], help="all without")
    parser.add_argument("--seconds", type=float, default=20.0, help="of each attack")
    parser.add_argument("--json", action="store_true", help="a line for each attack")
    options = parser.parse_args()
    if not options.json:
        print(head())
    harmless = True
    for name in options.attack or names:
        with Stage() as stage:
            result = measure(Honest(stage), names[name], options.seconds)
        print(json.dumps(asdict(result)) if options.json else row(result), flush=True)
        harmless = harmless and result.is_harmless
    sys.exit(not harmless)


if __name__ == "__main__":
    main()
