"""The part of record.py for a history's identity, its tombstones, and unfinished events."""

import shutil

from tests.compat.stored import stage
from tests.compat.stored.record_history import save_database, save_nats
from tests.compat.stored.record_rooms import commit, erase, follow, open_clients
from tests.support.base.waiting import eventually
from tests.support.servers.cluster import Cluster


def record_engine(release, target, nats=None):
    """A feed has lost one event between two exports, and the node remembers the store."""
    target.mkdir(parents=True)
    python = stage.Application("python", release, target)
    with stage.public_site(release, nats) as site:
        online = {"peers": site.url}
        follow(python, online, *commit("feed", "erased"))
        stage.run_command(release, site, "history", "export", target / "before.srph")
        follow(python, online, *erase("feed"), *commit("feed", "kept"))
        stage.run_command(release, site, "history", "export", target / "export.srph")
        remembered = site.node.directory / "state/histories.json"
        eventually(remembered.exists, "the node's record of its history")
        shutil.copy(remembered, target)
        site.service.end()
        if nats:
            save_nats(nats, target)
        else:
            save_database(site, target)


def record_store(release, target):
    record_engine(release, target / "sqlite")
    with Cluster(1) as nats:
        record_engine(release, target / "nats", nats)


def record_unfinished(release, target):
    """Each client has finished the first and the third event, and has not seen the fourth."""
    texts = ["first", "unfinished", "third"]
    site = stage.public_site(release, gateway=True)
    with site, open_clients(release, target) as clients:
        online = {"peers": site.url}
        writes = [step for text in texts for step in commit("jobs", text)]
        follow(clients["python"], online, *writes)
        for kind, client in clients.items():
            plan = ["jobs", "stall", "unfinished", len(texts)]
            assert follow(client, online | {"state": kind}, plan)["delivered"]["jobs"] == texts
        follow(clients["python"], online, *commit("jobs", "unread"))
        site.service.end()
        save_database(site, target)
