"""Writes meetings.txt, the table of who meets whom: python -m tests.core.meetings

Each case sends one packet through a new core, and its outcome is all that the node then sends,
and the counter of each refusal.
"""

import itertools
from collections import defaultdict
from pathlib import Path

from srpnode.core import codec, node
from tests.core.joins import stamped
from tests.support.core.world import (
    NODE_ADDRESS,
    NODE_ID,
    NODE_PORT,
    NODE_PROBE_PORT,
    SUB,
    Peer,
    World,
    named,
    number,
    only,
    with_cookie,
)

PATH = Path(__file__).with_suffix(".txt")
HEAD = """\
Who meets whom. `python -m tests.core.meetings` writes this file from the behaviour of the core.

An entry has an outcome, and below it the cases that have that outcome. A row stands for every
combination of its values, and * for all values of the column.

0.5.4, rc.8   the two versions of the reference peer
unknown       a reference peer that has not joined a room at this node
ours          a client of srpnode
open, address, port, symmetric: the NAT types 31, 15, 7 and 5

same-room     B is a member of the room
further-room  the same, and A and B have met in another room before
other-room    B is a stranger, in another room of the cluster
no-room       B is a stranger that has joined nothing
cluster-only  B is a stranger that has joined the cluster, but no room
shared        a public address that A and B have in common
container     a private address in a subnet of the node's machine
metered       a client of srpnode that carries only the packets of its own rooms
unnamed       an rc.8 whose peer ID another endpoint holds

docs/internals/introductions.md explains echoes, reminders, relay pongs and the counters.
"""

CURRENT_TRAITS = 4 | 8 | 16 | 32
PROGRAMS = {
    "0.5.4": {},
    "rc.8": {"join_key": "key"},
    "ours": {"join_key": "key", "cookie": 77_777, "traits": CURRENT_TRAITS},
}
SPECIAL = {
    "metered": PROGRAMS["ours"] | {"traits": CURRENT_TRAITS | 1},
    "unnamed": PROGRAMS["rc.8"] | {"peer_id": named("shared")},
}
NATS = {"open": 31, "address": 15, "port": 7, "symmetric": 5}
ADDRESSES = {
    "public": "198.51.100.{}",
    "shared": "198.51.100.200",
    "IPv6": "2001:db8:{}::7",
    "private": "10.0.0.{}",
    "container": "172.17.0.{}",
    "loopback": "127.0.0.{}",
}
OWN_ADDRESSES = {"private": "10.0.0.100", "loopback": "127.0.0.1"}  # to which such peers send
LINKED = Peer("203.0.113.6", NODE_PORT)
LOBBY = named("lobby")
WATCHED_S = 4  # longer than any deferred datagram waits


class Scene:
    """A node with the peers A and B."""

    def __init__(self, **settings):
        self.world = World(
            peers=8,
            cache_max_bytes=4096,
            queue_datagrams=64,
            **{"separate_rooms": False, **settings},
        )
        self.world.node.ask(node.INNER_SUBNETS, node.pack_inner_subnets([(0, "172.17.0.1", 16)]))
        self.world.advance(1)
        self.names = {LINKED.endpoint: "the linked server"}
        self._local = {}
        self._pongs = {}

    def connect(self, name, program, nat, address="public"):
        host = len(self.names) + 1
        values = (PROGRAMS | SPECIAL).get(program, {})
        peer = Peer(ADDRESSES[address].format(host), 9000 + host, nat_type=NATS[nat], **values)
        self.names[peer.endpoint] = name
        self._local[peer.endpoint] = OWN_ADDRESSES.get(address, "")
        pong, ping = self.send(peer, peer.connection_ping())
        self.send(peer, peer.pong(ping))
        if "cookie" in values:
            self._pongs[peer.endpoint] = pong
        return peer

    def send(self, peer, data):
        if peer.endpoint in self._pongs:
            data = with_cookie(data, self._pongs[peer.endpoint])
        return self.world.send(peer, data, local=self._local.get(peer.endpoint, ""))

    def settle(self, peer, room):
        """Lets a peer join a room, and waits until the node has sent all that follows."""
        self.send(peer, join_of(peer, room))
        self.world.advance(WATCHED_S)

    def watch(self, peer, data):
        """What each peer gets because of one datagram, and which refusals the node counts."""
        before = self.world.counters()
        timed = [("", item) for item in self.send(peer, data)]
        for tenth in range(1, 10 * WATCHED_S):
            timed += [(f" after {tenth / 10} s", item) for item in self.world.advance(0.1)]
        received = defaultdict(list)
        for when, item in timed:
            if what := describe(item):
                received[self.names[item.to]].append(what + when)
        lines = [f"{name} gets {', '.join(received[name])}" for name in sorted(received)]
        refusals = [name for name in self.world.changed(before) if name.startswith("apart_")]
        return "\n".join([*(lines or ["nothing"]), *(f"counted as {name}" for name in refusals)])


