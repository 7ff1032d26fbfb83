"""Measures clients that use only events: python -m bench.standby [PART ...]

It needs root. Each client has a home behind a kernel NAT, or a network namespace in which all
traffic is its own. Traffic is the bytes of all IP packets in both directions, without TLS.
"""

import argparse
import asyncio
import contextlib
import json
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from statistics import median

from bench.join import count_bytes
from bench.support.join_systems import Mosquitto
from bench.support.servers import cpu_s_of
from srpnode import NetworkError, create_secret, sync
from tests.support.base.parallel import enter_own_network
from tests.support.clients.evaluator import PAGE, Evaluator, node_command
from tests.support.clients.internet import Internet
from tests.support.lab.traffic import DAY_S
from tests.support.servers.site import Site

CHAT = '[[application]]\nname = "chat"\nhistory = "7d"'
SETTLE_S = 30
MEASURE_S = 120  # six pings
PAGES = 70
RUNS = 7
NO_UDP = "table ip no_udp { chain i { type filter hook input priority 0; ip protocol udp drop; }; }"
NO_RESETS = "table ip quiet { chain i { type filter hook input priority 0; tcp flags rst drop; }; }"
# It leaves out the port through which the benchmark controls a page.
COUNTER = """table ip idle { chain f {
    type filter hook forward priority 0; th sport PORT accept; th dport PORT accept; counter
}; }"""

JOIN = "import sys, threading, time\nfrom srpnode.sync import join\n"
LISTEN = JOIN + "room = join(*sys.argv[1:])\nroom.on('said', print)\nsys.stdin.read()"
SEND = JOIN + "with join(*sys.argv[1:]) as room: room.send('said', 'one line')"
PUBLISH = """
import sys
from paho.mqtt.publish import single
single("said", "one line", qos=1, hostname="127.0.0.1", port=int(sys.argv[1]))
"""
DEVICE = f"""{JOIN}
*where, state, role = sys.argv[1:]
room = join(*where, state=state)
if role == "queues and consumes":
    threading.Thread(target=lambda: room.consume("command", print, stop=threading.Event())).start()
while True:
    room.queue("reading", 21.5)
    time.sleep(10)
"""
SEND_LATER = f"""{JOIN}
*where, kind = sys.argv[1:]
with join(*where) as room:
    if kind == "with a peer":
        room.set_presence(1)
    time.sleep(5)
    print(flush=True)
    sys.stdin.read()
    began_s = time.monotonic()
    room.send("said", 1)
    print(time.monotonic() - began_s)
"""
JOIN_AND_SETTLE = """
my.room = await join(url, 'chat', createSecret())
if (hasPeer) my.room.setPresence(1)
await new Promise(resolve => setTimeout(resolve, 5000))
"""
LISTEN_IN_JAVASCRIPT = "(await join(url, 'chat', secret)).on('said', () => {})"
HANDLE = """
const room = await join(url, 'chat', secret)
room.handle('ask', () => 'an answer')
return room.client.id
"""
CALL = "return (await join(url, 'chat', secret)).call(id, 'ask').catch(error => error.code)"


def python(code: str, *arguments: str) -> list[str]:
    return [sys.executable, "-c", code, *arguments]


@contextlib.contextmanager
def running(command: list[str]) -> Iterator[int]:
    with subprocess.Popen(command, stdin=subprocess.PIPE) as process:
        try:
            yield process.pid
        finally:
            process.kill()
    assert process.returncode < 0, "the program ended by itself"


def idle() -> None:
    with Internet(link=None) as internet:
        url, secret = internet.server.keep_history("chat"), create_secret()
        for driver in internet.terminal(node_command()), internet.page("chromium", PAGE):
            Evaluator(driver, url=url, secret=secret)(LISTEN_IN_JAVASCRIPT)
        home = internet.home("python").namespace
        sites = dict(zip(("Node.js", "Chromium", "Python"), internet.homes.values(), strict=True))
        with running(home.enter(python(LISTEN, url, "chat", secret))):
            time.sleep(SETTLE_S)
            for site in sites.values():
                rules = COUNTER.replace("PORT", internet.web.origin.rpartition(":")[2])
                subprocess.run(site.edge.enter(["nft", rules]), check=True)
            time.sleep(MEASURE_S)
            for title, site in sites.items():
                counter = subprocess.check_output(site.edge.enter(["nft", "list table ip idle"]))
                size = int(counter.partition(b" bytes ")[2].split()[0])
                print(f"an idle on() in {title}: {size * DAY_S / MEASURE_S / 1e6:.2f} MB a day")


