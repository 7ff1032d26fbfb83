"""An attachment arrives whole or fails clearly, and a failed upload leaves nothing behind."""

import asyncio
import io
import random
from itertools import pairwise
from unittest import mock

import pytest

from srpnode import AttachmentError, ClosedError, NoHistoryError, NotAcceptedError, StalledError
from srpnode.rooms.attachments.attachments import TRANSFERS_MAX
from srpnode.rooms.attachments.layout import PART_BYTES
from srpnode.rooms.waits import Waits
from tests.rooms.virtual import delivered, expire, join
from tests.support.clients.simulated import simulated

PHOTO = random.Random(1).randbytes(12 * PART_BYTES + 1)


async def stored_bytes(world):
    """Of the feeds, which the service keeps open for some seconds."""
    store = world.service._store
    assert store.rooms
    return sum([(await store.engine.bounds(room)).size for room in tuple(store.rooms)])


async def failure(call):
    with pytest.raises(AttachmentError) as caught:
        await call
    return caught.value.code


@pytest.mark.parametrize("size", [0, 1, PART_BYTES, len(PHOTO)])
@simulated
async def test_only_a_member_that_asks_downloads_the_file(world, size):
    author, reader = await join(world), await join(world)
    (path := world.folder / "cat.jpg").write_bytes(PHOTO[:size])
    up, down = [], []

    await author.send("photo", await author.upload(path, on_progress=lambda *at: up.append(at)))
    (event,) = await reader.latest("photo")
    assert delivered(world) == 1
    content = await reader.download(event.data, on_progress=lambda *at: down.append(at))

    assert content == PHOTO[:size]
    assert [event.data[key] for key in ("name", "type", "size")] == ["cat.jpg", "image/jpeg", size]
    assert up[-1] == down[-1] == (size, size)
    assert await stored_bytes(world) < 1.2 * size + 2000


@simulated
async def test_both_directions_continue_after_lost_connections(world):
    room = await join(world)

    def cut_sometimes(*_):
        if world.random.random() < 0.4:
            world.cut()

    reference = await room.upload(io.BytesIO(PHOTO), on_progress=cut_sometimes)
    await room.download(reference, to=world.folder / "copy", on_progress=cut_sometimes)

    assert (world.folder / "copy").read_bytes() == PHOTO


@pytest.mark.parametrize(("delay_s", "window"), [(0.01, 16), (0.1, 4)])
@simulated
async def test_more_parts_are_in_flight_only_on_a_fast_link(world, delay_s, window):
    room = await join(world)
    content = 4 * PHOTO
    source = io.BytesIO(content)
    positions = [(0, 0)]  # the bytes that are confirmed, and those that are read

    def note_and_cut(done, _):
        positions.append((done, source.tell()))
        if source.tell() == len(content) > positions[-2][1]:
            world.cut()

    with mock.patch("tests.support.clients.simulated.DELAY_S", delay_s):
        reference = await room.upload(source, on_progress=note_and_cut)

    assert max(read - done for (done, _), (_, read) in pairwise(positions)) == window * PART_BYTES
    assert await room.download(reference) == content


