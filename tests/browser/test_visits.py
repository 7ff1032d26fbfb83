"""Pages that reload, go offline and come late, in two browsers on a realistic link."""

import os
import re

import pytest

from tests.support.clients.internet import Internet
from tests.support.clients.pages import PARTNER, poll
from tests.support.clients.visiting import leave, sees, visit
from tests.support.lab.fixtures import laboratory

__all__ = ["laboratory"]

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("visits")]  # they share two browsers


@pytest.fixture(scope="module")
def internet(laboratory):
    with Internet() as made:
        yield made


@pytest.fixture(scope="module")
def pages(internet):
    return [internet.page(browser, "/tests/visitor.html") for browser in ("chromium", PARTNER)]


def test_a_strict_content_security_policy_is_explained(pages):
    for page in pages:
        visit(page, "/tests/strict.html")
        assert "'wasm-unsafe-eval'" in sees(page, "PlatformError")


def test_an_empty_host_page_says_how_to_publish(pages):
    visit(pages[0], "/examples/host/")
    assert "publish.js" in sees(pages[0], "No applications yet")
    assert pages[0].request("audit")["found"] == []


def test_a_room_without_a_key_gets_a_random_one_and_namesakes_are_two_people(pages):
    alice, namesake = pages
    visit(alice, "/examples/chat.html", "alice")
    assert "guesses" not in sees(alice, "nobody else")
    link = alice.request("address")
    assert re.search("#([a-z2-7]{5}-?){5}$", link)
    visit(namesake, link, "alice")
    sees(namesake, "alice · direct")

    alice.request("type", selector="#say input", text="good morning")

    for page in pages:
        sees(page, "good morning")
    assert [page.request("has", selector=".mine") for page in pages] == [True, False]


def test_a_provider_works_without_storage_and_says_so(pages):
    visit(pages[0], "/tests/blocked.html")

    sees(pages[0], "no_storage")
    sees(pages[0], "saved")


def test_a_reloaded_chat_has_left_and_lists_no_former_self(pages):
    alice, bob = pages
    visit(alice, "/examples/chat.html#reload", "alice")
    visit(bob, "/examples/chat.html#reload", "bob")
    sees(bob, "alice is here")
    for page, other, text in ((alice, bob, "question"), (bob, alice, "answer")):
        sees(page, "is here")
        page.request("type", selector="#say input", text=text)
        sees(other, text)

    for page, other, name in ((alice, bob, "alice"), (bob, alice, "bob")):
        sees(other, f"{name} is here")
        page.request("reload")
        sees(other, f"{name} left")
        sees(page, "1 other here")
        sees(page, "question")
        text = sees(page, "answer")
        assert text.index("question") < text.index("answer")


def test_pages_keep_identity_outbox_and_delivered_events(internet, pages):
    url = f"/tests/notebook.html#{os.urandom(4).hex()}"
    pairs = [pages, pages[::-1]]
    internet.server.kill()
    for page in pages:
        visit(page, url)
        identity = sees(page, "started").split()[0]
        page.request("type", selector="input", text=page.name)
        sees(page, "stored")
        page.request("reload")
        sees(page, identity)

    internet.server.start()
    for page, other in pairs:
        sees(page, f"signed {other.name}")

    for page, other in pairs:
        page.request("reload")
        sees(page, "reliable member")
        other.request("type", selector="input", text=f"again {other.name}")
        assert f"signed {other.name}" not in sees(page, f"signed again {other.name}")


def test_tabs_share_a_state_and_send_what_a_closed_tab_left(internet, pages):
    pairs = [pages, pages[::-1]]
    internet.server.kill()
    for page, other in pairs:
        visit(page, f"/tests/twice.html#{other.name}", page.name)
        one_id, _, other_id, *_ = sees(page, "closed").split()
        assert one_id != other_id

    internet.server.start()

    for page, other in pairs:
        sees(page, f"signed from {other.name}")


def test_the_editor_merges_edits_and_keeps_the_text_for_a_latecomer(pages):
    def reads(page, text):
        poll(lambda: page.request("edited")["text"] == text, f"{text} in {page.name}")

    alice, bob = pages
    visit(alice, "/examples/editor.html#draft", "alice")
    visit(bob, "/examples/editor.html#draft", "bob")
    sees(alice, "bob · ")
    sees(bob, "alice · ")
    alice.request("paste", text="😀", key="Home")
    reads(bob, "😀")
    bob.request("paste", text=" world", key="End")
    alice.request("paste", text="😁 hello ", key="Home")
    for page in pages:
        reads(page, "😁 hello 😀 world")
        sees(page, "not saved")  # this server has no history
    poll(lambda: bob.request("edited")["names"] == ["alice"], "a named cursor")
    assert alice.request("audit")["found"] == []

    leave(alice)
    assert "alice" not in sees(bob, "nobody else")
    leave(bob)
    visit(alice, "/examples/editor.html#draft", "carol")

    sees(alice, "nobody else")
    reads(alice, "😁 hello 😀 world")
