"""A running program presents another token, in virtual time."""

from dataclasses import replace

import pytest

from tests.socket.scenes import (
    ANN,
    BOB,
    PHONE,
    Servers,
    assert_no_loss,
    disrupt,
    list_codes,
    list_notes,
    measure_gap_s,
    play,
)
from tests.support.core import inside
from tests.support.lab.model.runner import Model
from tests.support.wire.reference import STABLE

pytestmark = pytest.mark.full

LOGIN_S = 12
AS_ANN = replace(PHONE, token=ANN)
START = "device.entries = entries; return connect(options, entries, { token })"
FAILING = "() => Promise.reject(new Error('the backend is down'))"
AGAIN = "connect({ ...options, OTHER }, device.entries, { token: mint('bob', 3600) })"


def log_in(model, login, member=AS_ANN, after_s=5, **changes):
    """Returns the run, and the users that the identities list at its end."""
    servers = Servers()
    habit = f"setTimeout(async () => {{ {login} }}, {1000 * LOGIN_S})"
    members = [replace(member, start=START)]
    length_s = LOGIN_S + after_s - 1  # the arrival takes up to a second
    run = play(
        model, habit, cores=servers, members=members, is_idle=True, length_s=length_s, **changes
    )
    peer_id = run.journals[0].peer_id
    rows = [row for core in servers.nodes for row in inside.peers_of(core)]
    return run, [row.get("subject") for row in rows if row["peerId"] == peer_id]


@pytest.mark.parametrize("token", ["mint('bob', 3600)", "async () => mint('bob', 3600)"])
@pytest.mark.parametrize("member", [AS_ANN, PHONE], ids=["another user", "the first user"])
def test_each_identity_lists_the_new_user_within_five_seconds(model, member, token):
    _, users = log_in(model, f"setToken(peer, {token})", member, servers=2)

    assert users == ["node:bob"] * 4


@pytest.mark.one_version
def test_the_earlier_function_is_not_called_again(model):
    member = replace(PHONE, token="return mint('ann', 30)")

    run, users = log_in(model, "setToken(peer, mint('bob', 3600))", member, after_s=100)

    assert (users, len(run.journals[0].token_calls_ms)) == (["node:bob"] * 2, 1)


@pytest.mark.one_version
def test_a_late_result_of_the_earlier_function_does_not_undo_the_login(model):
    member = replace(PHONE, token=f"await sleep({LOGIN_S + 3}); {ANN}")

    _, users = log_in(model, "setToken(peer, mint('bob', 3600))", member, after_s=100)

    assert users == ["node:bob"] * 2


@pytest.mark.one_version
def test_a_text_that_is_no_token_throws_and_keeps_the_user(model):
    login = "try { await setToken(peer, 'a typo') } catch (error) { note(error.name) }"

    run, users = log_in(model, login, after_s=70)

    assert (list_notes(run.journals[0]), users) == (["RangeError"], ["node:ann"] * 2)


def test_a_login_costs_no_message(model):
    habit = "setTimeout(() => setToken(peer, mint('eve', 3600)), 20_000)"
    members = [AS_ANN, replace(PHONE, token=BOB)]

    run = play(model, habit, cores=Servers(), members=members, every_s=0.5)

    assert_no_loss(run)
    assert (run.errors, list_codes(run)) == ([], [[], []])


@pytest.mark.parametrize(("other", "warnings"), [("", 0), ("peerId: 'ab'.repeat(32)", 1)])
def test_a_second_connect_presents_its_token_and_warns_of_another_peer_id(other, warnings):
    model = Model(STABLE)
    run, users = log_in(model, f"note(peer === await {AGAIN.replace('OTHER', other)})")

    assert (list_notes(run.journals[0]), users) == ([True], ["node:bob"] * 2)
    assert ["peer ID" in warning for warning in run.warnings] == [True] * warnings