@pytest.mark.parametrize("key", ["history_bytes", "history_room_bytes", "history_source_bytes"])
@simulated
async def test_a_limit_is_named_and_the_parts_are_removed(world, key):
    await world.configure(**{key: len(PHOTO) // 2})
    room = await join(world, "state")

    with pytest.raises(NotAcceptedError, match=key):
        await room.upload(PHOTO)
    await asyncio.sleep(15)

    assert await stored_bytes(world) == 0


@simulated
async def test_a_cancelled_upload_removes_its_parts(world):
    room = await join(world)
    uploading = asyncio.create_task(
        room.upload(PHOTO, on_progress=lambda done, _: done and uploading.cancel())
    )

    await asyncio.wait([uploading])

    assert (uploading.cancelled(), await stored_bytes(world)) == (True, 0)


@simulated
async def test_closing_ends_an_upload_and_removes_its_parts(world):
    room = await join(world)
    begun = asyncio.Event()
    uploading = asyncio.create_task(room.upload(PHOTO, on_progress=lambda n, _: n and begun.set()))

    await begun.wait()
    await room.close()

    assert (type(uploading.exception()), await stored_bytes(world)) == (ClosedError, 0)


@simulated
async def test_the_parts_of_a_stalled_upload_are_removed_after_the_outage(world):
    room = await join(world)

    def go_offline(done, _):
        if done:
            world.is_down = True
            world.cut()

    with pytest.raises(StalledError):
        await asyncio.wait_for(room.upload(PHOTO, on_progress=go_offline, timeout_s=1), 2)
    world.is_down = False
    await asyncio.sleep(10)

    assert await stored_bytes(world) == 0


@pytest.mark.parametrize("content", [b"", PHOTO], ids=len)
@simulated
async def test_a_removed_or_expired_file_is_gone(world, content):
    author, other = await join(world), await join(world)
    removed, expired = await author.upload(content), await author.upload(content)

    assert await failure(other.remove_upload(removed)) == "denied"
    await author.remove_upload(removed)
    await author.remove_upload(removed)
    assert await failure(other.download(removed)) == "gone"
    await expire(world)
    assert await failure(other.download(expired)) == "gone"


@pytest.mark.parametrize(
    ("change", "code"),
    [
        ({"sha256": "0" * 64}, "damaged"),
        ({"size": 1}, "damaged"),
        ({"size": 10**12}, "gone"),
        ({"author": "0" * 64}, "gone"),
        ({"key": None}, "invalid"),
        ({"version": 2}, "invalid"),
    ],
)
@simulated
async def test_a_wrong_reference_leaves_the_target_as_it_was(world, change, code):
    room = await join(world)
    reference = await room.upload(PHOTO[: 2 * PART_BYTES])
    (target := world.folder / "target").write_text("before")

    assert await failure(room.download(reference | change, to=target)) == code
    assert (target.read_text(), list(world.folder.glob(".*"))) == ("before", [])


@simulated
async def test_transfers_beyond_the_limit_wait_for_their_turn(world):
    room = await join(world)
    files = [b"%d" % number for number in range(TRANSFERS_MAX + 3)]

    references = await asyncio.gather(*map(room.upload, files))

    assert await asyncio.gather(*map(room.download, references)) == files
    assert room.client.network.counters()["attachments_waited"] == 6


@simulated
async def test_the_end_of_a_transfer_wakes_only_the_next_one(world):
    """It counts the internal waits, as a measure of CPU time."""
    room = await join(world)

    async def count_waits(transfers):
        with mock.patch.object(Waits, "run", autospec=True, side_effect=Waits.run) as run:
            await asyncio.gather(*map(room.upload, [b"tiny"] * transfers))
        return run.call_count

    assert await count_waits(48) <= 48 * (await count_waits(1) + 1)


@simulated
async def test_cancelled_transfers_pass_their_turns_on(world):
    room = await join(world)
    *others, last = (asyncio.create_task(room.upload(b"cat")) for _ in range(3 * TRANSFERS_MAX))
    await asyncio.sleep(0)

    for task in others:
        task.cancel()

    assert await room.download(await last) == b"cat"


@simulated
async def test_an_upload_needs_history(world, caplog):
    async with await join(world, application="renamed") as room:
        with pytest.raises(NoHistoryError):
            await room.upload(PHOTO)

    assert "stay on the server" not in caplog.text


@simulated
async def test_a_file_that_was_not_rewound_is_not_uploaded_as_empty(world):
    room = await join(world)
    file = io.BytesIO()
    file.write(b"picture")

    with pytest.raises(ValueError, match=r"seek\(0\)"):
        await room.upload(file)


@simulated
async def test_an_asynchronous_file_is_refused_instead_of_left_empty(world):
    room = await join(world)
    file = mock.Mock(read=mock.AsyncMock(), write=mock.AsyncMock())

    with pytest.raises(TypeError, match="cannot await"):
        await room.download(await room.upload(b"file"), to=file)
    with pytest.raises(TypeError, match="cannot await"):
        await room.upload(file)


@simulated
async def test_a_download_keeps_a_private_file_private(world):
    room = await join(world)
    (target := world.folder / "keys").touch(0o600)

    await room.download(await room.upload(b"file"), to=target)

    assert (target.read_bytes(), target.stat().st_mode & 0o777) == (b"file", 0o600)


@simulated
async def test_a_wrong_path_names_the_remedy(world):
    room = await join(world)
    reference = await room.upload(b"file")

    with pytest.raises(FileNotFoundError, match="encode"):
        await room.upload("a,b\n1,2\n")
    with pytest.raises(IsADirectoryError, match="name of the file"):
        await room.download(reference, to=world.folder)
    with pytest.raises(FileNotFoundError, match="absent/copy"):
        await room.download(reference, to=world.folder / "absent/copy")


@simulated
async def test_a_reference_is_a_plain_dict_as_yaml_requires(world):
    reference = await (await join(world)).upload(b"cat")

    assert type(reference) is dict
