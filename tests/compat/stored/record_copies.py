"""The part of record.py for local copies and backup archives."""

import json
import subprocess
import time

from tests.compat.stored import stage
from tests.compat.stored.record_history import save_database
from tests.compat.stored.record_rooms import open_clients


def store(release, site, target):
    """Sends the events DATA and stores the values COPIED_VALUES, from a client without a state."""
    writer = stage.Application("python", release, target)
    arguments = {"time_s": int(time.time()), "server": site.url}
    writer.request("work", state=None, send=stage.DATA, **arguments)
    writer.request("values", store=stage.COPIED_VALUES, **arguments)


def record_copies(release, target):
    site = stage.public_site(release, gateway=True)
    with site, open_clients(release, target) as clients:
        store(release, site, target)
        arguments = {"server": site.url, "names": list(stage.COPIED_VALUES), "synced": True}
        for kind, client in clients.items():
            client.request("show", time_s=int(time.time()), state=kind, **arguments)
        site.service.end()
        save_database(site, target)


def record_backup(release, target):
    """The archive's paths are relative, so that it can be restored in any folder."""
    target.mkdir()
    with stage.public_site(release, gateway=True) as site:
        store(release, site, target)
        peer_ids = [entry["peerId"] for entry in site.node.ask("info")]
        site.service.end()
        site.node.end()
        folder = site.node.directory
        (folder / "state").rename(folder / ".srpnode")
        (folder / ".srpnode/web").mkdir(0o700, exist_ok=True)
        (site.gateway.directory / "gateway.pem").rename(folder / ".srpnode/web/gateway.pem")
        (folder / "node.toml").write_text(f'state_dir = ".srpnode"{stage.PUBLIC}')
        # An archive names its host.
        rename = ["unshare", "--uts", "sh", "-c", 'hostname node.example.org && exec "$@"', "sh"]
        command = [*release.srpnode, "backup", target.resolve() / "srpnode.tar", "-c", "node.toml"]
        subprocess.run([*rename, *command], cwd=folder, check=True)
    (target / "peer_ids.json").write_text(json.dumps(peer_ids, indent=1) + "\n")
