"""Which tokens and federation proofs a node accepts, and what it does when they change."""

import ipaddress
import itertools
from dataclasses import replace

import pytest

from srpnode.core import codec, node, tokens
from srpnode.core.access_settings import AccessSettings, Issuer
from tests.support.core.private import (
    BROWSERS,
    NEW,
    NOW_S,
    OLD,
    PRIVATE,
    READS_VERDICTS,
    SECRET,
    SERVER,
    SHOP,
    SHORT_KEEP_ALIVES,
    STRICT,
    Holder,
    challenge,
    configure,
    knock,
    mint,
    private,
    reported,
    verdicts,
)
from tests.support.core.world import (
    KEEP_ALIVE,
    NODE_ADDRESS,
    NODE_ID,
    NODE_PORT,
    Peer,
    only,
    with_cookie,
)

pytestmark = pytest.mark.usefixtures("both_modes")

LISTED = 4


def destination(address, port):
    """An endpoint as a proof names it."""
    return ipaddress.IPv6Address(f"::ffff:{address}").packed + port.to_bytes(2)


def show(world, peer, **fields):
    """The peer responds to a challenge. Returns the verdicts."""
    ping = challenge(world, peer)
    return verdicts(world.send(peer, peer.pong(ping, **fields)))


def show_at_next_heartbeat(world, peer, token):
    peer.token = token
    return verdicts(world.advance(KEEP_ALIVE + 1))


@pytest.mark.parametrize(
    ("issuer", "verdict"),
    [("shopping", "admitted"), ("shop", "token_invalid"), ("shoppings", "token_invalid")],
)
def test_a_token_names_its_issuer_exactly(issuer, verdict):
    world = private(replace(PRIVATE, issuers=(Issuer("shopping", SECRET),)))

    assert knock(world, tokens.derive(SECRET, f"{issuer}:{NOW_S + 60}:ann")) == [verdict]


@pytest.mark.parametrize(
    ("named", "verdict"),
    [
        (destination(NODE_ADDRESS, 443), "admitted"),
        (destination(NODE_ADDRESS, NODE_PORT), "admitted"),
        (destination(NODE_ADDRESS, 444), "token_invalid"),
        (destination("203.0.113.6", NODE_PORT), "token_invalid"),
    ],
    ids=["outside port", "own port", "other port", "other address"],
)
def test_a_proof_with_a_destination_is_good_only_there(named, verdict):
    world = private()
    world.node.run_command(node.ACCESS_SETTINGS, bytearray(PRIVATE.pack([NODE_ADDRESS], 443)))

    assert show(world, Holder("198.51.100.1", token=mint()), usr3=named) == [verdict]


def refusals_logged(world):
    return [event for event in world.node.events() if event["reason"]]


@pytest.mark.parametrize(
    ("token", "kind"), [(mint(), "misaddressed"), (mint(secret=bytes(32)), "refused")]
)
def test_only_a_valid_proof_is_reported_as_made_for_another_address(token, kind):
    world = private()

    show(world, Holder("198.51.100.1", token=token), usr3=destination("203.0.113.6", NODE_PORT))

    (event,) = refusals_logged(world)
    assert (event["event"], event["reason"]) == (kind, "token_invalid")
    assert world.count("drop_token_invalid") == 1


@pytest.mark.parametrize(
    ("peer", "is_named"),
    [
        (Peer("198.51.100.1"), True),
        (Holder("198.51.100.1"), False),
        (Holder("198.51.100.1", token=mint(), cookie=1, traits=0), False),
    ],
    ids=["reference peer", "our client", "reference peer with a token"],
)
def test_new_settings_name_only_the_reference_peers_that_had_no_token(peer, is_named):
    """The journal recommends socket-relay.js for an event with a peer ID."""
    world = private(replace(PRIVATE, requires_token=False))
    world.connect(peer)

    configure(world, replace(PRIVATE, issuers=(Issuer("shop", NEW),)))

    (event,) = refusals_logged(world)
    assert event["reason"] == "token_missing"
    assert (event["peerId"] == peer.peer_id.hex()) == is_named


