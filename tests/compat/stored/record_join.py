"""The part of record.py for stamps, and the data, queues, positions and attachments of join()."""

import json
import shutil
import time

from tests.compat.stored import stage
from tests.compat.stored.record_history import save_database, save_nats
from tests.compat.stored.record_rooms import open_clients
from tests.support.base.waiting import eventually
from tests.support.servers.cluster import Cluster


def remembers_a_stamp(site):
    """The node saves only stamps that the engine has synced, which takes three minutes on NATS."""
    file = site.node.directory / "state/stamps.json"
    remembered = file.read_text() if file.exists() else ""
    return any(run in remembered for run in site.status()["history"]["stamps"])


def record_engine(release, target, nats=None):
    """Each client has consumed the first event, and has queued two of its own."""
    site = stage.public_site(release, nats, gateway=True)
    with site, open_clients(release, target) as clients:

        def work(kind, **steps):
            now_s = int(time.time())
            return clients[kind].request("work", time_s=now_s, server=site.url, state=kind, **steps)

        work("python", send=["handled"])
        for kind in clients:
            assert work(kind, consume=True)["handled"] == ["handled"]
        for kind in "python", "nodejs":
            work(kind, send=stage.DATA, upload=stage.ATTACHED)
        stage.run_command(release, site, "history", "export", target / "export.srph")
        eventually(lambda: remembers_a_stamp(site), "a stamp in the node's state")
        for name in "histories.json", "stamps.json":
            shutil.copy(site.node.directory / "state" / name, target)
        site.service.end()
        site.node.end()
        ids = {kind: work(kind, queue=["queued", kind])["id"] for kind in clients}
        (target / "ids.json").write_text(json.dumps(ids, indent=1) + "\n")
        if nats:
            save_nats(nats, target)
        else:
            save_database(site, target)


def record_join(release, target):
    record_engine(release, target / "sqlite")
    with Cluster(1) as nats:
        record_engine(release, target / "nats", nats)
