"""Rosters on a seeded network in virtual time that drops, reorders and duplicates datagrams."""

import heapq
import itertools
import math
from random import Random

from srpnode import Encryption
from srpnode.core import codec
from srpnode.peer.delivery.sessions.channel import Record
from srpnode.peer.delivery.sessions.handshake import Handshake, Identity
from srpnode.peer.delivery.sessions.parts import TAKES_PARTS
from srpnode.peer.delivery.sessions.roster import Claim, Left, Received, Roster


class Member:
    """One run of a peer, with everything that its application has seen."""

    def __init__(self, name, random):
        self.id = codec.sha256(name.encode())
        identity = Identity(bytes(32), self.id, Encryption.create_key_pair(name), TAKES_PARTS)
        self.roster = Roster(Handshake(identity, bytes(32)), 64, random.randbytes)
        self.is_reading = True
        self.received, self.reported, self.changes = [], [], []

    def send(self, other, payload, reliable=True):
        """Returns the session that accepted the message, or None."""
        if session := self.roster.session(other.id):
            session.send(Record(bytes(32), 0, payload, "event"), reliable)
        return session

    def step(self, now_s):
        while event := self.roster.next_event(lambda *_: self.is_reading):
            if isinstance(event, Received):
                self.received.append(event.record.payload)
                continue
            self.changes.append(type(event).__name__)
            if isinstance(event, Left):
                self.reported += [record.payload for record in event.undelivered]
        for _, receiver in self.roster.readable():
            while self.is_reading and receiver.ready:
                self.received.append(bytes(receiver.read()[1]))
        return [datagram for each in self.roster.transmit(now_s) for datagram in each.datagrams]


class VirtualNetwork:
    """One way takes 20 ms. All datagrams share a bottleneck with a queue of 50 ms."""

    def __init__(self, seed=0, loss=0.0, duplicates=0.0, jitter_s=0.0, mbit=20):
        self.delay_s = 0.02
        self.random = Random(seed)
        self.loss, self.duplicates, self.jitter_s, self.mbit = loss, duplicates, jitter_s, mbit
        self.now_s = self._free_s = 0.0
        self.members = {}
        self.sent = []
        self._in_transit = []
        self._serial = itertools.count()

    def start(self, name):
        """Starts or restarts a member, and introduces it to the others."""
        new = Member(name, self.random)
        self.members.pop(new.id, None)
        for other in self.members.values():
            for one, two in ((new, other), (other, new)):
                one.roster.claim(two.id, Claim.SESSIONS)
                one.roster.reach(two.id, "place")
        self.members[new.id] = new
        return new

    def carry(self, datagram):
        self.sent.append(datagram)
        if self._free_s > self.now_s + 0.05:
            return
        self._free_s = max(self._free_s, self.now_s) + 8e-6 * len(datagram) / self.mbit
        for _ in range(1 + (self.random.random() < self.duplicates)):
            if self.random.random() >= self.loss:
                at_s = self._free_s + self.delay_s + self.random.random() * self.jitter_s
                heapq.heappush(self._in_transit, (at_s, next(self._serial), datagram))

    def run(self, seconds):
        end_s = self.now_s + seconds
        while self.now_s < end_s:
            for member in self.members.values():
                for datagram in member.step(self.now_s):
                    self.carry(datagram)
            timers = (member.roster.due_s for member in self.members.values())
            arrival_s = self._in_transit[0][0] if self._in_transit else math.inf
            self.now_s = max(self.now_s + 0.001, min(end_s, arrival_s, *timers))
            while self._in_transit and self._in_transit[0][0] <= self.now_s:
                frame = codec.decode(heapq.heappop(self._in_transit)[2])
                if receiver := self.members.get(frame["usr3"]):
                    receiver.roster.receive(frame, "place", self.now_s)


def pair(**link):
    net = VirtualNetwork(**link)
    a, b = net.start("a"), net.start("b")
    net.run(5)
    return net, a, b
