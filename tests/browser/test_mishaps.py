"""The example pages in outages, with people who act at once, and with right-to-left text."""

import base64
import contextlib
import os
import subprocess
import time
from pathlib import Path

import pytest

from srpnode import Encryption
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.internet import Internet
from tests.support.clients.pages import PARTNER, poll
from tests.support.clients.visiting import leave, sees, visit
from tests.support.clients.visitors import start
from tests.support.lab.fixtures import laboratory
from tests.support.lab.nat import NatKind
from tools.node import node, web_dir

__all__ = ["laboratory"]

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("mishaps")]  # they share two browsers

TRANSFER_TIMEOUT_S = 60  # the default of upload()
HEBREW = "שלום!"  # in a left-to-right layout, the "!" is at the wrong end


@pytest.fixture(scope="module")
def internet(laboratory):
    with Internet() as made:
        url = made.server.keep_history("hello", "srpnode messenger")
        made.web.entries = lambda: url
        yield made


@pytest.fixture(scope="module")
def browsers(internet):
    first = internet.page("chromium", "/tests/visitor.html", is_local=True)  # it may write files
    internet.local_webs[first.name].entries = internet.web.entries
    return [first, internet.page(PARTNER, "/tests/visitor.html")]


@pytest.fixture
def pages(browsers):
    yield browsers
    for page in browsers:
        page.request("discard")


@pytest.fixture
def key():
    return os.urandom(16).hex()


@contextlib.contextmanager
def outage(internet):
    internet.server.kill()
    try:
        yield
    finally:
        internet.server.start()


def read(page, selector, name="innerText"):
    return page.request("property", selector=selector, name=name)


def shows(page, selector, text):
    poll(lambda: text in read(page, selector), f"{text!r} in {selector}")


def press(page, line, button):
    poll(lambda: page.request("press", line=line, button=button), button)


def open_messenger(page, key, name):
    """Returns the person's link."""
    visit(page, f"/examples/messenger.html?person={key}", name)
    sees(page, f"online as {name}")
    return read(page, "#second", "hash")


def has_two_conversations(page):
    return page.request("has", selector="#chats li:not([hidden]) ~ li:not([hidden])")


def keeps_focus(page, text):
    poll(lambda: text in (page.request("focused")["text"] or ""), f"the focus on {text!r}")


def create_link(name):
    """The link of a person who never comes."""
    return f"#name={name}#{Encryption.create_key_pair().public_key.hex()}"


def test_a_late_conversation_does_not_take_over_a_line(internet, pages, key):
    page = pages[0]
    open_messenger(page, key, "alice")
    page.request("type", selector="#start input", text=create_link("cleo"))
    shows(page, "#title", "cleo")

    with outage(internet):
        page.request("type", selector="#start input", text=create_link("dora"))
        page.request("fill", selector="#say input", text="only for")
    sees(page, "The conversation with dora is ready")
    page.request("fill", selector="#say input", text=" cleo")
    page.request("click", selector="#say button")

    shows(page, "#talk", "only for cleo")
    assert read(page, "#title") == "cleo"
    page.request("click", selector="#notices button")
    assert (read(page, "#title"), read(page, "#talk")) == ("dora", "")


