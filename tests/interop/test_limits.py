"""Reference peers beside a user who exceeds the bandwidth limit, in virtual time."""

import pytest

from srpnode.daemon.state.volume import THROTTLED_BYTES_PER_SECOND
from tests.support.core.world import Peer
from tests.support.lab.model.outcome import count
from tests.support.lab.model.populations import SYMMETRIC, Member, Population
from tests.support.lab.model.scripted import Scripted

pytestmark = pytest.mark.full

SEED = 1
RELAYED_PAIR = Population([Member(SYMMETRIC)] * 2, every_s=1, length_s=40, arrival_s=3)


class Call(Scripted):
    """A relayed call of five times the limit."""

    def __init__(self, limit):
        self.ends = Peer("192.0.2.1"), Peer("192.0.2.2")
        self.frame = self.ends[0].stream(self.ends[1].peer_id, bytes(1000))
        every_s = len(self.frame) / (5 * limit)
        super().__init__({"bandwidth_out_bytes_per_second": limit}, self.ends, every_s)

    def act(self, turn):
        if turn == 0:
            return [(end, end.connection_ping()) for end in self.ends]
        return [(self.ends[0], self.frame)]


@pytest.mark.parametrize("limit", [THROTTLED_BYTES_PER_SECOND, 50_000])
def test_a_pair_meets_and_loses_nothing_beside_a_call_above_the_bandwidth_limit(model, limit):
    run = model.run(RELAYED_PAIR, SEED, cores=Call(limit))

    outcome = count([run])
    assert all(counters["drop_bandwidth"] > 1000 for counters in run.counters)
    assert max(outcome.meetings_s) < 5
    assert outcome.messages > 40
    assert (outcome.lost_messages, outcome.lost_publishes) == (0, 0)