def join_of(peer, room, **message):
    peer.subcluster = room
    claim = {"address": NODE_ADDRESS} if ":" in peer.address else {}
    return peer.join(**claim, **message)


def describe(item):
    """The kind of a datagram, or None if it has no part in a meeting."""
    if item.type == codec.INTRO:
        if len(item.frame["usr2"]) > 1:
            return "an intro with an IPv6 address"
        if item.message["responderPeerId"] == item.message["requesterPeerId"]:
            return "an intro that claims a symmetric NAT"
        return "an intro to the relay" if item.message["port"] == NODE_PROBE_PORT else "an intro"
    if item.type == codec.JOIN:
        if "rendezvousPeerId" in item.message:
            return "the join"
        return "a reminder" if "rendezvousDeadline" in item.message else "an echo"
    if item.type == codec.PONG:
        return "a relay pong" + ("" if "natType" in item.message else " without natType")
    if item.type == codec.PING and item.message.get("isConnection"):
        return "a connection ping"
    return None


def arrange(scene, a, b, relation):
    if relation == "further-room":
        scene.settle(a, LOBBY)
        scene.settle(b, LOBBY)
    if relation == "cluster-only":
        scene.settle(b, None)
    elif relation != "no-room":
        scene.settle(b, LOBBY if relation == "other-room" else SUB)


def join_directly(a_program, a_nat, b_program, b_nat, relation):
    scene = Scene()
    a = scene.connect("A", a_program, a_nat)
    b = scene.connect("B", b_program, b_nat)
    arrange(scene, a, b, relation)
    return scene.watch(a, join_of(a, SUB))


def join_in_special_state(a_kind, b_kind, relation):
    scene = Scene()
    if b_kind == "unnamed":
        scene.connect("the holder", "unnamed", "open", "loopback")
    a = scene.connect("A", a_kind, "port")
    b = scene.connect("B", b_kind, "port")
    arrange(scene, a, b, relation)
    return scene.watch(a, join_of(a, SUB))


def join_from_address(own, a_address, b_address, relation):
    scene = Scene(address=number(OWN_ADDRESSES.get(own, NODE_ADDRESS)))
    a = scene.connect("A", "rc.8", "port", a_address)
    b = scene.connect("B", "rc.8", "port", b_address)
    arrange(scene, a, b, relation)
    return scene.watch(a, join_of(a, SUB))


def join_with_link(a_address):
    scene = Scene(siblings=(LINKED,))
    a = scene.connect("A", "rc.8", "port", a_address)
    return scene.watch(a, join_of(a, SUB))


def join_elsewhere(a_nat, b_program, b_nat, relation):
    scene = Scene(siblings=(LINKED,))
    a = Peer("192.0.2.7", nat_type=NATS[a_nat], subcluster=SUB)
    b = scene.connect("B", b_program, b_nat)
    arrange(scene, a, b, relation)
    return scene.watch(LINKED, stamped(a, LINKED))


def answer(a_program, a_nat, b_kind, b_nat, a_address="public", b_address="public"):
    scene = Scene()
    b_program, _, elsewhere = b_kind.partition("-in-")
    a = scene.connect("A", a_program, a_nat, a_address)
    scene.settle(a, SUB)
    b = scene.connect("B", b_program, b_nat, b_address)
    if elsewhere:
        scene.settle(b, LOBBY)
    keys = {"rendezvousRequesterPeerId": a.peer_id.hex(), "key": None}
    if b_program == "ours":
        keys["rendezvousPeerId"] = NODE_ID.hex()
    return scene.watch(b, join_of(b, SUB, hops=0, **keys))


