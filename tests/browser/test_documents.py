"""Yjs documents in Chromium and Firefox, on a used node and a lossy link."""

import base64
import os
import random
import re
import subprocess
from functools import partial
from urllib.parse import urlencode

import pytest

from srpnode import Encryption
from tests.support.clients.internet import CLUSTER, Internet
from tests.support.clients.manual import blocks
from tests.support.clients.pages import PORT, Handler, poll
from tests.support.clients.release import RELEASED
from tests.support.clients.visiting import leave, sees, visit
from tests.support.lab.fixtures import laboratory
from tests.support.lab.networks import allow_udp
from tools.node import WEB, node, web_dir

__all__ = ["laboratory"]

# The tests share two browsers.
pytestmark = [pytest.mark.full, pytest.mark.xdist_group("documents")]

# Only the requests that drive the page pass.
OFFLINE = f"""table inet restriction {{ chain forward {{
    type filter hook forward priority 0; policy drop
    tcp dport {PORT} accept; tcp sport {PORT} accept
}}; }}
"""
TIGHT = "tight"  # the cluster of an application whose rooms hold only a few scribbles
TIGHT_SETTINGS = "history_room_bytes = 100_000\nhistory_snapshots = true\ngossip = false"
SCRIBBLE_BYTES = 12_000
HOUR_MS = 3_600_000
REACT_MAIN = """
import { StrictMode } from 'react'
import { createRoot } from 'react-dom/client'
import { network } from 'srpnode'

const clusterId = await Encryption.createClusterId('srpnode yjs')
const net = await network({ clusterId, peers: 'https://node.example.org' })
const notes = <Notes name="notes" password={location.hash.slice(1)} network={net} />
createRoot(document.body).render(<StrictMode>{notes}</StrictMode>)
"""
HOOK_MAIN = """
import { StrictMode } from 'react'
import { createRoot } from 'react-dom/client'

function Counter({ id }) {
  const { room, events, synced } = useRoom(location.hash, 'said')
  const text = events.length ? `heard ${events.length}` : synced && 'joined'
  return <button id={id} onClick={() => room.send('said', 'hello')}>{id} {text}</button>
}

function Both() {
  const [showsLeft, setShowsLeft] = useState(true)
  const hide = <button id="hide" onClick={() => setShowsLeft(false)} />
  return <>{showsLeft && <Counter id="left" />}<Counter id="right" />{hide}</>
}

createRoot(document.body).render(<StrictMode><Both /></StrictMode>)
"""


@pytest.fixture(scope="module")
def internet(laboratory):
    with Internet() as made:
        clusters = CLUSTER, "hello", "srpnode chat", "srpnode yjs", "srpnode messenger", TIGHT
        made.url = made.server.keep_history(*clusters, last=TIGHT_SETTINGS)
        yield made


@pytest.fixture(scope="module")
def browsers(internet):
    return [internet.page(browser, "/tests/visitor.html") for browser in ("chromium", "firefox")]


@pytest.fixture
def pages(browsers):
    return [renew(page) for page in browsers]


@pytest.fixture(params=["history", "caches"])
def peers(request, internet):
    return internet.url if request.param == "history" else internet.server.entries


@pytest.fixture
def title():
    return os.urandom(8).hex()


@pytest.fixture
def bundle(tmp_path, monkeypatch):
    """Bundles sources as a project would, and serves each as /manual/NAME.html."""
    serve = Handler.translate_path

    def translate(handler, path):
        folder, _, name = path.rpartition("/")
        return str(tmp_path / name) if folder == "/manual" else serve(handler, path)

    def build(**sources):
        for name, source in sources.items():
            (tmp_path / f"{name}.tsx").write_text(source)
            (tmp_path / f"{name}.html").write_text(
                f'<meta charset="utf-8"><body><script type="module" src="{name}.js"></script>'
            )
        (tmp_path / "srpnode").symlink_to(web_dir())
        options = [
            "--bundle",
            "--minify",
            "--define:process.env.NODE_ENV='development'",
            "--format=esm",
            "--jsx=automatic",
            "--outdir=.",
        ]
        command = [WEB / "node_modules/.bin/esbuild", *tmp_path.glob("*.tsx"), *options]
        modules = {**os.environ, "NODE_PATH": f"{tmp_path}:{WEB}/node_modules"}
        subprocess.run(command, cwd=tmp_path, env=modules, check=True)

    monkeypatch.setattr(Handler, "translate_path", translate)
    return build


