"""The traffic of idle peers, in virtual time: python -m tests.sim.idle"""

from tests.sim.rooms import OTHERS, PORT_RESTRICTED, SYMMETRIC, Internet
from tests.support.core.world import named

EVENT_BYTES = 1300  # the datagram of an event of 800 bytes
CACHE = {"cache_max_bytes": 16_000_000}


def silent_room(nat):
    internet = Internet()
    for _ in range(10):
        internet.peer(nat)
        internet.wait(1.7)
    return internet.megabytes_a_day()


def alone(rooms):
    internet = Internet()
    internet.peer(metered=True, rooms=[named(f"room {number}") for number in range(rooms)])
    return internet.megabytes_a_day(seconds=2 * 3600)


def bystander(metered):
    internet = Internet()
    internet.peer(metered=metered, **CACHE)
    busy = internet.peer(group=OTHERS, cluster=named("another application"), **CACHE)
    return internet.megabytes_a_day(lambda: busy.publish(EVENT_BYTES))


if __name__ == "__main__":
    print("| situation | MB a day for each peer |\n|---|---|")
    print(f"| a silent room of ten, direct | {silent_room(PORT_RESTRICTED):.0f} |")
    print(f"| a silent room of ten, relayed | {silent_room(SYMMETRIC):.0f} |")
    print(f"| alone, while another application publishes 800 B/s | {bystander(False):.0f} |")
    print(f"| the same with `metered` | {bystander(True):.0f} |")
