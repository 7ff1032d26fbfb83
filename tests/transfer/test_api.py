"""Transfers and tickets as an application uses them."""

import asyncio
import os
from contextlib import AsyncExitStack
from types import SimpleNamespace

import pytest

from srpnode import UnreachableError
from srpnode.cli.display import Meter
from srpnode.transfer import Observer, Progress, offer, receive, rendezvous
from srpnode.transfer.listing import Entry
from srpnode.transfer.rendezvous import Guest, host, started
from srpnode.transfer.ticket import Kind, issue_ticket, read_nodes
from tests.support.base.coroutines import asynchronous
from tests.support.servers.fixtures import via  # noqa: F401

pytestmark = pytest.mark.xdist_group("transfer")


@pytest.fixture
def peers(request):
    return request.getfixturevalue("via")


@asynchronous
async def test_a_folder_in_use_arrives_as_it_is_when_fetched(peers, tmp_path):
    class Writer(Observer):
        def start(self, _):
            (root / "log").write_text("longer than listed")
            for name in replaced:
                (root / name).unlink()
            (root / "folder").mkdir()
            (root / "link").symlink_to("log")
            (root / "sub").rmdir()
            (root / "sub").touch()

    root, replaced = tmp_path / "root", ["folder", "gone", "link", "sub/file"]
    (root / "sub").mkdir(parents=True)
    for name in ("log", *replaced):
        (root / name).write_text("short")
    async with offer(root, peers=peers) as sender:
        (root / "new").write_text("new")
        result = await receive(sender.ticket, tmp_path / "in", observer=Writer())
    (tmp_path / "in/root/sub").rmdir()
    received = {path.name: path.read_text() for path in (tmp_path / "in/root").iterdir()}
    assert received == {"log": "longer than listed", "new": "new"}
    assert list(result.left_out) == [f"root/{name}" for name in replaced]
    assert (result.is_whole, result.total) == (True, 21)


@pytest.mark.parametrize(
    ("mode", "changes", "arrives"), [("ab", 99, True), ("r+b", 1, True), ("r+b", 99, False)]
)
@asynchronous
async def test_a_file_never_arrives_torn(peers, tmp_path, mode, changes, arrives):
    """The sender counts each chunk that it has read, which is the moment to change the file."""

    class Writer(Observer):
        def start(self, progress):
            progress.add = self.change

        def change(self, _):
            if len(versions) <= changes:
                with path.open(mode) as file:
                    file.write(os.urandom(300_000))
                os.utime(path, (0, len(versions)))
                versions.append(path.read_bytes())

    path, versions = tmp_path / "root/busy", [bytes(300_000)]
    path.parent.mkdir()
    path.write_bytes(versions[0])
    async with offer(path.parent, peers=peers, observer=Writer()) as sender:
        result = await receive(sender.ticket, tmp_path / "in")
    copies = [copy.read_bytes() in versions for copy in (tmp_path / "in/root").iterdir()]
    assert (copies, result.is_whole) == ([True] * arrives, arrives)


@asynchronous
async def test_the_first_receiver_to_finish_does_not_cut_off_another(peers, tmp_path):
    class Fast(Observer):
        async def allow_hidden(self, _):
            return True

    class Slow(Observer):
        async def allow_hidden(self, _):
            await receive(sender.ticket, tmp_path / "fast", observer=Fast())
            return True

    (tmp_path / ".file").write_text("data")
    async with offer(tmp_path / ".file", peers=peers) as sender:
        slow = asyncio.create_task(receive(sender.ticket, tmp_path / "slow", observer=Slow()))
        await sender.wait()
    await slow
    assert [path.read_text() for path in tmp_path.glob("*/.file")] == ["data", "data"]


@pytest.mark.full
@asynchronous
async def test_more_guests_than_a_node_introduces_all_reach_the_host(peers):
    ticket, keys = issue_ticket(Kind.CONNECT, read_nodes(peers), None)
    async with AsyncExitStack() as stack:
        net = await stack.enter_async_context(started(ticket, None, print, keys))
        await host(net, ticket, {"name": lambda _, writer: writer.close()})
        for number in range(40):
            guest = Guest(await stack.enter_async_context(started(ticket, None, print)), ticket)
            assert (await guest.find_host(20)).peer_id == net.peer_id, number
        reader, _ = await guest.dial("name", 20)
        assert await reader.read() == b""


@pytest.mark.parametrize("timeout_s", [1, 7, 12, 60])
@asynchronous
async def test_waiting_for_the_node_ends_at_the_timeout_and_names_it(monkeypatch, timeout_s):
    async def sleep(seconds):
        waits.append(seconds)

    async def wait_for_nodes(seconds):
        waits.append(seconds)
        raise UnreachableError(f"no answer within {seconds:g} s")

    waits, net = [], SimpleNamespace(wait_for_nodes=wait_for_nodes)
    monkeypatch.setattr(rendezvous, "time", SimpleNamespace(monotonic=lambda: sum(waits)))
    monkeypatch.setattr(rendezvous, "asyncio", SimpleNamespace(sleep=sleep))
    with pytest.raises(UnreachableError, match=f" {timeout_s} s"):
        await rendezvous._wait_for_nodes(net, timeout_s, print)
    assert timeout_s - rendezvous.REDIAL_S <= sum(waits) <= timeout_s


def test_the_status_line_shows_speed_only_while_data_moves():
    progress = Progress([Entry("film", "file", 12_000_000)])
    meter = Meter(progress)
    assert meter.describe() == "film: 0 B of 12.0 MB, waiting for the other end"
    start_s = progress.moved_s + 4
    meter.sample(start_s)
    progress.add(4_300_000)
    progress.count_queued = lambda: 1_000_000
    meter.sample(start_s + 1)
    assert meter.describe() == "film: 3.3 MB of 12.0 MB, 3.3 MB/s, relayed, 2 s left"
    meter.sample(start_s + 16.5)
    assert meter.describe() == "film: 3.3 MB of 12.0 MB, stalled for 15 s"