@pytest.fixture
def manual(internet, bundle):
    text = (WEB.parent / "docs/guide/yjs.md").read_text()
    text = text.replace("https://node.example.org", internet.url)
    _, page, component, _ = re.findall(r"```jsx?\n(.*?)```", text, re.DOTALL)
    imports = "".join(re.findall(r"import .*\n", page))
    main = REACT_MAIN.replace("https://node.example.org", internet.url)
    bundle(page=page, notes=imports + component + main)


def renew(page):
    """Unloads the page without closing its providers, and loads it again."""
    visit(page, "/tests/desk.html")
    sees(page, "desk")
    return page


class Editor:
    def __init__(self, driver, title, peers, **options):
        self.driver, self.tab = driver, os.urandom(8).hex()
        self.do("open", title=title, peers=peers, **options)

    def do(self, action, **details):
        return self.driver.request("desk", action=action, tab=self.tab, **details)

    def wait(self, **facts):
        poll(lambda: facts.items() <= self.do("look").items(), str(facts))
        return self

    def load(self):
        """The text at the moment of `synced`."""
        return self.wait(synced=True).do("look")["loaded"]


def start_terminal(internet, web):
    return internet.terminal([node(), str(web_dir() / "tests/desk-driver.js"), str(web)])


def test_a_lone_writer_saves_without_flushing_or_closing(pages, peers, title):
    text = ""
    for page in pages:
        editor = Editor(page, title, peers)
        assert editor.load() == text
        editor.do("type", text=page.name)
        editor.wait(held=True, saved=isinstance(peers, str))
        text += page.name
        renew(page)

    assert Editor(pages[0], title, peers).load() == text


def test_tabs_work_together_offline_and_say_why_they_are_offline(internet, pages, title):
    entries = internet.server.entries
    wrong = [{**each, "web": {**each["web"], "fingerprint": "0" * 64}} for each in entries]
    for page in pages:
        first = Editor(page, title + page.name, wrong, state=title)
        first.do("type", text="one")
        second = Editor(page, title + page.name, wrong, state=title).wait(text="one", cursors=2)
        second.do("type", text=" two")
        first.wait(text="one two", connected=False, saved=False, error="FingerprintError")


@pytest.mark.parametrize(
    "peers", ["history", pytest.param("caches", marks=pytest.mark.long)], indirect=True
)
def test_fifty_documents_on_one_network_work_like_one(pages, peers, title):
    titles = [f"{title}-{i}" for i in range(50)]
    pages[0].request("desk", action="openAll", titles=titles, peers=peers, isShared=True)
    for each in titles[::16]:
        pages[0].request("desk", action="type", tab=each, text=each)
        Editor(pages[1], each, peers, isShared=True).wait(text=each, cursors=2, synced=True)


def test_the_page_and_the_react_component_of_the_manual_edit_together(manual, pages, title):
    plain, react = pages

    def shows(page, letters):
        poll(lambda: page.request("has", selector=".cm-content"), "an editor")
        poll(lambda: sorted(page.request("edited")["text"]) == list(letters), letters)

    for page, name in ((plain, "page"), (react, "notes")):
        visit(page, f"/manual/{name}.html#{title}")
        shows(page, "")
    react.request("paste", text="a", key="End")
    shows(plain, "a")
    plain.request("paste", text="b", key="End")

    shows(react, "ab")
    poll(lambda: react.request("edited")["names"] == ["Alice"], "a named cursor")


@pytest.mark.parametrize("editor", [pytest.param("lexical", marks=pytest.mark.long), "tiptap"])
def test_a_rich_text_editor_starts_with_its_content_and_edits_along(
    internet, bundle, pages, title, editor
):
    bundle(rich=(WEB / "tests/rich-editors.jsx").read_text())
    settings = {"editor": editor, "peers": internet.url, "password": title}
    for page in pages:
        visit(page, f"/manual/rich.html#{urlencode({**settings, 'name': page.name})}")
        sees(page, "Welcome")

    for i, page in enumerate(pages):
        page.request("desk", action="write", value=f"line {i}")

    for page in pages:
        sees(page, "line 0")
        assert sees(page, "line 1").count("Welcome") == 1


