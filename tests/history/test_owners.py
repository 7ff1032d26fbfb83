"""The service keeps the rule in a room's ID, with SQLite and three NATS servers."""

import asyncio

from srpnode import Encryption
from srpnode.history.engine import START, Room
from srpnode.history.serving import shares
from tests.support.servers.stage import next_ms, refusal, staged
from tests.support.wire.log_client import EVENT

OWNER, STRANGER = Encryption.create_key_pair("owner"), Encryption.create_key_pair("stranger")


async def enter(stage, role, signer=None, address="192.0.2.1"):
    client = await stage.connect(address)
    return await client.open_owned(role, OWNER.public_key, stage.room_name, signer)


async def fill(room):
    """The cursors of the records that fit."""
    appends = (room.append(room.make()) for _ in range(20))
    results = await asyncio.gather(*appends, return_exceptions=True)
    assert {each.code for each in results if not isinstance(each, str)} == {"quota"}
    return [each for each in results if isinstance(each, str)]


@staged
async def test_a_follower_reads_and_changes_nothing(stage):
    stage.configure(history_snapshots=True)
    await stage.serve()
    feed, follower = await enter(stage, "writer", OWNER), await enter(stage, "writer")
    cursor = await feed.append(post := feed.make(100_000), mark=True)
    for request in (
        follower.append(follower.make()),
        follower.append(follower.make(100_000)),
        follower.ask("snapshot", follower.make(), replaces=cursor),
        follower.ask("erase", cursor=cursor),
    ):
        assert await refusal(request) == "denied"
    assert await follower.read_all() == (await follower.page("back"))["data"] == [post]
    assert (await follower.page("find", event=EVENT.hex()))["data"] == [post]


@staged
async def test_a_stranger_writes_to_an_inbox_and_does_nothing_else(stage):
    stage.configure(history_snapshots=True)
    await stage.serve()
    stranger = await enter(stage, "reader")
    cursor = await stranger.append(letter := stranger.make(100_000), mark=True)
    for request in (
        stranger.ask("read"),
        stranger.ask("follow", credit=1000),
        stranger.ask("back"),
        stranger.ask("find", event=EVENT.hex()),
        stranger.ask("fetch", cursor=cursor, offset=0),
        stranger.ask("snapshot", stranger.make(), replaces=cursor),
        stranger.ask("snapshot", stranger.make(), replaces=START, partial=True),
        stranger.ask("erase", cursor=cursor),
    ):
        assert await refusal(request) == "denied"
    assert await (await enter(stage, "reader", OWNER)).read_all() == [letter]


@staged
async def test_a_room_opens_only_under_its_own_rule(sqlite):
    await sqlite.serve()
    feed = await enter(sqlite, "writer")
    other_connection = feed.client.prove(feed.id, OWNER)
    for changes, code in (
        ({"signer": STRANGER}, "denied"),
        ({"signer": STRANGER, "owner": STRANGER.public_key.hex()}, "denied"),
        ({"owner_proof": other_connection}, "denied"),
        ({"signer": OWNER, "proof": other_connection}, "denied"),
        ({"role": "reader"}, "denied"),
        ({"role": None, "owner": None, "key": None}, "denied"),
        ({"role": "admin"}, "malformed"),
        ({"role": ["writer"]}, "malformed"),
        ({"key": None}, "malformed"),
        ({"signer": OWNER, "role": None, "owner": None, "key": None}, "malformed"),
    ):
        client = await sqlite.connect()
        signer, ask = changes.pop("signer", None), client.ask
        client.ask = lambda op, body, ask=ask, changes=changes, **keys: ask(op, **keys | changes)
        opening = client.open_owned("writer", OWNER.public_key, sqlite.room_name, signer)
        assert await refusal(opening) == code, changes
        assert await refusal(ask("read", room=feed.id.hex())) == "closed"


