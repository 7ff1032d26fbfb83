"""The shopping list with its real service worker, under a path of a reverse proxy."""

import contextlib
import json
import socket
from types import SimpleNamespace

import pytest

from srpnode.core.logwire import PAGE_RECORDS
from srpnode.sync import create_secret, join
from tests.browser.front import PATH, Front
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.manual import shell
from tests.support.clients.pages import Browser, WebServer, poll
from tests.support.clients.visiting import leave, sees, visit
from tests.support.lab.fixtures import laboratory
from tests.support.servers.site import Site
from tools.node import web_dir

__all__ = ["laboratory"]

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("list")]  # they share two browsers

HERE = SimpleNamespace(enter=list, socket=socket.socket)  # the namespace of the test's process
LIST = f"{PATH}/srp/examples/list/"
LIBRARY = "../../dist/srpnode.js"


def start_server(history="7d"):
    web_dir()
    return Site("[[application]]", 'name = "hello"', f'history = "{history}"', gateway=False)


class Tab:
    """The list in one tab. An item reads "milk", "milk (bought)" or "milk (not sent)"."""

    def __init__(self, page):
        self.page = page

    def open(self, secret=""):
        visit(self.page, f"{LIST}#{secret}" if secret else LIST)

    def install(self, secret):
        self.open(secret)
        self.is_current()
        self.page.request("waitForWorker")

    def add(self, name):
        self.page.request("type", selector="#line", text=name)
        sees(self.page, name)
        poll(lambda: not self.page.request("has", selector="[aria-busy=true]"), "a saved edit")

    def buy(self, name):
        self.page.request("click", selector=f'li:has([aria-label="Remove {name}"]) input')

    def remove(self, name):
        self.page.request("click", selector=f'[aria-label="Remove {name}"]')

    def read(self):
        return self.page.request("items")["items"]

    def shows(self, *items, arrange=list):
        try:
            poll(lambda: arrange(self.read()) == arrange(items), f"the items {items}")
        except AssertionError as error:
            error.add_note(f"the tab shows {self.read()}")
            raise

    def set_own_list(self, front, secret):
        self.page.request("store", item=f"shopping list of {front.origin}{PATH}/", value=secret)

    def visit_until(self, secret, selector):
        """Each visit runs the files that the one before it has fetched."""

        def has_it():
            self.open(secret)
            poll(lambda: self.page.request("has", selector=ended), "a list or an error")
            return self.page.request("has", selector=selector)

        ended = "[data-synced=true], #problem:not([hidden]), #broken"
        poll(has_it, f"a release with {selector}", nap_s=1)

    def list_caches(self):
        return self.page.request("listCaches")["names"]

    def is_current(self):
        poll(lambda: self.page.request("has", selector="[data-synced=true]"), "the server's list")


class User:
    """A browser with two tabs."""

    def __init__(self, kind, driver, front):
        self._names, self._driver, self._front = (kind, f"{kind}-tab"), driver, front
        self._make_tabs()
        self.browser = Browser(kind, HERE, f"{front.origin}/tabs?name={kind}")
        self._await_tabs()

    def _make_tabs(self):
        for name in self._names:
            self._driver.pages.pop(name, None)
        self.tab, self.other_tab = (Tab(self._driver.page(name)) for name in self._names)

    def _await_tabs(self):
        for page in (self.tab.page, self.other_tab.page):
            page.wait(lambda at=page: at.events(at.name, "loaded"), lambda: "a tab", DEADLINE_S)

    def reopen(self, secret):
        """Ends the browser abruptly. It saves localStorage late, so the own list is set again."""
        self.browser.stop()
        self._make_tabs()
        self.browser.start()
        self._await_tabs()
        self.tab.set_own_list(self._front, secret)
        self.tab.open(secret)


@pytest.fixture(scope="module")
def stage(laboratory):
    with contextlib.ExitStack() as stack:
        site = stack.enter_context(start_server())
        driver = stack.enter_context(WebServer(HERE, "127.0.39.1", list, port=0))
        front = stack.enter_context(contextlib.closing(Front(driver.origin)))
        users = {}

        def find_user(kind):
            if kind not in users:
                users[kind] = User(kind, driver, front)
                stack.callback(users[kind].browser.close)
            return users[kind]

        yield SimpleNamespace(site=site, front=front, users=users, find_user=find_user)