@pytest.mark.parametrize("removal", [pytest.param("backspace", marks=pytest.mark.long), "undo"])
def test_tiptap_saves_what_is_typed_after_an_oversized_paste_is_removed(
    internet, bundle, pages, title, removal
):
    """Tiptap's UndoManager keeps the removed image in the local document."""
    page = pages[0]
    bundle(rich=(WEB / "tests/rich-editors.jsx").read_text())
    settings = {"editor": "tiptap", "peers": internet.url, "password": title, "name": "Ada"}
    url = f"/manual/rich.html#{urlencode(settings)}"
    visit(page, url)
    sees(page, "Welcome")
    do = partial(page.request, "desk")
    poll(lambda: do(action="look")["saved"], "the saved greeting")
    do(action="paste", value=9_000_000)
    poll(lambda: "DeliveryError" in do(action="look")["errors"], "the refusal")

    do(action=removal)
    do(action="write", value="a sentence")
    poll(lambda: do(action="look")["saved"], "the saved sentence")
    visit(page, url)

    sees(page, "a sentence")


def test_a_released_provider_edits_along_and_its_document_enters_history(internet, pages, title):
    """The released provider has no URL, so it uses only gossip."""
    RELEASED.require()
    terminal = start_terminal(internet, RELEASED.web)
    old = Editor(terminal, title, internet.server.entries)
    old.do("type", text="stored")
    with pytest.raises(RuntimeError, match="without history"):
        old.do("flush")
    old.do("close")

    new = Editor(pages[0], title, internet.url)
    assert new.load() == "stored"
    old = Editor(terminal, title, internet.server.entries)
    new.do("type", text=" new")
    old.wait(text="stored new", cursors=2, synced=True).do("type", text=" old")
    new.wait(text="stored new old", cursors=2).do("flush")
    terminal.close()
    leave(pages[0])
    internet.server.kill()
    internet.server.start()

    assert Editor(pages[1], title, internet.url).load() == "stored new old"
    # The restart has emptied the cache, and this edit refills it.
    editor = Editor(renew(pages[1]), title, internet.url).wait(synced=True)
    editor.do("type", text=" more")
    editor.do("flush")
    editor.do("close")
    terminal = start_terminal(internet, RELEASED.web)
    Editor(terminal, title, internet.server.entries).wait(text="stored new old more")
    terminal.close()


def edit_through_faults(internet, pages, open_editor, released):
    """Returns the words that were shown as saved."""
    draw = random.Random(int(os.environ.get("SEED", "1")))
    editors = [*(open_editor(page).wait(synced=True) for page in pages), released]
    faults = ["close", "wait", "none", "none"] * 3 + ["server", "offline"] * 2
    typed, saved, is_down, offline = [[], [], []], set(), False, None
    for step, fault in enumerate(draw.sample(faults, len(faults))):
        i = draw.randrange(2)
        for writer, word in ((i, f"<{step}>"), (2, f"<{100 + step}>")):
            typed[writer].append(word)
            editors[writer].do("type", text=word)
        editors[i].do("scribble", size=SCRIBBLE_BYTES)
        home = internet.homes[pages[i].name]
        if fault == "wait" and not is_down and home is not offline:
            editors[i].wait(saved=True)
        for editor, words in zip(editors, typed, strict=True):
            saved.update(words if editor.do("look")["saved"] else [])
        if fault == "close":
            editors[i], typed[i] = open_editor(renew(pages[i])), []
        elif fault == "server":
            (internet.server.start if is_down else internet.server.kill)()
            is_down = not is_down
        elif fault == "offline" and offline:
            allow_udp(offline)
            offline = None
        elif fault == "offline":
            home.edge.run("nft", "-f", "-", stdin=OFFLINE)
            offline = home
    editors[0].wait(saved=True)
    return saved | set(typed[0])


