"""A node of the model with its operator's tools: the notes, the journal and `srpnode peers A B`."""

import hashlib
import io

from srpnode.core import node
from srpnode.daemon.commands.explain import explain
from srpnode.daemon.node.notes import StuckPeers, log_note
from srpnode.daemon.node.peer_table import PeerTable
from srpnode.process.journal import Journal
from tests.support.lab.model.runner import Cores
from tests.support.wire.reference import STABLE

LOOK_S = 10  # as in the daemon
ADDRESSES = "198.18.100.100", "198.18.101.100"  # of the first two members


def cluster_id(version, name):
    """The result of createClusterId(), padded."""
    return name.ljust(32, b"\0") if version == STABLE else hashlib.sha256(name).digest()


def allow_only(version, name):
    return node.pack_rules(clusters=[cluster_id(version, name)], clusters_allow=True)


class Watched(Cores):
    """`plan` maps a second of the run to a function, which is called with this node."""

    def __init__(self, plan=None, **settings):
        super().__init__(settings)
        self.behind_ms = 0  # its wall clock
        self.closed_identity = None  # a firewall drops the datagrams to it
        self.has_other_ids = False  # than its entries, from its next start on
        self._plan = dict(plan or {})
        self._text = io.StringIO()
        self._log = Journal(stream=self._text)
        self._stuck = StuckPeers(self._log)
        self._entries = None
        self._look_s = 0

    @property
    def journal(self):
        return self._text.getvalue().splitlines()

    @property
    def notes(self):
        return [note["text"] for note in self._stuck.notes]

    def start(self, entries, mono_us, wall_ms):
        if self._entries is None:
            self._entries = entries
            self._started_us = mono_us
        if self.has_other_ids:
            entries = [entry | {"peerId": entry["peerId"][::-1]} for entry in entries]
        super().start(entries, mono_us, wall_ms - self.behind_ms)

    def restart(self):
        """Without the saved peers, so each peer is unknown until it sends something."""
        self.start(self._entries, *self._now)

    def step(self, identity, mono_us, wall_ms, datagram):
        self._now = mono_us, wall_ms
        now_s = (mono_us - self._started_us) / 1e6
        for second in [second for second in self._plan if second <= now_s]:
            self._plan.pop(second)(self)
        if now_s >= self._look_s:
            self._look_s = now_s + LOOK_S
            self._look(now_s)
        if identity == self.closed_identity and datagram and datagram[1] != datagram[-1]:
            datagram = []
        return super().step(identity, mono_us, wall_ms - self.behind_ms, datagram)

    def ask(self, identity, kind, data):
        answer = bytearray(data)
        return self.nodes[identity].run_command(kind, answer), bytes(answer)

    def tables(self):
        return [
            PeerTable(name, entry["port"], lambda *command, at=at: self.ask(at, *command))
            for at, (name, entry) in enumerate(zip("ab", self._entries, strict=True))
        ]

    def explain(self):
        """The answer about the first two members."""
        return explain(self.tables(), ADDRESSES)

    def _look(self, now_s):
        self._stuck.look(self.tables(), now_s)
        for identity, name in enumerate("ab"):
            size, data = self.ask(identity, node.EVENTS, bytes(65_536))
            for kind, event, *_ in node.unpack_events(data[:size]):
                if kind == "log" and "value" in event:
                    log_note(self._log, name, event)
