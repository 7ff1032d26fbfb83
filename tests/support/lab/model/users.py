"""The users of one application. Each sends a direct message and an event a minute in each room."""

import itertools
import random
from collections.abc import Callable
from dataclasses import replace

from tests.support.lab.model.populations import MIXED_NATS, Disruption, Member, Population

ROOM_SIZES = 2, 5, 8, 3, 6, 4, 7
TURN_S = 60


def divide(users: list[int], label: str) -> dict[int, str]:
    """Returns the room of each user. The rooms have 2 to 8 members, except perhaps the last."""
    sizes = enumerate(itertools.cycle(ROOM_SIZES))
    rooms = (f"{label} {number}" for number, size in sizes for _ in range(size))
    return dict(zip(users, rooms, strict=False))


def make_users(count: int, rooms: int = 1, shared: tuple[str, ...] = ()) -> Population:
    """Each user is in `rooms` small rooms with other company, and in the `shared` rooms."""
    users = list(range(count))
    dice = random.Random(count)
    orders = [users, *(dice.sample(users, count) for _ in range(rooms))][:rooms]
    divisions = [divide(order, f"kind {kind}") for kind, order in enumerate(orders)]
    members = [
        Member(nat, [*(division[user] for division in divisions), *shared])
        for user, nat in zip(users, itertools.cycle(MIXED_NATS))
    ]
    return Population(
        members, every_s=TURN_S, turns_per_publish=1, arrival_s=1, length_s=120, metered_s=TURN_S
    )


def add_absences(population: Population) -> Population:
    """Each user closes the application once, for one to five minutes."""
    dice = random.Random(len(population.members))
    absences = [
        Disruption("restart", user, 0, population.length_s, dice.uniform(60, 300))
        for user in range(len(population.members))
    ]
    return replace(population, disruptions=absences)


USERS: dict[str, Callable[[int], Population]] = {
    "one-room": make_users,
    "three-rooms": lambda count: make_users(count, rooms=3),
    "with-lobby": lambda count: make_users(count, shared=("lobby",)),
    "only-lobby": lambda count: make_users(count, rooms=0, shared=("lobby",)),
}
