"""Links between servers behind a provider's firewall that tracks no UDP."""

import pytest

from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually_async
from tests.support.lab.nat import NatKind
from tests.support.lab.scene import Scene
from tests.support.servers.command import query

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("laboratory")]

FIREWALL = """table ip provider {{ chain input {{ type filter hook input priority 0;
udp dport 3511-3512 accept; {} iifname "wan" drop; }}; }}
"""


@asynchronous
async def test_the_rule_that_the_remedy_names_links_the_servers():
    async with Scene() as scene:
        site = scene.site(NatKind.NONE)
        site.edge.nft(FIREWALL.format(""))
        other = await scene.server(settings=f'peer = ["{site.address}"]')
        await scene.server(site, f'peer = ["{other.address}"]')

        def states():
            return {row["state"] for row in query(site.config, "status")["federation"]}

        await eventually_async(lambda: states() == {"silent"}, "silence")
        assert "source ports 3511 and 3512" in str(query(site.config, "status")["conditions"])

        site.edge.nft(FIREWALL.format(f"ip saddr {other.address} udp sport 3511-3512 accept;"))

        await eventually_async(lambda: states() == {"up"}, "the link")
