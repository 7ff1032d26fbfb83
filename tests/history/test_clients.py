"""Every kind of client behaves alike against the real service."""

import contextlib
import os
import signal
import subprocess
import sys
import time
from unittest import mock

import pytest

from srpnode.cli.main import main
from tests.support.clients.members import Room, start_driver
from tests.support.clients.pages import Handler
from tests.support.lab.fixtures import laboratory
from tests.support.servers.site import Site

__all__ = ["laboratory"]

# The tests share a server and a browser.
pytestmark = [pytest.mark.full, pytest.mark.xdist_group("history clients")]

APPLICATIONS = """
[[application]]
name = "chat"
history = "30d"
history_room_bytes = "2MB"
gossip = false
[[application]]
name = "gossiping"
history = "30d"
[[application]]
name = "plain"
"""
WEEK_NS = 7 * 86_400 * 10**9


@pytest.fixture(scope="module")
def site():
    with Site(APPLICATIONS, busy="plain") as running:
        yield running


@pytest.fixture(
    scope="module", params=[pytest.param("chromium", marks=pytest.mark.full), "node", "python"]
)
def driver(request):
    if request.param == "chromium":
        request.getfixturevalue("laboratory")
    with start_driver(request.param) as running:
        yield running


@pytest.fixture
def room(site, driver):
    with Room(site, driver) as made:
        yield made


@pytest.fixture
def state(tmp_path):
    return str(tmp_path / "state")


@contextlib.contextmanager
def outage(site):
    site.service.end(signal.SIGKILL)
    try:
        yield
    finally:
        site.service.start()


def numbers(*limits):
    return [str(number) for number in range(*limits)]


@pytest.mark.main_job
def test_a_latecomer_gets_all_committed_events_in_order_and_then_live_ones(room):
    writer = room.join()
    writer.commit(*numbers(300))

    reader = room.join()
    reader.hear()
    writer.commit("live")

    assert reader.hear("live") == [*numbers(300), "#synced", "live"]
    assert writer.hear() == ["#synced"]
    assert reader.status()["has_history"] is reader.status()["synced"] is True


def test_a_restarted_reader_continues_and_can_page_back(room, state):
    room.append("one", "two")
    reader = room.join(state=state)
    reader.hear()
    reader.close()
    room.append("three")

    reader = room.join(state=state, latest=0)

    assert reader.hear() == ["three", "#synced"]
    assert reader.older(count=5) == ["one", "two"]


def test_the_cursor_passes_only_what_an_iterator_has_yielded(room, state, request):
    """srpnode.js cannot tell whether a caller of next() has finished, so it repeats that event."""
    first = 4 if request.node.callspec.params["driver"] == "python" else 3
    room.append(*numbers(10))
    reader = room.join(state=state, iterate=True)
    assert reader.take(count=4) == numbers(4)
    reader.close()

    assert room.join(state=state).hear() == [*numbers(first, 10), "#synced"]


@pytest.mark.parametrize("latest", [0, 3])
def test_a_newcomer_starts_with_the_latest_events_and_pages_back(room, latest):
    room.append("0".ljust(70_000))
    room.append(*numbers(1, 7 + latest))
    reader = room.join(latest=latest)
    reader.hear()
    room.append("live")

    assert reader.hear("live") == [*numbers(7, 7 + latest), "#synced", "live"]
    assert [reader.older(count=4) for _ in range(3)] == [numbers(3, 7), numbers(3), []]


@pytest.mark.main_job
def test_a_reader_is_told_of_purged_events(room, site, state):
    room.append("read")
    reader = room.join(state=state)
    reader.hear()
    reader.close()
    room.append("missed")
    assert not main(["history", "purge", "--application=chat", "-c", str(site.node.file)])
    room.append("kept")

    assert room.join(state=state).hear() == ["#gap", "kept", "#synced"]


def test_a_week_old_event_keeps_its_author_and_parent(room):
    parent = os.urandom(32)
    with mock.patch("time.time_ns", return_value=time.time_ns() - WEEK_NS):
        packets = room.pack("old", parent)
    room.append(packets)

    reader = room.join()

    assert reader.hear() == ["old", "#synced"]
    assert reader.origins() == [[True, list(room.author.public_key), list(parent)]]


