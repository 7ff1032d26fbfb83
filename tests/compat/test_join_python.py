"""Python's join() works with the last release's server, and shares a state with its client."""

import subprocess

import pytest

from srpnode.sync import create_secret, join
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.release import RELEASED
from tests.support.servers.site import Site

pytestmark = pytest.mark.full

EMIT_OFFLINE = """
import asyncio, sys
from srpnode import Encryption, network

async def main(url, secret, state, text):
    net = await network(cluster_id=Encryption.create_cluster_id("chat"), peers=url, state=state)
    room = await net.subcluster(Encryption.create_shared_key(secret))
    await room.emit("said", text)
    print(net.public_key.hex())
    await net.close(0)

asyncio.run(main(*sys.argv[1:]))
"""


def test_a_state_keeps_identity_and_events_over_an_upgrade_and_a_downgrade(tmp_path):
    RELEASED.require()
    secret = create_secret()
    site = RELEASED.runs(Site('[[application]]\nname = "chat"\nhistory = "1d"', gateway=False))
    emit = [*RELEASED.python, "-c", EMIT_OFFLINE, site.url, secret, tmp_path]
    events = []

    author = subprocess.check_output([*emit, "before"], text=True, timeout=DEADLINE_S).strip()
    with join(site.url, "chat", secret, state=tmp_path) as room:
        room.queue("said", "upgraded")
        room.close(0)
    subprocess.run([*emit, "downgraded"], check=True, timeout=DEADLINE_S)
    with site, join(site.url, "chat", secret, state=tmp_path) as room:
        room.on("said", events.append, after="start")
        eventually(lambda: len(events) == 3, "the events of all three runs")

    assert {event.data for event in events} == {"before", "upgraded", "downgraded"}
    assert {event.author for event in events} == {author}
