"""A release's feeds, inboxes, floors, tombstones, values, copies, backups and state open whole."""

import json
import shutil
import sqlite3
import subprocess
import time
from contextlib import ExitStack, closing, contextmanager

import pytest

from tests.compat.recorded import releases_with
from tests.compat.stored import stage
from tests.support.base.waiting import eventually
from tests.support.clients.release import TODAY
from tests.support.servers.cluster import Cluster

pytestmark = pytest.mark.full

ROOMS = ["feed", "photo", "inbox", "board", "tally"]
POSTS = ["post by python", "post by nodejs", "large"]
LETTERS = ["letter by python", "letter by nodejs"]


@pytest.fixture(params=releases_with("rooms"))
def release(request):
    return stage.HERE / request.param


@contextmanager
def restored_server(folder, restored_from, kind):
    with ExitStack() as stack:
        nats = None
        if restored_from == "nats":
            nats = stack.enter_context(stage.restored_nats(folder / "nats.tar.gz"))
        elif restored_from == "export to nats":
            nats = stack.enter_context(Cluster(1))
        site = stage.public_site(TODAY, nats, gateway=kind == "page")
        if restored_from == "sqlite":
            stage.restore_database(site, folder / "history.sqlite")
        stack.enter_context(site)
        if restored_from.startswith("export"):
            stage.run_command(TODAY, site, "history", "import", folder / "export.srph")
        yield site


@contextmanager
def restored_client(folder, kind, site):
    """Yields a function that follows a plan, and returns what each room has delivered."""
    recorded = json.loads((folder / "recorded.json").read_text())
    later_s = recorded["time_s"] + 3600
    with stage.open_client(kind, TODAY, folder, recorded["databases"]) as client:

        def follow(*plan, **options):
            options["peers"] = site.url
            return client.request("follow", time_s=later_s, client=options, plan=plan)["delivered"]

        yield follow


def in_any_order(delivered):
    """Small events may pass a large one. Repeats remain visible."""
    return {room: sorted(texts) for room, texts in delivered.items()}


@pytest.mark.parametrize(
    ("engine", "restored_from", "kind"),
    [
        ("sqlite", "sqlite", "python"),
        pytest.param("sqlite", "export", "nodejs", marks=pytest.mark.long),
        pytest.param("nats", "export", "python", marks=pytest.mark.long),
        ("sqlite", "export to nats", "page"),
        ("nats", "nats", "nodejs"),
    ],
)
def test_readers_continue_at_each_floor_and_send_their_outbox(
    release, engine, restored_from, kind, tmp_path
):
    folder = shutil.copytree(release / "rooms" / engine, tmp_path / "stored")
    plan = [[room, action] for action in ("read", "flush") for room in ROOMS]

    with (
        restored_server(folder, restored_from, kind) as site,
        restored_client(folder, kind, site) as follow,
    ):
        returning = follow(*plan, state=kind)
        newcomer = follow(*plan)

    # The client has queued a letter as a stranger, which Python 0.4.0 stored as read.
    is_stored_as_read = kind == "python" and release.name == "d6ba1205"
    assert in_any_order(returning) == {
        "feed": sorted(POSTS),
        "photo": [],  # it had read all that was erased, so it has no gap
        "inbox": sorted(LETTERS if is_stored_as_read else [*LETTERS, "queued"]),
        "board": ["#gap", "last", "snapshot"],
        "tally": [],
    }
    assert in_any_order(newcomer) == {
        "feed": sorted(["read", *POSTS, "queued"]),
        "photo": [],
        "inbox": sorted(["read", *LETTERS, "queued"]),
        "board": ["last", "queued", "snapshot"],
        "tally": ["queued"],
    }


@pytest.mark.parametrize("kind", ["python", "nodejs", "page"])
def test_a_compacted_state_recognises_replayed_events(release, kind, tmp_path):
    folder = shutil.copytree(release / "compact", tmp_path / "stored")
    records = map(bytes.fromhex, json.loads((folder / "records.json").read_text()))

    with (
        stage.public_site(TODAY, gateway=kind == "page") as site,
        restored_client(folder, kind, site) as follow,
    ):
        stage.append_records(site, records)
        delivered = follow(["chat", "read"], state=kind)

    assert delivered == {"chat": ["#gap", "unverified forgotten", "new"]}


