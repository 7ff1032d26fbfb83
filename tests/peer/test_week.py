"""A room without history, in virtual time: days of absence, and confirmation from the disk."""

import asyncio
import json
import os
import shutil
from pathlib import Path
from unittest import mock

import pytest

from srpnode import StalledError
from srpnode.core import codec
from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.delivery.reading.lineup import WAITING_MAX, Lineup
from srpnode.peer.delivery.reading.visit import Reading, Times, Visit
from srpnode.peer.transport.core import Core
from tests.peer.days import DAY, HOUR, KEY, NODE_ADDRESS, PORTS, live, make_core

VECTORS = json.loads((Path(__file__).parents[1] / "policy/visits.json").read_text())
LISTING, TIMED_REQUEST = b"\x02", b"\x08"


def in_days(test):
    return lambda tmp_path: live(test, tmp_path)


def texts(room):
    return [message.decode().rstrip() for message in room.heard]


def record(days, kind):
    """The datagrams of this type that arrive anywhere from now on."""
    seen = []

    def note(data):
        if data[4] == kind:
            seen.append(data)
        return data

    days.alter = note
    return seen


@pytest.mark.parametrize("row", VECTORS["visits"], ids=lambda row: row["name"])
def test_times_are_saved_as_the_vectors_say(row):
    visit = Visit(Times(*row["saved"]), lambda _: None)
    for step in row["steps"]:
        missed = visit.note_reading(Reading(*step["reading"]), step["received"], step.get("now", 0))
        visit.save_finished(step["finished"].__ge__)

        got = missed, list(visit.saved), visit.oldest_tag_s
        assert got == (step["missed"], step["saved"], step["oldestTag"]), step


@pytest.mark.parametrize("row", VECTORS["lineups"], ids=lambda row: row["name"])
def test_packets_line_up_as_the_vectors_say(row):
    lineup = Lineup(pytest.fail)
    calls = {"add": lambda n: lineup.add(n, n), "page": lineup.finish_page, "tick": lineup.tick}
    for call, *values in row["steps"]:
        if call == "wait":
            lineup.wait(*values)
        else:
            assert "".join(calls[call](*values[:-1])) == values[-1], (call, values)


def test_a_full_lineup_lets_its_oldest_packet_go_and_counts_that():
    early = []
    lineup = Lineup(lambda: early.append(1))
    lineup.wait(1)

    left = [packet for n in range(WAITING_MAX + 2) for packet in lineup.add(n, n)]

    assert (left, len(early), len(lineup.release())) == ([0, 1], 2, WAITING_MAX)


@pytest.mark.parametrize("row", VECTORS["pages"], ids=lambda row: row["name"])
def test_pages_are_read_as_the_vectors_say(row, tmp_path):
    requests = []

    def alter(data):
        frame = codec.decode(data)
        if (frame["type"], frame["usr1"]) == (codec.SYNC, TIMED_REQUEST):
            requests.append(frame["message"][28:].hex())
        if (frame["type"], frame["usr1"]) == (codec.SYNC, LISTING):
            return data.replace(frame["message"][-12:], bytes.fromhex(row["times"]))
        return data

    async def test(days):
        days.alter = alter
        core = make_core(days)
        core.join(b"days", KEY)
        core.keep_times(b"days", KEY, row["since"])
        await asyncio.sleep(5)

        readings = [list(each[2][:3]) for each in await core.take() if each[0] == "read"]
        assert requests[0] == row["request"]
        assert readings[0] == row["reading"]

    live(test, tmp_path)


@in_days
async def test_a_first_start_and_one_without_state_get_six_hours(days):
    await days.emit("old")
    await days.rest(7 * HOUR)
    await days.emit("new")

    for state in "bot", "bot", None:
        room = await days.join(state)
        await asyncio.sleep(20)
        assert "old" not in texts(room)
        assert room.warnings == []
        await room.net.close()
    assert texts(room) == ["new"]


