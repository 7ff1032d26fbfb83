"""Access tokens, the federation secret and verdicts, in virtual time."""

import ipaddress
from dataclasses import replace

import pytest

from srpnode.core import codec, node, tokens
from srpnode.core.access_settings import AccessSettings, Issuer
from tests.support.core.private import (
    NEW,
    NOW_S,
    OLD,
    PRIVATE,
    REFUSED,
    SECRET,
    SHOP,
    VECTORS,
    Holder,
    challenge,
    configure,
    federate,
    intercepted,
    join_with_cookie,
    knock,
    mint,
    private,
    refusing,
    reported,
    respond,
    verdicts,
)
from tests.support.core.world import (
    CLUSTER,
    KEEP_ALIVE,
    NODE_ID,
    START_MS,
    Peer,
    client,
    only,
)

pytestmark = pytest.mark.usefixtures("both_modes")


@pytest.mark.parametrize("counter", REFUSED)
def test_a_refused_client_learns_why_and_gets_no_service(counter):
    world, peer = refusing(counter), Holder("198.51.100.1", token=REFUSED[counter])
    member = world.connect(Holder("198.51.100.2", token=mint("cat")))
    packets = peer.join(), peer.publish(b"x"), peer.stream(member.peer_id, b"x")
    sent = [item for packet in packets for item in world.send(peer, packet, follow=True)]
    assert world.told == [counter.replace("peers", "full")]
    assert (sent, world.cached()) == (only(sent, codec.PING, codec.PONG), 0)


@pytest.mark.parametrize("counter", REFUSED)
def test_a_reference_peer_gets_a_verdict_only_if_it_shows_claims(counter):
    world, token = refusing(counter), REFUSED[counter]
    peer = Holder("198.51.100.1", token=token, cookie=1, traits=0)

    told = verdicts(world.send(peer, peer.ping(), follow=True))

    assert told == (world.told if token else [])


@pytest.mark.parametrize("row", VECTORS["tokens"])
def test_both_ends_agree_with_the_vectors(row):
    token = tokens.read(row["text"])
    server = Peer("203.0.113.9", peer_id=bytes.fromhex(VECTORS["nodeId"]))
    world = client(siblings=(server,), peer_id=bytes.fromhex(VECTORS["peerId"]))
    assert respond(world, token, server)[0].frame["usr1"].hex() == row["proof"]
    assert knock(private(), token) == ["admitted"]


def test_only_the_endpoint_of_a_bootstrap_node_gets_a_proof():
    server = Peer("203.0.113.9")
    world = client(siblings=(server,))
    (to_member,) = respond(world, mint(), world.connect(Peer("198.51.100.1")))
    to_node, to_other_port = respond(world, mint(), server, probeExternalPort=20_000)
    assert to_node.frame["sig"] == mint().claims.encode()
    assert to_member.frame["usr1"] == to_other_port.frame["usr1"] == codec.UNSET


@pytest.mark.parametrize("text", VECTORS["malformed"])
def test_a_malformed_token_is_refused_without_being_quoted(text):
    with pytest.raises(ValueError, match="token") as caught:
        tokens.read(text)
    assert "1800000000" not in str(caught.value)


@pytest.mark.parametrize("text", VECTORS["malformed"][5:])
def test_malformed_claims_are_refused_even_with_the_right_key(text):
    claims = text.rpartition(".")[0]
    key = tokens.Token("", SECRET).prove(claims.encode())
    assert knock(private(), tokens.Token(claims, key)) == ["token_invalid"]


@pytest.mark.parametrize("change", ["truncated", "replayed", "passed on"])
def test_a_proof_is_good_only_whole_and_for_its_own_challenge(change):
    world, owner = private(), Holder("198.51.100.1", token=mint())
    other = replace(owner, port=9001)
    seen = codec.decode(owner.pong(challenge(world, owner)))["usr1"]
    ping = challenge(world, other)
    fields = {
        "truncated": {"usr1": codec.decode(other.pong(ping))["usr1"][:31]},
        "replayed": {"usr1": seen},
        "passed on": {"usr3": bytes.fromhex(VECTORS["endpoint"]["bytes"])},
    }
    pong = other.pong(ping, **fields[change])
    sent = world.send(other, pong)
    assert (verdicts(sent), world.drops({})) == (["token_invalid"], {"token_invalid": 1})
    assert len(sent[0].data) < len(pong)


def test_a_guest_cannot_outlive_its_host():
    late = tokens.derive(SECRET, f"{mint(seconds=-1).claims}/{NOW_S + 99}")
    assert knock(private(), late) == knock(private(), mint().for_guest(NOW_S)) == ["token_expired"]


def test_revocation_ends_the_relay_for_a_subject_and_its_guests():
    world = private()
    given = mint(), mint().for_guest(NOW_S + 60), mint("bob")
    ann, _, bob = (world.connect(Holder(f"198.51.100.{i}", token=t)) for i, t in enumerate(given))
    assert only(world.send(ann, ann.stream(bob.peer_id, b"1")), codec.STREAM)
    many = {"shop:ann", *(f"shop:user{i}" for i in range(16_000))}
    assert verdicts(configure(world, replace(PRIVATE, revoked=many))) == 2 * ["token_revoked"]
    assert not world.send(ann, ann.stream(bob.peer_id, b"2"))
    assert not world.send(bob, bob.stream(ann.peer_id, b"3"))
    assert world.known(bob)["subject"] == "shop:bob"


