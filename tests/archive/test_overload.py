"""More demand does not lower the work that the archive's reader gets done."""

import pytest

from srpnode.archive import pages, turns
from srpnode.core import codec
from tests.support.core.archived import Server
from tests.support.core.shelf import CONFIRMED, LIST, STATE_AT
from tests.support.core.walker import ALL, Walker
from tests.support.core.world import World, only

PAGE_S = 0.002
MODULE_WAITS_S = 0.4


class SlowPages(pages.Pages):
    page_s = PAGE_S

    def answer(self, view, question, *, may_wait):
        World.pass_time(self.server, self.page_s)
        return super().answer(view, question, may_wait=may_wait)


@pytest.fixture
def server(monkeypatch):
    """Each page takes PAGE_S, and the reader works only in `take_turn`."""
    monkeypatch.setattr(pages, "Pages", SlowPages)
    SlowPages.server = server = Server()
    server.ids = server.publish(3)
    server.save()
    return server


def gather(server, count):
    walkers = [Walker(server, f"198.{18 + n // 250}.{n % 250}.1") for n in range(count)]
    server.is_reading = False
    return walkers


def take_turn(server):
    """Returns the addresses that have got a listing."""
    server.archive.answer(server.archive.cores)
    return [each.to[0] for each in only(server.take(), codec.SYNC)]


@pytest.mark.parametrize("requests_per_turn", [25, 100, 250])
def test_a_full_reader_sends_as_many_responses_in_time_whatever_the_demand(
    server, requests_per_turn
):
    idle, asked_us, timely = gather(server, 500), {}, 0
    for _ in range(20):
        for walker in idle[:requests_per_turn]:
            walker.request()
            asked_us.setdefault(walker.peer.address, []).append(server.mono_us)
        idle = idle[requests_per_turn:] + idle[:requests_per_turn]
        for address in take_turn(server):
            timely += server.mono_us - asked_us[address].pop() < 1e6 * MODULE_WAITS_S

    assert timely == 20 * turns.TURN_MS / 1000 / PAGE_S


def test_a_request_for_packets_passes_the_listings_of_a_crowd(server):
    fetcher, *crowd = gather(server, 300)
    for walker in crowd:
        walker.request()
    assert server.count("drop_archive_busy") > 100

    fetcher.request(wanted=ALL)

    assert take_turn(server)[0] == fetcher.peer.address


def test_an_address_that_wants_many_packets_leaves_others_their_listings(server):
    greedy, other = gather(server, 2)
    for _ in range(100):
        greedy.request(wanted=ALL)

    other.request()

    assert other.peer.address in take_turn(server)[:6]


@pytest.mark.parametrize("addresses", [1, 3])
def test_slow_requests_that_never_end_leave_others_their_listings(server, addresses, monkeypatch):
    monkeypatch.setattr(SlowPages, "page_s", 0.03)  # as on a cold, slow disk
    other, *greedy = gather(server, 1 + addresses)
    other.request()

    served = []
    for _ in range(20):
        for walker in greedy * 2:
            walker.request(wanted=ALL)
        served += take_turn(server)

    assert other.peer.address in served


def test_late_listings_are_served_if_nothing_else_waits(server):
    for walker in gather(server, 120) * 3:
        walker.request()

    assert sum(len(take_turn(server)) for _ in range(16)) == 360


def test_pages_leave_a_part_of_the_limit_on_work_to_confirmations(server):
    sender, *crowd = gather(server, 500)
    for walker in crowd:
        walker.request(wanted=ALL)
    assert server.count("drop_archive_busy") > 50

    question = codec.encode(codec.SYNC, usr1=LIST, message=server.ids[0][:STATE_AT] + b"\0")
    (response,) = only(server.send(sender.peer, question), codec.SYNC)

    assert response.frame["message"][STATE_AT] == CONFIRMED


def test_refused_listings_use_none_of_the_limit_on_work(server):
    fetcher, *crowd = gather(server, 200)
    for walker in crowd * 10:
        walker.request()
    refused = server.count("drop_archive_busy")

    fetcher.request(wanted=ALL)

    assert server.count("drop_archive_busy") == refused
