"""The portable driver behind a hard NAT, where UDP is blocked, and on a LAN without a server."""

import json
import sys

import pytest

from tests.platforms.wine import WINDOWS_PYTHON, in_wine
from tests.support.base.coroutines import asynchronous
from tests.support.base.needs import ROOT, root
from tests.support.base.waiting import DEADLINE_S, eventually_async
from tests.support.lab.introducers import SRPNODE
from tests.support.lab.nat import LAN, NatKind
from tests.support.lab.networks import block_udp
from tests.support.lab.programs import Program, Speaker
from tests.support.lab.scene import STEADY_TICKS, Scene, Talker
from tests.support.lab.world import LAN_ROUTER

pytestmark = [pytest.mark.full, root("the NAT laboratory")]

HTTP_PORT = 3516


def reject_tcp(site, ports):
    """Replaces the earlier rule."""
    rules = f"""table ip ports; delete table ip ports
    table ip ports {{ chain pass {{ type filter hook forward priority 0;
    iifname "lan" tcp dport {ports} reject with tcp reset; }}; }}
    """
    site.edge.run("nft", "-f", "-", stdin=rules)


async def start_server(scene):
    """Returns the URL of a server with gateway and HTTP service."""
    site = scene.site(NatKind.NONE)
    status = scene.folder / "web.json"
    web = f'[web]\nstate_dir = "{scene.folder}/web"\nstatus_file = "{status}"'
    await scene.server(site, f'{web}\n[http]\nlisten = "{site.address}:{HTTP_PORT}"')
    for command in ("web", "http"):
        await scene.start(Program, site.hosts[0], [SRPNODE, command, "-c", site.config])
    await eventually_async(status.exists, "the gateway")
    return f"http://{site.address}:{HTTP_PORT}"


async def await_messages(talkers):
    """Counts reports, because the clock of Wine is not ours."""
    counts = [len(each.times("tick")) for each in talkers]
    for talker, count in zip(talkers, counts, strict=True):
        await talker.wait("tick", count=count + 2 * STEADY_TICKS)


async def travel(python):
    async with Scene() as scene:
        url = await start_server(scene)
        home = scene.site(NatKind.SYMMETRIC)
        office = scene.site(hosts=0)
        laptop = home.hosts[0].namespace
        scene.world.namespaces.link(laptop, "wifi", office.edge, "guest")
        office.edge.ip("link set guest master lan")
        block_udp(office)
        reject_tcp(office, HTTP_PORT)  # after one lost SYN, a WebSocket would open first
        partner = await scene.talker(scene.site().hosts[0], url)
        options = json.dumps({"peers": url, "timeout_s": DEADLINE_S})
        argv = [*python, "-P", ROOT / "tests/support/lab/talker.py", options]
        traveller = Talker(await scene.start(Speaker, home.hosts[0], argv))

        await partner.wait("path", "direct")  # through a socket of the pool
        await await_messages([partner, traveller])

        relayed = len(traveller.times("path", "relay"))
        address = LAN.replace(".0/", ".77/")
        laptop.ip("link del lan", f"addr add {address} dev wifi")
        laptop.ip(f"route add default via {LAN_ROUTER}")
        await traveller.wait("path", "relay", count=relayed + 1)  # the gateway is its relay
        await await_messages([partner, traveller])
        assert f":{HTTP_PORT}" not in busiest_connection(laptop)

        reject_tcp(office, f"!= {HTTP_PORT}")
        await eventually_async(lambda: f":{HTTP_PORT}" in busiest_connection(laptop), "a WebSocket")
        await await_messages([partner, traveller])


def busiest_connection(host):
    """The remote end of the TCP connection that has received most, or ""."""
    rows = [(0, "")]
    for line in host.run("ss", "-HtniO", "state", "established", "not dst 127.0.0.1").splitlines():
        received = line.partition("bytes_received:")[2].partition(" ")[0]
        rows.append((int(received or 0), line.split()[3]))
    return max(rows)[1]


@pytest.fixture(params=["linux", pytest.param("wine", marks=[pytest.mark.long, in_wine])])
def python(request):
    """The command of a Python whose client runs on the portable driver."""
    if request.param == "linux":
        return ["env", "SRPNODE_DRIVER=portable", sys.executable]
    settings = [f"{name}={value}" for name, value in request.getfixturevalue("wine").items()]
    return ["env", *settings, *WINDOWS_PYTHON]


@asynchronous
async def test_a_laptop_punches_moves_and_falls_back(python):
    await travel(python)


@pytest.mark.long
@asynchronous
async def test_two_clients_do_the_main_job_without_a_server(python):
    """The workflow runs this job on Windows and macOS."""
    async with Scene() as scene:
        argv = [*python, ROOT / "tests/platforms/main_job.py"]
        program = await scene.start(Program, scene.site().hosts[0], argv)
        assert await program.process.wait() == 0, program.errors
