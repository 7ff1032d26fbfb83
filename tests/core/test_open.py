"""Where a client needs no token, an expired or foreign one counts as none."""

import ipaddress
from dataclasses import replace

import pytest

from srpnode.config.schema import Access
from srpnode.core import codec, node, tokens
from srpnode.core.access_settings import AccessSettings
from srpnode.daemon.node.access import check
from tests.support.core.private import (
    NEW,
    NOW_S,
    OLD,
    PRIVATE,
    SHOP,
    Holder,
    configure,
    knock,
    mint,
    private,
    verdicts,
)
from tests.support.core.world import CLUSTER, KEEP_ALIVE, only

OPEN = AccessSettings(issuers=(SHOP,), revoked=frozenset({"shop:eve"}))
OPEN_PREFIX = replace(
    OPEN, requires_token=True, open_prefixes=(ipaddress.ip_network("198.51.100.0/24"),)
)
BAD = {
    "expired": (mint(seconds=0), "token_expired"),
    "another secret": (mint(secret=NEW), "token_invalid"),
    "another issuer": (tokens.derive(NEW, f"game:{NOW_S + 60}:ann"), "token_invalid"),
}
each_bad_token = pytest.mark.parametrize(("token", "code"), BAD.values(), ids=BAD)


def ignored(world):
    return world.node.gauges()["ignored_tokens"]


def ask_for_history(settings, token, **rules):
    request = {"address": "198.51.100.1", "cluster": CLUSTER.hex(), "claims": token.claims}
    request |= {"context": "00", "proof": token.prove(b"\0").hex()}
    return tuple(check(settings, Access(**rules), request).values())


@each_bad_token
@pytest.mark.parametrize("settings", [OPEN, OPEN_PREFIX], ids=["open", "open prefix"])
def test_a_client_with_a_bad_token_is_served_and_counted(settings, token, code):
    world = private(settings)
    ann, bob = (world.connect(Holder(f"198.51.100.{i}", token=token)) for i in (1, 2))

    assert verdicts(world.advance(5 * KEEP_ALIVE)) == []

    assert only(world.send(ann, ann.stream(bob.peer_id, b"x")), codec.STREAM)
    assert (ignored(world), "subject" in world.known(ann)) == (2, False)
    assert world.count(f"drop_{code}") == 0
    assert ask_for_history(settings, token) == ("admitted", 0)


@each_bad_token
def test_a_server_that_requires_a_token_still_says_what_is_wrong(token, code):
    assert knock(private(OPEN_PREFIX), token, "192.0.2.1") == [code]
    assert ask_for_history(PRIVATE, token) == (code, 0)


@pytest.mark.parametrize("seconds", [60, 0])
def test_a_revoked_user_stays_refused(seconds):
    assert knock(private(OPEN), mint("eve", seconds)) == ["token_revoked"]
    assert ask_for_history(OPEN, mint("eve", seconds)) == ("token_revoked", 0)


def test_a_block_ends_the_service_for_an_expired_token_at_once():
    world = private(OPEN)
    peer = world.connect(Holder("198.51.100.1", token=mint(seconds=0)))

    sent = configure(world, replace(OPEN, blocked=frozenset({"shop:ann"})))

    assert (verdicts(sent), world.view(peer), ignored(world)) == (["token_revoked"], None, 0)


def test_a_token_may_expire_and_be_renewed_without_a_refusal():
    world = private(OPEN)
    peer = world.connect(Holder("198.51.100.1", token=mint(seconds=10)))

    assert verdicts(world.advance(2 * KEEP_ALIVE)) == ["pending", "admitted"]
    assert ignored(world) == 1
    peer.token = mint()
    assert verdicts(world.advance(2 * KEEP_ALIVE)) == ["pending", "admitted"]
    assert (ignored(world), world.known(peer)["subject"]) == (0, "shop:ann")


def test_a_lost_pong_at_the_expiry_is_no_refusal():
    world = private(OPEN)
    world.connect(Holder("198.51.100.1", token=mint(seconds=10), alive=False))

    assert verdicts(world.advance(3 * KEEP_ALIVE)) == ["pending"]


@pytest.mark.parametrize("settings", [PRIVATE, AccessSettings()], ids=["private", "no issuer"])
def test_new_settings_end_the_count(settings):
    world = private(OPEN)
    peer = world.connect(Holder("198.51.100.1", token=mint(seconds=0)))

    configure(world, settings)

    assert (ignored(world), bool(world.view(peer))) == (0, not settings.requires_token)


def test_an_expired_token_takes_no_place_of_its_subject():
    world = private(replace(OPEN, issuers=(replace(SHOP, peers_per_subject=1),)))
    late = world.connect(Holder("198.51.100.2", token=mint(seconds=0)))
    assert knock(world, mint()) == ["admitted"]

    late.token = mint()

    assert "subject_full" in verdicts(world.advance(KEEP_ALIVE + 1))


@each_bad_token
def test_a_cluster_that_needs_a_token_gets_the_verdict_on_the_token(token, code):
    world = private(OPEN, rules=node.pack_rules(clusters=[OLD], clusters_allow=True))
    listed = world.prove(Holder("198.51.100.2", token=token, cluster=OLD))
    unlisted = world.prove(Holder("198.51.100.1", token=token))

    assert verdicts(world.send(listed, listed.join(), follow=True)) == []
    assert verdicts(world.send(unlisted, unlisted.join(), follow=True)) == [code]

    assert knock(world, token) + knock(world, mint()) == [code, "admitted"]
    assert world.known(listed)["clusters"]
    assert ask_for_history(OPEN, token, allow_clusters=[OLD.hex()]) == (code, 0)
