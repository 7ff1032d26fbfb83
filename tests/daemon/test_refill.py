"""When `cache_syncing` clears, and what the journal says of it."""

import io

import pytest

from srpnode.archive.follow import LinkReport
from srpnode.daemon.node.refill import Refill
from srpnode.process.journal import Journal

HALF = LinkReport(False, False, False, packets=300, percent=50, has_skipped=False)
WHOLE = HALF._replace(is_read=True, packets=600, percent=100)
OVERDUE = HALF._replace(is_overdue=True)
IGNORED = HALF._replace(is_ignored=True, packets=0, percent=0)


def remote(name, state="up"):
    return {"address": name, "peerId": name, "state": state}


class Watch:
    def __init__(self):
        self.journal = io.StringIO()
        self.refill = Refill(Journal(stream=self.journal))

    def see(self, remotes, links):
        self.refill.observe(remotes, links)
        return self.refill.describe(remotes)


def test_a_refill_waits_for_the_archive_of_every_server():
    watch, remotes = Watch(), [remote("small"), remote("full")]
    done = {"small": WHOLE._replace(packets=0), "full": WHOLE}

    progress = watch.see(remotes, done | {"full": HALF})

    assert progress == {"percent": 50, "packets": 300, "delays_readiness": True}
    assert watch.see(remotes, done) is None
    assert "fetched 600 packets from the archive of full" in watch.journal.getvalue()


def test_a_failed_link_is_awaited_until_it_is_overdue_and_then_reported_once():
    watch, remotes = Watch(), [remote("a", "silent")]

    links = HALF, OVERDUE, OVERDUE
    waits = [watch.see(remotes, {"a": link})["delays_readiness"] for link in links]

    assert waits == [True, False, False]
    assert watch.journal.getvalue().count("packets may be missing") == 1
    assert watch.see(remotes, {"a": WHOLE}) is None
    assert "fetched 600 packets" in watch.journal.getvalue()


def test_skipped_packets_are_reported_once_for_all_readings():
    watch = Watch()
    for has_skipped in False, True, True, False, True:
        watch.see([remote("a")], {"a": HALF._replace(has_skipped=has_skipped)})
    assert watch.journal.getvalue().count("loses every copy") == 1


@pytest.mark.parametrize("state", ["silent", "unresolved", "wrong_id", "excess"])
def test_readiness_waits_for_a_server_that_responds_after_the_others_are_read(state):
    watch = Watch()
    watch.see([remote("a"), remote("b", state)], {"a": WHOLE})
    assert watch.see([remote("a"), remote("b")], {"a": WHOLE, "b": HALF})["delays_readiness"]


def test_a_server_is_awaited_from_the_moment_that_it_responds():
    watch = Watch()
    assert watch.see([remote("a", "silent")], {}) is None
    assert watch.refill.describe([remote("a", "connecting")])["delays_readiness"]


@pytest.mark.parametrize(("link", "waits"), [(WHOLE, False), (IGNORED, True)])
def test_a_server_that_has_had_a_whole_archive_stays_ready_in_later_refills(link, waits):
    watch = Watch()
    watch.see([remote("a")], {"a": link})
    progress = watch.see([remote("a"), remote("b")], {"a": WHOLE, "b": HALF})
    assert progress == {"percent": 50, "packets": 300, "delays_readiness": waits}


def test_a_server_that_does_not_list_us_is_no_longer_awaited_and_is_reported():
    watch = Watch()
    assert watch.see([remote("a")], {"a": HALF})
    assert watch.see([remote("a")], {"a": IGNORED}) is None
    assert "packets may be missing" in watch.journal.getvalue()
