"""Records today's format of the cache's file, with every kind of chunk and record.

python -m tests.compat.stored.record_cache_file VERSION
"""

import json
import shutil
import sys

from srpnode.config.schema import Application
from srpnode.daemon.state.cache_records import FORGETTING
from tests.compat.stored import stage
from tests.support.core.applications import Host
from tests.support.core.disk import Disk
from tests.support.core.world import SUB, named

APPLICATION = Application("chat", cache_retention="7d")
AGE_S = 2 * 86_400  # of the retained packets when the node stops


def record(target):
    host = Host(APPLICATION)
    disk = Disk(lambda: (host.wall_ms, host.mono_us))
    disk.start(host.node)

    def purge(cluster):
        disk.file.purge(FORGETTING.pack(named(cluster), b"", False, 0, 0, 0))

    ids = {"retained": host.publish("chat", 2, size=20, subcluster_id=SUB)}
    ids["spare"] = host.publish("other", 2, size=20)
    ids["purged"] = host.publish("first purge", 1, size=20)
    purge("first purge")
    host.pass_time(AGE_S - 300)
    host.advance(300)
    disk.step()  # the rewrite leaves only the ID
    served = host.join("chat", 1)
    host.advance(5)
    ids["current"] = host.publish("other", 2, size=900)
    ids["purged"] += host.publish("second purge", 1, size=20)
    purge("second purge")
    disk.stop()

    target.mkdir(parents=True)
    shutil.copy(disk.path, target)
    recorded = {name: [each.hex() for each in group] for name, group in ids.items()}
    recorded |= {"served": served.peer_id.hex(), "wall_ms": host.wall_ms}
    (target / "recorded.json").write_text(json.dumps(recorded, indent=1) + "\n")


if __name__ == "__main__":
    record(stage.HERE / "cache_file" / sys.argv[1])
