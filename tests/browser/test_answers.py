"""The manual's recipe for a streamed answer, in both languages and with pages in Chromium."""

import asyncio
import contextlib
import re
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

import srpnode
from srpnode.sync import create_secret, join
from tests.browser.window import Window
from tests.support.base import needs
from tests.support.base.waiting import eventually
from tests.support.clients.evaluator import Evaluator, start_node
from tests.support.clients.manual import blocks
from tests.support.clients.members import serve_on_loopback
from tests.support.servers.site import Site

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("answers")]

FUNCTIONS, WATCH = blocks("docs/guide/calls.md", "js", "Stream an answer")
(PYTHON,) = blocks("docs/guide/calls.md", "python", "Stream an answer")
WORD_S = 0.02
OPEN = "const room = (my.room = await join(server, 'hello', secret))\n"
SCREEN = """
my.drafts = []
const showDraft = text => my.drafts.push(text)
const showConversation = events => (my.conversation = events.map(({ data }) => data))
"""
# Notes the cursor of each question that the page follows.
NOTE_FOLLOWED = """
my.followed = []
const listen = room.on.bind(room)
room.on = (names, callback, options) => {
  my.followed.push(options.after)
  return listen(names, callback, options)
}
"""
WRITE = """
async function* speak() {
  for (let number = 0; !my.isFinished; number++) {
    yield `${number}😀 `
    await new Promise(resolve => setTimeout(resolve, wordMs))
  }
}
my.writing = streamAnswer(room, question, speak())
"""


def define(code):
    exec(code, names := {})
    return SimpleNamespace(**names)


def speak(is_finished):
    number = 0
    while not is_finished.is_set():
        yield f"{number}😀 "
        number += 1
        time.sleep(WORD_S)


def write_with_asyncio(url, secret, question, is_finished):
    async def pieces():
        words = speak(is_finished)
        while word := await asyncio.to_thread(next, words, None):
            yield word

    async def write():
        async with srpnode.join(url, "hello", secret) as room:
            await define(PYTHON).stream_answer(room, question, pieces())

    asyncio.run(write())


def write_blocking(url, secret, question, is_finished):
    recipe = define(re.sub("await |async ", "", PYTHON))
    with join(url, "hello", secret) as room:
        recipe.stream_answer(room, question, speak(is_finished))


def write_in_nodejs(url, secret, question, is_finished, functions=FUNCTIONS):
    with start_node() as process:
        run = Evaluator(process, server=url, secret=secret)
        run(OPEN + functions + WRITE, question=question, wordMs=WORD_S * 1000)
        is_finished.wait()
        run("my.isFinished = true; await my.writing; await my.room.close()")


@contextlib.contextmanager
def answering(write, *arguments, **options):
    """The answer grows until the block ends."""
    is_finished = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write, *arguments, is_finished, **options)
        try:
            yield
        finally:
            is_finished.set()
            writing.result()


@pytest.fixture(scope="module")
def site():
    with Site('[[application]]\nname = "hello"\nhistory = "1d"') as running:
        yield running


@pytest.fixture(scope="module")
def window():
    needs.require_root("a browser")
    with contextlib.ExitStack() as stack:
        yield Window("chromium", stack.enter_context(serve_on_loopback()), stack)


def open_chat(page, site, secret):
    page(OPEN + SCREEN + NOTE_FOLLOWED + FUNCTIONS + WATCH, server=site.url, secret=secret)


def wait_for_more(page, text=""):
    """Returns the page's draft once it is longer than this text."""
    page("await until(() => my.drafts.at(-1)?.length > text.length)", text=text)
    return page("return my.drafts.at(-1)")


def restart(site):
    processes = site.node, site.gateway, site.service
    for process in processes:
        process.end(signal.SIGKILL)
    for process in processes:
        process.start()


def count_words(text):
    """Fails unless the text has every word from the first on, once and in order."""
    count = len(text.split())
    assert text == "".join(f"{number}😀 " for number in range(count))
    return count