@pytest.mark.parametrize("commit", releases_with("unfinished"))
@pytest.mark.parametrize("kind", ["python", "nodejs", pytest.param("page", marks=pytest.mark.long)])
def test_an_unfinished_event_comes_again_and_no_finished_one(commit, kind, tmp_path):
    folder = shutil.copytree(stage.HERE / commit / "unfinished", tmp_path / "stored")

    with (
        restored_server(folder, "sqlite", kind) as site,
        restored_client(folder, kind, site) as follow,
    ):
        delivered = follow(["jobs", "read"], state=kind)

    assert delivered == {"jobs": ["unfinished", "unread"]}


@pytest.mark.parametrize("commit", releases_with("store"))
@pytest.mark.parametrize(
    ("engine", "restored_from"), [("sqlite", "sqlite"), ("nats", "nats"), ("sqlite", "export")]
)
def test_a_store_keeps_its_identity_and_its_tombstones(commit, engine, restored_from):
    folder = stage.HERE / commit / "store" / engine
    remembered = (folder / "histories.json").read_text()

    with restored_server(folder, restored_from, "python") as site:
        eventually(
            lambda: any(each in remembered for each in site.status()["history"]["identities"]),
            "the recorded identity",
        )
        report = stage.run_command(TODAY, site, "history", "import", folder / "before.srph")

    assert report == {"imported": 0, "erased": 1}


@pytest.mark.parametrize("commit", releases_with("store"))
def test_a_node_misses_the_history_that_a_release_remembered(commit):
    folder = stage.HERE / commit / "store/sqlite"
    site = stage.public_site(TODAY)
    shutil.copy(folder / "histories.json", site.node.directory / "state")

    def is_missed():
        return "history_missing" in site.node.http("/readyz")[1]

    with site:
        eventually(is_missed, "the condition")
        stage.run_command(TODAY, site, "history", "import", folder / "export.srph")
        eventually(lambda: not is_missed(), "the end of the condition")


@pytest.mark.parametrize("commit", releases_with("join"))
@pytest.mark.parametrize(
    ("engine", "restored_from", "kind"),
    [("sqlite", "sqlite", "python"), ("nats", "nats", "nodejs"), ("nats", "export", "page")],
)
def test_a_worker_keeps_its_id_position_and_queue(commit, engine, restored_from, kind, tmp_path):
    folder = shutil.copytree(stage.HERE / commit / "join" / engine, tmp_path / "stored")
    recorded = json.loads((folder / "recorded.json").read_text())
    later_s = recorded["time_s"] + 3600

    with (
        restored_server(folder, restored_from, kind) as site,
        stage.open_client(kind, TODAY, folder, recorded["databases"]) as client,
    ):
        result = client.request("work", time_s=later_s, server=site.url, state=kind, consume=True)

    by_each_writer = [*stage.DATA, {"bytes": "raw"}, {"file": stage.ATTACHED}]
    assert result["handled"] == [*by_each_writer, *by_each_writer, "queued", kind]
    assert result["id"] == json.loads((folder / "ids.json").read_text())[kind]


@pytest.mark.parametrize("commit", releases_with("join"))
@pytest.mark.parametrize("engine", ["sqlite", pytest.param("nats", marks=pytest.mark.long)])
def test_a_store_keeps_its_stamps(commit, engine):
    folder = stage.HERE / commit / "join" / engine
    remembered = (folder / "stamps.json").read_text()

    with restored_server(folder, engine, "python") as site:
        eventually(
            lambda: any(run in remembered for run in site.status()["history"]["stamps"]),
            "the recorded stamp",
        )


