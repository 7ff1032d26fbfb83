"""The samples of the guide's pages on join() run as programs, beside a second member."""

import signal
import sys

import pytest

from srpnode.sync import create_secret, join
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.manual import blocks
from tests.support.servers.running import Running
from tests.support.servers.site import Site
from tools.node import node, web_dir

pytestmark = pytest.mark.full

URL = "http://127.0.0.1:3516"
# What the samples that are no whole program assume.
NAMES = {
    "python": "import os\nfrom srpnode.sync import connect, join\n"
    f"server, secret = '{URL}', os.environ['SRPNODE_SECRET']\n",
    "js": "import { connect, join } from 'srpnode'\n"
    f"const [server, secret] = ['{URL}', process.env.SRPNODE_SECRET]\n",
}
ROOM = {
    "python": NAMES["python"] + "room = join(server, 'hello', secret)\n",
    "js": NAMES["js"] + "const room = await join(server, 'hello', secret)\n",
}
# A database that takes one line of input for each event, and fails if that line says so.
SAVE = {
    "python": "def save(_, data):\n print(data)\n assert input() == 'up'\n",
    "js": """import { once } from 'node:events'
    async function save(_, data) {
      console.log(data)
      if (String(await once(process.stdin, 'data')) !== 'up\\n') throw new Error('down')
    }
    """,
}
CURSORS = {
    "python": "apply, save_cursor = lambda event: print(event.data), print\n"
    "load_cursor = lambda: {!r}\n",
    "js": "const [apply, saveCursor] = [event => console.log(event.data), console.log]\n"
    "const loadCursor = () => {!r}\n",
}


@pytest.fixture(scope="module")
def site():
    with Site('[[application]]\nname = "hello"\nhistory = "1d"', gateway=False) as running:
        yield running


@pytest.fixture
def room(site, monkeypatch):
    monkeypatch.setenv("SRPNODE_SECRET", secret := create_secret())
    with join(site.url, "hello", secret) as joined:
        yield joined


@pytest.fixture(params=["python", "js"])
def language(request):
    return request.param


@pytest.fixture
def sample(site, language, tmp_path):
    def start(page, heading, before="", after=""):
        """`after` is JavaScript, and also Python without its `await`."""
        code = before + blocks(f"docs/guide/{page}.md", language, heading)[0]
        code = code.replace(URL, site.url)
        if language == "python":
            words = sys.executable, "-u", "-c", code + after.replace("await ", "")
        else:
            code = code.replace("'srpnode'", repr(f"{web_dir()}/src/node.js"))
            words = node(), "--input-type=module", "-e", code + after
        return Running(*words, cwd=tmp_path, bufsize=0)

    return start


def test_the_first_program_prints_the_rooms_lines(room, sample):
    room.send("said", {"text": "earlier\r"})
    lines = b"'earlier\\r'\n'hello'\n"

    with sample("rooms", "Join and send") as program:
        assert (program.finish(), program.output, program.log) == (0, lines, "")


def test_a_reader_gets_its_own_event(room, sample, language):
    show = "const show = texts => texts.length && console.log(...texts)\n" * (language == "js")
    send = "await room.send('said', {'text': 'own'})\n" + "input()" * (language == "python")

    with sample("rooms", "Read events", ROOM[language] + show, send) as program:
        assert program.line() == ("'own'" if language == "python" else "own")


def test_a_client_joins_a_room(room, sample, language):
    send = "await room.send('said', room.fingerprint)\nawait client.close()"

    with sample("rooms", "Join several rooms", NAMES[language], send) as program:
        assert program.finish() == 0

    assert room.latest("said")[0].data == room.fingerprint


def test_the_worker_loses_no_order_to_its_database_and_no_reply_to_sigterm(room, sample, language):
    orders = [room.send("order", text) for text in "abcd"]

    with sample("consume", "Write a worker", SAVE[language]) as worker:
        assert worker.line() == "a"
        worker.stdin.write(b"up\n")
        assert worker.line() == "b"
        worker.stdin.write(b"down\n")
        assert worker.wait(DEADLINE_S) == 1
    for text in "bc":
        with sample("consume", "Write a worker", SAVE[language]) as worker:
            assert worker.line() == text
            worker.send_signal(signal.SIGTERM)
            assert (worker.finish(b"up\n"), worker.output, worker.log) == (0, b"", "")

    assert [reply.data for reply in room.latest("saved", 9)] == [each.id for each in orders[:3]]


def test_a_worker_keeps_its_own_cursor(room, sample, language):
    first = room.send("order", "applied")
    room.send("order", "new")
    last = room.send("other")
    names = ROOM[language] + CURSORS[language].format(first.cursor)

    with sample("consume", "Choose where to start and stop", names, "await room.close()") as worker:
        assert (worker.finish(), worker.output.decode().split()) == (0, ["new", last.cursor])


def test_a_photo_travels_as_an_attachment(room, sample, language, tmp_path):
    (tmp_path / "cat.jpg").write_bytes(b"cat")
    file = "const file = new File(['cat'], 'cat.jpg')\n" * (language == "js")
    show = "print(copy.decode())" if language == "python" else "console.log(await copy.text())"

    with sample("attachments", "Send and receive a file", ROOM[language] + file, show) as program:
        assert program.line() == "cat"

    assert room.download(room.latest("said")[0].data["photo"]) == b"cat"


def test_values_are_set_changed_and_watched(room, sample, language):
    room.set_value("settings", {"language": "de"})

    with sample("values", "Set, change and watch", ROOM[language], "await room.close()") as program:
        assert (program.finish(), program.log) == (0, "")

    assert b"language" in program.output
    assert room.get_value("settings").data == {"language": "de", "theme": "dark"}
    assert room.get_value("title") is None


def test_a_large_file_goes_from_disk_to_disk(room, sample, language, tmp_path):
    (tmp_path / "video.mp4").write_bytes(video := bytes(range(250)) * 1000)

    with sample("attachments", "Large files", ROOM[language], "await room.close()") as program:
        assert (program.finish(), program.log) == (0, "")

    assert program.output.endswith(b"250000 250000\n")
    assert (tmp_path / "copy.mp4").read_bytes() == video


@pytest.mark.parametrize("language", ["python"])
def test_asyncio_sends_side_by_side(room, sample):
    with sample("blocking", "asyncio") as program:
        assert (program.finish(), program.log) == (0, "")

    assert [event.data["text"] for event in room.latest("said", 9)] == ["one", "two"]
