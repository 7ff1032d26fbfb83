"""Address rules spare the identities, and say when they cut a link."""

import socket

import pytest

from srpnode.config.schema import Listen
from srpnode.net.ping import encode_ping
from srpnode.process.interfaces import sibling_address
from tests.support.base.waiting import eventually
from tests.support.servers.command import srpnode

CUT = "the link to the server at 127.0.7.7 is cut, because "


def count_links(node):
    return sum(row["indexed"] and row["validated"] for row in node.query("peers"))


def block(node, what):
    return node.query("block", what=what, seconds=3600).get("warnings", [])


def silent_remedies(node):
    conditions = node.query("status")["conditions"]
    return [each["remedy"] for each in conditions if each["name"] == "peer_silent"]


@pytest.mark.parametrize("addresses", [("127.0.0.1", "127.0.0.1"), ("127.0.0.2", "127.0.0.3")])
def test_an_allow_list_spares_the_identities_but_no_other_port(make_node, addresses):
    node = make_node()
    node.write("[access]", 'allow_prefixes = ["192.0.2.0/24"]')
    text = node.file.read_text()
    for address in addresses:
        text = text.replace('address = "127.0.0.1"', f"address = '{address}'", 1)
    node.file.write_text(text)
    node.start()

    def count_refused():
        return node.query("status")["identities"][0]["counters"]["drop_denied_prefix"]

    eventually(lambda: count_links(node) == 2, "both identities")
    assert count_refused() == 0
    with socket.socket(type=socket.SOCK_DGRAM) as neighbour:
        neighbour.bind((addresses[1], 0))
        neighbour.sendto(encode_ping(), (addresses[0], node.ports[0]))
    eventually(lambda: count_refused() == 1, "the refusal")
    sibling, stranger = node.query("info")[1]["peerId"], addresses[1]
    assert "allow_prefixes" not in str(node.query("explain", peer=sibling))
    assert "allow_prefixes" in node.query("explain", peer=stranger)["peers"][0]["likeliest"]


def test_an_unbound_identity_is_expected_at_the_source_that_the_kernel_chooses():
    bound, unbound = Listen(address="127.0.0.2"), Listen()
    with socket.socket(type=socket.SOCK_DGRAM) as sender:
        sender.connect((sibling_address(unbound, bound), 9))

        assert sibling_address(bound, unbound) == sender.getsockname()[0]


@pytest.mark.parametrize("count", [1, 2])
def test_identities_that_discover_their_nat_reach_each_other(make_node, count):
    node = make_node()
    node.write("[access]", 'deny_prefixes = ["127.0.0.0/8"]')
    text = node.file.read_text()
    node.file.write_text(text.replace("[[listen]]", '[[listen]]\nnat = "auto"', count))

    node.start()

    eventually(lambda: count_links(node) == 2, "both identities")


@pytest.mark.full
def test_a_rule_that_cuts_a_link_is_named(make_node):
    node, other = make_node(), make_node()
    link = f'[[peer]]\naddress = "127.0.7.7:{other.ports[0]}"'
    itself = f'[[peer]]\naddress = "127.0.0.1:{node.ports[0]}"'
    other.write(itself, top="keep_alive = 1")
    other.file.write_text(other.file.read_text().replace('"127.0.0.1"', '"127.0.7.7"'))
    other.start()
    node.write(top="keep_alive = 1")
    node.start()

    def reload(rule):
        node.write(link, itself, "[access]", rule, top="keep_alive = 1")
        return node.query("reload").get("warnings", [])

    [warning] = reload('allow_prefixes = ["192.0.2.0/24"]')
    assert warning.startswith(f"{CUT}access.allow_prefixes does not include 127.0.7.7")
    node.wait_for(warning)
    [warning] = reload('deny_prefixes = ["127.0.0.0/8"]')
    assert warning.startswith(f"{CUT}access.deny_prefixes refuses 127.0.0.0/8")
    assert reload("") == []
    eventually(lambda: count_links(node) == 4 and not silent_remedies(node), "the link")

    said = srpnode("block", "127.0.7.0/24", "-c", str(node.file), check=True).stderr
    assert f"{CUT}the node blocks 127.0.7.0/24" in said
    assert block(node, "192.0.2.1") == []
    remedies = eventually(lambda: silent_remedies(node), "the condition")
    assert "`srpnode unblock 127.0.7.0/24`" in remedies[0]

    node.query("unblock", what="127.0.7.0/24")
    eventually(lambda: not silent_remedies(node), "the link")
    other.end()
    eventually(lambda: silent_remedies(node), "the condition")
    assert "gone for good, remove it from [[peer]]" in silent_remedies(node)[0]


def test_a_block_of_one_ipv6_address_suggests_its_subnet(make_node):
    node = make_node()
    node.write()
    node.start()
    others = "2001:db8::/64", "192.0.2.1", "::1", "64:ff9b::192.0.2.1"

    assert block(node, "2001:db8:0:1::7")[0].endswith("consider blocking 2001:db8:0:1::/64")
    assert [block(node, what) for what in others] == [[]] * len(others)