def test_only_a_peer_that_renews_stays_after_its_expiry():
    world = private()
    peers = [world.connect(Holder(f"198.51.100.{i}", token=mint(seconds=10))) for i in (1, 2, 3)]
    peers[0].token, peers[2].alive = mint(), False
    assert verdicts(world.advance(2 * KEEP_ALIVE + 1)) == 2 * ["token_expired"]
    assert [bool(world.view(peer)) for peer in peers] == [True, False, False]


def test_new_settings_keep_only_the_peers_of_unchanged_issuers():
    world = private(AccessSettings(issuers=(SHOP,)))
    ann, nobody = Holder("198.51.100.1", token=mint()), Holder("198.51.100.2")
    world.connect(ann), world.connect(nobody)
    configure(world, replace(PRIVATE, issuers=(Issuer("first", NEW), SHOP)))
    assert (bool(world.view(ann)), world.view(nobody)) == (True, None)
    configure(world, replace(PRIVATE, issuers=(Issuer("first", NEW), Issuer("shop", NEW))))
    assert not world.view(ann)


def test_a_peer_that_leaves_frees_the_place_of_its_subject():
    world = refusing("subject_peers")
    world.advance(5 * KEEP_ALIVE)
    assert knock(world, mint("bob")) == ["admitted"]


def test_a_token_does_not_admit_other_ports_of_its_address():
    world = private()
    ann, bob = (world.connect(Holder(f"198.51.100.{i}", token=mint())) for i in (1, 2))
    assert not world.send((ann.address, 9001), ann.stream(bob.peer_id, b"x"))


def test_an_open_prefix_needs_no_token():
    world = private(replace(PRIVATE, open_prefixes=(ipaddress.ip_network("192.0.2.0/24"),)))
    assert knock(world, None, "192.0.2.1") + knock(world, None) == ["admitted", "token_missing"]


@pytest.mark.parametrize(
    ("token", "confined", "rules", "told"),
    [
        (None, (), {"clusters": [OLD], "clusters_allow": True}, ["cluster"]),
        (mint(), (), {"clusters": [OLD], "clusters_allow": True}, []),
        (mint(), (), {"denied": [CLUSTER]}, ["cluster"]),
        (mint(), (OLD,), {}, ["cluster"]),
        (mint(), (OLD, CLUSTER), {}, []),
    ],
)
def test_the_clusters_of_a_token(token, confined, rules, told):
    access_settings = AccessSettings(issuers=(replace(SHOP, clusters=frozenset(confined)),))
    world, peer = (
        private(access_settings, rules=node.pack_rules(**rules)),
        Holder("192.0.2.1", token=token),
    )
    world.send(peer, peer.join(), follow=True)  # waits for the validation
    world.send(world.prove(peer), peer.publish(b"x"))
    assert bool(world.known(peer)["clusters"]) == bool(world.cached()) == (not told)
    assert join_with_cookie(world, peer) == told


def confining():
    """A peer that is confined to CLUSTER, and one of another cluster that has published."""
    issuers = replace(SHOP, clusters=frozenset([CLUSTER])), Issuer("free", NEW)
    world = private(replace(PRIVATE, issuers=issuers))
    free = tokens.derive(NEW, f"free:{NOW_S + 3600}:bob")
    ann, bob = Holder("192.0.2.1", token=mint()), Holder("198.51.100.1", token=free, cluster=OLD)
    world.connect(ann), world.connect(bob)
    world.told = world.send(ann, ann.join()) + world.send(bob, bob.join())
    world.told += world.send(bob, bob.publish(b"foreign"))
    return world, ann, bob


def test_a_confined_token_gets_no_packet_or_peer_of_another_cluster():
    world, ann, _ = confining()
    sent = world.told + world.send(ann, ann.summary([])) + world.advance(1)
    sent += world.send(ann, ann.query(codec.sha256(b"foreign"), NEW, START_MS + 1000))
    assert world.cached() == 1
    assert not only([at for at in sent if at.to == ann.endpoint], codec.INTRO, codec.JOIN)
    assert not [at for at in sent if b"foreign" in at.data]


def test_a_confined_token_still_gets_the_packets_of_its_cluster():
    world, ann, bob = confining()
    assert only(world.send(bob, bob.publish(b"own", cluster_id=CLUSTER)), codec.PUBLISH)
    (answer,) = world.send(ann, ann.query(codec.sha256(b"own"), NEW, START_MS))
    assert answer.frame["message"] == b"own"


