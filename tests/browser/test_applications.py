"""Signed applications: published by a command, found, checked, installed and run in browsers."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Callable, Iterator
from functools import partial

import pytest

from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.internet import Internet
from tests.support.clients.pages import PARTNER, poll
from tests.support.lab.fixtures import laboratory
from tests.support.lab.nat import NatKind
from tools.node import WEB, node, web_dir

__all__ = ["laboratory"]

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("applications")]  # they share two browsers
Published = subprocess.Popen[bytes]
Publish = Callable[..., Published]


class Guest:
    """Somebody in front of the page that lists applications."""

    def __init__(self, internet: Internet, browser: str, name: str) -> None:
        self.page = internet.page(browser, "/tests/visitor.html", is_local=True)
        self.web = internet.local_webs[self.page.name]
        self.page.request("visit", url="/examples/host/", **{"as": name})
        self.installed: set[str] = set()
        self.sees("connected")

    def sees(self, text: str, inside: bool = False) -> None:
        poll(lambda: text in self.page.request("text", inside=inside), text)

    def does(self, what: str, **how: object) -> None:
        self.page.request(what, **how)

    def presses(self, button: str, line: str, inside: bool = False) -> None:
        """Presses a button in a line of a list as soon as it is there."""
        press = partial(self.page.request, "press", line=line, button=button, inside=inside)
        poll(press, f"{button} beside {line}")

    def starts(self, name: str) -> None:
        if name not in self.installed:
            self.presses("Install", name)
            self.installed.add(name)
        self.presses("Open", name)
        self.sees("All applications")  # the back button appears once the application has opened

    def goes_back(self) -> None:
        self.does("click", selector="#back")

    def enters(self, room: str) -> None:
        self.sees("Enter", inside=True)
        self.does("change", selector="[name=room]", text=room, inside=True)
        self.does("click", selector="#door button", inside=True)


@pytest.fixture(scope="module")
def internet(laboratory: None) -> Iterator[Internet]:
    with Internet() as made:
        yield made


@pytest.fixture(scope="module")
def publish(internet: Internet, tmp_path_factory: pytest.TempPathFactory) -> Publish:
    """Starts to publish a page of the examples or tests. A test can drive it in its frame."""
    home = internet.world.site("author", NatKind.PORT_RESTRICTED).hosts[0].namespace
    folder = tmp_path_factory.mktemp("author")
    for source in (*(WEB / "examples").glob("*.*"), *(WEB / "tests").glob("*.*")):
        shutil.copy(source, folder)
    for page in folder.glob("*.html"):
        page.write_text(page.read_text() + '<script type="module" src="application.js"></script>')
    (folder / "peers.json").write_text(json.dumps(internet.server.entries))
    (folder / "author.key").write_text(32 * "a1")

    def start(page: str, name: str, version: int, key: str = "author.key") -> Published:
        command = [node(), str(web_dir() / "publish.js"), page, name, str(version), "--key", key]
        return subprocess.Popen(home.enter(command), cwd=folder, stdout=subprocess.DEVNULL)

    return start


@pytest.fixture(scope="module")
def guests(internet: Internet, publish: Publish) -> list[Guest]:
    """Applications are published while the browsers of Alice and Bob start."""
    commands = [
        publish("chat.html", "Chat", 1),
        publish("files.html", "File drop", 1),
        publish("intruder.html", "One", 1),
        publish("intruder.html", "Two", 1),
        publish("notebook.html", "Notebook", 1),
    ]
    made = [Guest(internet, "chromium", "alice"), Guest(internet, PARTNER, "bob")]
    assert [command.wait(DEADLINE_S) for command in commands] == [0] * len(commands)
    return made


def test_chat_runs(guests: list[Guest]) -> None:
    alice, bob = guests
    for guest in guests:
        guest.starts("Chat")
        guest.enters("lobby")
    for guest in guests:
        guest.sees("directly connected", inside=True)
    alice.does("type", selector="#say input", text="good morning", inside=True)
    bob.sees("good morning", inside=True)
    for guest in guests:
        guest.goes_back()


def test_file_drop_runs(guests: list[Guest]) -> None:
    alice, bob = guests
    for guest in guests:
        guest.starts("File drop")
        guest.enters("lobby")
    alice.does("choose", selector="input[type=file]", file="a.jpg", size=99_999, inside=True)
    bob.presses("Get", "a.jpg", inside=True)
    bob.sees("Save", inside=True)
    for guest in guests:
        guest.goes_back()


def test_an_application_gets_state_history_and_flush(guests: list[Guest]) -> None:
    alice, bob = guests
    for guest in guests:
        guest.starts("Notebook")
    alice.sees("reliable member", inside=True)
    alice.does("type", selector="input", text="milk", inside=True)
    alice.sees("confirmed milk", inside=True)
    bob.sees("signed milk", inside=True)
    identity = alice.page.request("text", inside=True).split()[0]
    assert "Applications" not in alice.page.request("text"), "the application has the only header"

    alice.does("reload")
    alice.presses("Open", "Notebook")

    alice.sees(identity, inside=True)
    bob.does("reload")
    bob.presses("Open", "Notebook")
    bob.sees("reliable member", inside=True)
    alice.does("type", selector="input", text="bread", inside=True)
    bob.sees("signed bread", inside=True)
    assert "signed milk" not in bob.page.request("text", inside=True)
    for guest in guests:
        guest.goes_back()


def test_applications_stay_in_their_frames(guests: list[Guest]) -> None:
    """Two applications also ask for the same key: only copies of one hear each other."""
    alice, bob = guests
    for guest, name in ((alice, "One"), (alice, "Two"), (bob, "One")):
        guest.starts(name)
        guest.sees("ready", inside=True)
        tried = guest.page.request("text", inside=True)
        assert "closed" in tried
        assert "open" not in tried
        guest.does("type", selector="input", text=f"{name} of {guest.page.name}", inside=True)
        guest.goes_back()
    alice.presses("Open", "One")
    alice.sees(f"One of {bob.page.name}", inside=True)
    assert "Two" not in alice.page.request("text", inside=True)
    alice.goes_back()


def test_pages_install_and_talk_without_any_server(internet: Internet, guests: list[Guest]) -> None:
    alice, bob = guests
    alice.starts("Two")
    internet.server.kill()
    bob.starts("Two")
    bob.sees("ready", inside=True)
    bob.does("type", selector="input", text="still here", inside=True)
    alice.sees("still here", inside=True)
    for guest in guests:
        guest.goes_back()
    internet.server.start()


def test_only_the_author_can_publish_an_update(publish: Publish, guests: list[Guest]) -> None:
    alice, _ = guests
    # Published here, because a crash of the only node loses files that no page has fetched.
    assert publish("hello.html", "Hello", 2).wait(DEADLINE_S) == 0
    before = alice.page.request("text").count("Remove")
    alice.presses("Install", "Hello")
    poll(lambda: alice.page.request("text").count("Remove") > before, "the installation")
    commands = [
        publish("hello.html", "Hello", 9, key="stranger.key"),
        publish("hello.html", "Hello", 3),
    ]
    assert [command.wait(DEADLINE_S) for command in commands] == [0, 0]
    alice.presses("Install", "version 9")
    alice.sees("another author has signed this Hello")
    alice.presses("Update", "version 2")
    alice.sees("version 3")


def test_what_is_installed_runs_without_its_web_server(guests: list[Guest]) -> None:
    for guest in guests:
        guest.starts("Chat")
        guest.does("waitForWorker")
        guest.web.is_lost = True
        guest.does("reload")
        guest.presses("Open", "Chat")
        guest.sees("Enter", inside=True)
