"""Lists of addresses as long as the public blocklists."""

import re
import subprocess
from ipaddress import ip_network
from pathlib import Path

import pytest

from srpnode import parse
from srpnode.config.load import load
from srpnode.errors import OperatorError
from tests.support.base.replay import dice
from tests.support.servers.lists import long_list, write_lists

MANUAL = Path(__file__).parents[2] / "docs/server/access.md"


@pytest.fixture
def file(tmp_path):
    path = tmp_path / "srpnode.toml"
    path.touch()
    return path


def test_both_lists_together_take_ten_thousand_prefixes(file):
    lists = {"allow_prefixes": long_list(10), "deny_prefixes": long_list(9990, 1)}
    write_lists(file, **lists)

    access = load(str(file)).config.access

    assert {key: getattr(access, key) for key in lists} == lists


@pytest.mark.parametrize(("allowed", "denied"), [(11, 9990), (0, 12_000)])
def test_the_refusal_of_a_longer_list_names_nftables(file, allowed, denied):
    write_lists(file, allow_prefixes=long_list(allowed), deny_prefixes=long_list(denied, 1))

    with pytest.raises(OperatorError, match=r"more than 10000 .* an nftables set"):
        load(str(file))


def merge_lists(folder):
    command = re.search(r"^    mkdir .*?deny\.toml$", MANUAL.read_text(), re.M | re.S)[0]
    return subprocess.call(["sh", "-c", command.replace("/etc/", "")], cwd=folder)


def test_the_command_of_the_manual_keeps_the_old_list_if_a_file_is_missing(file, tmp_path):
    (tmp_path / "blocklist.txt").write_text("192.0.2.0/24")
    (tmp_path / "own.txt").touch()
    merge_lists(tmp_path)
    (tmp_path / "blocklist.txt").unlink()

    assert merge_lists(tmp_path) != 0

    assert load(str(file)).config.access.deny_prefixes == ["192.0.2.0/24"]


def test_the_command_of_the_manual_merges_lists_of_the_usual_formats(file, tmp_path):
    downloaded = '# a title\n; another\n\n192.0.2.0/24 ; SBL1\n198.51.100.7\t3\n203.0.113.1"]'
    (tmp_path / "blocklist.txt").write_text(downloaded)
    (tmp_path / "own.txt").write_text("  2001:db8::/32\r\n\r\n10.0.0.0/8# office\r\n")

    assert merge_lists(tmp_path) == 0

    assert load(str(file)).config.access.deny_prefixes == [
        "192.0.2.0/24",
        "198.51.100.7/32",
        "203.0.113.1/32",
        "2001:db8::/32",
        "10.0.0.0/8",
    ]


@pytest.mark.parametrize(("prefix", "is_warned"), [("::ffff:0:0/96", True), ("0.0.0.0/0", False)])
def test_a_list_that_refuses_all_of_ipv4_by_accident_causes_a_warning(file, prefix, is_warned):
    write_lists(file, deny_prefixes=["fc00::/7", prefix])

    assert ("refuses all IPv4 clients" in str(load(str(file)).warnings)) == is_warned


def test_prefixes_are_read_and_written_as_ipaddress_does():
    def outcome(read, text):
        try:
            return str(read(text))
        except ValueError:
            return None

    def draw(separator, count, parts):
        length = dice.choice(["", "/0", "/08", "/24", "/32", "/33", "/64", "/128", "/129", "/"])
        return separator.join(dice.choices(parts, k=dice.choice([count - 1, count]))) + length

    texts = [draw(".", 4, ["0", "0", "10", "010", "255", "256"]) for _ in range(2000)]
    texts += [draw(":", 8, ["0", "0", "0", "2001", "0db8", "", "1.2.3.4"]) for _ in range(4000)]

    assert {text: outcome(parse.prefix, text) for text in texts} == {
        text: outcome(ip_network, text) for text in texts
    }