def test_a_confined_token_relays_only_to_peers_of_its_applications():
    world, ann, bob = confining()
    cat = world.connect(Holder("192.0.2.2", token=mint("cat")))
    assert not world.send(ann, ann.stream(bob.peer_id, b"1"))
    assert world.send(ann, ann.stream(cat.peer_id, b"2"))
    world.send(bob, replace(bob, cluster=CLUSTER).join())
    for _ in range(3):  # longer than a membership lasts without a join
        world.advance(10 * KEEP_ALIVE)
        assert world.send(ann, ann.stream(bob.peer_id, b"3"))


def test_only_a_federated_gateway_learns_the_subject_of_an_introduced_peer():
    server = Peer("203.0.113.9")
    world = private(spare_peers=1)
    world.node.ask(node.ADD_BOOTSTRAP, node.pack_bootstrap(*server.endpoint, server.peer_id))
    world.peers[server.endpoint] = server
    world.advance(1)
    ann, page = Holder("192.0.2.1", token=mint()), Holder(server.address, 20_000, token=mint("bob"))
    world.send(world.connect(ann), ann.join())
    intros = {
        at.to: at.data for at in only(world.send(world.connect(page), page.join()), codec.INTRO)
    }
    assert codec.sha256(b"shop:ann")[:8] in intros[page.endpoint]
    assert codec.sha256(b"shop:bob")[:8] not in intros[ann.endpoint]


def test_a_valid_client_is_admitted_during_a_flood_of_wrong_tokens():
    world = private(unvalidated_per_second=40_000)
    wrong = Holder("192.0.2.1", token=REFUSED["token_invalid"])
    pong = wrong.pong(challenge(world, wrong))
    assert sum(len(world.send(wrong, pong)) for _ in range(2000)) <= 17
    assert knock(world, mint()) == ["admitted"]


def test_wrong_tokens_of_many_endpoints_leave_the_budget_to_new_clients():
    world, pongs = private(unvalidated_per_second=400), []
    for port in range(2000, 2100):
        wrong = Holder("192.0.2.1", port, token=REFUSED["token_invalid"])
        pongs.append((wrong, wrong.pong(challenge(world, wrong))))
        world.pass_time(0.02)
    sent = [item for wrong, pong in 8 * pongs for item in world.send(wrong, pong)]
    assert knock(world, mint()) == ["admitted"]
    assert 0 < len(sent) < 50
    assert world.drops({}) == {"token_invalid": 800}


def test_a_verdict_without_our_cookie_is_ignored():
    server = Peer("203.0.113.9")
    world = client(siblings=(server,))
    cookie = respond(world, mint(), server)[0].frame["clock"]
    ids = {"requesterPeerId": NODE_ID.hex(), "responderPeerId": server.peer_id.hex()}
    fields = {"usr1": b"\5", "message": codec.write_message({**ids, "rejected": True})}
    for guess in (b"", (cookie + 1).to_bytes(4), VECTORS["pingId"].encode()):
        world.send(server, codec.encode(codec.PONG, usr3=guess, **fields))
    assert not reported(world)
    world.send(server, codec.encode(codec.PONG, usr3=cookie.to_bytes(4), **fields))
    assert reported(world) == ["token_revoked"]


def test_an_exhausted_quota_is_reported_sparingly():
    world = private(AccessSettings(is_exhausted=True), rules=node.pack_rules(default_allow=False))
    ping = Peer("192.0.2.1").ping(bare=True, pingId=VECTORS["pingId"])
    sent = [item for i in range(1000) for item in world.send(("192.0.2.1", 2000 + i // 2), ping)]
    assert verdicts(sent) == 64 * ["quota"]
    assert len({item.to for item in sent}) == 64
    assert len(sent[0].data) < 2 * len(ping)


@pytest.mark.parametrize(
    ("first", "second", "finding", "is_trusted"),
    [
        (
            AccessSettings(secrets=(OLD,), requires_secret=False),
            AccessSettings(),
            "wrong_secret",
            True,
        ),
        (
            AccessSettings(secrets=(OLD,)),
            AccessSettings(secrets=(OLD,), requires_secret=False),
            "admitted",
            True,
        ),
        (AccessSettings(secrets=(OLD,)), AccessSettings(secrets=(NEW, OLD)), "admitted", True),
        (AccessSettings(secrets=(OLD, NEW)), AccessSettings(secrets=(NEW,)), "admitted", True),
        (AccessSettings(secrets=(OLD,)), AccessSettings(secrets=(NEW,)), "wrong_secret", False),
        (AccessSettings(secrets=(OLD,)), AccessSettings(), "wrong_secret", False),
        (PRIVATE, PRIVATE, "admitted", True),
        (PRIVATE, AccessSettings(), "access_differs", True),
        (PRIVATE, replace(PRIVATE, issuers=(Issuer("shop", NEW),)), "access_differs", True),
    ],
)
def test_servers_need_one_secret_in_common(first, second, finding, is_trusted):
    world = federate(first, second)
    assert ["admitted", *reported(world)][-1] == finding
    assert world.node.peers()[0]["validated"] == is_trusted


def test_challenges_that_are_passed_between_servers_prove_nothing():
    world = intercepted()
    assert (reported(world), world.node.peers()[0]["validated"]) == (["wrong_address"], False)