def test_an_invitation_from_an_outage_outlasts_its_tab(internet, pages, key):
    alice, bob = pages
    open_messenger(alice, key, "alice")
    link = open_messenger(bob, key, "bob")

    with outage(internet):
        alice.request("type", selector="#start input", text=link)
        sees(alice, "The invitation to bob is not sent yet")
        assert not alice.request("has", selector="#chats li")
        sees(alice, "offline")
        alice.request("type", selector="#start input", text=create_link("cleo"))
        sees(alice, "The invitation to cleo is not sent yet")
        alice.request("discard")
        visit(alice, f"/examples/messenger.html?person={key}", "alice")
        sees(alice, "The invitation to bob is not sent yet")
        poll(lambda: "to bob is not sent" in alice.request("readSecondTab"), "a second tab")

    press(bob, "invites you", "Accept")
    shows(bob, "#title", "alice")
    bob.request("type", selector="#say input", text="good morning")
    shows(alice, "#chats", "good morning")
    shows(alice, "#chats", "cleo")
    poll(lambda: "good morning" in alice.request("readSecondTab"), "the line in both tabs")
    poll(lambda: "not sent" not in alice.request("text"), "both invitations")
    assert read(alice, "#chats", "childElementCount") == 2

    bob.request("choose", selector="#photo", file="notes.jpg", size=100)
    sees(bob, "“notes.jpg” is not an image")
    bob.request("activate", selector="#details summary")
    bob.request("activate", selector="#leave")
    bob.request("activate", selector="#agree")
    keeps_focus(bob, "Whoever has your link")


def invite_each_other(internet, pages, key):
    """Returns both links, once each person has the other's line."""
    alice, bob = pages
    links = [open_messenger(alice, key, "alice"), open_messenger(bob, key, "bob")]
    with outage(internet):
        alice.request("type", selector="#start input", text=links[1])
        bob.request("type", selector="#start input", text=links[0])

    for page, text in ((alice, "good morning"), (bob, HEBREW)):
        sees(page, "Members")
        page.request("type", selector="#say input", text=text)

    for page in pages:
        shows(page, "#talk", "good morning")
        shows(page, "#talk", HEBREW)
    return links


def test_people_who_invite_each_other_have_one_conversation(internet, pages, key):
    alice, bob = pages
    invite_each_other(internet, pages, key)

    for page in pages:
        assert not has_two_conversations(page)
        assert page.request("runsLeftward", selector="#talk", text=HEBREW)
    open_messenger(alice, key, "alice")
    poll(lambda: HEBREW in read(alice, "#chats") and not has_two_conversations(alice), "one row")
    alice.request("click", selector="#chats li:not([hidden]) button")

    bob.request("activate", selector="#details summary")
    bob.request("fill", selector="#add input", text=create_link("cleo"))
    bob.request("activate", selector="#add button")
    sees(bob, "a new conversation with alice and cleo, without the earlier messages")
    bob.request("activate", selector="#agree")
    keeps_focus(bob, "Members")
    sees(bob, "alice, cleo")
    press(alice, "invites you", "Accept")
    shows(alice, "#title", "bob, ")
    assert read(alice, "#talk") == ""
    press(alice, HEBREW, read(alice, "#chats li:not([hidden]) [aria-current=false]"))
    shows(alice, "#talk", "good morning")
    shows(alice, "#talk", HEBREW)

    alice.request("click", selector="#leave")
    alice.request("click", selector="#agree")
    poll(lambda: read(alice, "#chats", "childElementCount") == 1, "only the new conversation")


def decline_and_write_back(pages, key):
    """Bob declines Alice's invitation, and then writes to her himself. Returns her link."""
    alice, bob = pages
    links = [open_messenger(alice, key, "alice"), open_messenger(bob, key, "bob")]
    alice.request("type", selector="#start input", text=links[1])
    press(bob, "invites you", "Decline")
    bob.request("type", selector="#start input", text=links[0])
    shows(bob, "#title", "alice")
    bob.request("type", selector="#say input", text="lunch?")
    shows(alice, "#talk", "lunch?")
    return links[0]


def test_an_answer_reaches_a_person_who_had_declined_and_so_does_a_removal(pages, key):
    alice, bob = pages
    decline_and_write_back(pages, key)

    alice.request("type", selector="#say input", text="gladly")
    shows(bob, "#talk", "gladly")

    alice.request("click", selector="#details summary")
    press(alice, "bob", "Remove")
    sees(bob, "You were removed")
    shows(alice, "#title", "Only you")
    bob.request("type", selector="#say input", text="too late")  # as if it had been on its way
    sees(bob, "“too late” may not be shown")
    alice.request("type", selector="#say input", text="alone")
    poll(lambda: "not sent" not in sees(alice, "alone"), "the confirmation")
    assert "too late" not in sees(alice, "lunch?")


