"""The part of record.py for a cache with retained packets, and the members that have had them."""

import json
import os
import time
from contextlib import closing

from srpnode.core import codec
from tests.support.base.c_files import built
from tests.support.base.waiting import eventually
from tests.support.core.world import SUB
from tests.support.servers.descriptor_store import DescriptorStore
from tests.support.servers.gateway import Outside
from tests.support.servers.node import Node

APPLICATION = '[[application]]\nname = "cluster"\ncache_retention = "7d"'
TEXTS = ["first", "second" * 150, "third"]
AGE_S = 2 * 86_400  # of the packets when the cache is saved


def record_retained(release, target):
    target.mkdir()
    with closing(Node()) as node, DescriptorStore(node) as systemd:
        at = "127.0.0.1", node.ports[0]
        node.write(APPLICATION)

        def start(skew_s):
            shift = [f"LD_PRELOAD={built('skew.so')}", f"BOOT_SKEW_S={skew_s}"]
            node.command = lambda *words: ["env", *shift, *release.srpnode, *words]
            systemd.start_node()

        def count_cached():
            return node.ask("status")["identities"][0]["gauges"]["cache_packets"]

        start(0)
        with Outside(at) as writer:
            writer.join(subcluster=SUB)
            writer.send_paced(at, [writer.peer.publish(text.encode()) for text in TEXTS])
            eventually(lambda: count_cached() == len(TEXTS), "the cached packets")
        node.end()

        start(AGE_S)
        with Outside(at) as member:
            member.join(subcluster=SUB)
            for _ in TEXTS:
                member.await_type(codec.PUBLISH)
            node.end()
        (target / "cache").write_bytes(os.pread(systemd.stored()["cache-a"], 1 << 20, 0))

    recorded = {
        "uptime_s": int(time.clock_gettime(time.CLOCK_BOOTTIME)) + AGE_S,
        "age_s": AGE_S,
        "texts": TEXTS,
        "served": member.peer.peer_id.hex(),
    }
    (target / "cache.json").write_text(json.dumps(recorded, indent=1) + "\n")
