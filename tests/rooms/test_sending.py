"""send() and queue() say truly what has become of each event."""

import asyncio
import pickle
from datetime import UTC

import pytest

from srpnode import (
    ClosedError,
    DeliveryError,
    NoHistoryError,
    NotAcceptedError,
    StalledError,
    StillQueuedError,
    create_secret,
)
from srpnode.core import codec, logwire
from srpnode.history.serving import connection
from srpnode.peer.crypto import verify
from srpnode.rooms import backlog
from tests.rooms.virtual import (
    KEY,
    SECRET,
    collect,
    connect,
    consume_all,
    crash,
    delivered,
    join,
    outage,
    send_all,
)
from tests.support.clients.simulated import DELAY_S, simulated


async def stored(world, name="reading"):
    return await consume_all(await join(world), name, after="start")


@pytest.mark.parametrize("data", [{"é": [1.5, None]}, "12", b"12", bytes(200_000)], ids=type)
@simulated
async def test_send_returns_the_event_that_others_read(world, data):
    room = await join(world)

    event = await room.send("said", data)

    assert await (await join(world)).latest("said") == [event]
    assert (event.data, event.author, event.time.tzinfo) == (data, room.client.id, UTC)
    assert type(event.data) is type(data)


@simulated
async def test_a_sender_reads_nothing_and_signs_no_payload(world, monkeypatch):
    frames = []
    parse = connection.parse
    monkeypatch.setattr(connection, "parse", lambda frame: frames.append(frame) or parse(frame))
    room = await join(world)

    for pause_s in (10, 60):
        await room.send("said", "x" * 100 + "the code is 1234")
        await asyncio.sleep(pause_s)

    ops = [frame.header["op"] for frame in frames if frame.header["op"] != "ping"]
    assert ops == ["hello", "open", "append", "append", "close"]
    packet = codec.decode(logwire.split_record(frames[2].body)[0])
    assert verify(b"", packet["sig"], packet["usr2"])
    assert delivered(world) == 0


@pytest.mark.parametrize("state", [None, "state"])
@simulated
async def test_a_lack_of_history_names_the_lines_for_the_server(world, state):
    room = await join(world, state, application="renamed")
    remedy = r'\[\[application\]\]\nname = "renamed"\nhistory = "7d"'

    with pytest.raises(NoHistoryError, match=remedy):
        await room.send("said")
    with pytest.raises(NoHistoryError, match=remedy):
        await room.latest("said")
    with pytest.raises(NoHistoryError, match=remedy):
        await room.consume("said", print, after="start")
    assert room.status.code == "no_history"

    await world.configure("renamed")
    await asyncio.sleep(10)
    assert await room.latest("said") == []


@pytest.mark.parametrize("state", [None, "state"])
@simulated
async def test_a_refused_send_is_never_stored(world, state):
    await world.configure(history_room_bytes=20_000)
    room = await join(world, state)

    sends = (room.send("reading", number) for number in range(200))
    results = await asyncio.gather(*sends, return_exceptions=True)
    await world.configure()
    await asyncio.sleep(30)

    refusals = [each for each in results if isinstance(each, Exception)]
    assert {(type(each), each.code) for each in refusals} == {(NotAcceptedError, "quota")}
    assert await stored(world) == [each.data for each in results if each not in refusals]
    assert room.status.ok


@simulated
async def test_a_send_that_timed_out_outlasts_a_later_refusal(world):
    await world.configure(history_room_bytes=1)
    room = await join(world)

    async with outage(world):
        with pytest.raises(StillQueuedError, match="do not send it again") as caught:
            await room.send("reading", 1)
    assert room.status.code == "quota"
    await world.configure()
    await room.flush()

    (event,) = await room.latest("reading", 2)
    assert event.id == pickle.loads(pickle.dumps(caught.value)).event.id


@simulated
async def test_a_send_whose_response_was_lost_is_not_called_refused(world):
    room = await join(world)
    await room.send("reading", 1)

    sending = asyncio.create_task(room.send("reading", 2))
    await asyncio.sleep(1.5 * DELAY_S)
    world.cut()
    await world.configure("another")

    with pytest.raises(StillQueuedError):
        await sending


@simulated
async def test_queued_events_wait_for_a_raised_quota_across_a_crash(world, monkeypatch):
    monkeypatch.setattr(backlog, "WINDOW_BYTES", 20_000)
    await world.configure(history_room_bytes=100_000)
    room = await join(world, "sensor")
    statuses = []
    room.on_status(lambda status: statuses.append(status.code))

    await asyncio.gather(*(room.queue("reading", number) for number in range(405)))
    with pytest.raises(StalledError, match="history_room_bytes"):
        await room.flush()
    with pytest.raises(NotAcceptedError):
        await room.send("reading", "refused")
    await crash(room)
    await connect(world, "sensor")
    await asyncio.sleep(20)
    await world.configure()
    await asyncio.sleep(20)

    assert statuses == ["connecting", "online", "quota", "closed"]
    assert await stored(world) == list(range(405))


