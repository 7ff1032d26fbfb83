"""Records a node's keys, peers, blocks, volume and certificate, and its configuration keys."""

import json
import shutil
import subprocess
import tempfile
import time
from contextlib import closing
from pathlib import Path

from tests.compat.stored import stage
from tests.support.base.waiting import eventually
from tests.support.servers.gateway import Gateway, Outside, Page
from tests.support.servers.node import Node

BLOCKED = ["127.9.0.0/16", "cd" * 32]
TABLES = f"""
peer = [{{ address = "127.0.0.2", port = 3511, peer_id = "{"ab" * 32}" }}]
application = [{{ name = "chat" }}]
issuer = [{{ name = "shop" }}]
"""
PRINT_ALL_KEYS = r"""
import dataclasses, re, toml
from srpnode.config.load import load
text = toml.dumps(dataclasses.asdict(load("all.toml").config))
no_keys = r'\n(secret_file = ""|has_(given_up_history|mistyped_size) = false|ignored = \[\])'
print(re.sub(no_keys, "", text), end="")
"""


def record_node(release, target):
    with closing(Node()) as node, closing(Gateway(node)) as gateway:
        gateway.configure()
        node.command = lambda *words: [*release.srpnode, *words]
        gateway.command = lambda _, *words: [*release.srpnode, "web", *words]
        node.start()
        gateway.start()
        with Outside(("127.0.0.1", node.ports[0])) as peer, Page(gateway.at) as page:
            peer.join()
            page.join()
            for what in BLOCKED:
                subprocess.run(node.command("block", what, "-c", node.file), check=True)
            eventually(lambda: node.ask("status")["volume"]["used"], "counted traffic")
            entries = node.ask("info")
            assert (gateway.end(), node.end()) == (0, 0)
        shutil.copytree(node.directory / "state", target / "state")
        (target / "state/lock").unlink()
        shutil.copy(gateway.directory / "gateway.pem", target)
    recorded = {
        "time_s": int(time.time()),
        "peer_ids": [entry["peerId"] for entry in entries],
        "fingerprint": entries[0]["web"]["fingerprint"],
        "blocked": BLOCKED,
    }
    (target / "recorded.json").write_text(json.dumps(recorded, indent=1) + "\n")


def record_configuration(release, _):
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "all.toml").write_text(TABLES)
        text = subprocess.check_output([*release.python, "-c", PRINT_ALL_KEYS], cwd=folder)
    (stage.HERE.parent / f"released/{release.commit}.toml").write_bytes(text)
