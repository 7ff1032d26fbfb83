"""Runs writer.py and writer.mjs as clients that can be closed, killed and started again."""

import signal
import sys
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from pathlib import Path

from tests.support.base.c_files import built
from tests.support.base.waiting import eventually
from tests.support.clients.members import THIS_NAMESPACE, serve_on_loopback
from tests.support.clients.pages import Browser, Handler
from tests.support.wire.reference import ReferenceProcess
from tools.node import node, web_dir

HERE = Path(__file__).parent
CLOSE_S = 3  # during an outage, close() takes all of it


@dataclass
class Run:
    """What a client reported between a start and its end, as (kind, facts)."""

    name: str
    reports: list = field(default_factory=list)
    was_killed: bool = False

    def said(self, kind, room=None):
        return [facts for each, facts in self.reports if each == kind and room in (None, facts[0])]


class Writer:
    """`strict` says for each room whether the client reads it in log order."""

    def __init__(self, folder, peers, strict):
        self.name, self.folder, self.strict, self.runs = folder.name, folder, strict, []
        self._settings = {"peers": peers, "state": str(folder), "strict": strict}
        self.driver, self._seen = None, 0

    def start(self, skew_s=0):
        """`skew_s` is added to the client's wall clock."""
        run = Run(f"{self.name} {len(self.runs)}")
        self.runs.append(run)
        clock = self._launch(skew_s)
        self._seen = len(self.driver.events(""))  # a page keeps its driver
        self.driver.request("start", run=run.name, **self._settings, **clock)

    def end(self, is_orderly):
        if is_orderly:
            self.driver.request("close", timeout_s=CLOSE_S)
        self._kill()
        self._collect()
        self.runs[-1].was_killed = not is_orderly

    def said(self, kind, room=None):
        self._collect()
        return [facts for run in self.runs for facts in run.said(kind, room)]

    def describe_failure(self, failure, *_):
        """An exit callback, for the output of a failed test."""
        if failure:
            with suppress(OSError, RuntimeError, ValueError):  # the client may be down
                print(self.name, self.driver.request("describe"))

    def _collect(self):
        events = self.driver.events("")[self._seen :]
        self.runs[-1].reports = [(each["event"], each["facts"]) for each in events]


class Process(Writer):
    """Drives a program through its standard input."""

    program = "writer"

    def send_signal(self, number):
        self.driver._process.send_signal(number)

    def _kill(self):
        self.send_signal(signal.SIGKILL)
        self.driver.close()

    def close(self):
        if self.driver:
            self._kill()


class Python(Process):
    def _launch(self, skew_s):
        """The compiled core reads the clock too, so a preloaded library shifts it."""
        library = built("skew.so")
        clock = ["env", f"LD_PRELOAD={library}", f"SKEW_S={skew_s}"]
        self.driver = ReferenceProcess([*clock, sys.executable, "-P", HERE / f"{self.program}.py"])
        return {}


class Nodejs(Process):
    def _launch(self, skew_s):
        self.driver = ReferenceProcess(
            [node(), HERE / f"{self.program}.mjs", web_dir() / "src/node.js"]
        )
        return {"skew_s": skew_s}


class PythonJoiner(Python):
    program = "joiner"


class NodejsJoiner(Nodejs):
    program = "joiner"


class PythonCaller(Python):
    program = "caller"


class NodejsCaller(Nodejs):
    program = "caller"


class Files(Handler):
    def translate_path(self, path):
        name = path.partition("?")[0].lstrip("/")
        is_ours = name in ("writer.html", "writer.mjs")
        return str(HERE / name) if is_ours else super().translate_path(path)


class Page(Writer):
    """A tab of Chromium. A reload without close() is its crash."""

    def _launch(self, skew_s):
        if not self.driver:
            self._stack = ExitStack()
            server = self._stack.enter_context(serve_on_loopback())
            server.RequestHandlerClass, self.driver = Files, server.page("page")
            url = f"{server.origin}/writer.html?name=page"
            self._stack.enter_context(closing(Browser("chromium", THIS_NAMESPACE, url)))
            self._await_load(1)
        return {"skew_s": skew_s}

    def _kill(self):
        self.driver.send('{"id": 0, "op": "reload"}')
        self._await_load(len(self.runs) + 1)

    def _await_load(self, count):
        eventually(lambda: len(self.driver.events("page", "loaded")) >= count, "the page loads")
        before = len(self.driver.events("", "pong"))

        def responds():  # the last poll of the previous page can swallow a request
            self.driver.send('{"id": 0, "op": "ping"}')
            return len(self.driver.events("", "pong")) > before

        eventually(responds, "the page takes requests")

    def close(self):
        if self.driver:
            self._stack.close()