def test_a_second_connect_keeps_the_token_while_its_function_fails():
    model = Model(STABLE)
    login = f"connect(options, device.entries, {{ token: {FAILING} }})"
    run, users = log_in(model, login, after_s=70)

    assert (users, list_codes(run)) == (["node:ann"] * 2, [[]])


@pytest.mark.parametrize(
    ("first", "second_s"),
    [("return mint('ann', 30)", 40), ("return mint('ann', 30)", -60), (ANN, -60)],
    ids=["a newer text after a function", "an expired text after a function", "an older text"],
)
def test_a_second_connect_as_the_same_user_never_shortens_the_access(first, second_s):
    model = Model(STABLE)
    login = f"connect(options, device.entries, {{ token: mint('ann', {second_s}) }})"
    run, users = log_in(model, login, replace(PHONE, token=first), after_s=150)

    assert (users, list_codes(run)) == (["node:ann"] * 2, [[]])


def test_a_second_connect_as_the_same_user_presents_a_newer_text():
    first = "if (seconds > 5) throw new Error('the backend is down'); return mint('ann', 30)"
    model = Model(STABLE)
    login = "connect(options, device.entries, { token: mint('ann', 3600) })"
    run, users = log_in(model, login, replace(PHONE, token=first), after_s=150)

    assert (users, list_codes(run)) == (["node:ann"] * 2, [[]])


@pytest.mark.parametrize(("user", "seconds"), [("ann", 30), ("bob", 3600)])
def test_a_second_connect_keeps_a_slow_function_only_if_it_is_for_that_user(user, seconds):
    first = f"if (seconds < 1) await sleep({LOGIN_S + 3}); return mint('ann', 30)"
    model = Model(STABLE)
    login = f"connect(options, device.entries, {{ token: mint('{user}', {seconds}) }})"
    _, users = log_in(model, login, replace(PHONE, token=first), after_s=150)

    assert users == [f"node:{user}"] * 2


def test_a_second_connect_with_a_text_overrides_an_unfinished_login():
    login = """setToken(peer, async () => { await sleep(5); return mint('bob', 3600) })
    connect(options, device.entries, { token: mint('ann', 3600) })"""
    model = Model(STABLE)
    _, users = log_in(model, login, after_s=70)

    assert users == ["node:ann"] * 2


@pytest.mark.one_version
def test_a_login_whose_function_fails_ends_the_access_of_the_earlier_user(model):
    run, _ = log_in(model, f"setToken(peer, {FAILING})", after_s=70)

    assert list_codes(run) == [["token_missing"]]


@pytest.mark.one_version
@pytest.mark.parametrize("failure", ["throw new Error('offline')", "await sleep(1e6)"])
@pytest.mark.parametrize(("kind", "within_s"), [("disconnect", 12), ("cut", 30)])
@pytest.mark.parametrize("length_s", [64, 130])
def test_a_token_that_expires_in_an_outage_is_renewed_without_an_error(
    model, failure, kind, within_s, length_s
):
    token = f"""
    if (device.isOffline || !device.isLinkUp) {failure}
    return mint('ann', seconds < 1 ? 60 : 3600)"""
    members = [replace(PHONE, token=token), replace(PHONE, token=BOB)]
    outage = {"disruptions": [disrupt(kind, 20, length_s)], "length_s": length_s + 70}

    run = play(model, members=members, cores=Servers(), **outage)

    is_given_up = length_s > 100
    assert [code for code in list_codes(run)[0] if code] == ["undelivered"] * is_given_up
    assert measure_gap_s(run, from_s=20 + length_s + within_s) == 0


@pytest.mark.one_version
@pytest.mark.parametrize("offline_s", [40, 70])
def test_a_start_without_a_network_gets_its_token_without_an_error(model, offline_s):
    member = replace(PHONE, token=f"if (seconds < {offline_s}) throw new Error('offline'); {ANN}")

    run = play(model, members=[member] * 2, cores=Servers(), offline_s=offline_s, length_s=100)

    assert ["token_missing" in codes for codes in list_codes(run)] == [False, False]
    assert measure_gap_s(run, from_s=offline_s + 15) == 0
