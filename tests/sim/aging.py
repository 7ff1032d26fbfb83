"""Rooms of our clients on one server, which talk until all caches have turned over many times.

The server's shelf saves packets, but responds to no question, so the caches serve the pages.
"""

from collections import Counter

from srpnode.core import codec, node
from srpnode.peer.delivery.publishing.withheld import PacketState, read_states
from tests.sim.rooms import HEADER_BYTES, PEERS, Internet
from tests.support.core import inside
from tests.support.core.shelf import Shelf
from tests.support.core.world import named

EVENT_BYTES = 733
PACKET_ID = "packet_id"
CACHE_IDS = 65_536  # as in the Python client
START_US = 1_000_000  # of the simulated hosts


class Talk:
    """Each member publishes in turn, and repeats its events until another peer has them.

    every_s   from one event of a room to its next
    """

    def __init__(self, rooms, members, every_s, node_bytes, client_bytes, seed=1, **settings):
        self.settings = {"cache_max_bytes": node_bytes, **settings}
        self.internet = Internet(seed=seed, loss=self.settings.pop("loss", 0), **self.settings)
        self.every_s = every_s
        self._use_new_shelf()
        client = {"cache_max_bytes": client_bytes, "cache_ids": CACHE_IDS, "event_bytes": 1 << 20}
        self.rooms = [
            [self.internet.peer(rooms=[named(f"room {i}")], **client) for _ in range(members)]
            for i in range(rooms)
        ]
        self.members = [member for room in self.rooms for member in room]
        self.published = {}  # the author of each packet ID, oldest first
        self.heard = {member: Counter() for member in self.members}
        self.outbox = {}
        self.rounds = 0
        self.internet.wait(10)

    def run(self, seconds):
        """Returns the kB a minute that a member has sent and received."""
        before = self._count_bytes()
        for _ in range(round(seconds / self.every_s)):
            for room in self.rooms:
                author = room[self.rounds % len(room)]
                datagram = author.encode(codec.PUBLISH, EVENT_BYTES)
                self.published[codec.decode(datagram)[PACKET_ID]] = author
                self.outbox[codec.decode(datagram)[PACKET_ID]] = datagram
            self.rounds += 1
            self._step()
        return (self._count_bytes() - before) / 1000 / (seconds / 60) / len(self.members)

    def settle(self, seconds=300):
        for _ in range(round(seconds / self.every_s)):
            self._step()

    def _step(self):
        for packet_id, datagram in self.outbox.items():
            self.published[packet_id].command(node.HAND_OVER, datagram)
        self.internet.wait(self.every_s)
        self.shelf.commit()
        for member in self.members:
            for event in node.unpack_events(self.internet.world.take_events(member.host)):
                if event[0] == "packet":
                    self.heard[member][codec.decode(event[1])[PACKET_ID]] += 1
                elif event[0] == "answer":
                    self.outbox.pop(codec.decode(event[1])[PACKET_ID], None)
                elif event[0] == "states":
                    self._stop_repeating(event[1])

    def _stop_repeating(self, items):
        """A client does not send a packet again that a node has, but has not yet saved."""
        held = tuple(prefix for prefix, state in read_states(items) if state != PacketState.LACKING)
        self.outbox = {key: each for key, each in self.outbox.items() if not key.startswith(held)}

    def _count_bytes(self):
        t = self.internet.world.traffic(PEERS)
        return t["sent_bytes"] + t["received_bytes"] + HEADER_BYTES * (t["sent"] + t["received"])

    def cores(self):
        return [self.internet.world.node(host) for host in self.internet.nodes]

    def _read_time_s(self):
        return (START_US + self.internet.world.now_us) // 1_000_000

    def _use_new_shelf(self):
        self.shelf = Shelf(self._read_time_s)
        self.shelf.start(*self.cores())

    def _restart_nodes(self):
        for host in self.internet.nodes:
            self.internet.restart(host, **self.settings)

    def restart(self):
        self.shelf.commit()
        self._restart_nodes()
        self.shelf.start(*self.cores())

    def reboot(self):
        """The server loses its files."""
        self._restart_nodes()
        self._use_new_shelf()

    def cut_off(self, room):
        """The members still reach each other."""
        for member in room:
            self.internet.restrict(member.host, self.internet.nodes)

    def count(self, name):
        """A counter of the first identity, since its start."""
        return self.cores()[0].counters()[name]

    def held(self):
        """The packet IDs in the cache of the first identity."""
        return set(inside.packets(self.cores()[0]))

    def count_repeats(self):
        repeats = sum(sum(heard.values()) - len(heard) for heard in self.heard.values())
        return repeats + sum(self.heard[author][each] for each, author in self.published.items())

    def count_losses(self):
        rooms = {member: room for room in self.rooms for member in room}
        return sum(
            packet_id not in self.heard[member]
            for packet_id, author in self.published.items()
            for member in rooms[author]
            if member is not author
        )
