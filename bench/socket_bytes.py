"""Measures the traffic of socket-relay.js, beside the last release: python -m bench.socket_bytes

Each row is a run of the model (tests/support/lab/model) in virtual time. The last release's module
runs with that release's node, except on linked servers. The bytes include IP and UDP headers in
both directions, and are extrapolated to a day from the end of the run. An active user sends one
event a minute in each room, and one direct message to one member. A failed punch takes half a
megabyte, which weighs heavily in a short run.
"""

import argparse
import dataclasses
import itertools
from statistics import mean, median

from tests.support.clients.release import RELEASED
from tests.support.lab.model.outcome import Run, count
from tests.support.lab.model.populations import SYMMETRIC, Disruption, Member, Population
from tests.support.lab.model.runner import RELEASE, Model
from tests.support.lab.model.users import make_users
from tests.support.wire.reference import VERSIONS

SETTLING_S = 270
VISIT_S = 300
LATE_MS = 2000
WHISPER_IN_TURN = """
let turn = 0
return {
  send: (event, value) => [...room.peers.values()][turn++ % room.peers.size]?.emit(event, value)
}"""
HEADS = (
    "scene",
    "Socket",
    "module",
    "MB a day of the mean device",
    "of the median",
    "sent by the server for each",
    "events",
    "lost",
    "over 2 s late",
    "direct paths",
    "slowest meeting, s",
)


def make_scenes(users: int, minutes: int) -> dict[str, Population]:
    def settle(population: Population, **changes: object) -> Population:
        lengths = {"length_s": SETTLING_S + 60 * minutes, "metered_s": 60 * minutes}
        return dataclasses.replace(population, **lengths | changes)  # type: ignore[arg-type]

    small = make_users(users)
    many_rooms = [f"room {number}" for number in range(40)]
    trio = [Member(each.nat, many_rooms) for each in small.members[:3]]
    restarts = [Disruption("restart", user, SETTLING_S, SETTLING_S + 30) for user in range(users)]
    # These runs are costly, so each phone speaks only once.
    crowd = dataclasses.replace(
        small, members=[Member(SYMMETRIC)] * 200, every_s=200, length_s=200, arrival_s=0.5
    )
    return {
        "idle": settle(small, is_idle=True),
        "active": settle(small),
        "three-rooms": settle(make_users(users, rooms=3)),
        "room-of-30": settle(make_users(30, rooms=0, shared=("lobby",))),
        "40-idle-rooms": settle(small, members=trio, is_idle=True),
        "linked": settle(small, servers=2),
        "loss-3": settle(small, loss=0.03),
        "loss-15": settle(small, loss=0.15),
        "visits": settle(
            small, disruptions=restarts, length_s=SETTLING_S + VISIT_S, metered_s=VISIT_S
        ),
        "aged": settle(small, aged_hours=12),
        "room-of-50": dataclasses.replace(crowd, members=crowd.members[:50]),
        "room-of-200": crowd,
    }


def list_delays_ms(run: Run) -> list[float]:
    """Of each event that has arrived, for each receiver."""
    sent_ms = {
        text: at_ms
        for journal in run.journals
        for at_ms, way, _, text in journal.sent
        if way == "publish"
    }
    delays_ms = []
    for journal in run.journals:
        arrivals = zip(journal.received, journal.received_ms, strict=True)
        first_ms = dict(reversed(list(arrivals)))  # a restart brings some events again
        texts = [text for text in first_ms if text in sent_ms and journal.is_present(sent_ms[text])]
        delays_ms += [first_ms[text] - sent_ms[text] for text in texts]
    return delays_ms


def describe_paths(run: Run) -> str:
    pairs = [
        (one, other)
        for one, other in itertools.permutations(run.journals, 2)
        if {*one.rooms} & {*other.rooms}
    ]
    return f"{sum(other.peer_id in one.direct for one, other in pairs)} of {len(pairs)}"


def measure(model: Model, population: Population, seed: int, module: bool | str) -> list[object]:
    cores = RELEASED.make_cores() if module == RELEASE else None
    run = model.run(population, seed, module=module, habit=WHISPER_IN_TURN, cores=cores)
    outcome = count([run])
    return [
        round(mean(journal.bytes_per_day for journal in run.journals) / 1e6, 1),
        round(median(journal.bytes_per_day for journal in run.journals) / 1e6, 1),
        round(run.server_sent_per_day / len(run.journals) / 1e6, 1),
        outcome.publishes,
        outcome.lost_publishes,
        sum(delay_ms > LATE_MS for delay_ms in list_delays_ms(run)),
        describe_paths(run),
        round(max(outcome.meetings_s), 1),
    ]


def print_row(*cells: object) -> None:
    print(f"| {' | '.join(map(str, cells))} |", flush=True)


def main() -> None:
    names = list(make_scenes(1, 1))
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--scenes", nargs="+", choices=names, default=names[:-2])
    parser.add_argument("--versions", nargs="+", choices=VERSIONS, default=VERSIONS)
    parser.add_argument("--users", type=int, default=18, help="in the scenes with small rooms")
    parser.add_argument("--minutes", type=int, default=15, help="measured at the end of each run")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--only-current", action="store_true", help="leave out the last release")
    options = parser.parse_args()
    scenes = make_scenes(options.users, options.minutes)
    modules: list[bool | str] = [True] if options.only_current else [RELEASE, True]

    print_row(*HEADS)
    print("|---" * len(HEADS) + "|")
    for name, version, module in itertools.product(options.scenes, options.versions, modules):
        model = Model(version)
        cells = measure(model, scenes[name], options.seed, module)
        print_row(name, version, "current" if module is True else module, *cells)


if __name__ == "__main__":
    main()
