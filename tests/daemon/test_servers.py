"""Several servers: their secret, readiness after a reboot, and mistakes in setting them up."""

import os
import shutil

import pytest

from srpnode.config.load import load
from srpnode.core import tokens
from srpnode.daemon.commands import control
from tests.daemon.private import KEY, PRIVATE, connect, first
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually
from tests.support.servers.command import srpnode

pytestmark = pytest.mark.full

OLD, NEW = "0a" * 32, "0b" * 32


def start(node, others, *lines, keep_alive_s=1):
    ports = [port for other in others for port in other.ports[:2]]
    peers = (f'[[peer]]\naddress = "127.0.0.1:{port}"' for port in ports)
    node.write(*lines, *peers, top=f"keep_alive = {keep_alive_s}")
    node.start()
    node.config = load(str(node.file)).config
    node.via = [f"127.0.0.1:{port}" for port in node.ports[:2]]


def conditions(node):
    found = control.ask(node.config, "status")["conditions"]
    return {item["name"] for item in found} - {"private_address"}


def write_secret(path, *lines):
    path.touch(0o600)
    path.write_text("\n".join(lines))
    return f'secret_file = "{path}"'


@asynchronous
async def test_private_servers_change_their_secret_and_introduce_each_others_clients(make_node):
    a, b = nodes = make_node(), make_node()
    issuer = "[[issuer]]", 'name = "shop"', write_secret(a.directory / "shop", "0c" * 32)
    for node in nodes:
        secret = "federation_" + write_secret(node.directory / "secret", OLD)
        start(node, nodes, *PRIVATE, secret, *issuer)
    eventually(lambda: not conditions(a) | conditions(b), "conditions")
    for node, *secrets in ((a, OLD, NEW), (b, OLD, NEW), (a, NEW), (b, NEW)):
        write_secret(node.directory / "secret", *secrets)
        assert control.ask(node.config, "reload")["applied"] == ["secrets"]

    token = tokens.derive(b"\x0c" * 32, "shop:4000000000:ann").text
    async with await connect(a, token) as one, await connect(b, token) as other:
        joins = (await one.subcluster(KEY)).events("#join")
        await other.subcluster(KEY)
        assert (await first(joins)).peer_id == other.peer_id

    identities = [at for node in nodes for at in control.ask(node.config, "status")["identities"]]
    assert not any(at["counters"]["drop_federation_secret"] for at in identities)
    write_secret(b.directory / "secret", OLD)
    control.ask(b.config, "reload")
    eventually(lambda: conditions(a) == conditions(b) == {"peer_wrong_secret"}, "conditions")


@pytest.mark.relay
@asynchronous
async def test_a_server_is_not_ready_until_it_has_the_cache(make_node):
    """A server that misses a few keep-alives is not waited for, so they must outlast a stall."""

    def cached(node):
        identities = control.ask(node.config, "status")["identities"]
        return min(each["gauges"]["cache_packets"] for each in identities)

    a, b = nodes = make_node(), make_node()
    start(a, nodes, keep_alive_s=10)
    async with await connect(a, publish_per_minute=0) as net:
        room = await net.subcluster(KEY)
        for _ in range(600):
            await room.emit("note", os.urandom(500))
        await room.flush()
    start(b, nodes, keep_alive_s=10)
    assert "cache_syncing" in b.http("/readyz?strict")[1]
    eventually(lambda: not conditions(b), "conditions")
    assert cached(b) == 600


def test_a_server_is_not_ready_from_the_reload_that_adds_its_first_link(make_node):
    a, b = make_node(), make_node()
    start(a, [b], keep_alive_s=10)
    start(b, [], keep_alive_s=10)
    b.write(f'[[peer]]\naddress = "127.0.0.1:{a.ports[0]}"', top="keep_alive = 10")

    control.ask(b.config, "reload")

    assert "cache_syncing" in b.http("/readyz?strict")[1]
    eventually(lambda: "cache_syncing" not in conditions(b), "the refill")


def test_a_one_sided_list_and_a_copied_key_are_conditions(make_node):
    a, b, clone = make_node(), make_node(), make_node()
    start(a, [])
    start(b, [a])
    shutil.copytree(a.directory / "state", clone.directory / "state")
    start(clone, [a, clone])
    eventually(lambda: "peer_unlisted" in conditions(b), "conditions")
    eventually(lambda: conditions(clone) == {"peer_cloned"}, "conditions")

    one_sided, cloned = (srpnode("info", "--linked", "-c", str(node.file)) for node in (b, clone))
    assert (one_sided.returncode, cloned.returncode) == (0, 1)
    assert "does not accept this server" in one_sided.stderr
    assert "with the key of this one" in cloned.stderr


def test_a_server_that_is_still_starting_is_not_called_misconfigured(make_node):
    """It lists no server for its first seconds, as while it waits for DNS or for the CPU."""
    a, b = make_node(), make_node()
    start(a, [], keep_alive_s=30)
    start(b, [a], keep_alive_s=30)

    def find_uptime_s():
        rows = (row for row in control.ask(b.config, "peers") if row["port"] in a.ports[:2])
        return min((row["uptime"] for row in rows), default=0)

    eventually(lambda: "peer_unlisted" in conditions(b) or find_uptime_s() >= 15, "four pongs")

    assert "peer_unlisted" not in conditions(b)
