"""The last release and today's server share a store, its exports and its daily limit."""

import signal
from contextlib import ExitStack

import aiohttp
import pytest

from srpnode.core.logwire import READER
from srpnode.peer.crypto import Encryption
from tests.compat.historians import APPLICATION, drivers, hear_all
from tests.compat.recorded import stored
from tests.compat.stored import stage
from tests.support.base.waiting import eventually
from tests.support.clients.members import Room
from tests.support.clients.release import RELEASED, TODAY
from tests.support.servers.cluster import Cluster
from tests.support.servers.site import Site
from tests.support.servers.stage import staged, until
from tests.support.wire.log_client import Client

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("released history")]

__all__ = ["drivers", "stored"]

OWNER = Encryption.create_key_pair("owner")


def make_site(version, nats=None):
    engine = ["[history]", f'engine = "{nats.url}"', "replicas = 1"] if nats else []
    return version.runs(Site(*APPLICATION, *engine, gateway=False))


async def open_inbox(session, site):
    await until(lambda: site.status()["history"]["ready"])
    client = await Client.connect(session, site.url, "chat")
    return await client.open_owned(READER, OWNER.public_key, signer=OWNER)


@pytest.mark.parametrize("engine", ["sqlite", "nats"])
def test_a_released_store_gets_an_identity_and_continues_its_export(stored, engine):
    with ExitStack() as stack:
        nats = None
        if engine == "nats":
            nats = stack.enter_context(stage.restored_nats(stored / "nats.tar.gz"))
        site = stage.public_site(TODAY, nats)
        if not nats:
            stage.restore_database(site, stored / "history.sqlite")
        stack.enter_context(site)
        file = stored / "export.srph"
        released = file.read_bytes()

        eventually(lambda: len(site.status()["history"]["identities"]) == 1, "an identity")
        reports = [stage.run_command(TODAY, site, "history", "export", file) for _ in range(2)]

    assert reports[0]["exported"] == released.count(b'{"time_ms":') > 0
    assert b'"identities"' in (stored / "export.srph.earlier").read_bytes()
    assert not (stored / "export.srph.earlier.earlier").exists()


@pytest.mark.parametrize("engine", [pytest.param("sqlite", marks=pytest.mark.long), "nats"])
@staged
async def test_a_release_works_on_with_todays_store_and_export(engine, tmp_path):
    """On NATS both run at once, as in a rolling upgrade. On SQLite it is the way back."""
    RELEASED.require()
    with ExitStack() as stack:
        nats = stack.enter_context(Cluster(1)) if engine == "nats" else None
        old_site = stack.enter_context(make_site(RELEASED, nats))
        async with aiohttp.ClientSession() as session:
            old = await open_inbox(session, old_site)
            records, cursors = await old.fill(5)
            stage.run_command(RELEASED, old_site, "history", "export", tmp_path / "old")
            if nats:
                new_site = stack.enter_context(make_site(TODAY, nats))
            else:
                new_site = restart(old_site, TODAY)
            new = await open_inbox(session, new_site)
            await new.ask("erase", cursor=cursors[1])
            records += (await new.fill(1))[0]
            imported = stage.run_command(TODAY, new_site, "history", "import", tmp_path / "old")
            stage.run_command(TODAY, new_site, "history", "export", tmp_path / "new")
            if not nats:
                old = await open_inbox(session, restart(new_site, RELEASED))

            records += (await old.fill(1))[0]

            assert imported == {"imported": 0, "erased": 2}
            assert await old.read_all() == records[2:]
            assert not old_site.status()["history"]["error"]
            stage.run_command(RELEASED, old_site, "history", "purge", "--application=chat")
            imported = stage.run_command(RELEASED, old_site, "history", "import", tmp_path / "new")
            assert imported == {"imported": 4}


def restart(site, version):
    site.service.end(signal.SIGTERM)
    version.runs(site).service.start()
    return site


def test_the_events_of_every_client_wait_for_the_daily_limit(drivers):
    site = Site(*APPLICATION, "gossip = false", "history_source_bytes = 20_000", gateway=False)
    with site, Room(site, None) as room:
        members = {name: room.join(driver) for name, driver in drivers.items()}
        written = {name: [f"{name} {number}" for number in range(3)] for name in members}
        members["new python"].commit("neighbour", size=12_000)
        for name, member in members.items():
            member.emit(texts=written[name][:1], size=8_000)
            member.emit(texts=written[name][1:])
        refusals = 2 * len(members)
        eventually(lambda: site.status()["history"]["events"]["source_full"] >= refusals, "waits")

        site.configure(*APPLICATION, "gossip = false")
        site.service.process.send_signal(signal.SIGHUP)

        assert [member.flush() for member in members.values()] == [""] * len(members)
        reader = room.join(drivers["new python"])
        hear_all(reader, [text for texts in written.values() for text in texts])
        for texts in written.values():
            assert [text for text in reader.heard() if text in texts] == texts