@pytest.mark.long  # the gate has its twin in web/tests/yjs.test.js, and expiry in lasting.test.js
def test_a_latecomer_has_all_that_was_shown_as_saved(internet, pages, title):
    """The edits exceed the quota, the pages' clocks are wrong, and a released provider joins in."""

    def open_editor(page):
        skew_ms = 9 * HOUR_MS * (1 if page is pages[0] else -1)
        return Editor(page, title, internet.url, cluster=TIGHT, skewMs=skew_ms)

    RELEASED.require()
    terminal = start_terminal(internet, RELEASED.web)
    released = Editor(terminal, title, internet.url, cluster=TIGHT).wait(synced=True)
    saved = edit_through_faults(internet, pages, open_editor, released)
    for page in pages:
        renew(page)
    released.do("close")

    keeper = open_editor(pages[0])
    assert saved <= set(re.findall(r"<\d+>", keeper.load()))
    keeper.do("disconnect")
    released = Editor(terminal, title, internet.url, cluster=TIGHT)
    assert saved <= set(re.findall(r"<\d+>", released.load()))
    terminal.close()

    # A purge removes records as the end of their retention does.
    cluster = Encryption.create_cluster_id(TIGHT).hex()
    internet.server.run("history", "purge", "--application", cluster)
    latecomer = open_editor(pages[1])
    assert (latecomer.load(), latecomer.do("look")["expired"]) == ("", True)
    latecomer.do("close")
    keeper.do("connect")
    keeper.wait(synced=True).do("flush")
    leave(pages[0])
    assert saved <= set(re.findall(r"<\d+>", open_editor(pages[1]).load()))


@pytest.mark.long
def test_the_chat_loads_older_messages_on_scrolling(internet, pages, title, monkeypatch):
    monkeypatch.setattr(internet.web, "entries", lambda: internet.url)
    pages[0].request("desk", action="chat", title=title, peers=internet.url, count=120)
    for page in pages:
        visit(page, f"/examples/chat.html#{title}", "alice")
        assert "line 0." not in sees(page, "line 119.")
        assert page.request("property", selector="main", name="scrollTop") > 0
        for oldest in (20, 0):
            page.request("scrollToTop", selector="main")
            text = sees(page, f"line {oldest}.")
        assert re.findall(r"line (\d+)", text) == [str(i) for i in range(120)]


def wait_for(page, selector, name):
    poll(lambda: page.request("property", selector=selector, name=name), selector)
    return page.request("property", selector=selector, name=name)


def press(page, line, button):
    poll(lambda: page.request("press", line=line, button=button), button)


def test_the_hook_of_the_manual_hears_under_strict_mode(internet, bundle, pages, title):
    (hook,) = blocks("docs/guide/browser.md", "ts", "React")
    bundle(hook=hook.replace("https://node.example.org", internet.url) + HOOK_MAIN)
    for page in pages:
        visit(page, f"/manual/hook.html#{title}")
        sees(page, "left joined")
        sees(page, "right joined")
    listener, speaker = pages
    speaker.request("click", selector="#left")
    sees(listener, "left heard 1")
    sees(listener, "right heard 1")

    listener.request("click", selector="#hide")
    speaker.request("click", selector="#left")

    assert "left" not in sees(listener, "right heard 2")


def test_the_team_chat_has_names_typing_older_lines_and_photos(internet, pages, monkeypatch):
    monkeypatch.setattr(internet.web, "entries", lambda: internet.url)
    alice, bob = pages
    link = f"/examples/team.html#{os.urandom(16).hex()}"
    visit(alice, link, "alice")
    assert "guesses" not in sees(alice, "online")
    for text in ("the <b>first", *map(str, range(50))):
        alice.request("type", selector="#line", text=text)
    photo = base64.b64encode((WEB.parent / "docs/pictures/browser-chat.png").read_bytes()).decode()
    alice.request("choose", selector="#photo", file="lake.png", base64=photo)
    sees(alice, "Remove")
    poll(lambda: "not sent yet" not in alice.request("text"), "all confirmations")

    visit(bob, link, "bob")
    assert "first" not in sees(bob, "Show photo")
    bob.request("click", selector="#older")
    sees(bob, "the <b>first")
    press(bob, "alice", "Show photo (0.1 MB)")
    poll(lambda: bob.request("has", selector="#talk img"), "the photo")
    bob.request("click", selector="#rename")
    assert bob.request("audit")["found"] == []
    bob.request("type", selector="#newTitle", text="<i>Lake trip")
    sees(alice, "<i>Lake trip")
    bob.request("change", selector="#name", text="robert")

    def is_seen_typing():
        bob.request("change", selector="#line", text="h", event="input")
        return "robert is typing" in alice.request("text")

    poll(is_seen_typing, "the typing")
    assert alice.request("audit")["found"] == []
    press(alice, "Remove", "Remove")
    sees(alice, "will be gone for everybody")
    alice.request("click", selector="#agree")
    sees(alice, "This photo was removed")
    sees(bob, "This photo was removed")
    assert not bob.request("has", selector="#talk img")
    poll(lambda: "typing" not in alice.request("text"), "the end of the typing")
    for page in pages:
        page.request("reload")
        sees(page, "This photo was removed")
        assert not page.request("has", selector="#talk button")
    sees(bob, "<i>Lake trip")