def test_unreadable_and_replayed_records_are_skipped(room, state):
    (packet,) = room.pack("once")
    room.append([packet])
    reader = room.join(state=state)
    reader.hear()
    reader.close()
    replayed = packet | {"packet_id": os.urandom(32)}
    unreadable = packet | {"packet_id": os.urandom(32), "message": os.urandom(200)}
    room.append([replayed], [unreadable], "after")

    assert room.join(state=state).hear() == ["after", "#synced"]
    assert room.join().hear() == ["once", "after", "#synced"]


@pytest.mark.main_job
def test_a_large_event_holds_up_no_small_one(room):
    writer = room.join()
    writer.commit("large", size=500_000)
    writer.commit("small")

    assert room.join().hear() == ["small", "large", "#synced"]


def test_a_full_quota_is_reported_and_stops_no_later_event(room):
    writer = room.join()
    writer.emit(texts=["too much"], size=1_600_000)

    assert writer.flush() == "quota"
    writer.commit("fits")
    assert room.join().hear() == ["fits", "#synced"]


@pytest.mark.main_job
def test_during_an_outage_members_get_events_and_the_outbox_keeps_them(room, site, state):
    writer, reader = room.join(state=state), room.join()
    reader.hear()
    with outage(site):
        writer.emit(texts=["during"])
        reader.hear("during")
        assert writer.flush(timeout="200ms") == "StalledError"
        assert not reader.status()["synced"]
        writer.close()
        writer = room.join(state=state)

    reader.hear(times=2)
    writer.commit("after")

    assert reader.hear("after") == ["#synced", "during", "#synced", "after"]
    assert room.join(latest=0).older(count=5) == ["during", "after"]


def test_gossip_reaches_a_client_without_history_and_delays_no_commit(room):
    room.application = "gossiping"
    older = room.join(room.enter_context(start_driver("node")), url=None)
    writer = room.join()
    writer.commit("small")
    assert "small" in older.hear("small")

    room.key += " without such a member"
    writer = room.join()
    writer.commit("beyond the burst", size=1_000_000)
    writer.close()

    assert writer.status()["gossip_skipped"] >= 1


def test_an_application_without_history_confirms_by_receipts(room):
    room.application = "plain"
    writer = room.join()

    writer.commit("cached")

    assert writer.status()["has_history"] is False
    assert writer.older(count=5) == []
    assert "cached" in room.join().hear("cached")


@pytest.mark.parametrize("driver", ["chromium"], indirect=True)
def test_a_page_restores_its_state_after_site_data_is_cleared(room, state):
    def clear_site_data(handler):
        if handler.path == "/?clear":
            handler.send_header("Clear-Site-Data", '"storage"')
        end_headers(handler)

    end_headers = Handler.end_headers
    room.append("read")
    page = room.join(state=state)
    page.hear()
    with mock.patch.object(Handler, "end_headers", clear_site_data):
        assert page.fetch(url="/?clear")

    page.commit("after")
    page.close()

    assert room.join(state=state).hear() == ["#synced"]


@pytest.mark.parametrize("driver", ["python"], indirect=True)
def test_a_crash_loses_no_event_whose_coroutine_has_not_started(room, site, state):
    room.append(*numbers(10))
    program = f"""
import asyncio, os
from srpnode import Encryption, network

async def handle(message):
    if message == b"4":
        os._exit(7)

async def main():
    cluster_id = Encryption.create_cluster_id("chat")
    net = await network(cluster_id=cluster_id, peers={site.url!r}, state={state!r})
    (await net.subcluster(Encryption.create_shared_key({room.key!r}))).on("said", handle)
    await asyncio.sleep(60)

asyncio.run(main())"""
    assert subprocess.run([sys.executable, "-c", program]).returncode == 7

    assert room.join(state=state).hear() == [*numbers(4, 10), "#synced"]
