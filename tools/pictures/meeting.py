"""How two peers behind NATs meet: a sequence diagram of one meeting in the NAT laboratory."""

import asyncio
import re
from pathlib import Path

from srpnode.sim.chart import COLOURS, INK, drawing
from tests.support.lab.attempt import attempt
from tests.support.lab.link import Link
from tests.support.lab.nat import NatKind
from tests.support.lab.pairing import Mode, Pair, PairSetup, Start
from tests.support.lab.world import INTRODUCERS

DELAY = Link(20, 5)  # milliseconds, one way
PLACES = {"a": 0.0, "i": 3.0, "b": 6.0}
NATS = {"a": 0.7, "b": 5.3}  # between a peer and the internet
DATAGRAM = re.compile(r" *(-?[\d.]+)  (\w) > (\w|\?)  (.*?)  (join|intro|ping|pong|stream) (.*)")
MET = re.compile(r" *(-?[\d.]+)  (\w) \*\* #join of (\w)")
TEXTS = {
    "join": ("join: who is in this subcluster?", INK),
    "intro": ("intro: the address of the other", COLOURS[0]),
    "ping": ("ping: opens the NAT of {sender}", COLOURS[2]),
    "pong": ("pong", COLOURS[2]),
    "met": ("{sender} is connected", COLOURS[4]),
    "stream": ("stream: the handshake", COLOURS[4]),
}

Step = tuple[float, str, str, str]  # milliseconds, sender, receiver, type


def meet() -> str:
    """The trace of a meeting."""

    async def work() -> str:
        nats = (NatKind.PORT_RESTRICTED, NatKind.PORT_RESTRICTED)
        async with Pair(PairSetup(nats, ("srpnode", "srpnode"), link=DELAY)) as pair:
            return (await attempt(pair, Start(0, Mode.SOON, 0.5))).evidence

    return asyncio.run(work())


def read_steps(trace: str) -> list[Step]:
    """From the second peer's join to the texts: the first datagram of each kind on each way."""
    steps: dict[tuple[str, str, str], Step] = {}
    for line in trace.splitlines():
        if found := MET.match(line):
            way = (found[2], found[3], "met")
        elif found := DATAGRAM.match(line):
            way = (found[2], found[3], found[5])
            if (
                INTRODUCERS[1] in found[4]
                or "isReflection" in found[6]
                or way == ("i", "b", "pong")
                or found[3] == "?"  # a NAT stopped it, or the trace ended first
            ):
                continue
        if found and (steps or way == ("b", "i", "join")):
            steps.setdefault(way, (float(found[1]), *way))
    return list(steps.values())


def draw(file: Path, steps: list[Step]) -> None:
    """Time runs downwards; each step has a row of its own."""
    with drawing(file, inches=(8, 0.4 * len(steps) + 0.8)) as (axes,):
        axes.set_axis_off()
        axes.set(xlim=(-1.4, 7), ylim=(len(steps) + 0.5, -1.2))
        for name, place in (("peer a", 0.0), ("srpnode", 3.0), ("peer b", 6.0)):
            axes.text(place, -0.7, name, ha="center", weight="bold")
            axes.plot((place, place), (-0.3, len(steps)), color=INK, linewidth=1)
        for place in NATS.values():
            axes.text(place, -0.7, "NAT", ha="center")
            axes.plot((place, place), (-0.3, len(steps)), color=INK, linewidth=1, linestyle=":")
        for row, (at_ms, sender, receiver, kind) in enumerate(steps):
            text, colour = TEXTS[kind]
            start, end = PLACES[sender], PLACES[receiver]
            if kind == "met":
                axes.plot(start, row, "o", color=colour)
            else:
                arrow = {"arrowstyle": "->", "color": colour, "shrinkA": 0, "shrinkB": 0}
                axes.annotate("", (end, row), (start, row), arrowprops=arrow)
            middle = 1.85 if "a" in (sender, receiver if sender == "i" else "") else 4.15
            text = text.format(sender=sender, receiver=receiver)
            axes.text(middle, row - 0.08, text, ha="center", va="bottom", color=colour, size=9)
            axes.text(-0.5, row, f"{at_ms - steps[0][0]:.0f} ms", ha="right", va="center")
