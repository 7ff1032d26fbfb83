"""What members cost a real page and the server: python -m bench.crowd class|drivers. Needs root.

class      Pupils in Python and Node.js arrive behind one NAT. Then a teacher's page joins and
           broadcasts at once. At last the room is idle.
drivers    A page watches ten drivers, each of which has a new position every second.

The page runs in Chromium behind another kernel NAT, on a lossy link. Bytes are those of IP packets,
without the download of srpnode.js. All programs run in network namespaces without a way out.

One machine makes the handshakes of all pupils. If it lacks the CPU time, raise --arrive-s.
"""

import argparse
import json
import math
import sys
import time
from pathlib import Path

from bench.support import servers
from bench.transfers import Program
from tests.support.base.needs import is_privileged
from tests.support.clients.evaluator import PAGE, Evaluator, node_command
from tests.support.clients.internet import Internet
from tests.support.lab.namespaces import Namespace
from tests.support.lab.nat import NatKind
from tests.support.lab.traffic import ETHERNET_BYTES
from tests.support.wire.reference import ReferenceProcess

PUPILS = Path(__file__).parent / "support/callers/pupils.py"
APPLICATION = "bench"
SECRET = "the secret of the benchmark"
DRIVERS = 10
NODEJS_SHARE = 0.1  # of the pupils: they share one thread, which must sign for all of them
ARRIVAL_S = 3  # by then the paths of a newcomer are set up
WATCH_S = 10
SETTLE_S = 5
NO_UDP = """table inet firewall { chain out {
    type filter hook output priority 0; meta l4proto udp drop; }; }"""

DRIVE = """
for (let i = 0; i < count; i++) {
  const room = await join(...where)
  const move = () => room.setPresence({ lat: 52 + Math.random(), lon: 13 + Math.random() })
  move()
  setInterval(move, 1000)
}
"""
ATTEND = """
const enter = async () => {
  const room = await join(...where)
  const heard = []
  let members = []
  room.onMembers(current => (members = current))
  room.onBroadcast('task', ({ data }) => heard.push(data))
  room.handle('report', ({ data }) => [members.length, heard.includes(data)])
}
const pause = ms => new Promise(resolve => setTimeout(resolve, ms))
my.entering = Array.from({ length: count }, (_, i) => pause(i * pauseMs).then(enter))
"""
ENTER = """
const startMs = performance.now()
my.room = await join(...where)
my.members = []
my.room.onMembers(members => (my.members = members))
my.sent = task && my.room.broadcast('task', task)
await until(() => my.members.length >= count || performance.now() - startMs > 30_000)
return [my.members.length, (performance.now() - startMs) / 1000]
"""
SURVEY = """
await my.sent
const ask = member => my.room.call(member, 'report', task, { timeoutMs: 60_000 })
return Promise.all(my.members.map(ask))
"""


class Meter:
    """The traffic of one interface, and the CPU time of the programs in its namespace."""

    def __init__(self, namespace: Namespace, interface: str) -> None:
        self._namespace = namespace
        self._interface = interface
        self._last = self._read()

    def take(self) -> str:
        """Describes what was used since the last call."""
        before = self._last
        self._last = self._read()
        seconds, down, up, cpu_s = (a - b for a, b in zip(self._last, before, strict=True))
        return f"{down:.0f} kB in, {up:.0f} kB out and {cpu_s:.2f} CPU s in {seconds:.1f} s"

    def _read(self) -> tuple[float, ...]:
        run = self._namespace.run
        [link] = json.loads(run("ip", "-json", "-stats", "link", "show", self._interface))
        ways = link["stats64"]["rx"], link["stats64"]["tx"]
        sizes = [(way["bytes"] - ETHERNET_BYTES * way["packets"]) / 1000 for way in ways]
        pids = run("sh", "-c", "exec pgrep --ns $$ --nslist net").split()
        return time.monotonic(), *sizes, sum(servers.cpu_s_of(int(pid)) for pid in pids)


def open_page(internet: Internet, where: list[str]) -> tuple[Evaluator, Meter]:
    page = internet.page("chromium", PAGE)
    time.sleep(SETTLE_S)
    return Evaluator(page, where=where), Meter(internet.homes[page.name].hosts[0].namespace, "lan")


def watch_drivers(internet: Internet, where: list[str]) -> None:
    Evaluator(internet.terminal(node_command()))(DRIVE, where=where, count=DRIVERS)
    page, meter = open_page(internet, where)
    listed, seconds = page(ENTER, count=DRIVERS, task=None)
    time.sleep(max(0, ARRIVAL_S - seconds))
    print(f"The page lists {listed} drivers after {seconds:.1f} s. Arrival: {meter.take()}")
    time.sleep(SETTLE_S)
    meter.take()
    time.sleep(WATCH_S)
    print(f"Watching: {meter.take()}")


def teach(name: str, teacher: Evaluator, count: int) -> None:
    listed, seconds = teacher(ENTER, count=count, task=name)
    reports = teacher(SURVEY, task=name)
    print(
        f"{name} lists {listed} of {count} after {seconds:.1f} s. Its first broadcast reached "
        f"{sum(has_heard for _, has_heard in reports)}, and "
        f"{sum(length >= count for length, _ in reports)} pupils list everybody."
    )


def hold_class(internet: Internet, where: list[str], options: argparse.Namespace) -> None:
    school = internet.world.site("school", NatKind.PORT_RESTRICTED).hosts[0].namespace
    if options.block_udp:
        school.nft(NO_UDP)
    count = options.members - 1
    in_nodejs = math.ceil(count * NODEJS_SHARE)
    in_python = count - in_nodejs
    pause_s = options.arrive_s / in_python
    pause_ms = 1000 * options.arrive_s / in_nodejs
    nodejs = ReferenceProcess(school.enter(node_command()))
    internet.programs.append(nodejs)
    page, page_meter = open_page(internet, where)
    server_meter = Meter(internet.server.namespace, "wan")
    school_meter = Meter(school, "lan")
    command = sys.executable, str(PUPILS), *where, str(in_python), str(pause_s)
    with Program(school, *command) as python:
        evaluate = Evaluator(nodejs)
        evaluate(ATTEND, where=where, count=in_nodejs, pauseMs=pause_ms)
        time.sleep(options.arrive_s)
        evaluate("await Promise.all(my.entering)")
        python.expect("ready")
        time.sleep(SETTLE_S)
        print(f"The server, while the pupils arrive: {server_meter.take()}")
        print(f"All pupils: {school_meter.take()}")
        page_meter.take()
        teach("The page", page, count)
        print(f"The page, for all that: {page_meter.take()}")
        if options.idle_s:
            time.sleep(2 * SETTLE_S)
            page_meter.take()
            server_meter.take()
            time.sleep(options.idle_s)
            print(f"The idle page: {page_meter.take()}\nThe idle server: {server_meter.take()}")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("case", choices=("class", "drivers"))
    parser.add_argument("--members", type=int, default=100, metavar="N")
    parser.add_argument("--arrive-s", type=float, default=50, metavar="S")
    parser.add_argument("--idle-s", type=float, default=60, metavar="S")
    parser.add_argument("--block-udp", action="store_true", help="pupils need gateway sessions")
    options = parser.parse_args()
    if not is_privileged():
        sys.exit("the benchmark of crowds creates network namespaces: run it as root")
    with Internet() as internet:
        where = [internet.server.keep_history(APPLICATION), APPLICATION, SECRET]
        if options.case == "drivers":
            watch_drivers(internet, where)
        else:
            hold_class(internet, where, options)


if __name__ == "__main__":
    main()
