"""The settings and tokens of a private server, and a client without UDP."""

import subprocess
import time

import pytest

from srpnode.core import tokens
from srpnode.peer.crypto import Encryption
from tests.support.base import parallel

CHAT = Encryption.create_cluster_id("chat")


def settings(issuer="", application="", limits=""):
    return (
        f'[access]\nrequire_token = true\n[[issuer]]\nname = "node"\n{issuer}',
        f'[[application]]\nname = "chat"\nhistory = "7d"\ngossip = false\n{application}',
        f"[limits]\n{limits}",
    )


def secret_of(site):
    return (site.node.directory / "state/node.secret").read_text().strip()


def mint(site, subject="user", seconds=3600):
    claims = f"node:{int(time.time()) + seconds}:{subject}"
    return tokens.derive(bytes.fromhex(secret_of(site)), claims)


@pytest.fixture
def without_udp():
    """A local address whose datagrams are dropped."""
    if not parallel.has_own_network():
        pytest.skip("a firewall needs root and `pytest -n`")
    rules = """table ip no_udp { chain input {
        type filter hook input priority 0; ip saddr 127.0.0.77 meta l4proto udp drop
    }; }"""
    subprocess.run(["nft", rules], check=True)
    yield "127.0.0.77"
    subprocess.run(["nft", "delete table ip no_udp"], check=True)
