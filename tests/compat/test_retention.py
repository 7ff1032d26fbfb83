"""A reference peer arrives six days after an upgrade that turned cache_retention on."""

import os
from contextlib import closing
from types import SimpleNamespace

import pytest

from srpnode.config.load import load
from srpnode.core import codec
from srpnode.daemon.commands import control
from tests.support.base.c_files import built
from tests.support.base.waiting import eventually
from tests.support.clients.release import RELEASED, TODAY
from tests.support.servers.fixtures import Clients
from tests.support.servers.node import Node
from tests.support.wire import used
from tests.support.wire.datagram import base64_text
from tests.support.wire.raw import RawPeer

pytestmark = [pytest.mark.full, pytest.mark.lossless("nothing repairs a retained packet")]

DAY = 86_400
APPLICATION = '[[application]]\nname = "cluster"\n'


def test_it_gets_the_events_except_purged_ones(net):
    RELEASED.require()
    clients = Clients(net)
    with closing(Node()) as node, closing(clients.process):

        def start(version, days):
            # The sixth day is today, so that the newcomer's clock agrees with the node's.
            shift = [f"BOOT_SKEW_S={days * DAY}", f"SKEW_S={(days - 6) * DAY}"]
            shift.append(f"LD_PRELOAD={built('skew.so')}")
            node.command = lambda *words: ["env", *shift, *version.srpnode, *words]
            if node.process:
                node.end()
            node.start()

        def await_packets(count):
            def is_reached():
                archive = node.query("status")["archive"]
                return archive["is_open"] and archive["packets"] == count

            eventually(is_reached, f"an archive with {count} packets")

        def purge(data, age_s=None):
            room = codec.decode(data)["subcluster_id"]
            request = {"cluster": used.cluster_id("cluster").hex(), "room": room.hex(), "bytes": 0}
            return control.ask(load(str(node.file)).config, "purge", age_s=age_s, **request)

        def pack(room, payload):
            options = {"cluster": "cluster", "subcluster": room, "data": base64_text(payload)}
            packed = clients.process.request("pack", event="news", **options)
            return [bytes.fromhex(each) for each in packed["datagrams"]]

        def publish():
            with closing(RawPeer(net.host())) as member:
                for entry in entries:
                    member.connect(entry)
                    for data in (*kept, early, late):
                        member.send(data, entry)
                    member.ping(entry)

        payloads = b"short", os.urandom(5000)
        kept = [data for payload in payloads for data in pack("kept", payload)]
        (early,), (late,) = pack("early", b"purged"), pack("late", b"purged")
        node.write(APPLICATION)
        start(RELEASED, 0)
        entries = [used.read_entry(each) for each in node.query("info")]
        publish()
        assert purge(early)["packets"] == 1

        node.write(APPLICATION, 'cache_retention = "7d"')
        start(TODAY, 0)
        await_packets(len(kept) + 1)
        start(TODAY, 3)
        assert purge(late, age_s=4 * DAY)["packets"] == 0
        assert purge(late, age_s=2 * DAY) == {"packets": 1}
        start(TODAY, 6)
        publish()
        await_packets(len(kept))

        newcomer = clients(SimpleNamespace(entries=entries))
        for room in ("kept", "early", "late"):
            newcomer.listen(room, "news")
        for payload in payloads:
            newcomer.wait_message(payload)
        assert len(newcomer.cache()) == len(kept)
        assert clients.process.errors() == []
        newcomer.close()

        start(TODAY, 8)
        await_packets(0)
