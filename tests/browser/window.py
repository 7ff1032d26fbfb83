"""A browser on loopback with several pages, each of which runs the code of a test."""

import asyncio
import itertools
import json

import aiohttp

from tests.support.base.ports import free_port
from tests.support.clients.evaluator import PAGE, Evaluator
from tests.support.clients.members import THIS_NAMESPACE
from tests.support.clients.pages import Browser

NUMBERS = itertools.count()
WITHOUT_ANSWER = "; await new Promise(() => {})"


class Window:
    """A browser whose first page opens further ones in frames. Only a real tab can freeze."""

    def __init__(self, kind, server, stack):
        self._server, self._port = server, free_port()
        flags = [f"--remote-debugging-port={self._port}"]
        name, url = self._name_page()
        stack.callback(Browser(kind, THIS_NAMESPACE, url, flags=flags).close)
        self.first = self._await_page(name)

    def _name_page(self):
        name = self._server.page(f"page{next(NUMBERS)}").name
        return name, f"{self._server.origin}{PAGE}?name={name}"

    def _await_page(self, name):
        page = self._server.page(name)
        page.wait(lambda: page.events(name, "loaded"), lambda: "a page")
        return Evaluator(page)

    def reload(self):
        """The page gets a new name, or the last poll of its predecessor could take a request."""
        name, url = self._name_page()
        code = f"history.replaceState(null, '', '{url}'); location.reload()"
        self.first.driver.send(json.dumps({"op": "run", "code": code + WITHOUT_ANSWER}))
        self.first = self._await_page(name)
        return self.first

    def open_frame(self):
        name, url = self._name_page()
        self.first("document.body.appendChild(document.createElement('iframe')).src = url", url=url)
        return self._await_page(name)

    def close_frames(self):
        self.first("for (const frame of document.querySelectorAll('iframe')) frame.remove()")

    def open_tab(self):
        """Also returns the function that makes the tab "frozen" or "active"."""

        async def create():
            address = f"http://127.0.0.1:{self._port}/json/new?{url}"
            async with aiohttp.request("PUT", address) as response:
                return (await response.json())["webSocketDebuggerUrl"]

        async def change(state):
            request = {"id": 1, "method": "Page.setWebLifecycleState", "params": {"state": state}}
            async with aiohttp.ClientSession() as session, session.ws_connect(tab) as socket:
                await socket.send_json(request)
                assert "result" in await socket.receive_json()

        name, url = self._name_page()
        tab = asyncio.run(create())
        return self._await_page(name), lambda state: asyncio.run(change(state))

    def has_database(self, part):
        names = self.first("return (await indexedDB.databases()).map(({ name }) => name)")
        return any(part in name for name in names)