def test_a_view_only_link_follows_the_editor_and_changes_nothing(internet, pages, monkeypatch):
    monkeypatch.setattr(internet.web, "entries", lambda: internet.url)
    editor, viewer = pages
    visit(editor, "/examples/editor.html", "alice")
    sees(editor, "Make a copy")
    editor.request("paste", text="The minutes", key="End")
    poll(lambda: wait_for(editor, "#saving", "textContent") == "saved", "the text")
    editor.request("click", selector="#protect")

    visit(viewer, wait_for(editor, "#view", "link"), "bob")
    assert "guesses" not in sees(viewer, "view only")
    assert not viewer.request("has", selector="[contenteditable=true]")
    viewer.request("paste", text="forged", key="Home")
    editor.request("paste", text=" of May", key="End")

    for page in pages:
        poll(lambda at=page: at.request("edited")["text"] == "The minutes of May", "the text")
    assert editor.request("audit")["found"] == []


def open_messenger(page, query, name):
    """Returns the person's link."""
    visit(page, f"/examples/messenger.html?{query}", name)
    sees(page, f"online as {name}")
    return wait_for(page, "#second[href^='?']", "hash")


def test_the_messenger_reaches_an_offline_person_and_removes_it(
    internet, pages, title, monkeypatch
):
    monkeypatch.setattr(internet.web, "entries", lambda: internet.url)
    alice, bob = pages
    link = open_messenger(bob, f"person={title}", "bob")
    leave(bob)

    open_messenger(alice, f"person={title}{link}", "alice")
    sees(alice, "Write to bob?")
    alice.request("click", selector="#agree")
    alice.request("type", selector="#start input", text=link)
    sees(alice, "Members")
    alice.request("type", selector="#say input", text="good <b>morning")
    photo = base64.b64encode((WEB.parent / "docs/pictures/browser-chat.png").read_bytes()).decode()
    alice.request("choose", selector="#photo", file="lake.png", base64=photo)
    sees(alice, "Erase")
    alice.request("choose", selector="#photo", file="large.png", size=8_000_001)
    sees(alice, "This photo has more than 8 MB")
    press(alice, "large.png", "Discard")
    assert alice.request("property", selector="#chats", name="childElementCount") == 1

    assert open_messenger(bob, f"fbclid=abc&person={title}", "bob") == link
    sees(bob, "alice invites you")
    assert not bob.request("has", selector="#chats button")
    press(bob, "invites you", "Accept")
    sees(bob, "good <b>morning")
    assert not bob.request("has", selector="#talk img")
    sees(bob, "lake.png")
    bob.request("activate", selector="#talk button")
    wait_for(bob, "#talk img:focus", "naturalWidth")
    bob.request("type", selector="#say input", text="thank you")
    sees(alice, "thank you")
    assert [page.request("audit")["found"] for page in pages] == [[], []]

    bob.request("click", selector="#close")
    cleo = Encryption.create_key_pair().public_key.hex()
    alice.request("type", selector="#add input", text=f"#name=cleo#{cleo}")
    sees(alice, "cleo will be able to read everything")
    alice.request("click", selector="#agree")
    sees(alice, "You added cleo")
    assert "invites you" not in sees(bob, "1 unread")
    bob.request("click", selector="#chats button")
    sees(bob, "alice added cleo")

    press(alice, "lake.png", "Erase")
    assert "was erased" not in sees(alice, "will be gone for everybody")
    alice.request("click", selector="#agree")
    sees(alice, "was erased")
    open_messenger(bob, f"person={title}", "bob")
    sees(bob, "alice erased a photo")
    bob.request("click", selector="#chats button")
    sees(bob, "was erased")
    assert not bob.request("has", selector="#talk button")
    alice.request("click", selector="#details summary")
    alice.request("doubleClick", selector="#members button")
    poll(lambda: wait_for(alice, "#title", "textContent") == "cleo", "the removal of only bob")
    alice.request("type", selector="#say input", text="a secret")
    poll(lambda: "a secret" in wait_for(alice, "#talk", "innerText"), "the line")
    assert "a secret" not in sees(bob, "You were removed")
    bob.request("click", selector="#leave")
    bob.request("click", selector="#agree")
    poll(lambda: not bob.request("has", selector="#chats button"), "no conversation")

    alice.request("type", selector="#add input", text=link)
    sees(alice, "bob will be able to read everything")
    alice.request("click", selector="#agree")
    sees(alice, "You added bob")
    alice.request("type", selector="#start input", text=link)
    sees(bob, "Decline all 2")
    bob.request("doubleClick", selector="#invitations .quiet")
    assert "Decline all" not in sees(bob, "invites you")
    poll(lambda: wait_for(alice, "#title", "textContent") == "bob", "the new conversation")
    alice.request("click", selector="#chats [aria-current=false]")
    alice.request("type", selector="#add input", text=link)
    press(bob, "invites you", "Decline all 2")
    assert "invites you" not in sees(bob, "online as")
    assert not bob.request("has", selector="#chats button")


