"""Unmodified reference peers with examples/socket-relay.js on private servers, in virtual time."""

import itertools
import json
from dataclasses import replace

import pytest

from srpnode.core.access_settings import AccessSettings
from tests.socket.cases import combine, mark_long
from tests.socket.scenes import (
    ANN,
    BOB,
    NEW_KEYS,
    PRIVATE,
    RESTART,
    Servers,
    assert_no_loss,
    disrupt,
    list_codes,
)
from tests.support.base.needs import ROOT
from tests.support.lab.model.habits import AS_ADVISED
from tests.support.lab.model.outcome import count
from tests.support.lab.model.populations import SYMMETRIC, Member, Outage, Population

pytestmark = [pytest.mark.full, pytest.mark.one_version]

VECTORS = json.loads((ROOT / "tests/vectors/access.json").read_text())
OPTIONAL = replace(PRIVATE, requires_token=False)
WITHOUT_BOB = replace(PRIVATE, revoked=frozenset({"node:bob"}))
FORGED = "return mint('bob', 3600).replace('bob', 'eve')"
HANGS = "await sleep(1e6)"


def talk(model, tokens, cores=None, habit="", seed=1, **settings):
    members = [Member(SYMMETRIC, token=token) for token in tokens]
    population = Population(members, **{"arrival_s": 1, "length_s": 40} | settings)
    habit += AS_ADVISED
    return model.run(population, seed, module=True, habit=habit, cores=cores or Servers())


def test_members_renew_their_tokens_without_loss(model):
    run = talk(model, ["return mint('ann', 50)"] * 2, length_s=200)

    assert_no_loss(run)
    assert (run.errors, list_codes(run)) == ([], [[], []])
    assert [len(each.token_calls_ms) for each in run.journals] == [6, 6]


@pytest.mark.parametrize(
    ("token", "code"),
    [
        ("", "token_missing"),
        (FORGED, "token_invalid"),
        ("return mint('eve', -1)", "token_expired"),
        (BOB, "token_revoked"),
    ],
)
def test_a_stranger_gets_one_error_and_nothing_else(model, token, code):
    run = talk(model, [ANN, token], Servers(WITHOUT_BOB), length_s=100)

    member, stranger = run.journals
    assert list_codes(run) == [[], [code]]
    assert [code in warning for warning in run.errors] == [True]
    assert member.joins == stranger.joins == []
    assert not any(text.startswith(member.peer_id[:8]) for text in stranger.received)
    assert len(stranger.token_calls_ms) < 10


def test_a_line_that_stalls_before_the_proof_of_a_good_token_causes_no_error(model):
    mishaps = [disrupt("disconnect", 10, 100), disrupt("stall", 111, 8)]

    assert list_codes(talk(model, [BOB], disruptions=mishaps, length_s=150)) == [[]]


@pytest.mark.parametrize("access", [AccessSettings(), OPTIONAL], ids=["open", "optional"])
def test_a_server_that_requires_no_token_causes_no_error(model, access):
    run = talk(model, ["", ANN], Servers(access))

    assert_no_loss(run)
    assert (run.errors, list_codes(run)) == ([], [[], []])


@pytest.mark.parametrize("token", [FORGED, "return mint('eve', -1)"], ids=["foreign", "expired"])
def test_a_server_that_requires_no_token_ignores_a_bad_one(model, token):
    run = talk(model, [token, ANN], Servers(OPTIONAL))

    assert_no_loss(run)
    assert (run.errors, list_codes(run)) == ([], [[], []])


@combine(["2-1", "20-2", "47-1"], delay_s=[2, 20, 47], servers=[1, 2])
def test_a_late_token_brings_the_members_together_within_five_seconds(model, delay_s, servers):
    late = f"await sleep({delay_s} - seconds); {BOB}"

    run = talk(model, [ANN, late], length_s=60, servers=servers)

    token_ms = run.journals[1].started_ms + 1000 * delay_s
    assert all(0 < each.joins[0][0] - token_ms < 5000 for each in run.journals)
    assert count([run]).lost_publishes == 0
    assert list_codes(run) == [[], ["token_missing"] * (delay_s > 30)]


@pytest.mark.parametrize("token", ["throw new Error('no login')", "return 'a typo'", HANGS])
def test_a_broken_function_is_called_ever_less_often_and_stops_nothing(model, token):
    run = talk(model, [ANN, token], Servers(OPTIONAL), length_s=130)

    pauses_ms = [b - a for a, b in itertools.pairwise(run.journals[1].token_calls_ms)]
    assert_no_loss(run)
    assert 30_000 <= pauses_ms[-1] < 32_000
    assert len(run.errors) == (token != HANGS)


