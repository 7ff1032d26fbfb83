"""Prints how long srpnode.js takes to recover, with kernel NATs and default settings.

python -m tests.browser.recovery [nodejs] [chromium] [firefox]
"""

import itertools
import sys
import time
from contextlib import closing

from tests.support.base.waiting import eventually
from tests.support.clients.internet import SUBCLUSTER, Internet, Server, settle
from tests.support.clients.pages import Browser, WebServer, poll
from tests.support.lab.link import REALISTIC
from tests.support.lab.nat import NatKind
from tests.support.lab.world import LAN_ROUTER
from tests.support.wire.reference import Client, ReferenceProcess
from tools.node import node, web_dir

KINDS = ("nodejs", "chromium", "firefox")
STEADY_TICKS = 20


def start(internet, kind, namespace, entries=None, web=None, **options):
    """A member in a namespace. By default a page is driven over loopback, which never fails."""
    name = f"{kind}-{len(internet.programs)}"
    if kind == "nodejs":
        driver = ReferenceProcess(namespace.enter([node(), str(web_dir() / "tests/driver.js")]))
        internet.programs.append(driver)
    else:
        if not web:
            web = internet.local_webs[name] = WebServer(namespace, "127.0.0.1", list)
        driver = web.page(name)
        url = f"{web.origin}/tests/page.html?name={name}"
        internet.programs.append(Browser(kind, namespace, url))
        eventually(lambda: driver.events(name, "loaded"), url)
    return settle(Client(driver, name, "::", entries or internet.server.entries, **options))


def ask(client, operation, **arguments):
    return client.process.request(operation, client=client.name, **arguments)


def wait_path(pair, path):
    """Seconds until both peers use this kind of path."""
    began_s = time.monotonic()
    poll(
        lambda: [peer["path"] for each in pair for peer in each.info()["peers"]] == [path, path],
        f"a path of the kind {path}",
    )
    return time.monotonic() - began_s


def measure_gap(pair, disrupt):
    """The longest time without a message, in either direction, until traffic is steady again."""
    began_s = time.time()
    disrupt()
    done_s = time.time()
    poll(
        lambda: all(len(ask(each, "arrivals", since=done_s)) >= STEADY_TICKS for each in pair),
        "messages in both directions",
    )
    series = [[began_s, *ask(each, "arrivals", since=began_s)] for each in pair]
    return max(after - before for times in series for before, after in itertools.pairwise(times))


def move(site):
    """Gives a host a new private and a new public address.

    The host leaves first. Otherwise its old address could take its public port at the new router,
    and the other peer's pings would keep that mapping alive.
    """
    host = site.hosts[0]
    host.namespace.ip(f"addr del {host.address}/24 dev lan")
    site.change_address()
    host.namespace.ip("addr add 192.168.1.77/24 dev lan", f"route replace default via {LAN_ROUTER}")


def disrupt_in_turn(internet, kinds):
    """Takes two members through each disruption. Returns them, and the seconds of each."""
    world = internet.world
    machine = world.site("server", NatKind.NONE)
    with closing(Server(machine.edge, machine.address, known=internet.server)) as second:
        servers = {server.address: server for server in (internet.server, second)}
        entries = internet.server.entries + second.entries
        sites = [world.site(name, NatKind.PORT_RESTRICTED, link=REALISTIC.half()) for name in "ab"]
        pair = [
            start(internet, kind, site.hosts[0].namespace, entries)
            for kind, site in zip(kinds, sites, strict=True)
        ]
        wait_path(pair, "direct")
        measure_gap(pair, lambda: [ask(each, "tick", subcluster=SUBCLUSTER) for each in pair])
        seconds = {"the direct path is blocked": measure_gap(pair, lambda: world.part(*sites))}
        wait_path(pair, "relay")
        relay = servers[ask(pair[0], "relay", to=pair[1].peer_id)]
        seconds["the relaying server dies"] = measure_gap(pair, relay.kill)
        world.mend()
        seconds["direct again after the block ends"] = wait_path(pair, "direct")
        seconds["a laptop changes network"] = measure_gap(pair, lambda: move(sites[0]))
        seconds["direct again after that"] = wait_path(pair, "direct")
        return pair, seconds


def main():
    for kind in sys.argv[1:] or KINDS:
        with Internet() as internet:
            _, seconds = disrupt_in_turn(internet, (kind, kind))
        for disruption, value in seconds.items():
            print(f"{kind:<10}{disruption:<36}{value:5.1f} s", flush=True)


if __name__ == "__main__":
    main()
