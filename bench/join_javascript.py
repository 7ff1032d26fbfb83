"""Benchmarks of join() in JavaScript: python -m bench.join_javascript [page] [speed] [growth]

page     the bytes with which Chromium shows the latest 50 of 2000 lines; needs root
speed    events per CPU second of Node.js, beside a room of the lower layer without presence
growth   the cost of ten times the events
"""

import contextlib
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

from srpnode import create_secret
from tests.support.clients.evaluator import PAGE, Evaluator, node_command, start_node
from tests.support.clients.internet import CLUSTER, Internet
from tests.support.lab.namespaces import Namespace
from tests.support.servers.site import Site

LINES = 2000
LATEST = 50
STAY_S = 10
EVENTS = 3000
WARM_UP = 500
RUNS = 3
IN_FLIGHT = 128
APPLICATION = f"""[[application]]
name = "{CLUSTER}"
history = "1d"
history_room_bytes = 0
history_source_bytes = 0
"""

# Each layer defines write() and read(). Both wait for the commit of every batch of events.
# A room of the lower layer always follows its log, so its writer also receives its own events.
LAYERS = {
    "join()": """
        const room = await join(url, application, secret, { state })
        my.write = values => Promise.all(values.map(value => room.send('said', value)))
        my.read = handle => room.consume('said', handle, { after: 'start', until: 'end' })
    """,
    "lower layer": """
        const clusterId = await Encryption.createClusterId(application)
        const net = await network({ clusterId, peers: url })
        const key = await Encryption.createSharedKey(secret)
        let room
        my.write = async values => {
          room ??= await net.subcluster({ key, presence: false })
          await Promise.all(values.map(value => room.emit('said', value)))
          await room.flush()
        }
        my.read = async handle => {
          room = await net.subcluster({ key, presence: false, ordered: true })
          await room.on('said', message => handle(message.json())).once('#synced', '4min')
        }
        await net.ready()
    """,
}
WRITE = """
    const line = { name: 'Alice', text: 'A line of a chat, with about fifty characters in it.' }
    for (let left = count; left > 0; left -= batch) {
      await my.write(Array(Math.min(left, batch)).fill(line))
    }
"""
READ = """
    let handled = 0
    await my.read(() => handled++)
    if (handled !== count) throw new Error(`read ${handled} of ${count} events`)
"""
MEMORY = """
    let [handled, most] = [0, 0]
    await my.read(() => {
      if (++handled % 500) return
      gc()
      gc() // the first one frees buffers only in the background
      const { heapUsed, arrayBuffers } = process.memoryUsage()
      most = Math.max(most, heapUsed + arrayBuffers)
    })
    return most
"""
SHOW = """
    const room = await join(url, application, secret)
    return (await new Promise(resolve => room.watch('said', resolve, { latest }))).length
"""
CPU_S = "const { user, system } = process.cpuUsage(); return (user + system) / 1e6"


def count_bytes(namespace: Namespace) -> int:
    """In both directions and with all headers, on every interface but loopback."""
    table = subprocess.check_output(namespace.enter(["cat", "/proc/net/dev"]), text=True)
    rows = [line.replace(":", " ").split() for line in table.splitlines()[2:]]
    return sum(int(row[1]) + int(row[9]) for row in rows if row[0] != "lo")


def page() -> None:
    """The node's cache is full, and the script comes from the page's own machine."""
    with Internet() as internet:
        url = internet.server.keep_history(CLUSTER)
        where = {"url": url, "application": CLUSTER, "secret": create_secret(), "state": None}
        writer = Evaluator(internet.terminal(node_command()), **where)
        writer(LAYERS["join()"] + WRITE, count=LINES, batch=IN_FLIGHT)
        visitor = internet.page("chromium", PAGE, is_local=True)
        home = internet.homes[visitor.name].hosts[0].namespace
        before = count_bytes(home)
        shown = Evaluator(visitor, **where)(SHOW, latest=LATEST)
        time.sleep(STAY_S)
        size_kb = (count_bytes(home) - before) / 1000
    print(
        f"a page shows the latest {shown} of {LINES} lines, and stays {STAY_S} s: {size_kb:.0f} kB"
    )


@contextlib.contextmanager
def start_client(
    site: Site, layer: str, secret: str, state: str | None = None
) -> Iterator[Evaluator]:
    """A new process for each measurement."""
    with start_node() as process:
        client = Evaluator(process, url=site.url, application=CLUSTER, secret=secret, state=state)
        client(LAYERS[layer])
        yield client


def measure_cpu_s(client: Evaluator, code: str, **values: int) -> float:
    before_s = client(CPU_S)
    client(code, **values)
    return float(client(CPU_S) - before_s)


def measure_rates(site: Site, layer: str) -> dict[str, float]:
    secret = create_secret()
    rates = {}
    with start_client(site, layer, secret) as writer:
        writer(WRITE, count=WARM_UP, batch=IN_FLIGHT)
        for name, batch in ((f"{IN_FLIGHT} sends in flight", IN_FLIGHT), ("sequential sends", 1)):
            rates[name] = EVENTS / measure_cpu_s(writer, WRITE, count=EVENTS, batch=batch)
    with start_client(site, layer, secret) as reader:
        count = WARM_UP + 2 * EVENTS
        rates["reading in order"] = count / measure_cpu_s(reader, READ, count=count)
    return rates


def speed() -> None:
    with Site(APPLICATION, gateway=False) as site:
        runs = [{layer: measure_rates(site, layer) for layer in LAYERS} for _ in range(RUNS)]
    print(f"{'Node.js, events per CPU second':32}{'join()':>8}{'lower layer':>13}{'ratio':>7}")
    for name in runs[0]["join()"]:
        ours, lower = (statistics.median(run[layer][name] for run in runs) for layer in LAYERS)
        print(f"{name:32}{ours:8.0f}{lower:13.0f}{ours / lower:7.2f}")


def growth() -> None:
    print("Node.js, events   send, CPU s   consume with state, CPU s   live memory in consume, MB")
    with Site(APPLICATION, gateway=False) as site, tempfile.TemporaryDirectory() as folder:
        for count in (EVENTS, 10 * EVENTS):
            secret = create_secret()
            with start_client(site, "join()", secret) as writer:
                send_s = measure_cpu_s(writer, WRITE, count=count, batch=IN_FLIGHT)
            with start_client(site, "join()", secret, f"{folder}/time-{count}") as reader:
                consume_s = measure_cpu_s(reader, READ, count=count)
            with start_client(site, "join()", secret, f"{folder}/memory-{count}") as reader:
                memory_mb = reader(MEMORY) / 1e6
            print(f"{count:15}{send_s:14.1f}{consume_s:28.1f}{memory_mb:29.1f}", flush=True)


BENCHMARKS = {"page": page, "speed": speed, "growth": growth}


def main(*names: str) -> None:
    """Runs the named benchmarks, or all."""
    if set(names) - set(BENCHMARKS):
        sys.exit(__doc__)
    for name in names or BENCHMARKS:
        BENCHMARKS[name]()


if __name__ == "__main__":
    main(*sys.argv[1:])
