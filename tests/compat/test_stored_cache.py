"""Each recorded format of the cache's file opens whole. test_stored.py has the older handovers."""

import json
import shutil

import pytest

from srpnode.core import codec
from tests.compat.stored import stage
from tests.compat.stored.record_cache_file import AGE_S, APPLICATION
from tests.support.core.applications import Host
from tests.support.core.disk import Disk
from tests.support.core.world import SUB, Peer, named, only

HOUR_S = 3600
FOLDERS = sorted(stage.HERE.glob("cache_file/*"))


@pytest.mark.parametrize("folder", FOLDERS, ids=lambda folder: folder.name)
def test_a_cache_file_opens_whole_an_hour_later(folder):
    recorded = json.loads((folder / "recorded.json").read_text())
    host = Host(APPLICATION, seed=named("next"), wall_ms=recorded["wall_ms"] + 1000 * HOUR_S)
    disk = Disk(lambda: (host.wall_ms, host.mono_us))
    shutil.copy(folder / "a.cache", disk.path)

    def list_held():
        return [each.hex() for each in host.held("chat") + host.held("other")]

    def join(address, peer_id=b""):
        peer = host.prove(Peer(address, peer_id=peer_id, cluster=named("chat"), subcluster=SUB))
        host.send(peer, peer.join())
        host.advance(5)
        return [each.frame["packet_id"].hex() for each in only(peer.received, codec.PUBLISH)]

    assert disk.start(host.node) == (6, "")
    assert list_held() == recorded["retained"] + recorded["spare"] + recorded["current"]
    assert join("198.51.1.1", bytes.fromhex(recorded["served"])) == []
    assert join("198.51.2.1") == recorded["retained"]
    for packet_id, cluster in zip(recorded["purged"], ("first purge", "second purge"), strict=True):
        fields = {"cluster_id": named(cluster), "packet_id": bytes.fromhex(packet_id)}
        host.send(host.prove(host.publisher), host.publisher.publish(bytes(20), **fields))
    assert host.cached() == 6
    host.pass_time(7 * 24 * HOUR_S - AGE_S - HOUR_S)
    host.advance(300)
    assert list_held() == recorded["current"]
