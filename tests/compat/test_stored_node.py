"""The keys, saved peers, blocks, volume and gateway certificate of a release open whole."""

import json
import shutil
import time
from contextlib import closing

import pytest

from tests.compat.recorded import releases_with
from tests.compat.stored import stage
from tests.support.base.c_files import built
from tests.support.servers.gateway import Gateway

pytestmark = pytest.mark.full


def restore(folder, node, gateway):
    state = shutil.copytree(folder / "state", node.directory / "state")
    shutil.copy(folder / "gateway.pem", gateway.directory)
    state.chmod(0o700)  # git does not keep the modes
    for secret in (*state.iterdir(), gateway.directory / "gateway.pem"):
        secret.chmod(0o600)


@pytest.mark.parametrize("commit", releases_with("node"))
def test_the_state_of_a_node_opens_whole(make_node, commit):
    """The processes run at the time of the recording, because blocks, peers and volume expire."""
    folder, node = stage.HERE / commit / "node", make_node()
    recorded = json.loads((folder / "recorded.json").read_text())
    volume = json.loads((folder / "state/volume.json").read_text())["data"]
    saved_peers = json.loads((folder / "state/a.peers").read_text())["data"]
    clock = {
        "LD_PRELOAD": str(built("skew.so")),
        "SKEW_S": f"{recorded['time_s'] - time.time():.0f}",
    }
    with closing(Gateway(node)) as gateway:
        gateway.configure()
        restore(folder, node, gateway)

        node.start(environment=clock)
        gateway.start(environment=clock)

        entries = node.ask("info")
        assert [entry["peerId"] for entry in entries] == recorded["peer_ids"]
        assert entries[0]["web"]["fingerprint"] == recorded["fingerprint"]
        assert [row["what"] for row in node.ask("blocks")] == recorded["blocked"]
        assert node.ask("status")["volume"]["used"] >= volume["used"] > 0
        node.wait_for(f"a: pinging {len(saved_peers)} saved peers")
        assert not list(node.directory.glob("state/*corrupt*"))
