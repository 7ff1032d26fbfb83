"""A node of the model that has scripted peers beside the reference peers."""

from srpnode.core import codec
from tests.support.core.world import MAIN, Sent
from tests.support.lab.model.runner import Cores


class Scripted(Cores):
    """The peers answer pings. `act(turn)` of a subclass returns their further datagrams."""

    def __init__(self, settings, peers, every_s):
        super().__init__(settings)
        self.peers = {peer.endpoint: peer for peer in peers}
        self._every_us = round(every_s * 1e6)

    def start(self, entries, mono_us, wall_ms):
        super().start(entries, mono_us, wall_ms)
        self.entries = entries
        self._turns = [0] * len(entries)
        self._started_us = mono_us

    def step(self, identity, mono_us, wall_ms, datagram):
        due_us, output = super().step(identity, mono_us, wall_ms, datagram)
        inputs = []
        if self._next_us(identity) <= mono_us:
            inputs = self.act(self._turns[identity])
            self._turns[identity] += 1
        passed = []
        while output or inputs:
            inputs += self._answer(identity, output, passed)
            output = []
            if inputs:
                peer, data = inputs.pop(0)
                datagram = [data.hex(), *peer.endpoint, MAIN, self.entries[identity]["address"]]
                due_us, output = super().step(identity, mono_us, wall_ms, datagram)
        return min(due_us, self._next_us(identity)), passed

    def _next_us(self, identity):
        return self._started_us + self._turns[identity] * self._every_us

    def _answer(self, identity, output, passed):
        for item in output:
            peer = self.peers.get(tuple(item[1:3]))
            sent = Sent(bytes.fromhex(item[3]), tuple(item[1:3]), "", MAIN)
            if peer is None:
                passed.append(item)
                continue
            peer.received.append(sent)
            if sent.type == codec.PING and peer.alive:
                yield peer, peer.pong(sent)
