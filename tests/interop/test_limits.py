"""Reference peers beside a user who exceeds the bandwidth limit, in virtual time."""

import pytest

from srpnode.daemon.state.volume import THROTTLED_BYTES_PER_SECOND
from tests.support.core.world import Peer
from tests.support.lab.model.outcome import count
from tests.support.lab.model.populations import SYMMETRIC, Member, Population
from tests.support.lab.model.scripted import Scripted

pytestmark = [pytest.mark.full, pytest.mark.one_version]

SEED = 1
RELAYED_PAIR = Population([Member(SYMMETRIC)] * 2, every_s=1, length_s=40, arrival_s=3)
HOMES = "198.18.100.100", "198.18.101.100"  # of the model's first two members
FREE_PORT = 1024  # no member uses it
LIMIT = 50_000
EVENTS = 15
PUBLISH_EARLY = f"""
setTimeout(async () => {{
  options.sharedKey = sharedKey
  for (let i = 0; i < {EVENTS}; i++) {{
    await peer.emit('said', `${{options.peerId}} ${{i}}`.padEnd(700))
  }}
}}, 3000)
"""


class Calls(Scripted):
    """Relayed calls to one receiver, which together ask for `bytes_per_second`."""

    def __init__(self, limits, callers, receiver, bytes_per_second, size=1000):
        self.ends = [*callers, receiver]
        self.frames = [(each, each.stream(receiver.peer_id, bytes(size))) for each in callers]
        super().__init__(limits, self.ends, len(self.frames[0][1]) / bytes_per_second)

    def act(self, turn):
        if turn == 0:
            return [(end, end.connection_ping()) for end in self.ends]
        return [self.frames[turn % len(self.frames)]]


@pytest.mark.parametrize(
    "limit", [THROTTLED_BYTES_PER_SECOND, pytest.param(50_000, marks=pytest.mark.long)]
)
def test_a_pair_meets_and_loses_nothing_beside_a_call_above_the_bandwidth_limit(model, limit):
    limits = {"bandwidth_out_bytes_per_second": limit}
    call = Calls(limits, [Peer("192.0.2.1")], Peer("192.0.2.2"), 5 * limit)

    run = model.run(RELAYED_PAIR, SEED, cores=call)

    outcome = count([run])
    assert all(counters["drop_bandwidth"] > 1000 for counters in run.counters)
    assert max(outcome.meetings_s) < 5
    assert outcome.messages > 40
    assert (outcome.lost_messages, outcome.lost_publishes) == (0, 0)


def test_a_pair_loses_nothing_behind_the_nats_of_heavy_callers(model):
    callers = [Peer(home, FREE_PORT) for home in HOMES]
    calls = Calls({"bandwidth_out_bytes_per_second": LIMIT}, callers, Peer("192.0.2.2"), 3 * LIMIT)

    run = model.run(RELAYED_PAIR, SEED, cores=calls)

    outcome = count([run])
    assert all(counters["drop_bandwidth"] > 1000 for counters in run.counters)
    assert outcome.messages > 40
    assert (outcome.lost_messages, outcome.lost_publishes) == (0, 0)


def test_a_newcomer_behind_a_nat_with_too_many_calls_gets_the_cached_events(model):
    callers = [Peer(f"192.0.2.{i + 1}") for i in range(8)]
    receiver = Peer(HOMES[1], FREE_PORT)
    calls = Calls({"address_out_bytes_per_second": LIMIT}, callers, receiver, 1.6 * LIMIT)
    pair = Population([Member(SYMMETRIC)] * 2, length_s=20, arrival_s=30)

    run = model.run(pair, SEED, cores=calls, habit=PUBLISH_EARLY)

    writer, newcomer = run.journals
    assert newcomer.started_ms > writer.started_ms + 5000
    assert all(counters["drop_address_bandwidth"] > 100 for counters in run.counters)
    assert len({text for text in newcomer.received if text.startswith(writer.peer_id)}) == EVENTS
