"""update_value() of srpnode.sync, whose function runs in the calling thread."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from srpnode import create_secret, sync
from tests.support.servers.site import Site

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def rooms():
    secret = create_secret()
    with (
        Site('[[application]]\nname = "hello"\nhistory = "1d"', gateway=False) as site,
        sync.join(site.url, "hello", secret) as room,
        sync.join(site.url, "hello", secret) as other,
    ):
        yield room, other


def test_the_exception_of_an_update_counts_only_on_fresh_data(rooms):
    def take_job(jobs):
        jobs.remove(next(job for job in jobs))
        return jobs

    room, other = rooms
    room.set_value("jobs", [])
    other.set_value("jobs", [1, 2])

    assert [room.update_value("jobs", take_job).data for _ in range(2)] == [[2], []]
    with pytest.raises(StopIteration):
        room.update_value("jobs", take_job)


def test_the_merged_updates_of_threads_each_run_in_their_own(rooms):
    room, _ = rooms

    def sign(_):
        name = threading.current_thread().name
        version = room.update_value("names", lambda names: [*(names or []), current_name()])
        return version.data[-1] == name

    def current_name():
        return threading.current_thread().name

    with ThreadPoolExecutor(8) as pool:
        assert all(pool.map(sign, range(40)))
    assert len(room.get_value("names").data) == 40
