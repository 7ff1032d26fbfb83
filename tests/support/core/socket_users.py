"""Thousands of scripted Socket users around the two identities of a node, in virtual time.

Only the traffic with the node is scripted. A user pings both identities and joins three rooms at
each keep-alive. Once a minute it emits an event, and sends the members of one room a direct
message, which the node relays if their NATs need that. It caches events, passes them on to the
node, and responds to summaries as the reference peer does.

With the module, a user polls both identities and pings one. It joins only in its first two minutes
and where a roster does not list it. It walks a room now and then, after an own event, and if what it
has heard does not explain the room's digest. It sends each event to both identities, has it
confirmed, and passes on none that has the node's mark.

Aged users begin with the events of earlier hours. Like the reference peer, they count all of them
in their pongs, but summarize and upload only those of the last six hours.
"""

import math
import random
import time
from bisect import bisect_left, insort
from collections import Counter, defaultdict
from functools import partial
from hashlib import sha1
from typing import Any

from srpnode.archive.cores import Arrival
from srpnode.config.schema import Limits
from srpnode.core import codec
from srpnode.core.node import GREET, Node, pack_endpoint
from srpnode.daemon.state.known_peers import LEAST_PER_SECOND, SPAN_MAX_S
from srpnode.net.stepper import Stepper
from tests.support.core.disk import Disk
from tests.support.core.old_packets import fill_archive
from tests.support.core.polls import ROSTERS_LABEL, add_to_digest, encode_poll, read_digests
from tests.support.core.walks import LISTING_LABEL, Walk
from tests.support.core.world import (
    CLUSTER,
    MAIN,
    NODE_ADDRESS,
    START_MS,
    START_US,
    Peer,
    named,
    number,
)
from tests.support.wire import summaries

STEPS_PER_S = 100
DELAY_STEPS = 2  # between a user and the node
KEEP_ALIVE_STEPS = 30 * STEPS_PER_S
MINUTE_STEPS = 60 * STEPS_PER_S
COMMIT_STEPS = 25  # of packets that nobody waits for
TTL_S = codec.TTL_MS // 1000
HEADER_BYTES = 28
HOPS_MAX = 16
SERVED_HOPS = 15  # the node's mark
UNSETTLED_HEARTBEATS = 4
POLL_TIMEOUT_STEPS = 75
OUTBOX_LIST_LABEL, OUTBOX_STATES_LABEL = b"\x09", b"\x0a"
SHORT_ID_BYTES = 6  # in such a list
AWAITS_COMMIT = b"\x01"  # in its spare byte
QUESTION_STEPS = 2  # after an own event
OWN_EVENT_WALK_STEPS = 150
RECEIPT_BYTES = 16
EVENT_BYTES = 380  # with its frame, an event has 560 bytes
ROOMS = 3
PORTS = 3511, 3512
ADDRESS, PORT, SYMMETRIC = 15, 7, 5
MIXED_NATS = PORT, SYMMETRIC, PORT, SYMMETRIC, ADDRESS, PORT
# As in the module's proof.js, but these users do not postpone punches.
MODULE_MARKS = {"usr4": b"\x02", "next_id": b"\x01"}
TIMEOUT_STEPS = 40, 60, 90, 135, 200, 300  # of the requests for a page
OTHER_HASH = "0" * 40  # a user's true summary would differ from the node's in any case
FULL_PACKETS = 6604
DROPPED_PACKETS = FULL_PACKETS // 8  # by the module, before the cache is full
IMPORTED_EVENTS = 100_000  # the default cache remembers fewer IDs
BYTES_PER_ID = 256  # of cache.max_bytes
ROOM_DIGITS = 8  # the ID of an old event ends with the number of its room


