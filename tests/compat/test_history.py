"""Released clients with history and today's share rooms, on either version's server."""

import pytest

from tests.compat.historians import APPLICATION, drivers, hear_all
from tests.support.base.waiting import eventually
from tests.support.clients.members import Room
from tests.support.clients.release import RELEASED, TODAY
from tests.support.servers.command import srpnode
from tests.support.servers.site import Site

__all__ = ["drivers"]

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("released history")]


@pytest.mark.parametrize(
    ("is_old", "gossip"),
    [(True, "true"), pytest.param(False, "true", marks=pytest.mark.long), (False, "false")],
    ids=["old server", "new server", "new server without gossip"],
)
def test_every_member_gets_each_committed_event_once(drivers, is_old, gossip):
    server = RELEASED if is_old else TODAY
    site = server.runs(Site(*APPLICATION, f"gossip = {gossip}", gateway=False))
    with site, Room(site, None) as room:
        members = {name: room.join(driver) for name, driver in drivers.items()}
        written = {name: [f"{name} small", f"{name} large"] for name in members}
        everything = sorted(text for texts in written.values() for text in texts)

        for name, member in members.items():
            member.hear()
            member.commit(written[name][0])
            member.commit(written[name][1], size=70_000)

        for name, member in members.items():
            others = [text for text in everything if text not in written[name]]
            assert hear_all(member, others) == others, name
            assert all(verified and author for verified, author, _ in member.origins()), name
        for name, driver in drivers.items():
            assert hear_all(room.join(driver), everything) == everything, name
            assert driver.errors() == []


def test_a_node_reads_the_status_of_a_released_service_and_gateway():
    RELEASED.require()
    site = RELEASED.runs(Site(*APPLICATION))
    site.node.command = lambda *words: [*TODAY.srpnode, *words]

    def sees_both():
        status = site.node.query("status")
        return status["web"] and status["http"] and status["http"]["history"]["ready"]

    with site:
        eventually(sees_both, "the status of both processes")

        assert "sqlite, 0 B" in srpnode("status", "-c", str(site.node.file), check=True).stdout


def test_a_released_server_is_upgraded_under_running_clients_without_loss(drivers):
    site = RELEASED.runs(Site(*APPLICATION, "gossip = false"))  # only the log delivers
    with site, Room(site, None) as room:
        members = {name: room.join(driver) for name, driver in drivers.items()}
        written = {name: [f"{name} {n}" for n in ("before", "during", "later")] for name in members}
        everything = sorted(text for texts in written.values() for text in texts)
        for name, member in members.items():
            member.commit(written[name][0], size=70_000)

        processes = site.node, site.gateway, site.service
        assert [process.end() for process in reversed(processes)] == [0, 0, 0]
        for name, member in members.items():
            member.emit(texts=[written[name][1]])
        TODAY.runs(site)
        for process in processes:
            process.start()
        for name, member in members.items():
            member.commit(written[name][2])

        for name, member in members.items():
            others = [text for text in everything if text not in written[name]]
            assert hear_all(member, others) == others, name
        for name, driver in drivers.items():
            assert hear_all(room.join(driver), everything) == everything, name
            assert driver.errors() == []


@pytest.mark.parametrize("name", ["old python", "old node"])
def test_a_released_client_keeps_reading_a_room_that_a_snapshot_trims(drivers, name, tmp_path):
    settings = "gossip = false", "history_snapshots = true"
    with Site(*APPLICATION, *settings, gateway=False) as site, Room(site, drivers[name]) as room:
        room.append("read")
        present, absent = room.join(), room.join(state=str(tmp_path))
        absent.hear("read")
        absent.close()
        room.append("missed")
        present.hear("missed")
        writer = room.join(drivers["new python"])
        writer.hear("missed")

        assert writer.snapshot(text="all", replaces=max(writer.cursors())) == ""
        writer.commit("later")

        assert hear_all(present, ["later"]) == ["all", "later", "missed", "read"]
        assert hear_all(room.join(state=str(tmp_path)), ["later"]) == ["#gap", "all", "later"]
        assert hear_all(room.join(), ["later"]) == ["all", "later"]
