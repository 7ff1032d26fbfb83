"""A slider and a shared board. One member is on a line with delay, the others beside the server."""

import asyncio
import random
import time
from collections.abc import Coroutine
from contextlib import AsyncExitStack, closing
from functools import partial
from statistics import median
from typing import Any, TypeVar

from srpnode import Room, create_secret, join
from tests.support.lab import link
from tests.support.lab.link import Link
from tests.support.lab.namespaces import Namespace, Namespaces
from tests.support.servers.site import Site

APPLICATION = '[[application]]\nname = "board"\nhistory = "7d"'
SERVER = "198.51.100.1"
SLIDER_LINE = Link(delay_ms=50)
SLIDER_PER_S = 60
POSITIONS = 240
BOARD_LINE = Link(delay_ms=75, mbit=1.6, queue_ms=500)
CARDS = [{"id": at, "text": "x" * 138, "column": 0} for at in range(100)]  # 17 kB
MOVE_PAUSE_S = 2.0  # the mean, for each member
BOARD_S = 60
NEAR_MEMBERS = 4, 8, 12

T = TypeVar("T")


async def run_in(host: Namespace, work: Coroutine[Any, Any, T]) -> T:
    return await asyncio.to_thread(host.call, asyncio.run, work)


def count_failures(results: list[object]) -> int:
    return sum(isinstance(each, Exception) for each in results)


async def slide(url: str, secret: str) -> tuple[float, int]:
    """Returns the time of the last call, and the number of failed calls."""
    async with await join(url, "board", secret) as room:
        calls = []
        start_s = time.monotonic()
        for position in range(1, POSITIONS + 1):
            await asyncio.sleep(start_s + position / SLIDER_PER_S - time.monotonic())
            calls.append(asyncio.create_task(room.set_value("slider", position)))
        end_s = time.monotonic()
        return end_s, count_failures(await asyncio.gather(*calls, return_exceptions=True))


async def measure_slider(url: str, host: Namespace) -> None:
    secret = create_secret()
    seen = []
    async with await join(url, "board", secret) as room:
        room.on_value("slider", lambda value: value and seen.append((time.monotonic(), value.data)))
        end_s, failures = await run_in(host, slide(url, secret))
    seen_s, position = seen[-1]
    print(
        f"slider: position {position} of {POSITIONS} is read {seen_s - end_s:.2f} s after the last "
        f"call; {len(seen)} versions, {failures} calls failed"
    )


def move(card: int, column: int, cards: Any) -> object:
    cards[card]["column"] = column
    return cards


async def play(room: Room, card: int) -> tuple[list[float], int]:
    """Returns how long each move has taken to appear, and the number of failed calls."""
    started_s: list[float] = []
    delays_s: list[float] = []

    def show(value: Any) -> None:
        appeared = started_s[len(delays_s) : value.data[card]["column"]]
        delays_s.extend(time.monotonic() - each for each in appeared)

    room.on_value("board", show)
    calls = []
    end_s = time.monotonic() + BOARD_S
    while time.monotonic() < end_s:
        await asyncio.sleep(MOVE_PAUSE_S * random.uniform(0.5, 1.5))
        started_s.append(time.monotonic())
        update = room.update_value("board", partial(move, card, len(started_s)))
        calls.append(asyncio.create_task(update))
    failures = count_failures(await asyncio.gather(*calls, return_exceptions=True))
    await asyncio.sleep(1)
    return delays_s, failures


async def play_from_afar(url: str, secret: str) -> tuple[list[float], int]:
    async with await join(url, "board", secret) as room:
        return await play(room, len(CARDS) - 1)


async def measure_board(url: str, host: Namespace, near_members: int) -> None:
    secret = create_secret()
    async with AsyncExitStack() as stack:
        joins = (join(url, "board", secret) for _ in range(near_members))
        rooms = [await stack.enter_async_context(await each) for each in joins]
        await rooms[0].set_value("board", CARDS)
        (delays_s, failures), *_ = await asyncio.gather(
            run_in(host, play_from_afar(url, secret)), *map(play, rooms, range(near_members))
        )
    delays_s = delays_s or [float("nan")]
    print(
        f"board of {near_members + 1} members: the distant one sees {len(delays_s)} moves after a "
        f"median of {median(delays_s):.2f} s, at most {max(delays_s):.1f} s; {failures} failed"
    )


def measure_at_server(host: Namespace, line: link.Emulator) -> None:
    site = Site(APPLICATION, "history_source_bytes = 0", gateway=False)
    site.node.file.write_text(site.node.file.read_text().replace("127.0.0.1", SERVER))
    url = site.url.replace("127.0.0.1", SERVER)
    with site:
        asyncio.run(measure_slider(url, host))
        line.set(BOARD_LINE)
        for near_members in NEAR_MEMBERS:
            asyncio.run(measure_board(url, host, near_members))


def measure_distant() -> None:
    with Namespaces() as spaces:
        server = spaces.add("server")
        host = spaces.add("distant")
        with closing(link.connect(server, "line", host, "uplink", SLIDER_LINE)) as line:
            server.ip(f"address add {SERVER}/30 dev line")
            host.ip("address add 198.51.100.2/30 dev uplink")
            server.call(measure_at_server, host, line)