class User:
    """Each second user has 0.6.0-rc.8, and the others have 0.5.4."""

    def __init__(self, index: int, nat_type: int) -> None:
        address = f"11.{index >> 8}.{index & 255}.1"
        key = "k" * 44 if index % 2 else None
        self.peer = Peer(address, nat_type=nat_type, join_key=key)
        self.is_stable = key is None
        self.rooms: list[bytes] = []
        self.joins: list[bytes] = []
        self.cache: list[str] = []  # sorted packet IDs
        self.older_packets = 0  # further ones in its cache, which are in no summary
        self.walks: list[Walk] = []
        self.cookies = [0] * len(PORTS)
        self.heartbeats = index  # its pings take the identities in turn
        self.unsettled_until = index + UNSETTLED_HEARTBEATS
        self.digests: list[dict[int, bytes]] = [{} for _ in PORTS]  # from the last rosters
        # Those digests, with the packets that it has heard since.
        self.expected: list[dict[int, bytes]] = [{} for _ in PORTS]
        self.changed: set[int] = set()  # the rooms whose digests differ from those
        self.is_present = False
        self.bytes = 0  # to and from the node

    @property
    def cache_size(self) -> int:
        packets = len(self.cache) + self.older_packets
        kept = FULL_PACKETS - DROPPED_PACKETS
        return packets if packets < FULL_PACKETS else kept + (packets - kept) % DROPPED_PACKETS

    def make_heartbeat(self) -> bytes:
        cache = {"cacheSize": self.cache_size, "cacheSummaryHash": OTHER_HASH}
        return self.peer.ping(natType=self.peer.nat_type, **(cache if self.is_stable else {}))

    def hear(self, room: bytes, packet_id: bytes) -> None:
        position = self.rooms.index(room) if room in self.rooms else None
        for expected in self.expected:
            if position is not None and position in expected:
                expected[position] = add_to_digest(expected[position], [packet_id])

    def add_room(self, room: bytes) -> None:
        self.peer.subcluster = room
        self.rooms.append(room)
        self.joins.append(self.peer.join())

    def list_cached(self, prefix: str) -> list[str]:
        return self.cache[bisect_left(self.cache, prefix) : bisect_left(self.cache, prefix + "g")]

    def summarize(self, prefix: str) -> tuple[bytes, list[bytes | None]]:
        """Like summaries.summarize(), which is too slow for thousands of aged users."""
        if not self.list_cached(prefix):
            return summaries.EMPTY, [None] * 16
        buckets = ("".join(self.list_cached(f"{prefix}{digit:x}")) for digit in range(16))
        hashes = [sha1(bucket.encode()).digest() if bucket else None for bucket in buckets]
        return sha1("".join(each.hex() for each in hashes if each).encode()).digest(), hashes