def pages() -> None:
    """The clients share one tab, and each has its own connections."""
    with Internet(link=None) as internet:
        where = {"url": internet.server.keep_history("chat"), "secret": create_secret()}
        member = Evaluator(internet.terminal(node_command()), **where)(HANDLE)
        page = Evaluator(internet.page("chromium", PAGE), **where)
        for _ in range(PAGES):
            page(LISTEN_IN_JAVASCRIPT)
        time.sleep(5)
        sessions = json.loads(internet.server.run("status", "--json"))["web"]["sessions"]
        print(
            f"{PAGES} pages hold {sessions} gateway sessions; a call gets {page(CALL, id=member)}"
        )


def roaming() -> None:
    """The router gets a new address, which neither the system nor a TCP reset reports."""
    with Internet(link=None) as internet:
        url = internet.server.keep_history("chat")
        nodejs = Evaluator(internet.terminal(node_command()), url=url)
        home = internet.home("python").namespace
        nodejs_site, python_site = internet.homes.values()
        for site in (nodejs_site, python_site):
            site.hosts[0].namespace.nft(NO_RESETS)
        for kind in ("without a peer", "with a peer"):
            command = home.enter(python(SEND_LATER, url, "chat", create_secret(), kind))
            with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
                client.stdout.readline()
                python_site.change_address()
                print(f"send() in Python, {kind}: {float(client.communicate()[0]):.1f} s")
            nodejs(JOIN_AND_SETTLE, hasPeer=kind == "with a peer")
            nodejs_site.change_address()
            began_s = time.monotonic()
            nodejs("await my.room.send('said', 1)")
            print(f"send() in Node.js, {kind}: {time.monotonic() - began_s:.1f} s")


def time_first_send(url: str) -> str:
    times_s = []
    for _ in range(RUNS):
        began_s = time.monotonic()
        try:
            with sync.join(url, "chat", create_secret()) as room:
                room.send("said", "one line")
                times_s.append(time.monotonic() - began_s)
        except NetworkError as error:
            return type(error).__name__
    return f"{1000 * median(times_s):.0f} ms"


def blocked() -> None:
    with Site(CHAT) as site:
        print(f"join() and the first send(), with UDP: {time_first_send(site.url)}")
        subprocess.run(["nft", NO_UDP], check=True)
        print(f"without UDP: {time_first_send(site.url)}")
        site.gateway.end()
        print(f"without UDP and gateway: {time_first_send(site.url)}")
        subprocess.run(["nft", "delete table ip no_udp"], check=True)


def measure_process(command: list[str]) -> tuple[int, float]:
    """Its traffic and its CPU time."""
    size = count_bytes()
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(command, check=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    cpu_s = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
    return count_bytes() - size, cpu_s


def script() -> None:
    """The two scripts take turns, and each figure is a median."""

    async def compare(url: str) -> None:
        async with Mosquitto() as broker:
            await broker.start()
            scripts = python(SEND, url, "chat", create_secret()), python(PUBLISH, str(broker.port))
            runs = [[*map(measure_process, scripts)] for _ in range(RUNS)]
        for title, results in zip(("join()", "paho-mqtt"), zip(*runs, strict=True), strict=True):
            size, cpu_s = map(median, zip(*results, strict=True))
            print(f"a script sends one event with {title}: {size / 1000:.1f} kB, {cpu_s:.2f} CPU s")

    with Site(CHAT, gateway=False) as site:
        asyncio.run(compare(site.url))


def device() -> None:
    with Site(CHAT, gateway=False) as site, contextlib.ExitStack() as stack:
        pids = {}
        for role in ("queues", "queues and consumes"):
            state = stack.enter_context(tempfile.TemporaryDirectory())
            command = python(DEVICE, site.url, "chat", create_secret(), state, role)
            pids[role] = stack.enter_context(running(command))
        time.sleep(SETTLE_S)
        before_s = {role: cpu_s_of(pid) for role, pid in pids.items()}
        time.sleep(MEASURE_S)
        for role, pid in pids.items():
            daily_s = (cpu_s_of(pid) - before_s[role]) * DAY_S / MEASURE_S
            print(f"a blocking device that {role}: {daily_s:.0f} CPU s a day")


def main() -> None:
    parts = {part.__name__: part for part in (idle, pages, roaming, blocked, script, device)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", default=list(parts), help=", ".join(parts))
    names = parser.parse_args().parts
    if not parts.keys() >= set(names):
        parser.error(f"the parts are {', '.join(parts)}")
    enter_own_network()
    for name in names:
        parts[name]()


if __name__ == "__main__":
    main()