def test_a_removal_ends_both_groups_of_people_who_invited_each_other(internet, pages, key):
    alice, bob = pages
    links = invite_each_other(internet, pages, key)
    alice.request("click", selector="#details summary")

    press(alice, "bob", "Remove")

    sees(bob, "You were removed")
    shows(alice, "#title", "Only you")
    assert read(bob, "#say", "hidden")
    poll(lambda: not has_two_conversations(bob), "one row")
    bob.request("type", selector="#start input", text=links[0])
    alice.request("click", selector="#close")
    sees(alice, "bob invites you")
    open_messenger(alice, key, "alice")
    poll(lambda: "Only you" in read(alice, "#chats") and not has_two_conversations(alice), "a row")
    alice.request("click", selector="#chats li:not([hidden]) button")
    shows(alice, "#talk", "good morning")
    shows(alice, "#talk", HEBREW)

    alice.request("type", selector="#add input", text=links[1])
    alice.request("click", selector="#agree")
    shows(bob, "#chats", "alice added you")


def test_a_further_group_needs_consent_and_a_removal_ends_it_even_unread(internet, pages, key):
    alice, bob = pages
    link = decline_and_write_back(pages, key)
    bob.request("click", selector="#leave")
    bob.request("click", selector="#agree")
    poll(lambda: not bob.request("has", selector="#chats li"), "no conversation")

    bob.request("type", selector="#start input", text=link)

    shows(alice, "#invitations", "bob invites you")

    with outage(internet):  # the group stays unread, as it is just after a reload
        press(alice, "invites you", "Accept")
        poll(lambda: has_two_conversations(alice), "a row for the unread group")
        older_row = "#chats li:not([hidden]) ~ li:not([hidden])"
        alice.request("click", selector=f"{older_row} button")
        alice.request("click", selector="#details summary")
        press(alice, "bob", "Remove")

    shows(alice, "#title", "Only you")
    poll(lambda: not has_two_conversations(alice), "one row")
    sees(bob, "You were removed")


def invite(_, pages, key):
    """Bob accepts Alice's invitation, so they have only one group. Returns both links."""
    alice, bob = pages
    links = [open_messenger(alice, key, "alice"), open_messenger(bob, key, "bob")]
    alice.request("type", selector="#start input", text=links[1])
    press(bob, "invites you", "Accept")
    shows(bob, "#title", "alice")
    return links


def remove(page, name):
    page.request("click", selector="#details summary")
    press(page, name, "Remove")


def add(page, link):
    """Returns the question that the page has asked."""
    page.request("type", selector="#add input", text=link)
    poll(lambda: read(page, "#dialog", "open"), "the question")
    question = read(page, "#question")
    page.request("click", selector="#agree")
    return question


def confirms(page, text):
    poll(lambda: "not sent" not in sees(page, text).lower(), "the confirmation")


@pytest.mark.parametrize("meet", [invite, invite_each_other])
def test_a_removed_person_cannot_read_a_line_from_after_the_click(internet, pages, key, meet):
    alice, bob = pages
    meet(internet, pages, key)
    bob.request("type", selector="#say input", text="any news?")  # answers go to this line's group
    shows(alice, "#talk", "any news?")

    with outage(internet):
        remove(alice, "bob")
        for text in ("a secret", "another secret"):
            alice.request("type", selector="#say input", text=text)
        sees(alice, "not sent yet")

    shows(alice, "#title", "Only you")
    confirms(alice, "another secret")
    assert read(alice, "#talk").index("a secret") < read(alice, "#talk").index("another secret")
    assert "secret" not in sees(bob, "You were removed")
    assert read(alice, "#notices") == ""