@pytest.fixture
def front(stage):
    front = stage.front
    front.server, front.drops_reads, front.edits = stage.site.url, False, {}
    front.set_line("up")
    yield front
    for user in stage.users.values():
        leave(user.tab.page)
        leave(user.other_tab.page)


@pytest.fixture(params=["chromium", pytest.param("firefox", marks=pytest.mark.long)])
def user(stage, front, request):
    return stage.find_user(request.param)


@pytest.fixture
def secret():
    return create_secret()


def write(server, secret, *names, status="needed"):
    """Another member edits the list."""
    with join(server.url, "hello", secret) as room:
        for name in names:
            room.send("item", {"name": name, "status": status})


def list_statuses(room):
    return [event.data["status"] for event in room.latest("item", 9)]


def test_two_users_edit_offline_across_restarts_and_end_with_one_list(stage, front, secret):
    alice, bob = stage.find_user("chromium"), stage.find_user("firefox")
    write(stage.site, secret, "milk", "eggs")
    for user in (alice, bob):
        user.tab.install(secret)

    front.set_line("down")
    alice.tab.add("tea")
    bob.tab.add("bread")
    bob.tab.open(secret)
    sees(bob.tab.page, "bread")
    assert "expires 7 days after its last change" in sees(bob.tab.page, "offline")
    for user in (alice, bob):
        user.reopen(secret)
    alice.tab.shows("milk", "eggs", "tea (not sent)")
    alice.tab.open()  # as an installed application does
    alice.tab.shows("milk", "eggs", "tea (not sent)")
    bob.tab.shows("milk", "eggs", "bread (not sent)")
    alice.tab.buy("milk")
    bob.tab.remove("eggs")
    alice.tab.shows("milk (bought) (not sent)", "eggs", "tea (not sent)")
    bob.tab.shows("milk", "bread (not sent)")
    assert alice.tab.page.request("audit")["found"] == []
    front.set_line("up")

    alice.tab.shows("bread", "milk (bought)", "tea", arrange=sorted)
    bob.tab.shows(*alice.tab.read())


def test_two_tabs_edit_offline_and_one_closes_for_good(stage, front, user, secret):
    write(stage.site, secret, "milk")
    user.tab.install(secret)
    user.other_tab.install(secret)

    front.set_line("down")
    user.tab.add("tea")
    user.other_tab.add("bread")
    leave(user.other_tab.page)
    user.tab.open(secret)
    user.tab.shows("milk", "tea (not sent)", "bread (not sent)")
    user.other_tab.open(secret)
    sees(user.other_tab.page, "milk")
    user.other_tab.buy("milk")
    front.set_line("up")

    user.tab.shows("bread", "milk (bought)", "tea", arrange=sorted)
    user.other_tab.shows(*user.tab.read())


def test_an_older_edit_of_a_closed_tab_arrives_last_and_loses(stage, front, user, secret):
    write(stage.site, secret, "milk")
    user.tab.install(secret)
    user.other_tab.install(secret)

    front.set_line("down")
    user.tab.buy("milk")
    user.tab.shows("milk (bought) (not sent)")
    user.other_tab.remove("milk")
    user.other_tab.shows()
    leave(user.tab.page)
    front.set_line("up")

    arrived = ["needed", "removed", "bought", "removed"]
    with join(stage.site.url, "hello", secret) as room:
        eventually(lambda: list_statuses(room) == arrived, "the repeated removal")
    user.other_tab.shows()


@pytest.mark.long
def test_a_first_visit_says_loading_and_shows_no_removed_item(stage, front, user, secret, tmp_path):
    with join(stage.site.url, "hello", secret, state=tmp_path) as room:
        for _ in range(PAGE_RECORDS):
            room.queue("item", {"name": "milk", "status": "needed"})
        room.flush()
    write(stage.site, secret, "milk", status="removed")
    write(stage.site, secret, "tea")
    front.drops_reads, front.spared_reads = True, 1

    user.tab.open(secret)

    poll(lambda: user.tab.page.request("has", selector="[data-synced=false]"), "a partial list")
    assert "loading" in user.tab.page.request("text")
    assert user.tab.read() == []
    user.tab.add("eggs")
    front.drops_reads = False
    front.set_line("up")
    user.tab.shows("tea", "eggs")
    assert "loading" not in user.tab.page.request("text")


