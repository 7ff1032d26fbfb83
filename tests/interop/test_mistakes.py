"""The node names the everyday mistakes of reference peers, until they are repaired.

Each run starts with a mistake. The operator looks after a minute, repairs it and restarts the
applications, and looks again when the node has forgotten their old endpoints.
"""

import dataclasses
from types import SimpleNamespace

import pytest

from tests.interop.watched import Watched, allow_only, cluster_id
from tests.support.lab.model.populations import PORT, SYMMETRIC, Disruption, Member, Population

pytestmark = pytest.mark.full

LOOK_S = 60
REPAIR_S = 65
RESTARTS = [Disruption("restart", member, 70, 71) for member in (0, 1)]
PAIR = Population([], RESTARTS, every_s=20, length_s=220, arrival_s=1, cluster="chat")
ALL_STUCK = "2 of 2 peers never finished NAT discovery"


def try_out(model, first=None, second=None, *, repair=None, mistake=None, **settings):
    """Returns what the operator saw before the repair. `first`, `second`: the members' mistakes"""
    seen = SimpleNamespace()

    def look(watched):
        seen.answer = watched.explain()
        seen.notes = watched.notes
        seen.journal = watched.journal

    watched = Watched({LOOK_S: look, REPAIR_S: repair or (lambda _: None)}, **settings)
    vars(watched).update(mistake or {})
    members = [Member(PORT, mistakes=first or {}), Member(SYMMETRIC, mistakes=second or {})]

    run = model.run(dataclasses.replace(PAIR, members=members), 1, cores=watched)

    repaired = watched.explain()
    assert [peer["findings"] for peer in repaired["peers"]] == [[], []]
    assert names(repaired["pair"]) == ["meet"]
    assert watched.notes == []
    assert watched.journal == seen.journal
    assert all(journal.received for journal in run.journals)
    return seen


def names(subject):
    return [finding["name"] for finding in subject["findings"]]


def states(peer):
    return [at["state"] for at in peer["identities"]]


def assert_stuck(seen, cause, expected_states):
    assert seen.notes == [ALL_STUCK]
    (entry,) = seen.journal
    assert ALL_STUCK in entry
    assert cause in entry
    for peer in seen.answer["peers"]:
        assert states(peer) == expected_states
        assert cause in " ".join(peer["findings"][0]["causes"])


def test_an_application_with_one_entry(model):
    seen = try_out(model, {"entryCount": 1}, {"entryCount": 1})

    assert_stuck(seen, "lacks the entry of identity b", ["stuck", "unknown"])


def test_a_firewall_that_closes_one_port(model):
    def open_port(watched):
        watched.closed_identity = None

    seen = try_out(model, mistake={"closed_identity": 1}, repair=open_port)

    assert_stuck(seen, "closes UDP port 3512", ["stuck", "unknown"])


def test_applications_that_name_old_peer_ids(model):
    def restore_keys(watched):
        watched.has_other_ids = False
        watched.restart()

    seen = try_out(model, mistake={"has_other_ids": True}, repair=restore_keys)

    assert_stuck(seen, "names other peer IDs", ["stuck", "stuck"])


@pytest.mark.parametrize(
    ("mistake", "name"),
    [({"secret": "other"}, "other_room"), ({"cluster": "shop"}, "other_cluster")],
)
def test_another_secret_or_cluster_is_explained_but_gets_no_note(model, mistake, name):
    seen = try_out(model, second=mistake)

    assert names(seen.answer["pair"]) == [name]
    assert (seen.notes, seen.journal) == ([], [])
    for peer in seen.answer["peers"]:
        assert {room["members"] for at in peer["identities"] for room in at["rooms"]} == {1}


def test_a_cluster_that_is_not_allowed(model):
    rules = allow_only(model.version, b"chat")

    seen = try_out(model, second={"cluster": "shop"}, rules=rules)

    assert [names(peer) for peer in seen.answer["peers"]] == [[], ["refused"]]
    (entry,) = seen.journal
    assert " at 198.18.101.100:" in entry
    assert cluster_id(model.version, b"shop").hex() in entry


def test_two_peers_with_one_id(model):
    seen = try_out(model, {"peerId": "ab" * 32}, {"peerId": "ab" * 32})

    assert [names(peer) for peer in seen.answer["peers"]] == [["name_claimed"], ["name_lost"]]
    assert names(seen.answer["pair"]) == ["unnamed"]
    assert seen.notes == []
