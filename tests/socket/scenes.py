"""Servers, members and measurements that several tests of the module share."""

import itertools
import os
from dataclasses import replace

from srpnode.core import node
from srpnode.core.access_settings import AccessSettings
from tests.support.lab.model.habits import AS_ADVISED
from tests.support.lab.model.outcome import count, describe, list_copies
from tests.support.lab.model.populations import SYMMETRIC, Disruption, Member, Population
from tests.support.lab.model.runner import ISSUER, Cores

# SRPNODE_MODULE=0.21.0 shows which faults the released copy has.
MODULE = os.environ.get("SRPNODE_MODULE", True)
PHONE = Member(SYMMETRIC)
PAIR = Population([PHONE] * 2, arrival_s=1, every_s=2, length_s=30)
PRIVATE = AccessSettings(requires_token=True, issuers=(ISSUER,))
ANN = "return mint('ann', 3600)"
BOB = "return mint('bob', 3600)"
PROMPT_MS = 1000
SETTLED_S = 160  # by then, rosters have replaced the joins and the members' copies
EVENTS_ONLY = "room.on('#join', member => (member.emit = () => {}))"
RESTART, NEW_KEYS = "restart", "new keys"
DRAW_ID = "options.peerId = await Encryption.createId()\n"  # as Socket's sample does at each start
FORBID_STORAGE = "Object.defineProperty(device, 'storage', { get() { throw new Error('denied') } })"
# The `start` of a member that saves its state when it is closed.
FROM_SAVED_STATE = """
if (!earlier) return connect(options, entries)
const { config, data, unpublished } = await (earlier.getState ?? earlier.state)()
const state = structuredClone({ config, data, unpublished })
options.signingKeys = state.signingKeys = state.config.signingKeys
const peer = await connect(state, entries)
peer.emit = (...event) => [...peer.subclusters.values()][0].emit(...event)
return peer"""
# The first member is the sender. A member's habit runs again after a restart.
SENDER = """
const isSender = device.address === '198.18.100.100'
const isFirstStart = !device.hasStarted
device.hasStarted = true
const at = (second, action) => isSender && isFirstStart && setTimeout(action, 1000 * second)
const emitMany = async (name, count, pauseS = 0.05) => {
  for (let number = 0; number < count; number++) {
    await room.emit('said', `${name} ${number}`)
    await sleep(pauseS)
  }
}
const countWaiting = () => core.config.srpOutbox.length
"""


class Servers(Cores):
    """changes: at each second, the new settings of all servers, RESTART or NEW_KEYS
    first: the settings of the first server, if they differ
    keeps_cache: whether they have a disk; without one, a restart causes `events_missed`
    """

    def __init__(self, access=PRIVATE, changes=None, first=None, keeps_cache=False):
        super().__init__({"checks_access": 1})
        self.keeps_cache = keeps_cache
        self._access = access
        self._first = first
        self._changes = sorted((changes or {}).items())

    def start(self, entries, mono_us, wall_ms):
        self._entries, self._started_us = entries, mono_us
        super().start(entries, mono_us, wall_ms)
        self._configure()

    def step(self, identity, mono_us, wall_ms, datagram):
        if self._changes and mono_us >= self._started_us + 1e6 * self._changes[0][0]:
            _, change = self._changes.pop(0)
            if change == NEW_KEYS:
                for entry in self._entries:
                    entry["peerId"] = entry["peerId"][1:] + "0"
            if change in (RESTART, NEW_KEYS):
                super().start(self._entries, mono_us, wall_ms)
            else:
                self._access = change
            self._configure()
        return super().step(identity, mono_us, wall_ms, datagram)

    def _configure(self):
        for core, entry in zip(self.nodes, self._entries, strict=True):
            is_first = entry["address"] == self._entries[0]["address"]
            access = self._first if self._first and is_first else self._access
            packed = access.pack([entry["address"]], entry["port"])
            core.run_command(node.ACCESS_SETTINGS, bytearray(packed))


def play(model, habit="", *, cores=None, seed=1, module=MODULE, **changes):
    """Runs PAIR with these changes. The members use connect()."""
    habit = f"{{{habit}\n}}{AS_ADVISED}"
    return model.run(replace(PAIR, **changes), seed, module=module, habit=habit, cores=cores)


def disrupt(kind, at_s, length_s=0, member=0):
    return Disruption(kind, member, at_s, at_s, length_s)


def name_own_servers(*members):
    """Each member names only one of two linked servers."""
    lists = "entries.slice(0, 2)", "entries.slice(2)"
    return [
        replace(member, start=f"return connect(options, {lists[number % 2]})")
        for number, member in enumerate(members)
    ]


def list_notes(journal):
    return [value for _, value in journal.notes]


def list_received(run, name):
    return [text for text in run.journals[1].received if text.startswith(name)]


def list_prompt_copies(sender, receiver, prompt_ms=PROMPT_MS):
    """As list_copies(), but a direct message that has had to wait for a path counts as lost."""
    arrivals_ms = dict(zip(receiver.received, receiver.received_ms, strict=True))
    late_ms = {
        at_ms
        for at_ms, way, _, text in sender.sent
        if way == "send" and arrivals_ms.get(text, 0) > at_ms + prompt_ms
    }
    sent = list_copies(sender, receiver, "send")
    return [(at_ms, 0 if at_ms in late_ms else copies) for at_ms, copies in sent]


def measure_gap_s(run, from_s=0, prompt_ms=PROMPT_MS):
    """Returns the longest time for which a member's direct messages were all lost or held up."""
    gaps_ms = [0]
    for sender, receiver in itertools.permutations(run.journals, 2):
        from_ms = run.start_ms + 1000 * from_s
        copies = list_prompt_copies(sender, receiver, prompt_ms)
        sent = [each for each in copies if each[0] >= from_ms]
        assert sent
        for is_lost, group in itertools.groupby(sent, lambda each: each[1] == 0):
            times_ms = [at_ms for at_ms, _ in group]
            gaps_ms.append(is_lost * (times_ms[-1] - times_ms[0]))
    return max(gaps_ms) / 1000


def list_codes(run):
    return [[code for _, code in journal.errors] for journal in run.journals]


def assert_no_loss(run):
    outcome = count([run])
    assert (outcome.lost_percent, outcome.lost_publishes) == (0, 0), "\n".join(describe(run))