@pytest.mark.long
def test_the_link_of_a_friend_leaves_the_own_list_in_place(stage, front, user, secret):
    friends = create_secret()
    write(stage.site, secret, "milk")
    write(stage.site, friends, "beer")
    user.tab.set_own_list(front, secret)
    user.tab.install(secret)

    user.tab.open(friends)
    user.tab.shows("beer")
    sees(user.tab.page, "My list")
    assert user.tab.page.request("audit")["found"] == []
    user.tab.open()

    user.tab.shows("milk")
    user.tab.page.request("click", selector=f'#lists [href="#{friends}"]')
    user.tab.shows("beer")


@pytest.mark.long
def test_the_first_link_of_a_friend_does_not_become_the_own_list(stage, front, user, secret):
    write(stage.site, secret, "beer")
    user.tab.set_own_list(front, "")
    user.tab.install(secret)

    user.tab.open()
    user.tab.is_current()
    user.tab.add("a present")

    user.tab.shows("a present")
    user.tab.page.request("click", selector=f'#lists [href="#{secret}"]')
    user.tab.shows("beer")


def count_lists(tab):
    return tab.page.request("property", selector="#lists", name="childElementCount")


def test_a_new_list_becomes_the_own_one_and_the_previous_one_stays(stage, front, user, secret):
    write(stage.site, secret, "milk")
    user.tab.set_own_list(front, secret)
    user.tab.install(secret)
    before = count_lists(user.tab)
    front.set_line("down")

    user.tab.page.request("activate", selector="#new", times=2)

    assert "loading" not in sees(user.tab.page, "You can edit the list now")
    assert count_lists(user.tab) == before + 1
    front.set_line("up")
    sees(user.tab.page, "The list is empty")
    user.tab.add("tea")
    user.tab.add("שלום!")
    user.tab.add("milk")
    user.tab.add("eggs")
    user.tab.page.request("doubleClick", selector='[aria-label="Remove milk"]')
    user.tab.shows("tea", "שלום!", "eggs")
    user.tab.remove("eggs")
    user.tab.shows("tea", "שלום!")
    user.tab.page.request("activate", selector='[aria-label="Remove tea"]')
    poll(
        lambda: "שלום!" in (user.tab.page.request("focused")["text"] or ""), "the next row's focus"
    )
    assert user.tab.page.request("runsLeftward", selector="#items", text="שלום!")
    user.tab.open()
    user.tab.shows("שלום!")
    user.tab.page.request("click", selector=f'#lists [href="#{secret}"]')
    user.tab.shows("milk")


def test_a_list_with_a_typed_link_opens_with_a_warning(stage, front, user):
    with join(stage.site.url, "hello", "family", public=True) as room:
        room.send("item", {"name": "milk", "status": "needed"})

    user.tab.open("family")

    user.tab.shows("milk")
    sees(user.tab.page, "Anybody who guesses")


def test_offline_edits_of_two_tabs_keep_their_order_after_a_reload(stage, front, user, secret):
    user.tab.install(secret)
    user.other_tab.install(secret)
    front.set_line("down")
    for name in ("bread", "eggs", "tea"):
        user.tab.add(name)
    user.other_tab.add("last")
    leave(user.other_tab.page)
    user.tab.open(secret)
    sees(user.tab.page, "last")

    front.set_line("up")

    user.tab.shows("bread", "eggs", "tea", "last")


def test_a_reader_that_lags_behind_its_confirmations_skips_no_edit(stage, front, user, secret):
    user.tab.install(secret)
    front.drops_reads = True
    write(stage.site, secret, "bread")
    user.tab.add("tea")
    user.tab.shows("tea")

    front.set_line("down")
    user.tab.open(secret)
    user.tab.shows("tea")
    front.drops_reads = False
    front.set_line("up")

    user.tab.shows("bread", "tea")


def test_a_repeated_visit_shows_the_list_before_any_response(stage, front, user, secret):
    write(stage.site, secret, "milk")
    user.tab.install(secret)
    leave(user.tab.page)
    front.set_line("silent")

    user.tab.open(secret)

    user.tab.shows("milk")
    assert user.tab.page.request("has", selector="[data-synced=false]")


