"""The samples of "Work offline" and its recipes run as programs, with and without their server."""

import sys

import pytest

from srpnode.sync import create_secret, join
from tests.support.base.ports import free_port
from tests.support.clients.manual import ROOT, blocks
from tests.support.servers.running import Running
from tests.support.servers.site import Site
from tools.node import node, web_dir

pytestmark = pytest.mark.full

PAGE = "docs/guide/offline.md"
RECIPES = "docs/reference/offline-recipes.md"
EXAMPLE = ROOT / "web/examples/list"


@pytest.fixture(scope="module")
def site():
    with Site('[[application]]\nname = "hello"\nhistory = "1d"', gateway=False) as running:
        yield running


@pytest.fixture
def secret():
    return create_secret()


@pytest.fixture
def room(site, secret):
    with join(site.url, "hello", secret) as joined:
        yield joined


@pytest.fixture
def sample(site, secret, tmp_path):
    def start(language, heading, before="", after="", is_online=True, page=PAGE):
        server = site.url if is_online else f"http://127.0.0.1:{free_port()}"
        code = f"{before}\n{blocks(page, language, heading)[0]}{after}"
        if language == "python":
            names = f"from srpnode.sync import join\nserver, secret = {server!r}, {secret!r}\n"
            words = sys.executable, "-u", "-c", names + code
        else:
            names = f"import {{ join }} from '{web_dir()}/src/node.js'\n"
            names += f"const [server, secret] = [{server!r}, {secret!r}]\n"
            words = node(), "--input-type=module", "-e", names + code
        return Running(*words, cwd=tmp_path, bufsize=0)

    return start


def read_until(program, *wanted):
    """Returns when the program has printed all these lines, in any order."""
    missing = set(wanted)
    while missing:
        missing.discard(program.line())


@pytest.mark.parametrize(("language", "wait"), [("python", ""), ("js", "await ")])
def test_a_queued_event_arrives(room, sample, language, wait):
    with sample(
        language, "Send offline", after=f"{wait}room.flush()\n{wait}room.close()"
    ) as sensor:
        assert sensor.finish() == 0

    assert room.latest("reading")[0].data == {"celsius": 21.5}


def test_a_chat_shows_its_lines_and_its_title_without_its_server(room, sample):
    room.send("said", {"text": "old"})
    room.set_value("title", "Lake")
    screen = "const [show, showTitle] = [texts => console.log(texts.join()), console.log]"
    close = "process.stdin.on('end', () => room.close()).resume()"
    with sample("js", "Show data offline", screen, close) as chat:
        read_until(chat, "old", "Lake")
        assert chat.finish() == 0

    say = "await room.queue('said', { text: 'new' })"
    with sample("js", "Show data offline", screen, say, is_online=False) as chat:
        read_until(chat, "old,new", "Lake")


def test_a_device_boots_with_its_last_settings(room, sample):
    room.set_value("settings", {"paused": True})
    run = "import sys\nsys.stdin.read()\nroom.close()"
    with sample("python", "Show data offline", "apply = print", run) as device:
        assert device.line() == "{'paused': True}"
        assert device.finish() == 0

    with sample("python", "Show data offline", "apply = print", run, is_online=False) as device:
        assert device.line() == "{'paused': True}"


def test_the_list_has_the_newest_event_of_each_item(room, sample):
    for data in ({"name": "tea", "status": "needed"}, {"name": "eggs"}, None, "no item"):
        room.send("item", data)
    edit = """const show = items => console.log(items.map(each => each.name + each.status).join())
    const { set } = await openList(server, secret, show)
    await set('eggs', 'removed')
    await set('tea', 'bought')
    await set('milk', 'needed')"""

    with sample("js", "Merge offline edits", after=edit, page=RECIPES) as page:
        read_until(page, "teabought,milkneeded")


def test_the_samples_for_pages_are_those_of_the_shopping_list():
    """tests/browser/test_list.py runs them there."""
    (logic,) = blocks(RECIPES, "js", "Merge offline edits")
    (registration,) = blocks(PAGE, "js", "Load the page offline")

    assert logic in (EXAMPLE / "list.js").read_text()
    assert registration in (EXAMPLE / "page.js").read_text().replace("\n  ", "\n")
