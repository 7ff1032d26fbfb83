"""Tickets and their key files."""

from dataclasses import replace

import pytest

from srpnode.errors import OperatorError
from srpnode.transfer import ticket as tickets
from srpnode.transfer.ticket import Kind, issue_ticket, read_ticket

NODES = [("node.example", 3511), ("node.example", 3512), ("2001:db8::1", 4000)]
TICKET = issue_ticket(Kind.RECEIVE, NODES, None)[0]
TEXT = str(TICKET)


@pytest.mark.parametrize(
    "text",
    [TEXT, TEXT.upper(), f" {TEXT[:40]}\r\n  {TEXT[40:]}\n"],
    ids=["plain", "upper", "wrapped"],
)
def test_a_ticket_survives_copying(text, tmp_path):
    (tmp_path / "ticket").write_text(text)
    assert read_ticket(text, Kind.RECEIVE) == TICKET
    assert read_ticket(f"@{tmp_path}/ticket", Kind.RECEIVE) == TICKET


@pytest.mark.parametrize("token", ["", "shop:1800000000:User/1700000000." + "ab" * 32])
@pytest.mark.parametrize("more", [[], ["http://[2001:db8::1]:81", *NODES]])
def test_a_ticket_and_its_link_carry_urls_and_a_token(more, token):
    ticket = replace(TICKET, nodes=["https://node.example/Prefix", *more], token=token)
    assert ticket.link == f"https://node.example/Prefix/srp/examples/receive/#{ticket}"
    assert read_ticket(ticket.link, Kind.RECEIVE) == ticket


def test_every_truncation_and_typo_is_noticed():
    for at in range(len("srp"), len(TEXT) - 1):
        typo = "b" if TEXT[at] == "a" else "a"
        for text in (TEXT[: at + 1], *(TEXT[:at] + each + TEXT[at + 1 :] for each in (typo, "é"))):
            with pytest.raises(OperatorError, match="truncated or mistyped"):
                read_ticket(text, Kind.RECEIVE)


def test_other_words_kinds_and_versions_are_explained(monkeypatch):
    with pytest.raises(OperatorError, match="not a ticket"):
        read_ticket("photos.zip", Kind.RECEIVE)
    with pytest.raises(OperatorError, match="for `srpnode receive`"):
        read_ticket(TEXT, Kind.CONNECT)
    monkeypatch.setattr(tickets, "VERSION", 0)
    with pytest.raises(OperatorError, match="newer srpnode"):
        read_ticket(TEXT, Kind.RECEIVE)


def test_only_a_key_file_repeats_a_ticket(tmp_path):
    key = tmp_path / "key"
    assert issue_ticket(Kind.RECEIVE, NODES, None)[0].secret != TICKET.secret
    assert issue_ticket(Kind.CONNECT, NODES, key) == issue_ticket(Kind.CONNECT, NODES, key)
    assert len({issue_ticket(kind, NODES, key)[0].secret for kind in Kind}) == len(Kind)
    assert key.stat().st_mode & 0o777 == 0o600


def test_a_key_file_of_version_1_keeps_its_ticket(tmp_path):
    (tmp_path / "key").write_text(f'{{"version": 1, "seed": "{"01" * 32}"}}')
    ticket, _ = issue_ticket(Kind.CONNECT, NODES[:2], tmp_path / "key")
    assert str(ticket) == (
        "srpaebk7wlse3qhpwblejbelnymcottnmbrhas5yjds2jfzfzdinifhvw3on5sgkltfpbqw24dmmuov4dit"
    )


@pytest.mark.parametrize("text", ["", "[]", '{"version": 1, "seed": "01"}', '{"version": 2}'])
def test_another_file_is_neither_used_nor_replaced(tmp_path, text):
    (tmp_path / "key").write_text(text)
    with pytest.raises(OperatorError, match=r"not a key file|newer"):
        issue_ticket(Kind.CONNECT, NODES, tmp_path / "key")
    assert (tmp_path / "key").read_text() == text
