"""A bot on the server that was given 127.0.0.1 meets no public member, and the node says why."""

import hashlib
import json

import pytest

from tests.support.base.waiting import eventually
from tests.support.clients.internet import CLUSTER, Internet, PageEntry, settle
from tests.support.clients.release import TODAY
from tests.support.wire.reference import (
    STABLE,
    VERSIONS,
    WITH_REFERENCE,
    Client,
    ReferenceProcess,
    reference_command,
)

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("reference_peers")]


@pytest.mark.one_version
@pytest.mark.parametrize("version", VERSIONS)
def test_the_node_names_the_loopback_address_until_the_bot_uses_the_public_one(version):
    with Internet(link=None) as internet:
        server = internet.server
        home = internet.terminal(["env", f"SRPNODE_REFERENCE={version}", *reference_command()])
        # Version 0.5.4 takes the bytes of a cluster ID, where the others hash its name.
        cluster = list(hashlib.sha256(CLUSTER.encode()).digest()) if version == STABLE else CLUSTER
        member = settle(Client(home, "member", "0.0.0.0", server.entries, cluster=cluster))
        bots = ReferenceProcess(server.namespace.enter(TODAY.driver("python")))
        internet.programs.append(bots)
        local = [PageEntry(entry, address="127.0.0.1") for entry in server.entries]

        wrong = settle(Client(bots, "wrong", "0.0.0.0", local, more=WITH_REFERENCE))
        right = settle(Client(bots, "right", "0.0.0.0", server.entries, more=WITH_REFERENCE))

        def judge(bot):
            answer = json.loads(server.run("peers", member.peer_id, bot.peer_id, "--json"))
            return answer["pair"].get("outcome")

        member.wait_join(right)
        assert eventually(lambda: judge(wrong), "a verdict") == "scope"
        assert eventually(lambda: judge(right), "a verdict") == "meet"