@pytest.mark.parametrize("commit", releases_with("values"))
@pytest.mark.parametrize(
    ("engine", "restored_from", "kind"),
    [("sqlite", "sqlite", "python"), ("nats", "nats", "nodejs"), ("sqlite", "export", "nodejs")],
)
def test_values_keep_their_last_version_and_can_change(
    commit, engine, restored_from, kind, tmp_path
):
    folder = stage.HERE / commit / "values" / engine
    expected = stage.values_of("python") | stage.values_of("nodejs")
    changes = {"json by python": "changed", "deleted by nodejs": "set again"}
    client = stage.Application(kind, TODAY, tmp_path)

    with restored_server(folder, restored_from, kind) as site:
        arguments = {"time_s": int(time.time()), "server": site.url, "read": list(expected)}
        stage.run_command(TODAY, site, "history", "import", folder / "before.srph")
        opened = client.request("values", **arguments)
        changed = client.request("values", store=changes, **arguments)

    assert opened == expected
    assert changed == expected | changes


@pytest.mark.parametrize("commit", releases_with("copies"))
@pytest.mark.parametrize("kind", ["python", "nodejs", "page"])
def test_local_copies_show_offline_and_then_catch_up(commit, kind, tmp_path):
    folder = shutil.copytree(stage.HERE / commit / "copies", tmp_path / "stored")
    recorded = json.loads((folder / "recorded.json").read_text())
    now = {"time_s": int(time.time())}
    arguments = {"state": kind, "names": list(stage.COPIED_VALUES), **now}

    with stage.open_client(kind, TODAY, folder, recorded["databases"]) as client:
        offline = client.request("show", server=stage.URL, synced=False, **arguments)
        with restored_server(folder, "sqlite", kind) as site:
            writer = stage.Application("python", TODAY, tmp_path)
            writer.request("work", server=site.url, state=None, send=["new"], **now)
            online = client.request("show", server=site.url, synced=True, **arguments)

    def expect(events):
        lists = {} if kind == "python" else {"all": events, "latest": events[-2:]}
        return stage.COPIED_VALUES | lists

    assert offline == expect(stage.DATA)
    assert online == expect([*stage.DATA, "new"])


@pytest.mark.parametrize("writer", releases_with("copies", first="0.9.0"))
@pytest.mark.parametrize("kind", ["nodejs", "page"])
def test_a_list_with_latest_reads_on_from_its_copy(writer, kind, tmp_path):
    """The server's records are damaged, so a list that ignored its `since` would lack an event."""
    folder = shutil.copytree(stage.HERE / writer / "copies", tmp_path / "stored")
    recorded = json.loads((folder / "recorded.json").read_text())
    with closing(sqlite3.connect(folder / "history.sqlite")) as database, database:
        database.execute("UPDATE records SET data = zeroblob(size)")

    with (
        restored_server(folder, "sqlite", kind) as site,
        stage.open_client(kind, TODAY, folder, recorded["databases"]) as client,
    ):
        online = {"time_s": int(time.time()), "server": site.url}
        sender = stage.Application("python", TODAY, tmp_path)
        sender.request("work", state=None, send=["new"], **online)
        shown = client.request("show", state=kind, names=[], synced=True, **online)

    assert shown["latest"] == [stage.DATA[-1], "new"]


@pytest.mark.parametrize("commit", releases_with("backup"))
def test_a_backup_restores_its_keys_events_and_values(commit, tmp_path):
    folder = stage.HERE / commit / "backup"
    restore = [*TODAY.srpnode, "restore", folder / "srpnode.tar", "-c", "node.toml"]
    client = stage.Application("python", TODAY, tmp_path)
    site = stage.public_site(TODAY)

    subprocess.run(restore, cwd=tmp_path, check=True)
    shutil.copytree(tmp_path / ".srpnode", site.node.directory / "state", dirs_exist_ok=True)
    with site:
        arguments = {"time_s": int(time.time()), "server": site.url}
        peer_ids = [entry["peerId"] for entry in site.node.ask("info")]
        events = client.request("work", state="reader", consume=True, **arguments)["handled"]
        values = client.request("values", read=list(stage.COPIED_VALUES), **arguments)

    assert peer_ids == json.loads((folder / "peer_ids.json").read_text())
    assert (events, values) == (stage.DATA, stage.COPIED_VALUES)
    assert (tmp_path / ".srpnode/web/gateway.pem").exists()