def test_each_revocation_is_reported_and_ends_without_a_lost_event(model):
    changes = {20: WITHOUT_BOB, 60: PRIVATE, 110: WITHOUT_BOB, 130: PRIVATE}

    run = talk(model, [ANN, BOB], Servers(changes=changes), length_s=220)

    assert list_codes(run) == [[], ["token_revoked"] * 2]
    run.counts_from_ms = run.start_ms + 165_000
    assert_no_loss(run)


def test_a_program_without_a_listener_is_warned_and_outlasts_a_private_period(model):
    servers = Servers(AccessSettings(), {10: PRIVATE, 50: AccessSettings()})

    run = talk(model, ["", HANGS], servers, "peer.removeAllListeners('#error');", length_s=90)

    assert ["token_missing" in warning for warning in run.errors] == [True]
    run.counts_from_ms = run.start_ms + 65_000
    assert_no_loss(run)


def test_a_refusal_by_one_of_two_servers_causes_a_warning_and_ever_fewer_calls(model):
    run = talk(model, [ANN, BOB], Servers(first=WITHOUT_BOB), servers=2, length_s=70)

    *_, earlier_ms, last_ms = run.journals[1].token_calls_ms
    assert_no_loss(run)
    assert list_codes(run) == [[], []]
    assert ["only some servers" in warning for warning in run.errors] == [True]
    assert last_ms - earlier_ms >= 30_000


@pytest.mark.parametrize(
    ("changes", "settings"),
    [
        ({20: RESTART, 50: RESTART}, {}),
        ({20: NEW_KEYS}, {}),
        ({}, {"servers": 2, "outages": [Outage(0, from_s=20)]}),
    ],
    ids=["restarts", "new keys", "a lost server"],
)
def test_members_talk_again_without_an_error(model, changes, settings):
    cores = Servers(changes=changes, keeps_cache=True)

    run = talk(model, [ANN, BOB], cores, length_s=140, **settings)

    run.counts_from_ms = run.start_ms + 90_000
    assert_no_loss(run)
    assert (run.errors, list_codes(run)) == ([], [[], []])


@pytest.mark.parametrize("seed", [1, *mark_long(2, 3)])
def test_a_lossy_line_causes_no_refusal(model, seed):
    """NAT discovery can take more than 15 s on such a line."""
    run = talk(model, [ANN] * 4, seed=seed, loss=0.1, length_s=10)

    assert {code for codes in list_codes(run) for code in codes} <= {"unreachable"}


@pytest.mark.parametrize("fields", ["rejected: true", "reflectionId: '0123456789ab'"])
def test_a_refusal_without_the_challenge_is_not_believed(model, fields):
    habit = """
    const packetId = Buffer.alloc(32)
    packetId.write('srp1\\0\\x01', 20)
    for (const { peerId, port, address } of core.peers) {
      const message = { responderPeerId: peerId, FIELDS }
      const pong = { type: 2, clock: 2, packetId, usr1: [5], message }
      setInterval(() => core.onData(pong, port, address), 300)
    }"""

    run = talk(model, [ANN], habit=habit.replace("FIELDS", fields))

    assert (run.errors, list_codes(run), len(run.journals[0].token_calls_ms)) == ([], [[]], 1)


def test_a_stranger_that_claims_the_id_of_an_entry_gets_no_proof_and_stops_nothing(model):
    habit = """
    const { Packet } = await import('socket:network')
    const stranger = { address: '198.18.0.9', port: 5000 }
    peer.on('#send', ({ type, sig }, _port, address) => {
      if (type === 2 && address === stranger.address) console.warn(sig[0] ? 'proof' : 'plain pong')
    })
    setTimeout(async () => {
      for (const { peerId: requesterPeerId } of core.peers.filter(other => other.indexed)) {
        const message = { requesterPeerId, isConnection: true, natType: 31, pingId: '0123456789ab' }
        core._onMessage(await Packet.encode(new Packet({ type: 1, message })), stranger)
      }
    }, 10_000)"""

    run = talk(model, [ANN, BOB], habit=habit)

    assert run.errors == ["plain pong"]
    assert_no_loss(run)


def test_the_token_reaches_no_member_and_no_saved_state(model):
    habit = """
    const { inspect } = await import('node:util')
    peer.on('#send', ({ type, sig }, port, address) => {
      if (type === 2 && sig.length > 1 && address.startsWith('198.18.')) console.warn('to a member')
    })
    setTimeout(async () => {
      const message = () => ({ pingId: '0123456789ab' })
      for (const other of core.peers) core.ping(other, false, { message: message() })
      const text = inspect([options, await core.getState(), core.peers], { depth: 5 })
      console.warn(text.includes(':ann') ? 'saved' : 'not saved')
    }, 10_000)"""
    members = [Member("none", token=ANN)] * 2
    population = Population(members, arrival_s=1, length_s=10)

    run = model.run(population, 1, module=True, habit=habit, cores=Servers())

    assert all(each.joins for each in run.journals)
    assert run.errors == ["not saved"]