def test_a_line_is_not_sent_if_its_tab_ends_before_the_removal(internet, pages, key):
    alice, bob = pages
    invite(internet, pages, key)

    with outage(internet):
        remove(alice, "bob")
        alice.request("type", selector="#say input", text="a secret")
        sees(alice, "not sent yet")
        alice.request("discard")

    open_messenger(alice, key, "alice")
    shows(alice, "#chats", "bob")
    alice.request("click", selector="#chats button")
    shows(alice, "#talk", "Not sent. The page was closed during a removal")
    alice.request("type", selector="#say input", text="no news")
    assert "secret" not in sees(bob, "no news")


def test_a_removed_person_does_not_learn_who_is_added_next(internet, pages, key):
    alice, bob = pages
    invite(internet, pages, key)

    with outage(internet):
        remove(alice, "bob")
        alice.request("type", selector="#add input", text=create_link("cleo"))
        sees(alice, "Adding cleo waits for the server")

    sees(alice, "cleo will be able to read everything")
    alice.request("click", selector="#agree")
    shows(alice, "#talk", "You added cleo")
    sees(bob, "You were removed")
    assert (read(bob, "#title"), read(bob, "#talk")) == ("alice", "")


def remove_and_add_again(pages, links):
    alice, bob = pages
    remove(alice, "bob")
    shows(alice, "#title", "Only you")
    assert "bob will be able to read everything" in add(alice, links[1])
    shows(bob, "#talk", "alice added you")


def open_third(page, key):
    """Bob's browser becomes Cleo's. Returns her link."""
    return open_messenger(page, f"{key}3", "cleo")


def test_a_third_person_reads_everything_after_a_removal(internet, pages, key):
    alice, bob = pages
    links = invite(internet, pages, key)
    bob.request("type", selector="#say input", text="good morning")
    shows(alice, "#talk", "good morning")
    remove_and_add_again(pages, links)

    question = add(alice, open_third(bob, key))

    assert "cleo will be able to read everything" in question
    press(bob, "invites you", "Accept")
    for text in ("good morning", "alice added bob", "alice added you"):
        shows(bob, "#talk", text)


def test_a_merged_conversation_has_one_row_and_promises_a_third_person_nothing(
    internet, pages, key
):
    alice, bob = pages
    remove_and_add_again(pages, invite_each_other(internet, pages, key))

    visit(bob, f"/examples/messenger.html?person={key}", "bob")
    rows = bob.request("countMost", selector="#chats li:not([hidden])", until="alice added you")
    question = add(alice, open_third(bob, key))

    assert (rows["most"], question) == (
        1,
        "This starts a new conversation with bob and cleo, without the earlier messages.",
    )
    press(bob, "invites you", "Accept")
    shows(bob, "#title", "alice, ")
    bob.request("type", selector="#say input", text="thank you")
    shows(alice, "#talk", "thank you")
    assert "good morning" not in read(alice, "#talk")


def test_the_first_page_explains_a_short_secret(pages):
    visit(pages[0], "/examples/first.html#lobby")

    shows(pages[0], "#report", "fewer than 16 characters")


def test_a_group_that_has_shrunk_stays_apart_from_a_private_conversation(pages, key):
    page = pages[0]
    cleo, dora = (Encryption.create_key_pair().public_key.hex() for _ in range(2))
    open_messenger(page, key, "alice")
    for name, person in (("cleo", cleo), ("dora", dora)):
        page.request("type", selector="#start input", text=f"#name={name}#{person}")
        shows(page, "#title", name)
    page.request("click", selector="#details summary")
    page.request("type", selector="#add input", text=f"#name=cleo#{cleo}")
    page.request("click", selector="#agree")
    shows(page, "#talk", "You added cleo")

    page.request("click", selector="#details summary")
    press(page, "dora", "Remove")

    poll(lambda: read(page, "#title") == "cleo", "the removal")
    assert has_two_conversations(page)