def test_a_proof_does_not_cover_a_destination_of_another_size():
    world, peer = private(), Holder("198.51.100.1", token=mint())
    ping = challenge(world, peer)
    proof = codec.decode(peer.pong(ping))["usr1"]

    pong = peer.pong(ping, usr1=proof, usr3=destination(NODE_ADDRESS, NODE_PORT) + b"x")

    assert verdicts(world.send(peer, pong)) == ["token_invalid"]


@pytest.mark.parametrize(("size", "verdict"), [(32, "admitted"), (31, "token_invalid")])
def test_a_truncated_proof_is_refused(size, verdict):
    """The missing byte is a zero, like the one that follows the field in the datagram."""
    world, peer = private(), Holder("198.51.100.1")
    ping = challenge(world, peer)
    pongs = (replace(peer, token=mint(f"user{i}")).pong(ping) for i in itertools.count())
    frame = next(each for each in map(codec.decode, pongs) if each["usr1"].endswith(b"\0"))

    pong = peer.pong(ping, sig=frame["sig"], usr1=frame["usr1"][:size])

    assert verdicts(world.send(peer, pong)) == [verdict]


@pytest.mark.parametrize("secret", [SECRET, bytes(32)], ids=["of another issuer", "zeros"])
def test_no_secret_serves_an_unknown_issuer(secret):
    assert knock(private(), tokens.derive(secret, f"game:{NOW_S + 60}:ann")) == ["token_invalid"]


def test_a_browser_needs_a_token_although_its_gateway_is_in_an_open_prefix():
    loopback = ipaddress.ip_network("127.0.0.0/8")
    world = private(replace(PRIVATE, open_prefixes=(loopback,)), browsers=BROWSERS)

    assert knock(world, None, "127.0.0.1") == ["admitted"]
    assert knock(world, None, "127.64.0.1") == ["token_missing"]


def test_a_node_that_requires_a_token_and_has_no_issuer_admits_nobody():
    world = private(AccessSettings(requires_token=True))

    assert knock(world, None) + knock(world, mint()) == ["token_missing", "token_invalid"]


def test_revocations_spare_all_other_subjects():
    world = private(replace(PRIVATE, revoked={f"shop:user{i}" for i in range(0, 12, 2)}))

    told = [knock(world, mint(f"user{i}"), f"198.51.100.{i + 1}") for i in range(12)]

    assert told == 6 * [["token_revoked"], ["admitted"]]


def test_a_token_does_not_get_a_client_into_a_full_node():
    world = private(peers_per_address=1)
    world.connect(Holder("198.51.100.1", 9001, token=mint("bob")))

    assert knock(world, mint()) == ["node_full"]


def test_a_client_with_a_wrong_token_is_not_told_that_the_subject_is_full():
    world = private(STRICT)
    world.connect(Holder("198.51.100.2", token=mint()))

    assert knock(world, mint(seconds=0)) == ["token_expired"]


def test_a_subject_at_its_limit_keeps_its_peers_when_they_renew():
    world = private(replace(PRIVATE, issuers=(replace(SHOP, peers_per_subject=2),)))
    first = world.connect(Holder("198.51.100.1", token=mint()))
    assert show_at_next_heartbeat(world, first, mint(seconds=7200)) == []

    world.connect(Holder("198.51.100.2", token=mint()))

    assert show_at_next_heartbeat(world, first, mint(seconds=9000)) == []
    assert world.known(first)["expires"] == NOW_S + 9000
    assert knock(world, mint(), "198.51.100.3") == ["subject_full"]


def test_a_peer_that_shows_the_token_of_another_subject_has_to_join_again():
    world = private(STRICT)
    peer = world.connect(Holder("198.51.100.1", token=mint()))

    assert show_at_next_heartbeat(world, peer, mint("bob")) == ["pending", "admitted"]

    assert (world.known(peer)["subject"], world.known(peer)["clusters"]) == ("shop:bob", [])
    assert knock(world, mint(), "198.51.100.2") == ["admitted"]


@pytest.mark.parametrize(
    ("token", "verdict"),
    [(None, "token_missing"), (mint("eve"), "token_revoked"), (mint("bob"), "subject_full")],
    ids=["none", "revoked", "full"],
)
def test_a_peer_that_shows_a_refused_token_loses_its_place(token, verdict):
    world = private(STRICT)
    world.connect(Holder("198.51.100.2", token=mint("bob")))
    peer = world.connect(Holder("198.51.100.1", token=mint()))

    assert show_at_next_heartbeat(world, peer, token) == [verdict]
    assert world.view(peer) is None