def test_a_query_that_has_an_identity_in_the_messenger_keeps_it(
    internet, pages, title, monkeypatch
):
    monkeypatch.setattr(internet.web, "entries", lambda: internet.url)
    pages[0].request("store", item=f"messenger?{title} seed", value=title)

    link = open_messenger(pages[0], title, "alice")

    assert link.endswith(f"#{Encryption.create_key_pair(title).public_key.hex()}")


def test_the_chat_keeps_an_unsent_line_for_the_next_tab(internet, pages, title, monkeypatch):
    monkeypatch.setattr(internet.web, "entries", lambda: internet.url)
    page = pages[0]
    visit(page, f"/examples/chat.html#{title}", "alice")
    sees(page, "nobody else")
    internet.server.kill()
    try:
        page.request("type", selector="#say input", text="anybody there?")
        sees(page, "not sent yet")
        assert "not sent yet" in sees(page, "offline:")
        page.request("discard")
        visit(page, f"/examples/chat.html#{title}", "alice")
        assert "anybody there?" in sees(page, "not sent yet")
    finally:
        internet.server.start()

    poll(lambda: not page.request("has", selector=".unsent"), "the confirmation")
    visit(page, f"/examples/chat.html#{title}", "alice")
    assert "not sent yet" not in sees(page, "anybody there?")


@pytest.mark.long
@pytest.mark.parametrize("is_overlay", [False, True], ids=["android", "safari"])
def test_a_keyboard_leaves_the_newest_line_in_view(internet, pages, title, monkeypatch, is_overlay):
    monkeypatch.setattr(internet.web, "entries", lambda: internet.url)
    page = pages[0]
    page.request("desk", action="chat", title=title, peers=internet.url, count=20)
    visit(page, f"/examples/chat.html#{title}", "alice")
    sees(page, "line 19.")

    page.request("showKeyboard", leftPx=400, isOverlay=is_overlay)

    for selector in ("#talk li:last-child", "#say input"):
        poll(partial(page.request, "isInView", selector=selector), selector)
    page.request("discard")


def test_the_messenger_copes_with_back_a_second_tab_and_a_discarded_one(
    internet, pages, title, monkeypatch
):
    monkeypatch.setattr(internet.web, "entries", lambda: internet.url)
    alice, bob = pages
    link = open_messenger(alice, f"person={title}", "alice")
    open_messenger(bob, f"person={title}", "bob")
    bob.request("type", selector="#start input", text=link)
    press(alice, "invites you", "Accept")
    sees(alice, "Members")

    alice.request("back")
    sees(alice, "Copy my link")

    bob.request("type", selector="#say input", text="good morning")
    sees(alice, "1 unread")
    poll(lambda: "1 unread" in alice.request("readSecondTab"), "the unread line")
    alice.request("click", selector="#chats button")
    poll(lambda: "unread" not in alice.request("readSecondTab"), "no unread line")

    home = internet.homes[alice.name]
    home.edge.run("nft", "-f", "-", stdin=OFFLINE)
    try:
        alice.request("type", selector="#say input", text="in a tunnel")
        alice.request("discard")
    finally:
        allow_udp(home)
    open_messenger(alice, f"person={title}", "alice")
    sees(bob, "in a tunnel")


def test_a_document_is_saved_while_the_browser_withdraws_its_storage(pages):
    visit(pages[0], "/tests/lost.html")

    assert "no_storage saved" in sees(pages[0], "reopened")
