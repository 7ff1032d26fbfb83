"""When `cache_syncing` clears, and what the journal says of it."""

import io

import pytest

from srpnode.daemon.node.refill import Link, Outcome, Refill
from srpnode.process.journal import Journal

HALF = Link(Outcome.WAITING, True, True, packets=300, items=300, held=600, skipped=0)
WHOLE = HALF._replace(outcome=Outcome.DONE, packets=600, items=600)
OVERDUE = HALF._replace(outcome=Outcome.OVERDUE)
COMPARING = Link(Outcome.WAITING, True, False, packets=0, items=0, held=0, skipped=0)
COMPARED = COMPARING._replace(outcome=Outcome.DONE)
GUESSED = COMPARING._replace(outcome=Outcome.GUESSED)


def remote(name, state="up"):
    return {"address": name, "peerId": name, "state": state}


class Watch:
    def __init__(self):
        self.journal = io.StringIO()
        self.refill = Refill(Journal(stream=self.journal))

    def see(self, remotes, *tables):
        self.refill.observe(remotes, tables)
        return self.refill.describe(remotes)


def test_a_refill_waits_until_both_identities_have_every_cache():
    watch, remotes = Watch(), [remote("small"), remote("full")]
    done = {"small": WHOLE._replace(packets=0), "full": WHOLE}

    progress = watch.see(remotes, done, done | {"full": HALF})

    assert progress == {"percent": 75, "packets": 600, "delays_readiness": True}
    assert watch.see(remotes, done, done) is None
    assert "fetched 600 packets from the cache of full" in watch.journal.getvalue()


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
    for skipped in 0, 1, 3, 0, 3:
        watch.see([remote("a")], {"a": HALF._replace(skipped=skipped)})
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


@pytest.mark.parametrize(("link", "waits"), [(WHOLE, False), (COMPARED, False), (GUESSED, True)])
def test_a_server_that_has_had_a_whole_cache_stays_ready_in_later_refills(link, waits):
    watch = Watch()
    watch.see([remote("a")], {"a": link})
    progress = watch.see([remote("a"), remote("b")], {"a": WHOLE, "b": HALF})
    assert progress == {"percent": 50, "packets": 300, "delays_readiness": waits}


@pytest.mark.parametrize(("state", "link"), [("up", GUESSED), ("silent", COMPARING)])
def test_an_end_that_is_only_guessed_is_reported_as_such(state, link):
    watch = Watch()
    assert watch.see([remote("old")], {"old": COMPARING})
    assert watch.see([remote("old", state)], {"old": link}) is None
    assert "packets may be missing" in watch.journal.getvalue()