async def publish_among_garbage(days, lines):
    """Each line lacks its tag, like a Socket peer's, and follows 100 packets of a stranger."""
    sender = await days.join(socket_peers=True)
    packer = sender.net._parts.rooms.joined[sender.subcluster_id].packer
    core = make_core(days)
    await asyncio.sleep(5)
    for text in lines:
        event = packer.pack("said", text)[0] | {"previous_id": codec.UNSET}
        garbage = [event | codec.split(os.urandom(100), ts=1)[0] for _ in range(100)]
        for packet in [*garbage, event]:
            core.hand_over(codec.encode(**packet))
        await asyncio.sleep(0.05)
    await sender.net.close()


@in_days
async def test_a_strangers_packets_hide_no_missed_event_of_a_socket_peer(days):
    lines = [str(number) for number in range(10)]
    await days.visit()
    await publish_among_garbage(days, lines)

    bot = await days.join("bot", socket_peers=True)
    await asyncio.sleep(20)

    assert (sorted(texts(bot)), bot.warnings) == (lines, [])
    assert bot.unopened == 100 * len(lines)


@in_days
async def test_a_short_first_visit_at_a_starting_node_counts(days):
    days.kill_node()
    await days.visit(seconds=2)
    await days.emit("missed")
    await days.rest(DAY)

    bot = await days.visit()

    assert (texts(bot), bot.warnings) == (["missed"], [])


async def emit_in_turn(days, lines):
    """The line would shuffle a burst on its way to the node."""
    sender = await days.join()
    for text in lines:
        await sender.emit("said", text)
        await sender.flush()
    await sender.net.close()


async def miss_two_days(days):
    """Returns the texts, which fill several pages. Half of them are from the last six hours."""
    await days.visit()
    missed = [str(number) for number in range(200)]
    await emit_in_turn(days, missed[:100])
    await days.rest(2 * DAY)
    await emit_in_turn(days, missed[100:])
    return missed


@in_days
async def test_missed_events_come_oldest_first_on_a_lossy_line_and_before_new_ones(days):
    missed = await miss_two_days(days)
    sender = await days.join()
    await asyncio.sleep(20)
    new = [f"new {number}" for number in range(40)]

    days.loss = 0.1
    bot = await days.join("bot")
    for text in new:
        await sender.emit("said", text)
        await asyncio.sleep(0.1)
    await asyncio.sleep(60)

    assert texts(bot)[: len(missed)] == missed
    assert sorted(texts(bot)[len(missed) :]) == sorted(new)


@in_days
async def test_missed_events_come_oldest_first_while_the_url_does_not_respond(days):
    """These days have no HTTP service, so the test sets what the client knows of its log."""
    missed = await miss_two_days(days)

    with mock.patch.object(LogClient, "has_history", None):
        bot = await days.visit()

    assert texts(bot) == missed


@in_days
async def test_missed_events_come_oldest_first_if_the_core_is_ahead_of_the_program(days):
    """The core has its own thread, and may read the last six hours before it gets the visit."""
    missed = await miss_two_days(days)
    keep_times = Core.keep_times

    def keep_times_late(*values):
        asyncio.get_running_loop().call_later(1, keep_times, *values)

    with mock.patch.object(Core, "keep_times", keep_times_late):
        bot = await days.visit()

    assert texts(bot) == missed


@in_days
async def test_the_events_of_an_outage_come_oldest_first(days):
    bot = await days.join("bot")
    await asyncio.sleep(20)
    line = bot.machine.address, bot.machine.ports[0]
    del days.machines[line]
    await asyncio.sleep(600)
    missed = [str(number) for number in range(100)]
    await emit_in_turn(days, missed)

    days.machines[line] = bot.machine
    days.loss = 0.1
    await asyncio.sleep(120)

    assert texts(bot) == missed


@in_days
async def test_a_node_that_fails_amid_a_catch_up_holds_up_no_event_for_long(days):
    await days.visit()
    await days.emit("missed")

    def lose_listings(data):
        is_listing = data[4] == codec.SYNC and codec.decode(data)["usr1"] == LISTING
        return b"lost" if is_listing else data

    days.alter = lose_listings
    bot = await days.visit(seconds=20)

    assert texts(bot) == ["missed"]


@in_days
async def test_old_packets_are_neither_uploaded_nor_passed_on(days):
    await days.visit()
    await days.emit("old")
    await days.rest(2 * DAY)
    bot = await days.join("bot")
    await asyncio.sleep(20)

    publishes = record(days, codec.PUBLISH)
    newcomer = await days.join()
    await asyncio.sleep(60)
    days.kill_node()
    await asyncio.sleep(600)

    assert (texts(bot), texts(newcomer), publishes) == (["old"], [], [])
    assert bot.net.counters()["cache_inserted"] == 0