@simulated
async def test_queued_events_wait_for_history_and_the_problem_is_logged_once(world, caplog):
    await world.configure(history="off")
    room = await join(world, "sensor")

    await room.queue("reading", 1)
    await asyncio.sleep(1000)
    await world.configure()
    await room.flush(20)

    assert await stored(world) == [1]
    assert caplog.messages[1:] == ["online again"]
    assert "[[application]]" in caplog.text


@simulated
async def test_a_send_keeps_its_place_behind_stored_events(world, monkeypatch):
    monkeypatch.setattr(backlog, "WINDOW_BYTES", 2000)
    room = await join(world, "sensor")

    await asyncio.gather(*(room.queue("reading", number) for number in range(20)))
    event = await room.send("reading", 20)

    assert event.cursor.startswith("21-")
    assert await stored(world) == list(range(21))


@simulated
async def test_a_full_outbox_blocks_no_other_room_and_can_be_discarded(world, monkeypatch):
    monkeypatch.setattr(backlog, "WINDOW_BYTES", 2000)
    monkeypatch.setattr(backlog, "STORED_BYTES_MAX", 20_000)
    await world.configure(history_room_bytes=3000)
    client = await connect(world, "sensor")
    full, other = await client.join(SECRET), await client.join(create_secret())
    queued = [await full.queue("reading", bytes(4000)) for _ in range(2)]
    await asyncio.sleep(1)

    with pytest.raises(NotAcceptedError, match="discard") as caught:
        await full.queue("reading", bytes(8000))
    await other.send("reading", 1)

    assert caught.value.code == "outbox_full"
    assert await full.discard() == queued
    await full.send("reading", 2)
    assert await stored(world) == [2]


@pytest.mark.long
@simulated
async def test_the_state_holds_a_day_of_readings(world):
    room = await join(world, "sensor")

    async with outage(world):
        for start in range(0, 86_400, 600):
            await asyncio.gather(*(room.queue("reading", start + n) for n in range(600)))
        await room.close()
        room = await join(world, "sensor")
    await room.flush(None)

    (last,) = await room.latest("reading")
    assert (last.data, logwire.position(last.cursor)) == (86_399, 86_400)


@simulated
async def test_discard_returns_no_event_that_the_server_is_taking(world):
    await world.configure(history_room_bytes=1)
    room = await join(world, "sensor")
    await room.queue("reading", 1)
    await asyncio.sleep(1)
    await world.configure()
    while not world.service.status()["events"]["appended"]:
        await asyncio.sleep(DELAY_S / 2)

    assert await room.discard() == []


@simulated
async def test_events_that_wait_at_the_daily_limit_can_be_discarded(world):
    await world.configure(history_source_bytes=10_000)
    room = await join(world, "sensor")
    await room.send("other", bytes(5000))
    queued = await room.queue("reading", bytes(5000))
    await asyncio.sleep(1)
    sending = asyncio.create_task(room.send("reading", 2, timeout_s=None))
    await asyncio.sleep(1)

    assert (room.status.code, await room.discard()) == ("quota", [queued])

    with pytest.raises(NotAcceptedError):
        await sending
    await world.configure()
    await asyncio.sleep(30)
    assert await stored(world) == []


@simulated
async def test_an_outage_lets_nothing_be_discarded(world):
    room = await join(world, "sensor")

    async with outage(world):
        await room.queue("reading", 1)
        assert (room.status.code, await room.discard()) == ("offline", [])

    assert await stored(world) == [1]


@simulated
async def test_close_flushes(world):
    room = await join(world, "sensor")
    await room.queue("reading", 1)

    await asyncio.gather(room.close(), room.close())

    assert await stored(world) == [1]
    with pytest.raises(ClosedError):
        await room.send("reading", 2)


@simulated
async def test_close_raises_for_an_event_that_it_gives_up(world):
    world.is_down = True
    room = await join(world)
    sending = asyncio.create_task(room.send("reading", 1, timeout_s=None))
    await asyncio.sleep(1)

    with pytest.raises(DeliveryError) as caught:
        await room.close()

    assert [(each.event, each.value) for each in caught.value.undelivered] == [("reading", b"1")]
    assert isinstance(sending.exception(), DeliveryError)


@simulated
async def test_closing_one_handle_leaves_the_other_working(world):
    client = await connect(world)
    first, second = await client.join(SECRET), await client.join(SECRET)
    ended, going_on = collect(first, "said"), collect(second, "said")

    await first.close()
    await second.send("said", 1)
    await asyncio.sleep(1)

    assert (ended, going_on) == ([], [1])
    assert (first.status.code, second.status.code) == ("closed", "online")


@simulated
async def test_large_events_of_two_rooms_and_the_lower_layer_share_a_connection(world):
    client = await connect(world)
    first, second = await client.join(SECRET), await client.join(create_secret())
    lower = await client.network.subcluster(KEY, presence=False)
    large = bytes(400_000)

    await lower.emit("other", large)
    await asyncio.gather(send_all(first, "reading", [large, 1]), second.send("reading", large))
    await lower.flush()

    assert await stored(world) == [large, 1]
