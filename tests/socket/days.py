"""Draws a day of a few programs from a seed, and lists what went wrong on it.

The programs talk while the mishaps happen, talk on through a calm phase, and then rest.
"""

import itertools
import random
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, replace

from srpnode.core.access_settings import AccessSettings
from tests.socket.scenes import MODULE, PRIVATE, RESTART, Servers, disrupt
from tests.support.lab.model.habits import WATCH_MEMBERS
from tests.support.lab.model.outcome import Journal, Run
from tests.support.lab.model.populations import (
    ADDRESS,
    PORT,
    SYMMETRIC,
    Disruption,
    Member,
    Move,
    Outage,
    Population,
)
from tests.support.lab.model.runner import Model
from tests.support.lab.nat import NatKind

MISHAPS_S = 300  # all of them have ended by then
CALM_S = 180
FLOWING_S = 60  # at the end of the calm phase, no direct message may be lost
REST_S = 600
LONGEST_S = 90  # of a mishap; a sleep always takes that long
UNSENT_S = 180  # a reload loses the events that still wait for a server

IDLE_DATAGRAMS_PER_MINUTE = 500  # leaves room for one late punch, but not for a loop of them
POOL_SOCKETS = 256
OTHER_SOCKETS = 20  # the peer's two, one for each partner, and those that have fallen silent
TIMERS = 12

NATS = NatKind.FULL_CONE, ADDRESS, PORT, PORT, SYMMETRIC, SYMMETRIC
LASTING = "disconnect", "cut", "sleep"
SUDDEN = "changeNetwork", "changeNetwork", "changePorts", "reboot", "restart", "logIn"
TOKEN = """
if (device.isOffline || !device.isLinkUp) throw new Error('no network')
return mint('user{number}', {valid_s})"""
TRUE_WARNINGS = "the token function failed", "only some servers admit", "cannot start (unreachable)"


@dataclass(frozen=True)
class Day:
    seed: int
    population: Population
    is_private: bool
    restarts_s: list[int]  # of all servers

    def play(self, model: Model) -> Run:
        access = PRIVATE if self.is_private else AccessSettings()
        cores = Servers(access, dict.fromkeys(self.restarts_s, RESTART))
        return model.run(
            self.population, self.seed, module=MODULE, habit=WATCH_MEMBERS, cores=cores
        )

    def list_steps(self) -> Iterator[str]:
        people = self.population
        yield f"day {self.seed}: {people.servers} servers, private: {self.is_private}"
        yield f"NATs {', '.join(each.nat for each in people.members)}"
        yield f"a message every {people.every_s} s; NATs forget after {people.mapping_s} s"
        steps = [(at_s, "the servers restart") for at_s in self.restarts_s]
        steps += [(each.at_s, f"server {each.server} moves") for each in people.moves]
        for each in people.outages:
            steps.append((each.from_s, f"server {each.server} is cut off until {each.until_s} s"))
        for each in people.disruptions:
            detail = each.nat or (f"{each.length_s} s" if each.length_s else "")
            steps.append((each.earliest_s, f"member {each.member}: {each.kind} {detail}"))
        yield from (f"{at_s:5} s  {text}" for at_s, text in sorted(steps))

    def list_times_s(self, kind: str, member: int) -> list[float]:
        mishaps = self.population.disruptions
        return [each.earliest_s for each in mishaps if (each.kind, each.member) == (kind, member)]


def draw_day(seed: int) -> Day:
    dice = random.Random(seed)
    is_private = dice.random() < 0.5
    servers = dice.choice([1, 1, 2])
    records = {f"relay{n}.test": f"198.51.100.{n + 1}" for n in range(servers)}
    start = f"return connect(options, {list(records)}, {{ token }})"
    members = []
    for number in range(dice.randint(3, 6)):
        token = TOKEN.format(number=number, valid_s=dice.choice([200, 3600]))
        members.append(Member(dice.choice(NATS), start=start, token=token * is_private))

    def draw_time_s() -> int:
        return dice.randint(20, MISHAPS_S - LONGEST_S)

    outages, moves, restarts_s = [], [], []
    server, at_s = dice.randrange(servers), draw_time_s()
    match dice.choice(["outage", "move", "restart", "restart", "nothing"]):
        case "outage":
            outages = [Outage(server, at_s, at_s + dice.randint(5, LONGEST_S))]
        case "move":
            moves = [Move(server, at_s, "203.0.113.1", f"relay{server}.test")]
        case "restart":
            restarts_s = [at_s, draw_time_s()][: dice.randint(1, 2)]
    mishaps = [mishap for number in range(len(members)) for mishap in draw_mishaps(dice, number)]
    # A clock that stays behind overrates each later token, and a short one then truly expires.
    for number in {each.member for each in mishaps if each.kind == "setClockBack"}:
        token = TOKEN.format(number=number, valid_s=3600)
        members[number] = replace(members[number], token=token * is_private)
    population = Population(
        members,
        mishaps,
        every_s=dice.choice([3, 10, 20]),
        length_s=MISHAPS_S + CALM_S,
        rest_s=REST_S,
        arrival_s=2,
        mapping_s=dice.choice([35, 120, 120]),
        servers=servers,
        records=records,
        outages=outages,
        moves=moves,
    )
    return Day(seed, population, is_private, restarts_s)