@in_days
async def test_a_longer_time_lets_no_replay_through(days):
    publishes = record(days, codec.PUBLISH)
    await days.emit("before the first visit")
    await days.rest(2 * DAY)
    await days.emit("had")
    assert texts(await days.visit()) == ["had"]
    await days.rest(5 * DAY)

    bot, stateless = await days.join("bot"), await days.join()
    await asyncio.sleep(20)
    for data in set(publishes):
        for room in bot, stateless:
            room.machine.receive(data, (NODE_ADDRESS, PORTS[0]), room.machine.ports[0])
    await asyncio.sleep(5)

    assert texts(bot) == ["before the first visit"]
    assert sorted(texts(stateless)) == ["before the first visit", "had"]
    assert not any(message.verified for message in bot.heard + stateless.heard)


@in_days
async def test_an_event_whose_listener_was_cut_off_comes_again_days_later(days):
    await days.visit()
    await days.emit("slow")
    await days.rest(2 * DAY)
    bot = await days.join("bot")

    async def work(_):
        await asyncio.sleep(120)

    bot.on("said", work)
    await asyncio.sleep(60)
    shutil.copytree(days.folder / "bot", days.folder / "killed")
    await bot.net.close(0)
    await days.rest(DAY)

    for state in "bot", "killed":
        (message,) = (await days.visit(state)).heard
        assert (message, message.verified) == (b"slow", True), state


@in_days
async def test_an_event_that_has_waited_for_the_node_keeps_its_deadline(days):
    days.loss = 1
    sender = await days.join("sender")
    await sender.emit("said", "open", ttl_s=100)
    await asyncio.sleep(60)
    days.loss = 0
    await sender.flush()
    await sender.net.close()
    await asyncio.sleep(45)

    assert texts(await days.visit()) == []


@in_days
async def test_a_stalled_disk_is_named_and_costs_little(days):
    room = await days.join()
    await asyncio.sleep(60)
    days.is_stalled = True
    for number in range(50):
        await room.emit("said", str(number))
    with pytest.raises(StalledError, match="has not saved them to its disk"):
        await room.flush(60)

    before = room.machine.bytes
    await asyncio.sleep(HOUR)
    assert 24 * (room.machine.bytes - before) < 10_000_000

    days.kill_node()  # it loses the events, and starts with a good disk
    days.is_stalled = False
    await room.flush(90)
    await room.net.close()
    days.kill_node()
    assert sorted(map(int, texts(await days.visit()))) == list(range(50))


@pytest.mark.full
@pytest.mark.parametrize(
    "seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 12))]
)
def test_random_days(seed, tmp_path):
    """Each event comes once and in time, unless the bot is told. It is never told in vain."""

    async def test(days):
        draw, clock = days.random, asyncio.get_running_loop().time
        days.loss = 0.05
        await days.visit()
        for absence in range(6):
            events = {}  # the end of each on the node, and whether that is the end of a ttl
            for turn in range(draw.randint(1, 3)):
                ttl_s = draw.choice([None, None, None, HOUR, 6 * HOUR])
                names = [f"{absence} {turn} {i}" for i in range(draw.choice([1, 3, 70]))]
                large = names[0].ljust(draw.choice([0, 5000]))
                events |= dict.fromkeys(names, (clock() + (ttl_s or 7 * DAY), bool(ttl_s)))
                await days.emit(large, *names[1:], ttl_s=ttl_s)
                if draw.random() < 0.3:
                    days.kill_node()
                await days.rest(draw.choice([60, 7 * HOUR, 2 * DAY, 4 * DAY]))
            ended = {name for name, (end_s, _) in events.items() if end_s < clock()}
            is_loss = not all(events[name][1] for name in ended)

            bot = await days.visit(seconds=60)

            assert sorted(texts(bot)) == sorted(events.keys() - ended), absence
            assert all(message.verified for message in bot.heard), absence
            assert bot.warnings == ["events_missed"] * is_loss, absence

    live(test, tmp_path, seed)
