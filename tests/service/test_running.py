"""The service as an operator runs it: pages, reload, federation, and `srpnode run --web`."""

import asyncio
import contextlib
import gzip
import json
import os
import re
import signal
import socket

import pytest

from srpnode import network
from srpnode.cli.main import main
from srpnode.config.load import embedded, load
from srpnode.config.locations import find_demo_file
from srpnode.config.values import HTTP_PORT
from srpnode.process.tcp_ports import has_tcp_listener
from tests.support.base import needs
from tests.support.base.ports import free_port
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.servers.site import Site
from tests.support.servers.tunnel import Client
from tools.node import WEB, web_dir

pytestmark = pytest.mark.full


def test_one_key_turns_the_pages_off_and_leaves_the_libraries():
    library = (web_dir() / "dist/srpnode.js").read_bytes()
    with Site(gateway=False) as site:
        assert site.get("/").headers["Location"] == "srp/"
        assert b"Connection check" in site.get("/srp/").body
        assert site.get("/srp/examples/chat.html").status == 200
        site.configure(http={"pages": False})
        site.node.ask("reload")
        site.service.wait_for("applied: http.pages")
        assert {site.get(at).status for at in ("/", "/srp/", "/srp/examples/chat.html")} == {404}
        assert b"SrpProvider" in site.get("/srp/yjs.js").body
        package = site.get("/srp/srpnode.tgz", {"Accept-Encoding": "gzip"})
        assert package.body == (WEB / "dist/srpnode.tgz").read_bytes()
        assert "must-revalidate" in package.headers["Cache-Control"]
        response = site.get("/srp/srpnode.js", {"Accept-Encoding": "gzip"})
        assert gzip.decompress(response.body) == library
        assert response.headers["Access-Control-Allow-Origin"] == "*"
        assert (
            site.get("/srp/srpnode.js", {"If-None-Match": response.headers["ETag"]}).status == 304
        )
        assert site.count("out_bytes") > len(response.body)


def test_the_library_comes_in_the_shortest_coding_that_the_client_accepts():
    web_dir()
    offers = ("gzip, deflate, br, zstd", "gzip, br;q=0", "BR;q=0.5", "identity")
    with Site(gateway=False) as site:
        responses = [site.get("/srp/srpnode.js", {"Accept-Encoding": each}) for each in offers]

    assert [each.headers["Content-Encoding"] for each in responses] == ["br", "gzip", "br", None]
    assert responses[0].body == (WEB / "dist/srpnode.js.br").read_bytes()


def test_run_with_web_outlives_and_restarts_its_children_and_leaves_none_behind():
    with contextlib.closing(Site(web={"state_dir": None, "status_file": None})) as site:
        node = site.node
        with socket.create_server(("127.0.0.1", site.port)):
            node.start(web=True)
            assert "http.listen" in str(node.lines) or node.wait_for("http.listen")
            assert "HTTP service has not started" in str(node.ask("status")["conditions"])
        node.wait_for("serves HTTP")
        before = node.ask("status")
        assert "not_started" not in str(before["conditions"])
        os.kill(before["web"]["pid"], signal.SIGKILL)
        node.wait_for("serves browsers")
        with Client(site) as client:
            assert client.dial()["nodes"]
        assert node.ask("info")[0]["web"] == before["web"]["entry"]
        node.end(signal.SIGKILL)  # returns when the children have closed their output too
        eventually(lambda: not has_tcp_listener(site.port), "the service has ended")
        assert "the gateway stops: " in str(node.lines)


@needs.root("a network of its own")
@pytest.mark.parametrize("user", ["gateway", "metrics", "another program"])
def test_the_default_http_port_gives_way_to_a_configuration_without_http(make_node, user):
    node = make_node()
    node.ports[4] = HTTP_PORT if user == "metrics" else node.ports[4]
    node.write("[web]", f"port = {HTTP_PORT if user == 'gateway' else free_port()}")
    with socket.create_server(("127.0.0.1", HTTP_PORT if user == "another program" else 0)):
        node.start(web=True)
        eventually(lambda: node.query("status")["web"], "the gateway runs")
        conditions = str(node.ask("status")["conditions"])
        assert node.end() == 0
    assert not re.search("not_started|http_down|fallback_down", conditions)
    assert "the HTTP service stays off" in str(node.lines)


@needs.root("a network of its own")
def test_a_proxy_at_another_address_may_have_the_default_http_port(make_node):
    node = make_node()
    node.write("[web]", f"port = {free_port()}")
    with socket.create_server(("127.0.0.2", HTTP_PORT)):
        node.start(web=True)
        assert "stays off" not in str(node.lines)
        eventually(lambda: node.query("status")["http"], "the HTTP service runs")
        assert node.end() == 0


async def meet(lists):
    async with contextlib.AsyncExitStack() as stack, asyncio.timeout(DEADLINE_S):
        rooms = []
        for peers in lists:
            net = await stack.enter_async_context(await network(cluster_id=b"c" * 32, peers=peers))
            rooms.append(await net.subcluster(shared_key=b"k" * 32))
        while not all(room.peers for room in rooms):
            await asyncio.sleep(0.05)


def test_members_who_got_different_servers_meet():
    def entries(site):
        return json.loads(site.get("/srp/peers").body)["peers"]

    def listing(site):
        return f"peer = {[f'127.0.0.1:{port}' for port in site.node.ports[:2]]}"

    with Site(gateway=False) as first, Site(gateway=False, top=listing(first)) as second:
        first.configure(top=listing(second), http={"servers": 1})
        first.node.ask("reload")
        eventually(lambda: len(entries(second)) == 4, "the other server is listed")
        own, others = entries(second)[:2], entries(second)[2:]
        assert [at["peerId"] for at in others] == [at["peerId"] for at in entries(first)]
        asyncio.run(meet([own, others]))


def test_the_demo_does_not_ignore_a_named_file(capsys):
    assert main(["run", "--demo", "-c", "own.toml"]) == 1
    assert "use --web with your file" in capsys.readouterr().err


def test_make_run_keeps_its_files_where_commands_look():
    def paths(config):
        parts = (config.web, config.http)
        found = [config.state_dir, config.control.socket]
        found += [path for part in parts for path in (part.state_dir, part.status_file)]
        return [os.path.abspath(path) for path in found]

    assert paths(load(find_demo_file()).config) == paths(embedded())