@staged
async def test_the_owners_rights_last_from_its_proof_until_close(sqlite):
    await sqlite.serve()
    feed = await enter(sqlite, "writer")
    for signer in OWNER, None:
        await feed.client.open_owned("writer", OWNER.public_key, sqlite.room_name, signer)
        await feed.append(feed.make())
    await feed.ask("close")
    await feed.client.open_owned("writer", OWNER.public_key, sqlite.room_name)
    assert await refusal(feed.append(feed.make())) == "denied"


@staged
async def test_erasing_drops_no_later_record_and_can_be_repeated(stage):
    ordinary = await stage.room()
    cursor = await ordinary.append(ordinary.make())
    assert await refusal(ordinary.ask("erase", cursor=cursor)) == "denied"
    feed = await enter(stage, "writer", OWNER)
    await feed.ask("erase", cursor=START)
    records, cursors = await feed.fill(5)
    for unknown in "4-0000000000000000", "9-0000000000000000":
        assert await refusal(feed.ask("erase", cursor=unknown)) == "gone"
    for cursor in cursors[2], cursors[2], cursors[0]:
        await feed.ask("erase", cursor=cursor)
        assert await feed.read_all() == records[3:]
    assert (await feed.page(after=cursors[0]))["gap"]
    await feed.ask("erase", cursor=cursors[-1])
    await feed.append(later := feed.make())
    assert await feed.read_all() == await feed.read_all(cursors[-1]) == [later]


@staged
async def test_an_address_fills_only_its_share_until_the_owner_erases(stage):
    stage.configure(history_room_bytes=16 * 7_000)
    await stage.serve()
    flooder = await enter(stage, "reader", address="2001:db8::1")
    cursor = await flooder.append(first := flooder.make())
    cursors = await fill(flooder)
    assert len(cursors) == 7_000 // len(first) - 1
    assert await flooder.append(first) == cursor
    assert not await fill(await enter(stage, "reader", address="2001:db8::2"))
    friend = await enter(stage, "reader", address="192.0.2.2")
    await friend.append(friend.make())
    await stage.serve()  # another service erases
    owner = await enter(stage, "reader", OWNER, "2001:db8::1")
    await owner.fill(20)
    await owner.ask("erase", cursor=cursors[4])
    assert len(await fill(flooder)) == 6


@staged
async def test_a_probe_agrees_with_an_append_to_the_byte(stage):
    stage.configure(history_room_bytes=16 * 7_000)
    await stage.serve()
    feed, follower = await enter(stage, "writer", OWNER), await enter(stage, "writer")
    stranger = await enter(stage, "reader")
    await feed.append(post := feed.make())
    free_bytes = 16 * 7_000 - len(post)

    await feed.ask("probe", size=free_bytes)
    await stranger.ask("probe", size=7_000)

    assert await refusal(feed.ask("probe", size=free_bytes + 1)) == "quota"
    assert await refusal(stranger.ask("probe", size=7_001)) == "quota"
    assert await refusal(follower.ask("probe", size=1)) == "denied"


@staged
async def test_retention_gives_a_share_back(sqlite):
    sqlite.configure(history_room_bytes=0, history_bytes=16 * 7_000)
    await sqlite.serve()
    flooder = await enter(sqlite, "reader")
    count = len(await fill(flooder))
    await sqlite.trim(flooder, await next_ms())
    assert len(await fill(flooder)) == count > 0
    assert sqlite.service.status()["events"]["share_full"] == 2 * (20 - count)


def test_many_small_shares_do_not_push_a_large_one_out(monkeypatch):
    monkeypatch.setattr(shares, "SHARES_MAX", 8)
    table = shares.Shares()
    for number in range(100):
        table.of(Room(b"", bytes([number])), b"a").add(1, 1 if number else 1000, 1000)
    assert table.of(Room(b"", b"\0"), b"a").used_bytes == 1000
    assert table.of(Room(b"", bytes([50])), b"a").used_bytes == 0