class Users:
    """`totals` counts the node's datagrams and their bytes, and `cpu_s` is its CPU time.

    `longest_turn_s` is the most CPU time that a core has taken for a command, or for a step.

    aged_hours   the users have talked for so long before, and the node has served them
    module       they behave like socket-relay.js
    """

    def __init__(
        self,
        count: int,
        seed: int = 1,
        loss: float = 0,
        *,
        aged_hours: float = 0,
        module: bool = False,
        **limits: Any,
    ) -> None:
        self.random = random.Random(seed)
        self.users = [User(index, self.random.choice(MIXED_NATS)) for index in range(count)]
        self.members: dict[bytes, list[User]] = {}
        self.events: dict[str, bytes] = {}
        self.emitted: list[tuple[str, list[User]]] = []  # with the members that were present
        self.totals: Counter[str] = Counter()
        self.cpu_s = 0.0
        self.longest_turn_s = 0.0
        self._loss = loss
        self._limits = limits
        self._marks = MODULE_MARKS if module else {}
        self._is_aged = aged_hours > 0
        self._step = 0
        self._by_address = {user.peer.address: user for user in self.users}
        self._actions: defaultdict[int, list[Any]] = defaultdict(list)
        self._inputs: defaultdict[tuple[int, int], list[Any]] = defaultdict(list)
        self._fill_rooms()
        self._rooms = list(self.members)
        self._disk: Disk | None = None
        self.restart_node()
        if aged_hours:
            self._age(round(3600 * aged_hours))
        self.run(3)

    def _fill_rooms(self) -> None:
        for _ in range(ROOMS):
            waiting = self.random.sample(self.users, len(self.users))
            while waiting:
                room = named(f"room {len(self.members)}")
                size = min(self.random.randint(2, 8), len(waiting))
                self.members[room] = [waiting.pop() for _ in range(size)]
                for user in self.members[room]:
                    user.add_room(room)

    def _age(self, seconds: int) -> None:
        """Fills the caches of the users and the node with the events of that time."""
        imported_s = 60 * IMPORTED_EVENTS / len(self.users)
        imported = []
        for index, members in enumerate(self.members.values()):
            every_s = 60 * ROOMS / len(members)
            ages_s = range(self.random.randint(1, round(every_s)), seconds, round(every_s))
            tail = f"{index:0{ROOM_DIGITS}x}"
            events = [
                self.random.randbytes(32 - ROOM_DIGITS // 2).hex() + tail
                for age_s in ages_s
                if age_s < TTL_S
            ]
            for age_s, event in zip(ages_s, events, strict=False):
                if age_s < imported_s:
                    imported.append((age_s, members[0].peer.address, self._find_packet(event)))
            for user in members:
                user.cache += events
                user.older_packets += len(ages_s) - len(events)
        for user in self.users:
            user.cache.sort()
        fill_archive(self._disk.archive, imported)

    def fill_caches(self) -> None:
        """Gives the cores as many packet IDs as they can remember. No user is in those rooms."""
        rooms = [named(f"earlier room {index}") for index in range(len(self._rooms))]
        values = {"hops": 1, "ttl": codec.TTL_MS, "cluster_id": CLUSTER}
        for _ in range(self._limits["cache_max_bytes"] // BYTES_PER_ID // len(rooms) + 1):
            arrivals = []
            for payer, room in enumerate(rooms, 1):
                ids = {"packet_id": self.random.randbytes(32), "subcluster_id": room}
                packet = codec.encode(codec.PUBLISH, message=bytes(EVENT_BYTES), **ids, **values)
                arrivals.append(Arrival(0, payer, packet))
            for core in self._disk.archive.cores:
                core.restore(arrivals, is_news=False)

    def _find_packet(self, event: str) -> bytes:
        """The packet of an old event follows from its ID, because millions would fill the memory."""
        if event in self.events:
            return self.events[event]
        packet_id = bytes.fromhex(event)
        return codec.encode(
            codec.PUBLISH,
            hops=1,
            ttl=codec.TTL_MS,
            packet_id=packet_id,
            cluster_id=CLUSTER,
            subcluster_id=self._rooms[int(event[-ROOM_DIGITS:], 16)],
            usr1=codec.sha256(b"event"),
            message=packet_id.ljust(EVENT_BYTES),
        )

    def restart_node(self, *, keeps_cache: bool = False, keeps_peers: bool = False) -> None:
        """A real node keeps its saved peers in a reboot, and also its archive in a restart."""
        if keeps_cache:
            self._disk.stop()
        else:
            if self._disk:
                self._disk.discard()
            self._disk = Disk(self._read_clocks, self._limits, is_real=True)
        identities = [(number(NODE_ADDRESS), port, named(str(port))) for port in PORTS]
        self.nodes = [
            Node(
                peer_id=peer_id,
                seed=self.random.randbytes(32),
                address=address,
                port=port,
                probe_port=port + 2,
                mono_us=self._now_us(),
                wall_ms=self._wall_ms(),
                indexed_peers=identities,
                **self._limits,
            )
            for address, port, peer_id in identities
        ]
        self._steppers = [Stepper(node) for node in self.nodes]
        self._disk.start(self._steppers, frozenset())
        self._disk.archive.wake_writer = self._wake_writer
        for core in self._disk.archive.cores:
            core.ask = partial(self._time_command, core.ask)
        self._commit_step, self._answer_ms = self._step, None
        if keeps_peers:
            for identity in range(len(PORTS)):
                self._plan_greetings(identity)

    def _time_command(self, ask: Any, kind: int, data: bytes) -> tuple[int, bytes]:
        started_s = time.thread_time()
        answer = ask(kind, data)
        self.longest_turn_s = max(self.longest_turn_s, time.thread_time() - started_s)
        return answer

    def _plan_greetings(self, identity: int) -> None:
        def greet(user: User) -> None:
            stepper = self._steppers[identity]
            stepper.set_time(self._now_us(), self._wall_ms())
            stepper.command(GREET, bytearray(pack_endpoint(*user.peer.endpoint)))
            self._inputs.setdefault((self._step, identity), [])  # so that its output is taken

        present = [user for user in self.users if user.is_present]
        saved = self.random.sample(present, min(len(present), Limits().saved_peers))
        each_second = max(math.ceil(len(saved) / SPAN_MAX_S), LEAST_PER_SECOND)
        for index, user in enumerate(saved):
            self._plan(1 + index // each_second * STEPS_PER_S, greet, user)

    def arrive(self, users: list[User], within_s: float) -> None:
        for user in users:
            self._plan(self.random.randint(1, round(within_s * STEPS_PER_S)), self._start, user)

    def count(self) -> Counter[str]:
        """The sums of both identities' counters."""
        return sum((Counter(node.counters()) for node in self.nodes), Counter())

    def count_cached(self) -> int:
        """The packets in the archive."""
        return self._disk.archive.report().packets

    def count_lost(self, emitted: list[tuple[str, list[User]]]) -> int:
        return sum(not user.list_cached(event) for event, users in emitted for user in users)

    # --- time and the network

    def run(self, seconds: float) -> None:
        for _ in range(round(seconds * STEPS_PER_S)):
            self._step += 1
            for action, user in self._actions.pop(self._step, ()):
                action(user)
            # The identities reach each other within a step.
            for identity in (0, 1, 0):
                self._step_node(identity)
            self._step_archive()

    def _now_us(self) -> int:
        return START_US + self._step * 1_000_000 // STEPS_PER_S

    def _wall_ms(self) -> int:
        return START_MS + self._step * 1000 // STEPS_PER_S

    def _read_clocks(self) -> tuple[int, int]:
        return self._wall_ms(), self._now_us() // 1000

    def _plan(self, steps: int, action: Any, user: User) -> None:
        self._actions[self._step + steps].append((action, user))

    def _is_lost(self) -> bool:
        return self._loss > 0 and self.random.random() < self._loss

    def _send(self, user: User, identity: int, data: bytes) -> None:
        """The delay is a round trip, because users get their datagrams at once."""
        if not self._is_lost():
            datagram = data, user.peer.address, user.peer.port, MAIN, NODE_ADDRESS
            self._inputs[self._step + 2 * DELAY_STEPS, identity].append(datagram)
            self.totals["datagrams"] += 1
            self.totals["bytes in"] += len(data) + HEADER_BYTES
            user.bytes += len(data) + HEADER_BYTES

    def _step_node(self, identity: int) -> None:
        stepper, now_us = self._steppers[identity], self._now_us()
        inputs = self._inputs.pop((self._step, identity), None)
        if inputs is None and stepper.due_us() > now_us:
            return
        started_s = time.thread_time()
        stepper.set_time(now_us, self._wall_ms())
        for datagram in inputs or ():
            stepper.receive(*datagram)
        stepper.tick()
        turn_s = time.thread_time() - started_s
        self.cpu_s += turn_s
        self.longest_turn_s = max(self.longest_turn_s, turn_s)
        if inputs:
            self._answer_ms = 0
        self._pass_output(identity)

    def _wake_writer(self) -> None:
        self._commit_step = min(self._commit_step, self._step + DELAY_STEPS)

    def _step_archive(self) -> None:
        """Does what the daemon's two threads do."""
        archive, started_s = self._disk.archive, time.thread_time()
        if self._step >= self._commit_step:
            self._commit_step = self._step + COMMIT_STEPS
            archive.write()
        if self._answer_ms is not None and self._answer_ms <= self._read_clocks()[1]:
            self._answer_ms = archive.answer(archive.cores)
        self.cpu_s += time.thread_time() - started_s
        for identity in range(len(PORTS)):
            self._pass_output(identity)

    def _pass_output(self, identity: int) -> None:
        for _, address, port, data in self._steppers[identity].take_output():
            if address != NODE_ADDRESS:
                self._receive(self._by_address[address], identity, data)
            elif port in PORTS:
                sibling = PORTS.index(port)
                datagram = data, NODE_ADDRESS, PORTS[identity], MAIN, NODE_ADDRESS
                self._inputs[self._step + (sibling > identity), sibling].append(datagram)

    # --- what a user does by itself

    def _start(self, user: User) -> None:
        for identity in range(len(PORTS)):
            self._send(user, identity, user.peer.ping(isReflection=True))
        self._plan(STEPS_PER_S // 2, self._connect, user)

    def _connect(self, user: User) -> None:
        nat_type = user.peer.nat_type
        ping = user.peer.ping(isConnection=True, natType=nat_type, cacheSize=user.cache_size)
        self._send_to_both(user, [ping, *user.joins])
        if not user.is_stable:  # rc.8 offers its cache to each new partner
            self._send_to_both(user, [user.peer.sync(summaries.encode("", *user.summarize("")))])
        self._plan(KEEP_ALIVE_STEPS, self._keep_alive, user)
        self._plan(self.random.randint(STEPS_PER_S, MINUTE_STEPS), self._talk, user)
        user.is_present = True
        if self._marks:
            since_s = self._wall_ms() // 1000 - TTL_S if self._is_aged else 0
            identity = self.random.randrange(len(PORTS))
            user.walks = [Walk(room, identity, since_s) for room in user.rooms]
        for walk in user.walks:
            self._request_page(walk, user)

    def _send_to_both(self, user: User, packets: list[bytes]) -> None:
        for data in packets:
            for identity in range(len(PORTS)):
                self._send(user, identity, data)

    def _keep_alive(self, user: User) -> None:
        self._plan(KEEP_ALIVE_STEPS, self._keep_alive, user)
        user.heartbeats += 1
        if not self._marks:
            self._send_to_both(user, [user.make_heartbeat(), *user.joins])
            return
        for identity in range(len(PORTS)):
            if identity == user.heartbeats % len(PORTS) or not all(user.digests):
                self._send(user, identity, user.make_heartbeat())
            self._poll(user, identity)
        self._plan(POLL_TIMEOUT_STEPS, self._repeat_polls, user)

    def _poll(self, user: User, identity: int) -> None:
        user.digests[identity] = {}
        self._send(user, identity, encode_poll(user.rooms, user.cookies[identity]))

    def _repeat_polls(self, user: User) -> None:
        for identity in range(len(PORTS)):
            if not user.digests[identity]:
                self._send(user, identity, user.peer.ping())
                self._poll(user, identity)
        self._plan(1 if all(user.digests) else POLL_TIMEOUT_STEPS, self._follow_rosters, user)

    def _follow_rosters(self, user: User) -> None:
        if any(len(digests) < len(user.rooms) for digests in user.digests):
            user.unsettled_until = user.heartbeats + UNSETTLED_HEARTBEATS
        is_joining = user.heartbeats <= user.unsettled_until
        if is_joining:
            self._send_to_both(user, user.joins)
        for position, walk in enumerate(user.walks):
            has_turn = (user.heartbeats + position) % len(user.rooms) == 0
            if is_joining or has_turn or position in user.changed:
                self._begin_walk(walk, user)
        user.changed.clear()

    def _begin_walk(self, walk: Walk, user: User) -> None:
        if not walk.token:
            self._request_page(walk, user)

    def _request_page(self, walk: Walk, user: User) -> None:
        token = self.random.randbytes(8)
        self._send(user, walk.identity, walk.make_request(token, user.cookies[walk.identity]))
        self._plan(TIMEOUT_STEPS[walk.timeouts], partial(self._repeat_request, walk, token), user)

    def _repeat_request(self, walk: Walk, token: bytes, user: User) -> None:
        if walk.token != token:
            return
        walk.token = b""
        walk.timeouts = (walk.timeouts + 1) % len(TIMEOUT_STEPS)
        if walk.timeouts:
            self._request_page(walk, user)

    def _talk(self, user: User) -> None:
        user.peer.subcluster = room = self.random.choice(user.rooms)
        others = [each for each in self.members[room] if each.is_present and each is not user]
        identity = self.random.randrange(len(PORTS))
        text = self.random.randbytes(EVENT_BYTES)
        event = codec.sha256(text).hex()
        self.events[event] = user.peer.publish(text)
        self.emitted.append((event, others))
        insort(user.cache, event)
        self._send(user, identity, self.events[event])
        if self._marks:
            self._send(user, 1 - identity, self.events[event])
            self._plan(QUESTION_STEPS, partial(self._ask_for_confirmation, event), user)
            walk = user.walks[user.rooms.index(room)]
            self._plan(OWN_EVENT_WALK_STEPS, partial(self._begin_walk, walk), user)
            user.hear(room, bytes.fromhex(event))
        for other in others:
            nats = {user.peer.nat_type, other.peer.nat_type}
            if SYMMETRIC in nats and ADDRESS not in nats:
                self._send(user, identity, user.peer.stream(other.peer.peer_id, text))
                if self._marks:
                    receipt = other.peer.stream(user.peer.peer_id, text[:RECEIPT_BYTES])
                    self._send(other, identity, receipt)
        self._plan(MINUTE_STEPS, self._talk, user)

    def _ask_for_confirmation(self, event: str, user: User) -> None:
        item = bytes.fromhex(event)[:SHORT_ID_BYTES] + AWAITS_COMMIT
        self._send(user, 0, codec.encode(codec.SYNC, usr1=OUTBOX_LIST_LABEL, message=item))

    # --- how a user responds

    def _receive(self, user: User, identity: int, data: bytes) -> None:
        kind = data[4]
        self.totals["datagrams"] += 1
        self.totals["bytes out"] += len(data) + HEADER_BYTES
        self.totals[f"bytes of type {kind}"] += len(data) + HEADER_BYTES
        user.bytes += len(data) + HEADER_BYTES
        if self._is_lost():
            return
        if kind == codec.PING:
            self._respond_to_ping(user, identity, dict(codec.read_message(data)))
        elif kind == codec.PUBLISH:
            self._cache_event(user, identity, data)
        elif kind == codec.PONG and not codec.read_message(data).get("isConnection"):
            user.cookies[identity] = codec.decode(data)["clock"]
        elif kind == codec.SYNC:
            frame = codec.decode(data)
            if frame["usr1"] == LISTING_LABEL:
                self._read_listing(user, frame["message"])
            elif frame["usr1"] == ROSTERS_LABEL:
                self._read_rosters(user, identity, read_digests(frame["message"]))
            elif frame["usr1"] != OUTBOX_STATES_LABEL:
                self._respond_to_summary(user, identity, frame["message"])

    def _read_rosters(self, user: User, identity: int, digests: dict[int, bytes]) -> None:
        user.changed |= {
            position for position, _ in digests.items() - user.expected[identity].items()
        }
        user.digests[identity] |= digests
        user.expected[identity] |= digests

    def _read_listing(self, user: User, message: bytes) -> None:
        for walk in user.walks:
            is_answered = walk.token and message.startswith(walk.token)
            if is_answered and walk.read_listing(message, user.list_cached):
                self._request_page(walk, user)

    def _respond_to_ping(self, user: User, identity: int, ping: dict[str, Any]) -> None:
        pong = {
            "requesterPeerId": ping["requesterPeerId"],
            "responderPeerId": user.peer.peer_id.hex(),
            "pingId": ping["pingId"],
            "isReflection": True,
            "address": NODE_ADDRESS,
            "port": PORTS[identity],
            "cacheSize": user.cache_size,
            "cacheSummaryHash": OTHER_HASH,
        }
        message = codec.write_message(pong)
        self._send(user, identity, codec.encode(codec.PONG, **self._marks, message=message))

    def _cache_event(self, user: User, identity: int, data: bytes) -> None:
        frame = codec.decode(data)
        event = frame["packet_id"].hex()
        if not user.list_cached(event):
            insort(user.cache, event)
            if self._marks and frame["hops"] < HOPS_MAX:
                user.hear(frame["subcluster_id"], frame["packet_id"])
            is_served = self._marks and frame["hops"] == SERVED_HOPS
            if frame["hops"] < HOPS_MAX and not is_served:
                self._send(user, 1 - identity, data)

    def _respond_to_summary(self, user: User, identity: int, message: bytes) -> None:
        prefix, digest, buckets = summaries.decode(message)
        if user.summarize(prefix)[0] == digest:
            return
        for digit, bucket in enumerate(buckets):
            below = f"{prefix}{digit:x}"
            if bucket:
                summary = summaries.encode(below, *user.summarize(below))
                self._send(user, identity, user.peer.sync(summary))
            else:
                for event in user.list_cached(below):
                    self.totals["uploads"] += 1
                    self._send(user, identity, self._find_packet(event))
