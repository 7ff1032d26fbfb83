"""How fast losses are repaired: python -m tests.sim.convergence

Each fault hits a room that has been silent for ten minutes, on links with 2 % loss.
"""

import itertools
import random
import statistics

from srpnode.core import node
from tests.sim.rooms import Internet
from tests.support.core.world import CLUSTER, SUB, named

ROOMS = [SUB, *(named(f"room {number}") for number in range(3))]
SEEDS = 200
STEP_S = 0.5
GIVE_UP_S = 900


class Scene:
    def __init__(self, seed, servers=1):
        self.random = random.Random(seed)
        self.internet = Internet(nodes=2 * servers, loss=0.02, seed=seed)
        self.restart_nodes()

    def restart_nodes(self):
        for host in self.internet.nodes:
            self.internet.restart(host)

    def client(self, **settings):
        client = self.internet.peer(**{"rooms": ROOMS, "metered": True, **settings})
        self.internet.wait(self.random.uniform(2, 30))
        return client

    def age(self):
        self.internet.wait(self.random.uniform(600, 660))

    def seconds_until(self, is_done):
        for step in range(int(GIVE_UP_S / STEP_S)):
            if is_done():
                return step * STEP_S
            self.internet.wait(STEP_S)
        return GIVE_UP_S

    def gauge(self, name):
        gauges = (self.internet.gauges(host) for host in self.internet.nodes)
        return min(each[name] for each in gauges)


def meet_after_lost_introductions(scene, a, b, cut):
    """The newcomer's joins get through, but nothing reaches the members for a few seconds."""
    scene.age()
    for source, to in cut:
        scene.internet.world.restrict(source, to)
    b.command(node.JOIN, CLUSTER + SUB)
    scene.internet.wait(4)
    scene.internet.world.lift_restrictions()
    return scene.seconds_until(lambda: a.path_to(b) and b.path_to(a))


def lost_introductions(seed):
    scene = Scene(seed)
    a, b = scene.client(), scene.client(rooms=[named("elsewhere")])
    cut = itertools.product(scene.internet.nodes, (a.host, b.host))
    return meet_after_lost_introductions(scene, a, b, cut)


def lost_relayed_joins(seed):
    scene = Scene(seed, servers=2)
    nodes, entries = scene.internet.nodes, scene.internet.entries
    a = scene.client(indexed_peers=entries[:2])
    b = scene.client(indexed_peers=entries[2:], rooms=[named("elsewhere")])
    return meet_after_lost_introductions(scene, a, b, itertools.product(nodes[2:], nodes[:2]))


def lost_publish(seed):
    scene = Scene(seed)
    a, b = scene.client(), scene.client()
    scene.age()
    for source in (b.host, *scene.internet.nodes):
        scene.internet.world.restrict(source, a.host, 1000)
    b.publish(1200)
    scene.internet.wait(0.5)
    scene.internet.world.stop(b.host)
    scene.internet.world.lift_restrictions()
    return scene.seconds_until(lambda: a.take("packet"))


def restart(seed):
    """Until both nodes have all memberships again, and the cached packet."""
    scene = Scene(seed)
    clients = [scene.client() for _ in range(3)]
    clients[0].publish()
    scene.age()
    scene.restart_nodes()
    memberships = len(clients) * (len(ROOMS) + 1)
    return scene.seconds_until(
        lambda: scene.gauge("memberships") >= memberships and scene.gauge("cache_packets")
    )


def outage(seed):
    """Until members that gave each other up have met again."""
    scene = Scene(seed)
    a, b = scene.client(), scene.client()
    scene.age()
    scene.internet.restrict(a.host, [b.host, *scene.internet.nodes])
    scene.internet.wait(scene.random.uniform(45, 200))
    scene.internet.world.lift_restrictions()
    return scene.seconds_until(lambda: a.path_to(b) and b.path_to(a))


def crash(seed):
    scene = Scene(seed)
    a, b = scene.client(), scene.client()
    scene.age()
    scene.internet.world.stop(b.host)
    return scene.seconds_until(lambda: not a.path_to(b))


FAULTS = {
    "two members meet after lost introductions": lost_introductions,
    "the same on two servers, each with one member": lost_relayed_joins,
    "a lost publish arrives": lost_publish,
    "restarted nodes have memberships and cache again": restart,
    "two members meet after an outage": outage,
    "a crashed member leaves": crash,
}

if __name__ == "__main__":
    print("| seconds until | mean | 95th percentile |\n|---|---:|---:|")
    for title, fault in FAULTS.items():
        times = [fault(seed) for seed in range(SEEDS)]
        mean, high = statistics.mean(times), statistics.quantiles(times, n=20)[-1]
        print(f"| {title} | {mean:.0f} | {high:.0f} |", flush=True)
