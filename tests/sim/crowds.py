"""Large member rooms with default limits, in virtual time: python -m tests.sim.crowds

It counts what the core sends: introductions, probes and keep-alives, but no sessions.
"""

from statistics import mean

from srpnode.core import node
from tests.sim.rooms import HEADER_BYTES, OTHERS, PEERS, PORT_RESTRICTED, Internet
from tests.support.core.world import CLUSTER, SUB

ARRIVAL_S = 60
TABLES = {"attempts": 160, "event_bytes": 1 << 18, "cache_max_bytes": 65_536}


def enter(internet, join=node.JOIN_WHOLE, nat=PORT_RESTRICTED, **settings):
    member = internet.peer(nat, metered=True, **TABLES, **settings)
    member.command(node.LEAVE, CLUSTER + SUB)
    member.command(join, CLUSTER + SUB)
    return member


def gather(internet, count, join=node.JOIN_WHOLE, **settings):
    members = []
    for _ in range(count):
        members.append(enter(internet, join, **settings))
        internet.wait(ARRIVAL_S / count)
    return members


def count_known(member):
    member.take("join")
    return len(member.paths)


def is_sampled(member):
    return member.command(node.IS_SAMPLED, CLUSTER + SUB) == 1


def count_kb(internet, group):
    traffic = internet.world.traffic(group)
    headers = HEADER_BYTES * (traffic["sent"] + traffic["received"])
    return (traffic["sent_bytes"] + traffic["received_bytes"] + headers) / 1000


def measure(size, join):
    internet = Internet(loss=0.01)
    members = gather(internet, size - 1, join)
    newcomer = enter(internet, join, group=OTHERS)
    internet.wait(10)
    figures = [count_known(newcomer), count_kb(internet, OTHERS)]
    for seconds in (50, 480):
        internet.wait(seconds)
        figures.append(count_kb(internet, PEERS) / (size - 1))
    return [*figures, mean(map(count_known, members))]


if __name__ == "__main__":
    print("members, joins; a newcomer's paths and kB in 10 s;")
    print("a member's kB in 2 and 10 minutes, and its paths at the end")
    for size in (100, 300):
        for name, join in (("sample", node.JOIN), ("whole", node.JOIN_WHOLE)):
            print(size, name, *map(round, measure(size, join)))