def test_a_title_from_an_outage_outlasts_its_tab(internet, pages, key):
    alice, bob = pages
    link = f"/examples/team.html#{key}"
    visit(alice, link, "alice")
    sees(alice, "online")

    with outage(internet):
        for title in ("Lake", "Lake trip"):
            alice.request("click", selector="#rename")
            alice.request("type", selector="#newTitle", text=title)
        assert "Lake trip" in sees(alice, "not saved yet")
        alice.request("discard")
        visit(alice, link, "alice")
        assert "Lake trip" in sees(alice, "not saved yet")

    visit(bob, link, "bob")
    sees(bob, "Lake trip")
    poll(lambda: "not saved yet" not in alice.request("text"), "the confirmation")
    shows(alice, "#title", "Lake trip")

    with outage(internet):
        alice.request("click", selector="#rename")
        alice.request("type", selector="#newTitle", text="Older")
        sees(alice, "not saved yet")
        alice.request("discard")
    bob.request("click", selector="#rename")
    bob.request("type", selector="#newTitle", text="Newer")
    poll(lambda: "not saved yet" not in sees(bob, "Newer"), "the confirmation")
    visit(alice, link, "alice")
    sees(alice, "“Older” was not saved")
    for page in pages:
        shows(page, "#title", "Newer")

    bob.request("choose", selector="#photo", file="notes.jpg", size=100)
    sees(bob, "“notes.jpg” is not an image")


def test_an_error_leaves_the_warning_about_a_guessable_name(pages):
    page = pages[0]
    visit(page, "/examples/team.html#lobby", "alice")
    sees(page, "online")

    for name in ("notes.txt", "plan.txt"):
        page.request("choose", selector="#photo", file=name, size=100)
        text = sees(page, f"“{name}” is not an image")

    assert "Anybody who guesses “lobby”" in text
    assert "notes.txt" not in text
    page.request("click", selector="#notices button")
    assert "plan.txt" not in sees(page, "Anybody who guesses “lobby”")


def open_team_chat(_, pages, key):
    for page, name in zip(pages, ("alice", "bob"), strict=True):
        visit(page, f"/examples/team.html#{key}", name)
        sees(page, "online")


@pytest.mark.parametrize(
    ("meet", "application", "button", "news"),
    [
        (open_team_chat, "a0", "Show photo (0.1 MB)", "This photo has expired or was removed"),
        (invite, "a1", "Show", "This photo was erased"),
    ],
    ids=["team chat", "messenger"],
)
def test_showing_a_photo_that_has_gone_unannounced_says_so(
    internet, pages, key, meet, application, button, news
):
    alice, bob = pages
    photo = base64.b64encode((web_dir().parent / "docs/pictures/page.png").read_bytes()).decode()
    meet(internet, pages, key)
    alice.request("choose", selector="#photo", file="lake.png", base64=photo)
    shows(bob, "#talk", button)
    alice.request("discard")
    internet.server.run("purge", f"--application={application}")

    press(bob, "alice", button)

    shows(bob, "#talk", news)
    assert not bob.request("has", selector="#talk button")


def test_a_photo_from_a_long_outage_is_sent(internet, pages, key):
    page = pages[0]
    photo = base64.b64encode((web_dir().parent / "docs/pictures/page.png").read_bytes()).decode()
    visit(page, f"/examples/team.html#{key}", "alice")
    sees(page, "online")

    with outage(internet):
        page.request("choose", selector="#photo", file="lake.png", base64=photo)
        time.sleep(TRANSFER_TIMEOUT_S + 2)
        assert "“lake.png” is not sent yet" in page.request("text")

    sees(page, "Show photo")
    poll(lambda: "not sent" not in page.request("text"), "the confirmation")
    assert read(page, "#notices") == ""


def test_a_name_from_an_outage_reaches_the_others(internet, pages, key):
    alice, bob = pages
    visit(alice, f"/examples/chat.html#{key}", "alice")
    visit(bob, f"/examples/chat.html#{key}", "bob")
    sees(bob, "alice is here")

    with outage(internet):
        alice.request("change", selector="#name", text="alicia")

    shows(bob, "#people", "alicia")