def draw_mishaps(dice: random.Random, member: int) -> Iterator[Disruption]:
    """They may overlap, except that a sleeping device does nothing but change its network."""
    at_s = dice.randint(10, 120)
    while at_s < MISHAPS_S - LONGEST_S:
        kind = dice.choice([*LASTING, *SUDDEN, "stall", "setClockBack"])
        if kind == "sleep":
            yield disrupt(kind, at_s, member=member)
            if dice.random() < 0.5:
                yield Disruption("changeNetwork", member, at_s + 1, at_s + 1, nat=dice.choice(NATS))
            at_s += LONGEST_S
        elif kind in SUDDEN:
            nat = dice.choice(NATS) if kind == "changeNetwork" else None
            yield Disruption(kind, member, at_s, at_s, nat=nat)
        elif kind == "setClockBack":
            yield disrupt(kind, at_s, dice.choice([5, 60, 3600]), member)
        else:
            yield disrupt(kind, at_s, dice.randint(2, 8 if kind == "stall" else LONGEST_S), member)
        at_s += dice.randint(2, 120)


def list_faults(day: Day, run: Run) -> Iterator[str]:
    for sender, receiver in itertools.permutations(range(len(run.journals)), 2):
        for fault, times_s in judge_messages(day, run, sender, receiver).items():
            yield f"from {sender} to {receiver}: {fault}, sent at {times_s} s"
    for number, member in enumerate(run.journals):
        yield from (f"member {number}: {fault}" for fault in judge_member(day, run, member))
    yield from (text for text in run.errors if not any(true in text for true in TRUE_WARNINGS))


def judge_messages(day: Day, run: Run, sender: int, receiver: int) -> dict[str, list[int]]:
    """Returns the times of the messages that have each fault."""
    faults: dict[str, list[int]] = {}
    copies = Counter(run.journals[receiver].received)
    starts = 1 + len(day.list_times_s("restart", receiver))  # each fetches the room's events
    for at_ms, way, _, text in run.journals[sender].sent:
        at_s = (at_ms - run.start_ms) / 1000
        if way == "publish":
            may_be_lost = any(0 <= s - at_s < UNSENT_S for s in day.list_times_s("restart", sender))
        else:
            may_be_lost = at_s < MISHAPS_S + CALM_S - FLOWING_S
        if copies[text] == 0 and not may_be_lost:
            faults.setdefault(f"a {way} is lost", []).append(round(at_s))
        if copies[text] > (starts if way == "publish" else 1):
            faults.setdefault(f"a {way} is repeated", []).append(round(at_s))
    return faults


def judge_member(day: Day, run: Run, member: Journal) -> Iterator[str]:
    has_reloaded = bool(day.list_times_s("restart", run.journals.index(member)))
    for at_ms, code in member.errors:
        # A failed send has no code, and a reload may fall into an outage.
        if code and not (code == "unreachable" and has_reloaded):
            yield f"the error {code} at {round((at_ms - run.start_ms) / 1000)} s"
    per_minute = round(60 * member.sent_datagrams / (REST_S / 2))
    if per_minute > IDLE_DATAGRAMS_PER_MINUTE:
        yield f"{per_minute} idle datagrams a minute"
    if member.open_sockets > POOL_SOCKETS + OTHER_SOCKETS:
        yield f"{member.open_sockets} sockets"
    if member.running_timers > TIMERS:
        yield f"{member.running_timers} timers"
