"""Runs JavaScript with srpnode.js, in Node.js or a page: web/tests/evaluator.js."""

import contextlib

from tests.support.clients.members import THIS_NAMESPACE, serve_on_loopback
from tests.support.clients.pages import Browser
from tests.support.wire.reference import ReferenceProcess
from tools.node import node, web_dir

PAGE = "/tests/evaluator.html"


class Evaluator:
    """Calling it runs the body of an async function, with the keywords as its variables."""

    def __init__(self, driver, **values):
        self.driver = driver
        self.values = values

    def __call__(self, code, **values):
        return self.driver.request("run", code=code, values=self.values | values)


def node_command():
    return [node(), "--expose-gc", str(web_dir() / "tests/evaluator.js")]


def start_node():
    return contextlib.closing(ReferenceProcess(node_command()))


@contextlib.contextmanager
def start_browser(kind):
    """Yields the web server, whose page "first" is open."""
    with serve_on_loopback() as server:
        page = server.page("first")
        with contextlib.closing(Browser(kind, THIS_NAMESPACE, f"{server.origin}{PAGE}?name=first")):
            page.wait(lambda: page.events("first", "loaded"), lambda: f"a page in {kind}")
            yield server
