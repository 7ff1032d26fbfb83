"""What `srpnode peers` says about reference peers and pages behind the kernel's NATs."""

import json

import pytest

from tests.support.base.waiting import eventually
from tests.support.clients.internet import EVENT, SUBCLUSTER, Internet, settle, wait_direct
from tests.support.lab.nat import NatKind
from tests.support.wire.reference import STABLE, Client, reference_command

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("reference_peers")]

SOCKET_0_5 = ["env", f"SRPNODE_REFERENCE={STABLE}"]


@pytest.fixture
def internet():
    with Internet(link=None) as made:
        yield made


def start(internet, name, entries=None, nat=NatKind.PORT_RESTRICTED):
    home = internet.terminal([*SOCKET_0_5, *reference_command()], nat)
    return Client(home, name, "0.0.0.0", entries or internet.server.entries)


def ask(internet, *words):
    return json.loads(internet.server.run("peers", *words, "--json"))


def read(internet, *words):
    return " ".join(internet.server.run("peers", *words).decode().split())


def names(subject):
    return [finding["name"] for finding in subject["findings"]]


@pytest.mark.long
def test_an_application_with_one_entry_is_stuck_although_its_nat_forgets_it(internet):
    """The NAT has Linux's default timeouts, so the node's first heartbeat may come too late."""
    peer = start(internet, "one entry", internet.server.entries[:1])

    def is_stuck():
        return "stuck" in names(ask(internet, peer.peer_id)["peers"][0])

    eventually(is_stuck, "a stuck peer")

    assert read(internet, peer.peer_id).endswith(
        "the application lacks the entry of identity b, which `srpnode info` prints."
    )


def test_a_relayed_pair_leads_from_the_busiest_peer_to_a_block(internet):
    a, b = (settle(start(internet, name, nat=NatKind.SYMMETRIC)) for name in "ab")
    a.wait_join(b)
    for number in range(20):
        a.stream(SUBCLUSTER, EVENT, bytes([number]) * 800, to=b)
    b.wait_message(bytes([19]) * 800)

    assert "The node relayed a packet between them" in read(internet, a.peer_id, b.peer_id)
    rows = {row["peerId"]: row for row in ask(internet, "--busiest")["peers"]}
    assert rows[a.peer_id]["bytes"] > 20 * 800

    internet.server.run("block", rows[a.peer_id]["address"])

    answer = ask(internet, a.peer_id, b.peer_id)
    assert (names(answer["peers"][0])[0], names(answer["pair"])) == ("blocked", ["not_served"])


def test_two_peers_of_0_5_in_two_rooms_hear_of_the_lobby(internet):
    a, b = (settle(start(internet, name)) for name in "ab")
    for peer in (a, b):
        peer.join("private")

    eventually(lambda: "lobby" in names(ask(internet, a.peer_id, b.peer_id)["pair"]), "the fault")


@pytest.mark.long
def test_pages_are_unknown_by_their_addresses_and_marked_by_their_ids(internet):
    pages = [
        settle(Client(internet.page("chromium"), name, "", internet.server.entries))
        for name in "ab"
    ]
    wait_direct(pages)
    home = next(iter(internet.homes.values())).address

    eventually(lambda: "an address of the gateway" in read(internet, home), "the cause")
    answer = ask(internet, *(page.peer_id for page in pages))

    assert [peer["gateway"] for peer in answer["peers"]] == [True, True]
    assert names(answer["pair"]) == ["meet"]
    assert " gateway " in read(internet)
    homes = [each.address for each in internet.homes.values()]
    assert "cannot tell whether they meet" in read(internet, *homes)
    eventually(lambda: ask(internet, "--busiest")["totals"]["gatewayBytes"], "the gateway's total")
