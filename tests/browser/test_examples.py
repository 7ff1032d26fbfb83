"""The examples of srpnode.js: pages talk to each other and to the examples for terminals."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.internet import Internet
from tests.support.clients.pages import PARTNER, Page, poll
from tests.support.clients.visiting import leave
from tests.support.clients.visitors import KEY, Visitor, start
from tests.support.lab.fixtures import laboratory

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("examples")]  # they share two browsers

__all__ = ["laboratory"]


@pytest.fixture(scope="module")
def internet(laboratory: None) -> Iterator[Internet]:
    with Internet() as made:
        yield made


@pytest.fixture(scope="module")
def browsers(internet: Internet) -> list[Page]:
    return [internet.page(kind, "/tests/visitor.html") for kind in ("chromium", PARTNER)]


@pytest.fixture
def pages(browsers: list[Page]) -> Iterator[list[Page]]:
    yield browsers
    for page in browsers:
        leave(page)


def test_two_pages_and_a_terminal_chat(internet: Internet, pages: list[Page]) -> None:
    alice = Visitor(pages[0], "chat.html", "alice")
    bob = Visitor(pages[1], "chat.html", "bob")
    carol = start(internet, "chat.py", KEY, "carol")
    assert carol.stdin is not None
    assert carol.stdout is not None
    try:
        for visitor in (alice, bob):
            visitor.sees("carol is here")
        alice.does("type", selector="#say input", text="good morning")
        bob.sees("good morning")
        carol.stdin.write("good evening\n")
        carol.stdin.flush()
        for visitor in (alice, bob):
            visitor.sees("good evening")
        bob.does("type", selector="#say input", text="/carol psst")
        heard = ""
        while "(bob): psst" not in heard:
            heard += carol.stdout.readline()
        assert "alice: good morning" in heard
        alice.passes_audit()
    finally:
        carol.kill()
        carol.wait()


def test_files_go_from_page_to_page_and_to_a_terminal(
    internet: Internet, pages: list[Page], tmp_path: Path
) -> None:
    alice = Visitor(pages[0], "files.html", "alice")
    bob = Visitor(pages[1], "files.html", "bob")
    alice.does("choose", selector="#drop input", file="holiday.jpg", size=333_333)
    bob.sees("holiday.jpg")
    bob.sees("from alice")
    bob.does("click", selector="#files button")
    bob.sees("Save")
    alice.sees("bob has the file")
    alice.passes_audit()
    bob.passes_audit()
    target = tmp_path / "target"
    assert start(internet, "file_transfer.py", "get", KEY, str(target)).wait(DEADLINE_S) == 0
    assert target.read_bytes() == 333_333 * b"\x07"


def test_the_page_of_the_manual_chats_in_a_random_room(pages: list[Page]) -> None:
    writer, reader = pages
    writer.request("visit", url="/examples/hello.html", **{"as": ""})
    poll(lambda: re.search("#[0-9a-f]{64}", writer.request("address")), "a key")
    reader.request("visit", url=writer.request("address"), **{"as": ""})

    writer.request("type", selector="#line", text="good morning")  # perhaps before it has joined
    poll(lambda: "good morning" in writer.request("text"), "the first line")
    writer.request("type", selector="#line", text="second")

    poll(lambda: "good morning\nsecond\n" in writer.request("text"), "the own lines")
    poll(lambda: {"morning", "second"} <= set(reader.request("text").split()), "both lines")
    assert writer.request("audit")["found"] == []