def answer_from_address(a_address, b_address):
    return answer("rc.8", "port", "unknown", "port", a_address, b_address)


def relay_stream(a_program, a_nat, b_program, b_nat):
    scene = Scene()
    a = scene.connect("A", a_program, a_nat)
    b = scene.connect("B", b_program, b_nat)
    scene.settle(a, SUB)
    scene.settle(b, SUB)
    return scene.watch(a, a.stream(b.peer_id, b"hello"))


def read_intro(a_program, b_program):
    scene = Scene()
    a = scene.connect("A", a_program, "port")
    b = scene.connect("B", b_program, "port")
    scene.settle(b, SUB)
    intros = only(scene.send(a, join_of(a, SUB)), codec.INTRO)
    timed = sorted(scene.names[item.to] for item in intros if item.frame["usr1"] != b"\0")
    return f"the node's time is in the intro for {' and '.join(timed) or 'neither'}"


A = {"A": PROGRAMS, "A's NAT": NATS}
B = {"B": PROGRAMS, "B's NAT": NATS}
RESPONDERS = ["unknown", "0.5.4-in-other-room", "rc.8-in-other-room", "ours"]
ANY_ADDRESSES = {"A's address": ADDRESSES, "B's address": ADDRESSES}
SECTIONS = {
    "A joins a room": (
        join_directly,
        A | B | {"B is in": ["same-room", "further-room", "other-room", "no-room"]},
    ),
    "A joins a room, in special cases; both are behind port-restricted NATs": (
        join_in_special_state,
        {"A": ["ours", "metered"], "B": ["ours", *SPECIAL]}
        | {"B is in": ["same-room", "other-room", "cluster-only"]},
    ),
    "A joins a room, by address; both are rc.8 behind port-restricted NATs": (
        join_from_address,
        {"node": ["public", "private"]} | ANY_ADDRESSES | {"B is in": ["same-room", "other-room"]},
    ),
    "A joins a room, and the node has a linked server with a public address": (
        join_with_link,
        {"A's address": ADDRESSES},
    ),
    "A linked server relays the join of its peer A": (
        join_elsewhere,
        {"A's NAT": NATS} | B | {"B is in": ["same-room", "other-room"]},
    ),
    "B responds to A's relayed join, and asks for a rendezvous": (
        answer,
        A | {"B": RESPONDERS, "B's NAT": NATS},
    ),
    "A rendezvous, by address; both are reference peers behind port-restricted NATs": (
        answer_from_address,
        ANY_ADDRESSES,
    ),
    "A sends a member B its first stream packet through the relay": (relay_stream, A | B),
    "A joins B's room": (read_intro, {"A": PROGRAMS, "B": PROGRAMS}),
}


def merge(cases):
    """Joins the rows that differ in only one column, for each column in turn."""
    rows = [tuple((value,) for value in case) for case in cases]
    for column in reversed(range(len(rows[0]))):
        groups = defaultdict(tuple)
        for row in rows:
            groups[row[:column], row[column + 1 :]] += row[column]
        rows = [(*before, values, *after) for (before, after), values in groups.items()]
    return rows


def write_section(title, run, columns):
    outcomes = defaultdict(list)
    for case in itertools.product(*columns.values()):
        outcomes[run(*case)].append(case)
    yield f"\n## {title}\n## {' | '.join(columns)}"
    for outcome, cases in sorted(outcomes.items()):
        yield f"\n{outcome}"
        for row in merge(cases):
            pairs = zip(row, columns.values(), strict=True)
            cells = ("*" if len(some) == len(every) else " ".join(some) for some, every in pairs)
            yield f"    {' | '.join(cells)}"


def write_table():
    sections = (write_section(title, *section) for title, section in SECTIONS.items())
    return HEAD + "\n".join(itertools.chain(*sections)) + "\n"


if __name__ == "__main__":
    PATH.write_text(write_table())