def test_the_chat_tells_a_path_from_a_whisper(pages, key):
    alice, bob = pages
    visit(alice, f"/examples/chat.html#{key}", "alice")
    visit(bob, f"/examples/chat.html#{key}", "Bob Lee")
    sees(alice, "Bob Lee is here")

    alice.request("type", selector="#say input", text="/Bob Lee ")
    sees(alice, "type your message for Bob Lee after the name")
    for text in ("/Bob Lee psst", "/bobby a secret"):
        alice.request("type", selector="#say input", text=text)
    sees(alice, "nobody here is called bobby")
    assert read(alice, "#say input", "value") == "/bobby a secret"
    alice.request("type", selector="#say input", text="/usr/bin is where it lives")

    sees(bob, "to you alone")
    assert "secret" not in sees(bob, "/usr/bin is where it lives")


def test_a_whisper_to_a_person_who_has_left_reaches_no_namesake(pages, key):
    alice, other = pages
    link = f"/examples/chat.html#{key}"
    visit(alice, link, "alice")
    visit(other, link, "Ann Lee")
    sees(alice, "Ann Lee is here")
    visit(other, link, "Ann")
    sees(alice, "Ann Lee left")
    sees(alice, "Ann is here")

    alice.request("type", selector="#say input", text="/Ann Lee a secret")

    sees(alice, "nobody here is called Ann Lee")
    alice.request("type", selector="#say input", text='/Ann "Lee has left"')
    assert "secret" not in sees(other, "Lee has left")

    other.request("readSecondTab")
    poll(lambda: read(alice, "#people").count("Ann") == 2, "a second Ann")
    alice.request("type", selector="#say input", text="/Ann a secret")
    sees(alice, "2 people here are called Ann")


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "field"),
    [("chat", "#say input"), ("team", "#line"), ("hello", "#line")],
)
def test_hebrew_runs_from_right_to_left(pages, key, name, field):
    page = pages[0]
    visit(page, f"/examples/{name}.html#{key}", "alice")
    sees(page, {"chat": "nobody else", "team": "online"}.get(name, "Hello"))

    page.request("fill", selector=field, text=HEBREW)
    assert page.request("has", selector=f"{field}:dir(rtl)")
    page.request("type", selector=field, text=HEBREW)

    poll(lambda: page.request("runsLeftward", selector="#talk", text=HEBREW), "the direction")


@pytest.mark.long
def test_each_line_of_the_editor_has_its_own_direction(pages, key):
    page = pages[0]
    visit(page, f"/examples/editor.html#{key}", "alice")
    sees(page, "Write together")

    page.request("paste", text=f"hello!\n{HEBREW}", key="End")

    poll(lambda: page.request("runsLeftward", selector="#text", text=HEBREW), "the direction")
    assert not page.request("runsLeftward", selector="#text", text="hello!")


def open_file_drop(pages, key):
    for page, name in zip(pages, ("alice", "bob"), strict=True):
        visit(page, f"/examples/files.html#{key}", name)
    for page in pages:
        sees(page, "1 other here")


def test_equal_files_are_all_offered_and_a_folder_is_explained(pages, key):
    alice, bob = pages
    open_file_drop(pages, key)

    alice.request("dropFolder", selector="#drop", folder="holiday")
    for name in ("one.txt", HEBREW, "one.txt"):
        alice.request("choose", selector="#drop input", file=name, size=100)

    sees(alice, "“holiday” is not offered: it is a folder")
    for name in ("one.txt", HEBREW):
        sees(bob, name)
    bob.request("activate", selector='[aria-label="Get one.txt"]')
    poll(lambda: alice.request("text").count("bob has the file") == 2, "both confirmations")
    assert [read(page, "#files", "childElementCount") for page in pages] == [2, 2]
    leave(alice)

    assert sees(bob, "alice left").count("Save") == 2
    assert bob.request("has", selector=f'a[download="{HEBREW}"][href^="blob:"]')
    assert bob.request("runsLeftward", selector="#files", text=HEBREW)
    keeps_focus(bob, "one.txt")


