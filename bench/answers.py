"""A streamed answer on a slow phone, in two forms: python -m bench.answers. Needs root.

One form is the recipe of docs/guide/calls.md, as the manual prints it. The other broadcasts each
word. A Python program joins the room for each question, as the handler of a web request does, and
writes 400 words in 25 s. The bytes include all headers, from the question to the final event.

All programs run in network namespaces without a way out.
"""

import argparse
import asyncio
import contextlib
import json
import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

from bench.support import devtools
from bench.visits import LINK, SERVER
from srpnode import Room, create_secret, join
from tests.support.clients.internet import Internet
from tests.support.clients.manual import blocks, define
from tests.support.clients.pages import Browser
from tests.support.lab.namespaces import Namespace
from tools.node import web_dir

GUIDE = "docs/guide/calls.md"
SECTION = "Stream an answer"
WORDS = ["word "] * 400
WORD_S = 25 / len(WORDS)
FEW_WORDS = 32
RELOAD_S = 20
REST_S = 5  # for a page to finish its start
EMPTY_PAGE = "/tests/tiers.js"  # any file that runs nothing
PAGE = """async (server, secret) => {
  const { join } = await import(`${server}/srp/srpnode.js`)
  const room = await join(server, 'hello', secret)
  const openedMs = performance.now()
  let shown = ''
  const showDraft = text => (shown = text)
  const showConversation = events => (shown = events.at(-1)?.data?.text ?? '')
  READER
  window.ask = async () => (await room.send('question')).id
  window.untilShown = async length => {
    while (shown.length < length) await new Promise(resolve => setTimeout(resolve, 10))
    return (performance.now() - openedMs) / 1000
  }
}"""
READ_BROADCASTS = """
  room.watch(['question', 'answer'], showConversation)
  room.onBroadcast('piece', ({ data }) => showDraft(shown + data.text))
"""


@dataclass(frozen=True)
class Form:
    reader: str
    write: Callable[[Room, str, AsyncIterator[str]], Awaitable[None]]
    resumes: bool  # after a reload


async def broadcast_words(room: Room, question: str, words: AsyncIterator[str]) -> None:
    text = ""
    async for word in words:
        text += word
        await room.broadcast("piece", {"id": question, "text": word})
    await room.send("answer", {"id": question, "text": text})


async def speak(count: int) -> AsyncIterator[str]:
    start_s = time.monotonic()
    for number, word in enumerate(WORDS[:count]):
        await asyncio.sleep(start_s + number * WORD_S - time.monotonic())
        yield word


def count_bytes() -> tuple[int, int]:
    """What this thread's namespace has received and sent."""
    counters = re.search(r"lan:(.*)", Path("/proc/thread-self/net/dev").read_text())[1].split()
    return int(counters[0]), int(counters[8])


class Chat:
    """A new room, with a page that reads one form of answers."""

    def __init__(self, internet: Internet, tab: devtools.Tab, form: Form) -> None:
        self.secret = create_secret()
        self._internet = internet
        self._tab = tab
        self._form = form

    async def load(self) -> None:
        await open_page(self._internet, self._tab, self._form.reader, self.secret)

    async def ask(self, words: int) -> asyncio.Task[None]:
        """Returns the task that writes the answer."""
        question = await self._tab.evaluate("ask()")
        return run_in(self._internet.server.namespace, self._answer(question, words))

    async def wait_for(self, words: int) -> float:
        """Returns the seconds since the room has opened."""
        return await self._tab.evaluate(f"untilShown({len(''.join(WORDS[:words]))})")

    async def _answer(self, question: str, words: int) -> None:
        async with join(SERVER, "hello", self.secret) as room:
            await self._form.write(room, question, speak(words))


def run_in(namespace: Namespace, work: Awaitable[None]) -> asyncio.Task[None]:
    return asyncio.create_task(asyncio.to_thread(namespace.call, asyncio.run, work))


async def open_page(internet: Internet, tab: devtools.Tab, reader: str, secret: str) -> None:
    await tab.ask("Page.navigate", url=internet.web.origin + EMPTY_PAGE)
    await tab.evaluate(f"({PAGE.replace('READER', reader)})({SERVER!r}, {secret!r})")


def count_history_bytes(internet: Internet) -> int:
    return sum(usage["bytes"] for usage in json.loads(internet.server.run("history", "--json")))


async def measure_bytes(internet: Internet, chat: Chat) -> str:
    await chat.load()
    await asyncio.sleep(REST_S)
    history_before = count_history_bytes(internet)
    down_before, up_before = count_bytes()
    await (await chat.ask(len(WORDS)))
    await chat.wait_for(len(WORDS))
    down, up = count_bytes()
    history = count_history_bytes(internet) - history_before
    return (
        f"{(down - down_before) / 1000:.0f} kB down, {(up - up_before) / 1000:.0f} kB up, "
        f"{history / 1000:.0f} kB of history"
    )


async def measure_reload(chat: Chat) -> str:
    """The room already has one answer."""
    writing = await chat.ask(len(WORDS))
    await asyncio.sleep(RELOAD_S)
    await chat.load()
    whole_s = await chat.wait_for(round(RELOAD_S / WORD_S))
    await writing
    return f"the text from before a reload is back {whole_s:.1f} s after the room has opened"


async def measure_first_word(chat: Chat) -> str:
    asked_s = time.monotonic()
    writing = await chat.ask(FEW_WORDS)
    await chat.wait_for(1)
    first_s = time.monotonic() - asked_s
    await writing
    return f"the first word comes after {first_s:.1f} s"


async def freeze_member(internet: Internet, secret: str) -> None:
    async with devtools.open_tab() as tab:
        await tab.ask("Page.setWebLifecycleState", state="active")
        await open_page(internet, tab, "await room.members()", secret)
        await tab.ask("Page.setWebLifecycleState", state="frozen")


async def measure(internet: Internet, other_home: Namespace, slowdown: int) -> None:
    reader = "".join(blocks(GUIDE, "js", SECTION))
    forms = {
        "events": Form(reader, define(GUIDE, SECTION)["stream_answer"], resumes=True),
        "a broadcast for each word": Form(READ_BROADCASTS, broadcast_words, resumes=False),
    }
    async with devtools.open_tab() as tab:
        await tab.ask("Emulation.setCPUThrottlingRate", rate=slowdown)
        for title, form in forms.items():
            chat = Chat(internet, tab, form)
            print(f"{title}: {await measure_bytes(internet, chat)}", flush=True)
            if form.resumes:
                print(f"{title}: {await measure_reload(chat)}", flush=True)
            print(f"{title}: {await measure_first_word(chat)}", flush=True)
            await run_in(other_home, freeze_member(internet, chat.secret))
            print(f"{title}: beside a frozen member, {await measure_first_word(chat)}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--slowdown", type=int, default=1, help="of the page's main thread")
    options = parser.parse_args()
    web_dir()
    with Internet(LINK) as internet, contextlib.ExitStack() as stack:
        internet.server.keep_history("hello")
        phone, other = (internet.home(name).namespace for name in ("phone", "other"))
        for home in (phone, other):
            stack.callback(Browser("chromium", home, "about:blank", flags=[devtools.FLAG]).close)
        phone.call(asyncio.run, measure(internet, other, options.slowdown))


if __name__ == "__main__":
    main()