def return_to(front, user, secret, *stale):
    """Opens the list offline, where it has the stale items, and then lets it reach the server."""
    front.set_line("down")
    user.tab.open(secret)
    user.tab.shows(*stale)
    front.set_line("up")
    user.tab.is_current()


def test_after_a_purge_the_screen_has_only_the_new_items(stage, front, user, secret):
    write(stage.site, secret, "milk", "eggs")
    user.tab.install(secret)
    leave(user.tab.page)

    shell("srpnode history purge --application hello", stage.site.node)
    write(stage.site, secret, "tea")

    return_to(front, user, secret, "milk", "eggs")
    user.tab.shows("tea")
    return_to(front, user, secret, "tea")


def test_after_a_restore_the_screen_has_the_backup_and_the_new_items(
    stage, front, user, secret, tmp_path
):
    write(stage.site, secret, "milk")
    shell(f"srpnode history export {tmp_path}/backup", stage.site.node)
    write(stage.site, secret, "eggs")
    user.tab.install(secret)
    leave(user.tab.page)

    with start_server() as restored:
        shell(f"srpnode history import {tmp_path}/backup", restored.node)
        write(restored, secret, "tea", "bread")
        front.server = restored.url

        return_to(front, user, secret, "milk", "eggs")
        user.tab.shows("milk", "tea", "bread")
        leave(user.tab.page)


@pytest.mark.long
def test_expired_items_leave_the_screen(front, user, secret):
    with start_server("2s") as site, join(site.url, "hello", secret) as room:
        front.server = site.url
        user.tab.install(secret)
        user.tab.add("milk")
        user.tab.shows("milk")
        leave(user.tab.page)

        eventually(lambda: not room.latest("item"), "the expiry")

        return_to(front, user, secret, "milk")
        user.tab.shows()
        leave(user.tab.page)


def test_an_upgrade_replaces_the_files_all_together(front, user, secret):
    asked = []

    def fail(_):
        asked.append(True)
        return 502, b""

    def has_new_files():
        user.tab.open(secret)
        user.tab.is_current()
        text = user.tab.page.request("text")
        assert ("New page" in text) == ("New library" in text)
        return "New page" in text

    user.tab.install(secret)
    front.edits = {
        "/list/": lambda body: (200, body + b"New page"),
        "/srpnode.js": fail,
    }
    assert not has_new_files()
    eventually(lambda: len(asked) >= 2, "a comparison and a download")
    assert not has_new_files()

    front.edits["/srpnode.js"] = lambda body: (200, body + b"\ndocument.body.append('New library')")
    poll(has_new_files, "the new files", nap_s=1)

    front.set_line("down")
    user.tab.open(secret)
    sees(user.tab.page, "New library")


def break_page(_):
    return 200, b"document.body.id = 'broken'; throw new Error('a bad release')"


@pytest.mark.long
def test_an_upgrade_repairs_a_page_whose_script_throws(front, user, secret):
    user.tab.install(secret)
    front.edits = {"/page.js": break_page}
    user.tab.visit_until(secret, "#broken")

    front.edits = {}

    user.tab.visit_until(secret, "[data-synced=true]")


@pytest.mark.long
def test_a_page_keeps_its_release_until_it_is_gone(front, user, secret):
    old, new = user.tab, user.other_tab
    old.install(secret)
    old.open(secret)
    old.is_current()
    front.edits = {
        "/list/": lambda body: (200, body + b"<p id=new>"),
        "/srpnode.js": lambda body: (200, body + b"// new"),
    }
    new.visit_until(secret, "#new")
    front.edits["/worker.js"] = lambda body: (200, body + b"// without the memory of the last")
    new.page.request("replaceWorker")
    new.visit_until(secret, "#new")

    assert not old.page.request("load", url=LIBRARY).endswith("// new")
    assert new.page.request("load", url=LIBRARY).endswith("// new")

    def has_one_release():
        new.page.request("tellWorker", text="update")
        return len(new.list_caches()) == 2  # with the index

    leave(old.page)
    poll(has_one_release, "the end of the old release", nap_s=1)


def test_the_server_has_the_manifest_and_its_icon(stage):
    folder = LIST.removeprefix(PATH)

    (icon,) = json.loads(stage.site.get(f"{folder}manifest.json").body)["icons"]

    assert stage.site.get(folder + icon["src"]).headers["Content-Type"] == icon["type"]