def test_new_settings_keep_a_peer_that_still_needs_no_token():
    world = private(AccessSettings(issuers=(SHOP,)))
    peer = world.connect(Holder("198.51.100.1"))

    assert configure(world, AccessSettings(issuers=(Issuer("game", NEW),))) == []
    assert world.known(peer)["connected"]


def test_new_settings_keep_a_linked_server_although_it_has_no_token():
    world = private(AccessSettings(), siblings=(SERVER,))
    world.advance(1)

    configure(world, PRIVATE)

    assert world.known(SERVER)["validated"]


def test_a_peer_stays_confined_when_its_issuer_moves_in_the_list():
    confined = replace(SHOP, clusters=frozenset([OLD]))
    world = private(replace(PRIVATE, issuers=(confined,)))
    peer = world.connect(Holder("198.51.100.1", token=mint(), cluster=OLD))

    configure(world, replace(PRIVATE, issuers=(Issuer("first", NEW), confined)))

    world.send(peer, peer.publish(b"own"))
    world.send(peer, peer.publish(b"foreign", cluster_id=NEW))
    assert (world.cached(), world.drops({})) == (1, {"denied_cluster": 1})


@pytest.mark.parametrize(
    ("settings", "token", "pings"),
    [
        (AccessSettings(), mint(), 1),
        (AccessSettings(issuers=(SHOP,)), None, 3),
        (PRIVATE, mint(), 3),
        (PRIVATE, mint(seconds=round(8.5 * KEEP_ALIVE)), 4),
    ],
    ids=["open node", "no token", "lasting token", "expiring token"],
)
def test_a_client_that_sends_keep_alives_is_asked_for_its_token_now_and_then(
    settings, token, pings
):
    """Only a pong shows a token: at every fourth heartbeat, and at each one before it expires.

    The first heartbeat is always a ping, which measures the distance.
    """
    world = private(settings)
    peer = Holder("198.51.100.1", token=token, traits=READS_VERDICTS | SHORT_KEEP_ALIVES)
    (pong,) = only(world.send(world.connect(peer), peer.ping()), codec.PONG)
    echo, sent = bytes(4), []

    for _ in range(17):
        body = b"salt" + echo + peer.cookie.to_bytes(4) + (600).to_bytes(4) + bytes([peer.traits])
        body += world.wall_ms.to_bytes(6) + b"\xff" * 4 + bytes(4)
        request = codec.encode(codec.SYNC, usr1=b"\4", message=body)
        echo = world.send(peer, with_cookie(request, pong))[0].frame["message"][:4]
        sent += world.advance(KEEP_ALIVE / 2 - 0.1)

    assert len(only(sent, codec.PING)) == pings


# --- linked servers ---


def respond_as_server(world, *, mark=LISTED, traits=READS_VERDICTS, **fields):
    """SERVER responds to the first ping of the node. Returns the findings about it."""
    ping = only(world.tick(), codec.PING)[-1]
    context = b"srp-access1" + ping.message["pingId"].encode() + NODE_ID + SERVER.peer_id
    pong = codec.encode(
        codec.PONG,
        packet_id=bytes(20) + b"srp1" + bytes([traits, mark]) + world.wall_ms.to_bytes(6),
        usr1=tokens.Token("", OLD).prove(context + fields.get("usr3", b"")),
        message=codec.decode(SERVER.pong(ping))["message"],
        **fields,
    )
    world.send(SERVER, pong)
    return reported(world)


def test_a_proof_of_the_secret_must_name_its_destination():
    world = private(AccessSettings(secrets=(OLD,)), siblings=(SERVER,))

    assert respond_as_server(world) == ["wrong_address"]
    assert not world.known(SERVER)["validated"]


@pytest.mark.parametrize(
    ("pong", "findings"),
    [({}, []), ({"mark": 0}, ["unlisted"]), ({"mark": 0, "traits": 0}, [])],
    ids=["listed", "unlisted", "earlier release"],
)
def test_the_operator_learns_of_a_server_that_does_not_list_this_one(pong, findings):
    world = private(AccessSettings(), siblings=(SERVER,))

    assert respond_as_server(world, **pong) == findings
    assert world.known(SERVER)["validated"]