def test_a_file_that_is_dropped_beside_the_box_is_offered(pages, key):
    alice, bob = pages
    open_file_drop(pages, key)

    assert alice.request("dropFile", selector="footer", file="map.txt")

    press(bob, "map.txt", "Get")
    sees(bob, "Save")
    sees(alice, "bob has the file")
    assert [page.request("asksToStay") for page in pages] == [False, False]


def test_a_changed_file_is_withdrawn_and_both_sides_are_told(pages, key):
    alice, bob = pages
    open_file_drop(pages, key)
    alice.request("writeFile", file="plan.txt", text="first", selector="#drop input")
    sees(bob, "from alice")
    alice.request("writeFile", file="plan.txt", text="second")

    press(bob, "plan.txt", "Get")

    sees(alice, "the file was changed or removed. Choose it again")
    assert "Try again" not in sees(bob, "alice has changed or removed the file")
    alice.request("writeFile", file="plan.txt", text="second", selector="#drop input")
    sees(bob, "from alice")
    poll(lambda: read(bob, "#files", "childElementCount") == 1, "the end of the failed transfer")
    assert read(alice, "#files", "childElementCount") == 1

    alice.request("writeFile", file="plan.txt", text=2000 * "3", selector="#drop input")
    sees(bob, "2 kB")
    assert [read(page, "#files", "childElementCount") for page in pages] == [1, 1]

    alice.request("writeFile", file="copy.txt", text=2000 * "3", selector="#drop input")
    sees(bob, "copy.txt")
    alice.request("writeFile", file="copy.txt", text="fourth")
    press(bob, "plan.txt", "Get")
    assert "failed" not in sees(bob, "Save")

    alice.request("choose", selector="#drop input", file="plan.txt", size=100)  # another folder's
    sees(bob, "plan.txt (2)")
    assert bob.request("has", selector='[aria-label="Get plan.txt (2)"]')


def test_a_file_outlasts_its_first_sender(internet, pages, key, tmp_path):
    alice, bob = pages
    open_file_drop(pages, key)
    alice.request("choose", selector="#drop input", file="map.png", size=1000)
    sees(bob, "from alice")
    (tmp_path / "map.png").write_bytes(1000 * b"\x07")

    with start(internet, "file_transfer.py", "put", key, str(tmp_path / "map.png")) as terminal:
        try:
            sees(bob, "from alice, ")
            leave(alice)
            sees(bob, "from Guest")
            press(bob, "map.png", "Get")

            sees(bob, "Save")
            assert terminal.wait(DEADLINE_S) == 0
        finally:
            terminal.kill()


def test_an_interrupted_transfer_says_so(pages, key):
    alice, bob = pages
    open_file_drop(pages, key)
    alice.request("choose", selector="#drop input", file="film.mp4", size=50_000_000)
    press(bob, "film.mp4", "Get")
    poll(lambda: read(bob, "progress", "value"), "the first bytes")
    assert [page.request("asksToStay") for page in pages] == [True, True]

    leave(alice)

    sees(bob, "The transfer from alice failed: it was interrupted")
    assert not bob.request("asksToStay")


@pytest.mark.long
def test_the_command_of_the_empty_host_page_publishes_the_chat(internet, pages, tmp_path):
    page = pages[1]  # the command names its web server, which the author must reach
    visit(page, "/examples/host/")
    sees(page, "No applications yet")
    home = internet.world.site("author", NatKind.PORT_RESTRICTED).hosts[0].namespace
    (tmp_path / "web").symlink_to(web_dir())
    path = f"{Path(node()).parent}:{os.environ['PATH']}"

    command = home.enter(["env", f"PATH={path}", "sh", "-c", read(page, "#command")])
    subprocess.run(command, cwd=tmp_path, check=True, timeout=DEADLINE_S)

    shows(page, "#list", "Chat")
