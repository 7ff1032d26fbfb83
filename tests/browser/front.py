"""A reverse proxy that publishes a server under a path, and imitates a phone's bad connection.

It also serves the pages that drive a browser, so that they have the origin of the server's pages.
"""

import asyncio
import contextlib
import json
import threading

import aiohttp
from aiohttp import web

from tests.support.base.ports import free_port

PATH = "/deep/node"
UNANSWERED_MAX = 2  # a browser has six connections to an origin, and the test needs the others
HEADER_AT = 6  # in a message of the history protocol
TABS = (
    '<iframe src="/tests/visitor.html?name={0}"></iframe>'
    '<iframe src="/tests/visitor.html?name={0}-tab"></iframe>'
)


def has_records(message):
    length = int.from_bytes(message[4:HEADER_AT])
    return bool(json.loads(message[HEADER_AT : HEADER_AT + length]).get("records"))


class Front:
    """
    server        the URL behind PATH
    line          "up"; "down", which refuses; or "silent", which does not respond
    drops_reads   clients get their confirmations, but no events
    spared_reads  the number of messages with events that pass in spite of drops_reads
    edits         functions that change a file, by the end of its path
    """

    def __init__(self, driver):
        self.server, self.line, self.drops_reads, self.edits = "", "up", False, {}
        self.spared_reads = 0
        self.origin = f"http://127.0.0.1:{(port := free_port())}"
        self._driver, self._unanswered, self._connections = driver, 0, set()
        self._line_changed = asyncio.Event()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()
        self._run(self._start(port))

    def _run(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    async def _start(self, port):
        self._session = aiohttp.ClientSession(connector=aiohttp.TCPConnector(force_close=True))
        self._runner = web.ServerRunner(web.Server(self._respond))
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", port, shutdown_timeout=0.1).start()

    def set_line(self, line):
        """Also ends the WebSockets, and the requests that have no response."""

        async def change():
            self.line, self._unanswered = line, 0
            self._line_changed.set()
            self._line_changed.clear()
            while self._connections:
                self._connections.pop().abort()

        self._run(change())

    async def _respond(self, request):
        if request.path == "/tabs":
            return web.Response(text=TABS.format(request.query["name"]), content_type="text/html")
        if not request.path.startswith(PATH):
            return await self._forward(request, self._driver + request.path_qs)
        line, transport = self.line, request.transport
        if line == "silent" and self._unanswered < UNANSWERED_MAX:
            self._unanswered += 1
            await self._line_changed.wait()
        if line != "up":
            transport.abort()
            return web.Response()
        url = self.server + request.path_qs.removeprefix(PATH)
        if "Upgrade" in request.headers:
            return await self._relay(request, url)
        return await self._forward(request, url)

    async def _forward(self, request, url):
        async with self._session.request(request.method, url, data=await request.read()) as answer:
            status, body = answer.status, await answer.read()
        for ending, edit in self.edits.items():
            if request.path.endswith(ending):
                status, body = edit(body)
        headers = {"Content-Type": answer.content_type, "Cache-Control": "no-cache"}
        headers["Access-Control-Allow-Origin"] = "*"
        return web.Response(status=status, body=body, headers=headers)

    async def _relay(self, request, url):
        protocols = [request.headers["Sec-WebSocket-Protocol"]]
        self._connections.add(request.transport)
        client = web.WebSocketResponse(protocols=protocols)
        async with self._session.ws_connect(url, protocols=protocols) as server:
            await client.prepare(request)
            downward = asyncio.create_task(self._pass_down(server, client))
            try:
                async for message in client:
                    await server.send_bytes(message.data)
            finally:
                downward.cancel()
        return client

    async def _pass_down(self, server, client):
        with contextlib.suppress(ConnectionError):
            async for message in server:
                if self.drops_reads and has_records(message.data):
                    if not self.spared_reads:
                        continue
                    self.spared_reads -= 1
                await client.send_bytes(message.data)
        await client.close()

    def close(self):
        self.set_line("down")
        self._run(self._runner.cleanup())
        self._run(self._session.close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()