@pytest.mark.parametrize("write", [write_with_asyncio, write_in_nodejs])
def test_an_answer_survives_a_reload_a_frozen_tab_and_a_restart(site, window, write):
    secret, page, (tab, set_lifecycle) = create_secret(), window.first, window.open_tab()
    open_chat(tab, site, secret)
    tab("await my.room.members()")
    set_lifecycle("frozen")
    open_chat(page, site, secret)
    question = page("return (await my.room.send('question', 'why?')).id")

    with answering(write, site.url, secret, question):
        before_reload = wait_for_more(page, wait_for_more(page))
        page = window.reload()
        open_chat(page, site, secret)
        wait_for_more(page, before_reload)
        restart(site)
        after_restart = wait_for_more(page, page("return my.drafts.at(-1)"))
        set_lifecycle("active")
        wait_for_more(tab, after_restart)

    for reader in (page, tab):
        reader("await until(() => my.conversation.length === 2)")
        asked, answer = reader("return my.conversation")
        assert (asked, answer["id"]) == ("why?", question)
        assert count_words(answer["text"]) >= count_words(after_restart)
        assert [d for d in reader("return my.drafts") if not answer["text"].startswith(d)] == []
        assert reader.driver.errors() == []
        reader("await my.room.close()")


async def store_finished_answers(url, secret, count):
    """Each has as many pieces as one of 25 seconds, so the list loads in several parts."""
    async with srpnode.join(url, "hello", secret) as room:
        for _ in range(count):
            question = await room.send("question", "why?")
            piece = {"id": question.id, "text": "word " * 4}
            await asyncio.gather(*(room.send("piece", piece) for _ in range(100)))
            await room.send("answer", {"id": question.id, "text": "word " * 400})


@pytest.mark.long
def test_a_reload_follows_none_of_30_finished_answers(site, window):
    secret = create_secret()
    asyncio.run(store_finished_answers(site.url, secret, 30))
    with join(site.url, "hello", secret) as room:
        question = room.send("question", "and now?")
        room.send("piece", {"id": question.id, "text": "Now"})
    page = window.reload()

    open_chat(page, site, secret)
    wait_for_more(page)

    assert page("return [my.conversation.length, my.drafts]") == [61, ["Now"]]
    assert page("return my.followed") == [question.cursor]
    page("await my.room.close()")


@pytest.mark.parametrize("second_asker", [0, 1], ids=["one user", "two users"])
def test_the_second_answer_goes_on_when_the_first_one_ends(site, window, second_asker):
    secret, pages = create_secret(), [window.first, window.open_frame()]
    for page in pages:
        open_chat(page, site, secret)
    ask = "return (await my.room.send('question', 'why?')).id"
    first, second = pages[0](ask), pages[second_asker](ask)

    with join(site.url, "hello", secret) as writer:
        writer.send("piece", {"id": second, "text": "The second"})
        writer.send("answer", {"id": first, "text": "The first answer"})
        for page in pages:
            page("await until(() => my.conversation?.length === 3)")
        writer.send("piece", {"id": second, "text": " goes on"})

    for page in pages:
        page("await until(() => my.drafts.at(-1) === 'The second goes on')")
        assert set(page("return my.drafts")) == {"The second", "The second goes on"}
        page("await my.room.close()")
    window.close_frames()


def test_a_late_python_reader_gets_the_beginning_in_few_events(site):
    secret, drafts = create_secret(), []
    with join(site.url, "hello", secret) as room:
        question = room.send("question")
        room.send("piece", {"id": "another question", "text": "another answer"})

        with answering(write_blocking, site.url, secret, question.id):
            eventually(lambda: room.count_after(question.cursor) > 3, "stored pieces")
            define(PYTHON).follow_answer(room, question, drafts.append)
            eventually(lambda: len(drafts) > 3, "further pieces")

        text = room.latest("answer")[0].data["text"]
        pieces = room.latest("piece", 10_000)[1:]
        eventually(lambda: len(drafts) == len(pieces) + 1, "the final event")
    assert (drafts[0], drafts[-1]) == ("0😀 ", text)
    assert all(map(text.startswith, drafts))
    assert len(pieces) < count_words(text)


def test_the_form_with_broadcasts_stores_only_the_whole_text(site):
    secret, pieces = create_secret(), []
    functions = FUNCTIONS.replace("room.send('piece'", "room.broadcast('piece'")
    with join(site.url, "hello", secret) as room:
        room.on_broadcast("piece", lambda piece: pieces.append(piece.data["text"]))
        question = room.send("question")

        with answering(write_in_nodejs, site.url, secret, question.id, functions=functions):
            eventually(lambda: len(pieces) > 2, "broadcasts")

        (stored,) = room.latest(["piece", "answer"], 9)
    assert count_words(stored.data["text"]) >= count_words("".join(pieces))
