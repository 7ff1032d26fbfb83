"""When `cache_syncing` clears, and what the journal says of it."""

import io

import pytest

from srpnode.daemon.node.links import Link, Stage
from srpnode.daemon.node.refill import Refill
from srpnode.process.journal import Journal

HALF, WHOLE = Link(Stage.FETCHING, 300, 300, 600), Link(Stage.FETCHED, 600, 600, 600)


def remote(name, state="up"):
    return {"address": name, "peerId": name, "state": state}


class Watch:
    def __init__(self):
        self.journal = io.StringIO()
        self.refill = Refill(Journal(stream=self.journal))

    def see(self, now_s, remotes, *views):
        self.refill.observe(now_s, remotes, views)
        return self.refill.describe(remotes)


def test_a_refill_waits_until_both_identities_have_every_cache():
    watch, remotes = Watch(), [remote("small"), remote("full")]
    done = {"small": Link(Stage.FETCHED, 0, 0, 0), "full": WHOLE}

    progress = watch.see(0, remotes, done, done | {"full": HALF})

    assert progress == {"percent": 75, "packets": 600, "delays_readiness": True}
    assert watch.see(1, remotes, done, done) is None
    assert "fetched 600 packets from the cache of full" in watch.journal.getvalue()


def test_a_failed_link_is_awaited_for_15_minutes_and_then_reported_once():
    watch, remotes = Watch(), [remote("a", "silent")]

    waits = [watch.see(now_s, remotes, {"a": HALF})["delays_readiness"] for now_s in range(1000)]

    assert waits == [now_s < 900 for now_s in range(1000)]
    assert watch.journal.getvalue().count("packets may be missing") == 1
    assert watch.see(1000, remotes, {"a": WHOLE}) is None
    assert "fetched 600 packets" in watch.journal.getvalue()


def test_skipped_packets_are_reported_once_for_all_readings():
    watch = Watch()
    for now_s, skipped in enumerate([0, 1, 3, 0, 3]):
        watch.see(now_s, [remote("a")], {"a": HALF._replace(skipped=skipped)})
    assert watch.journal.getvalue().count("loses every copy") == 1


@pytest.mark.parametrize("state", ["silent", "unresolved", "wrong_id", "excess"])
def test_readiness_waits_for_a_server_that_responds_after_the_others_are_read(state):
    watch = Watch()
    watch.see(0, [remote("a"), remote("b", state)], {"a": WHOLE})
    assert watch.see(1, [remote("a"), remote("b")], {"a": WHOLE, "b": HALF})["delays_readiness"]


def test_a_server_is_awaited_from_the_moment_that_it_responds():
    watch = Watch()
    assert watch.see(0, [remote("a", "silent")], {}) is None
    assert watch.refill.describe([remote("a", "connecting")])["delays_readiness"]


@pytest.mark.parametrize(
    ("stage", "waits"), [(Stage.FETCHED, False), (Stage.COMPARED, False), (Stage.ASSUMED, True)]
)
def test_a_server_that_has_had_a_whole_cache_stays_ready_in_later_refills(stage, waits):
    watch = Watch()
    watch.see(0, [remote("a")], {"a": WHOLE._replace(stage=stage)})
    progress = watch.see(1, [remote("a"), remote("b")], {"a": WHOLE, "b": HALF})
    assert progress == {"percent": 50, "packets": 300, "delays_readiness": waits}


@pytest.mark.parametrize(("state", "stage"), [("up", Stage.ASSUMED), ("silent", Stage.COMPARING)])
def test_an_end_that_is_only_guessed_is_reported_as_such(state, stage):
    watch = Watch()
    assert watch.see(0, [remote("old")], {"old": Link(Stage.COMPARING, 0, 0, 0)})
    assert watch.see(45, [remote("old", state)], {"old": Link(stage, 0, 0, 0)}) is None
    assert "packets may be missing" in watch.journal.getvalue()
