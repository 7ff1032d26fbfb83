"""The part of record.py for values."""

import time

from tests.compat.stored import stage
from tests.compat.stored.record_history import save_database, save_nats
from tests.support.servers.cluster import Cluster


def record_engine(release, target, nats=None):
    """The older export has a version of each value that the clients then replace or delete."""
    target.mkdir(parents=True)
    with stage.public_site(release, nats) as site:

        def change(kind, **steps):
            client = stage.Application(kind, release, target)
            client.request("values", time_s=int(time.time()), server=site.url, **steps)

        for kind in stage.VALUE_WRITERS:
            change(kind, store=dict.fromkeys(stage.values_of(kind), "replaced"))
        stage.run_command(release, site, "history", "export", target / "before.srph")
        for kind in stage.VALUE_WRITERS:
            change(kind, store=stage.values_of(kind))
        stage.run_command(release, site, "history", "export", target / "export.srph")
        site.service.end()
        if nats:
            save_nats(nats, target)
        else:
            save_database(site, target)


def record_values(release, target):
    record_engine(release, target / "sqlite")
    with Cluster(1) as nats:
        record_engine(release, target / "nats", nats)
