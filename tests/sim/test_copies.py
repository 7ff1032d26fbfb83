"""The members of a room share the copies of its events."""

import statistics

from tests.sim.rooms import Internet
from tests.support.core.world import CLUSTER, SUB

MEMBERS = 24


def test_no_member_gets_twice_the_median_copies_and_few_events_are_late():
    internet = Internet(loss=0.05)
    members = []
    for _ in range(MEMBERS):
        members.append(internet.peer())
        internet.wait(2)
    internet.wait(40)

    events = {}
    for publisher in members * 2:
        events[internet.world.publish(publisher.host, CLUSTER, SUB, 200)] = publisher
        internet.wait(1)

    copies = [member.count("in_publish") for member in members]
    assert max(copies) <= 2 * statistics.median(copies)
    delays_us = [
        internet.world.delay_of(event, member.host)
        for event, publisher in events.items()
        for member in members
        if member is not publisher
    ]
    late = [each for each in delays_us if each is None or each > 500_000]  # these need a repair
    assert len(late) <= 0.005 * len(delays_us)
