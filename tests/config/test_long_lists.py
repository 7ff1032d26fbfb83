"""Lists of addresses as long as the public blocklists."""

import subprocess
from ipaddress import ip_network

import pytest

from srpnode import parse
from srpnode.config.load import load
from srpnode.errors import OperatorError
from tests.support.base.replay import dice
from tests.support.clients.manual import ROOT, blocks
from tests.support.servers.command import EXECUTABLE
from tests.support.servers.lists import long_list, write_lists

# The manual's script gets the real `check`, but no node runs here.
PRELUDE = f'srpnode() {{ [ "$1" = reload ] || {EXECUTABLE} "$@"; }}\numask 077\n'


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


@pytest.mark.parametrize(("allowed", "denied"), [(11, 9990), (0, 10_001), (0, 12_000)])
def test_the_refusal_of_a_longer_list_names_nftables(file, allowed, denied):
    write_lists(file, allow_prefixes=long_list(allowed), deny_prefixes=long_list(denied, 1))

    with pytest.raises(OperatorError, match=r"more than 1[01]000 [^;]*; put .* an nftables set"):
        load(str(file))


def test_one_file_takes_ten_thousand_prefixes_beside_other_keys(file):
    file.write_text(f"keep_alive = 20\n[access]\ndeny_prefixes = {long_list(10_000)}\n")

    assert len(load(str(file)).config.access.deny_prefixes) == 10_000


def test_the_refusal_of_two_long_lists_in_one_file_names_a_drop_in(file):
    file.write_text(f"access.deny_prefixes = {long_list(9000)}\npeer = {long_list(3000)}")

    with pytest.raises(OperatorError, match="move some keys to a drop-in"):
        load(str(file))


def merge_lists(folder):
    """Runs the manual's command, with the package's script, and `folder` in place of /etc."""
    (command,) = blocks("docs/server/access.md", "sh", "Refuse addresses")
    shell, installed, *lists = command.split()
    source = installed.replace("/usr/share/doc/srpnode/", "packaging/debian/")
    script = (ROOT / source).read_text().replace("/etc/", "")
    return subprocess.call([shell, "-c", PRELUDE + script, installed, *lists], cwd=folder)


BAD_DOWNLOADS = {
    "missing": None,
    "empty": "",
    "only comments": "# moved to another URL\r\n\r\n",
    "error page": '<html lang="en">\n<h1>503 Service Unavailable</h1>\n</html>\n',
    "range": "198.51.100.1 - 198.51.100.9\n",
    "range in columns": "198.51.100.0\t198.51.100.255\t24\n",
    "too long beside the allowed prefixes": "\n".join(long_list(11, 1)),
}


@pytest.mark.parametrize("case", BAD_DOWNLOADS)
def test_the_command_of_the_manual_keeps_the_old_list_after_a_bad_download(file, tmp_path, case):
    write_lists(file, allow_prefixes=long_list(9990) if "too long" in case else [])
    installed = tmp_path / "srpnode.toml.d/deny.toml"
    installed.write_text('access.deny_prefixes = ["192.0.2.0/24"]')
    (tmp_path / "own.txt").write_text("203.0.113.7\n")
    if BAD_DOWNLOADS[case] is not None:
        (tmp_path / "blocklist.txt").write_text(BAD_DOWNLOADS[case])

    assert merge_lists(tmp_path) != 0

    assert load(str(file)).config.access.deny_prefixes == ["192.0.2.0/24"]


def test_the_command_of_the_manual_merges_lists_of_the_usual_formats(file, tmp_path):
    downloaded = '# a title\n; another\n\n192.0.2.0/24 ; SBL1\n198.51.100.7\t3\n203.0.113.1"]'
    (tmp_path / "blocklist.txt").write_text(downloaded)
    (tmp_path / "own.txt").write_text("\ufeff  2001:db8::/32\r\r\n10.0.0.0/8# office\r\n")

    assert merge_lists(tmp_path) == 0

    assert load(str(file)).config.access.deny_prefixes == [
        "192.0.2.0/24",
        "198.51.100.7/32",
        "203.0.113.1/32",
        "2001:db8::/32",
        "10.0.0.0/8",
    ]
    assert (tmp_path / "srpnode.toml.d/deny.toml").stat().st_mode & 0o777 == 0o644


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
