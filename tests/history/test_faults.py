"""Bad requests, limits, bad files and dead engines give typed errors and lose nothing."""

import asyncio
import shutil
import sqlite3
import subprocess
from contextlib import closing

import pytest

from srpnode.cli.main import main
from srpnode.core import logwire
from srpnode.core.logwire import PART_BYTES
from srpnode.errors import OperatorError
from srpnode.history.engines.nats import broker
from srpnode.history.serving import connection, service, store
from srpnode.history.serving.quota import DAY_S, Quota, source_of
from srpnode.peer.crypto import Encryption
from tests.support.base import needs
from tests.support.servers.cluster import Cluster
from tests.support.servers.stage import Stage, refusal, staged, until

pytestmark = pytest.mark.full


@staged
async def test_nothing_is_stored_until_an_application_asks(sqlite):
    sqlite.configure(history="off")
    history = await sqlite.serve(ready=False)
    assert (history.status(), history.announce()) == (None, None)
    assert "does not exist" in await sqlite.command()
    assert list(sqlite.directory.iterdir()) == [sqlite.file]
    await history.reload(sqlite.configure(history="forever", gossip=False))
    assert (await sqlite.connect()).terms == {
        "retention_s": 0,
        "gossip": False,
        "snapshots": False,
        "owners": True,
        "follow": True,
        "names": True,
        "replace": True,
        "probe": True,
    }


@staged
async def test_only_a_proof_for_this_key_connection_and_host_opens_a_room(sqlite):
    sqlite.history["hosts"] = ["127.0.0.1"]
    sqlite.configure()
    room, client = await sqlite.room(), await sqlite.connect()
    keys, name = Encryption.create_key_pair(sqlite.room_name), room.id.hex()
    proofs = [client.prove(room.id, Encryption.create_key_pair()), room.client.prove(room.id, keys)]
    client.host = "other.example"
    proofs.append(client.prove(room.id, keys))
    codes = [await refusal(client.ask("open", room=name, proof=proof)) for proof in proofs]
    assert codes == ["denied"] * 3
    assert await refusal(sqlite.connect(host="other.example")) == "denied"
    assert await refusal(client.ask("read", room=name)) == "closed"
    assert await refusal(client.ask("append", room.make(), room=name)) == "closed"


@pytest.mark.parametrize(
    ("op", "keys", "code"),
    [
        ("append", {}, "malformed"),
        ("append", {"body": b"\0\3abc"}, "malformed"),
        ("append", {"body": bytes(PART_BYTES + 1)}, "too_large"),
        ("append", {"body": bytes(PART_BYTES), "size": 12_000_001}, "too_large"),
        ("append", {"body": b"x", "size": 100_000}, "malformed"),
        ("append", {"body": b"x", "size": PART_BYTES + 1, "offset": PART_BYTES}, "busy"),
        ("read", {"after": 7}, "malformed"),
        ("read", {"limit": -1}, "malformed"),
        ("follow", {}, "malformed"),
        ("follow", {"credit": -1}, "malformed"),
        ("follow", {"credit": 1, "limit": 0}, "malformed"),
        ("refill", {"credit": "1"}, "malformed"),
        ("find", {}, "malformed"),
        ("delete", {}, "malformed"),
    ],
)
@staged
async def test_a_bad_request_is_refused_and_the_connection_goes_on(sqlite, op, keys, code):
    room = await sqlite.room()
    assert await refusal(room.ask(op, **keys)) == code
    records, _ = await room.fill(1)
    assert await room.read_all() == records
    assert sqlite.service.status()["refusals"][code] == 1


@staged
async def test_a_record_of_another_room_is_refused(sqlite):
    room = await sqlite.room()
    other = await room.client.open("other")
    assert await refusal(room.append(room.make() + other.make())) == "malformed"


@staged
async def test_closing_a_room_ends_its_wait_and_frees_its_slot(sqlite, monkeypatch):
    monkeypatch.setattr(logwire, "ROOMS_MAX", 1)
    room = await sqlite.room()
    waiting = asyncio.create_task(refusal(room.wait()))
    assert await refusal(room.client.open("other")) == "quota"
    await room.ask("close")
    assert await waiting == "closed"
    assert sqlite.service.status()["refusals"]["closed"] == 0
    other = await room.client.open("other")
    await other.client.socket.send_str("text ends the connection")
    await until(lambda: not sqlite.service.status()["open_rooms"])


@staged
async def test_a_silent_client_is_disconnected(sqlite, monkeypatch):
    monkeypatch.setattr(service, "CHECK_S", 0.05)
    room = await sqlite.room()
    monkeypatch.setattr(connection, "IDLE_S", 0)
    await room.ask("ping")
    await room.client.reader
    assert sqlite.service.status()["connections"] == 0


@staged
async def test_unfinished_uploads_of_one_source_leave_space_for_others(sqlite, monkeypatch):
    monkeypatch.setattr(store, "BUFFER_BYTES", 600_000)
    stuck = await sqlite.room()
    same, other = [await (await sqlite.connect(f"192.0.2.{n}")).open() for n in (1, 2)]
    await stuck.ask("append", bytes(PART_BYTES), size=1_000_000)
    assert await refusal(same.append(same.make(100_000))) == "busy"
    await other.append(other.make(100_000))
    await stuck.client.socket.close()
    await until(lambda: sqlite.service.status()["connections"] == 2)
    await same.append(same.make(100_000))


def test_a_source_is_an_address_or_a_64_and_recovers_in_a_day(sqlite):
    quota = Quota(sqlite.configure(history_source_bytes=1000).application[0])
    quota.charge(source_of("2001:db8::1"), 1000, 0)
    assert quota.find_exceeded(source_of("2001:db8::2"), 600, DAY_S / 2) == "source"
    assert not quota.find_exceeded(source_of("2001:db8:0:1::1"), 1000, 0)
    assert not quota.find_exceeded(source_of("2001:db8::1"), 1000, DAY_S)


@needs.root("a small file system")
@pytest.mark.parametrize("reserve", [1_000_000, 0], ids=["foreseen", "during_the_commit"])
@staged
async def test_a_full_disk_refuses_appends_until_there_is_space(sqlite, monkeypatch, reserve):
    monkeypatch.setattr("srpnode.history.engines.sqlite.RESERVE_BYTES", reserve)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4m", "none", sqlite.directory], check=True)
    sqlite.callback(subprocess.run, ["umount", "--lazy", sqlite.directory], check=True)
    sqlite.configure()
    room, filler = await sqlite.room(), sqlite.directory / "filler"
    records, _ = await room.fill(2)
    filler.write_bytes(bytes(shutil.disk_usage(sqlite.directory).free))

    assert await refusal(room.fill(1)) == "unavailable"
    assert await refusal(room.append(room.make(200_000))) == "unavailable"
    if reserve:
        assert await refusal(room.ask("probe", size=2_000)) == "unavailable"
    assert "is full" in sqlite.service.status()["error"]
    assert "is full" in await sqlite.command("purge", "--application=chat")
    assert await room.read_all() == records

    filler.unlink()
    await room.ask("probe", size=2_000)
    later, _ = await room.fill(1)
    assert not sqlite.service.status()["error"]
    assert await (await sqlite.room()).read_all() == records + later


@pytest.mark.parametrize(
    ("harm", "text"),
    [(0, "damaged"), (12_288, "damaged"), ("user_version", "newer"), ("application_id", "another")],
)
@staged
async def test_a_damaged_or_newer_database_is_left_untouched(sqlite, harm, text):
    await (await sqlite.room()).fill(20)
    await sqlite.aclose()
    path = sqlite.directory / "history.sqlite"
    if isinstance(harm, str):
        with closing(sqlite3.connect(path)) as database:
            database.execute(f"PRAGMA {harm} = 2")
    else:
        path.write_bytes(path.read_bytes()[:harm] + b"x" * 4096 + path.read_bytes()[harm + 4096 :])
    before = path.read_bytes()
    history = await sqlite.serve(ready=False)
    await until(lambda: text in history.status()["error"], history.status)
    assert await refusal((await sqlite.connect()).open()) == "unavailable"
    assert text in await sqlite.command("purge", "--application=chat")
    await sqlite.aclose()
    assert path.read_bytes() == before


@staged
async def test_a_room_with_unreadable_records_is_still_listed(sqlite, monkeypatch):
    """A large file is opened without a complete check."""
    monkeypatch.setattr("srpnode.history.engines.database.Database._check_file", lambda *_: None)
    await (await sqlite.room()).fill(1)
    await sqlite.aclose()
    path = sqlite.directory / "history.sqlite"
    with closing(sqlite3.connect(path)) as database:
        query = "SELECT (rootpage - 1) * page_size FROM sqlite_master, pragma_page_size"
        (offset,) = database.execute(f"{query} WHERE name = 'records'").fetchone()
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(b"x" * 100)

    (application,) = await sqlite.command()

    (room,) = application["largest_rooms"]
    assert (room["records"], room["kind"]) == (1, "unknown")
    assert "damaged" in sqlite.warnings


@pytest.mark.parametrize(
    ("harm", "text"),
    [
        (lambda data: data[:-5], "incomplete"),
        (lambda data: data[:-99] + bytes(9) + data[-90:], "damaged"),
        (lambda data: data.replace(b"history 1", b"history 2"), "newer"),
        (lambda data: b"", "not a history export"),
    ],
)
@staged
async def test_a_bad_export_imports_nothing(sqlite, tmp_path, harm, text):
    room, file = await sqlite.room(), tmp_path / "backup"
    await room.fill(3)
    await sqlite.command("export", file)
    await sqlite.command("purge", "--application=chat")
    file.write_bytes(harm(file.read_bytes()))
    assert text in await sqlite.command("import", file)
    assert await room.read_all() == []


@staged
async def test_export_and_import_say_how_many_records(sqlite, tmp_path, capsys):
    await (await sqlite.room()).fill(1)
    for action, text in ("export", "exported 1 record\n"), ("import", "imported 0 records\n"):
        words = ["history", action, str(tmp_path / "backup"), "-c", str(sqlite.file)]
        assert await asyncio.to_thread(main, words) == 0
        assert capsys.readouterr().out.endswith(text)


@staged
async def test_an_export_replaces_no_other_file_and_restores_a_purge(sqlite, tmp_path):
    room, file = await sqlite.room(), tmp_path / "backup"
    records, _ = await room.fill(3)
    assert "another name" in await sqlite.command("export", sqlite.directory / "history.sqlite")
    await sqlite.command("export", "--application=chat", file)
    await sqlite.command("purge", "--application=chat")
    await sqlite.command("import", file)
    assert await room.read_all() == records
    row = {"room": room.id.hex(), "records": 3, "bytes": sum(map(len, records))}
    assert await sqlite.command("--application=chat") == [row | {"kind": "events"}]


def test_a_password_in_the_url_is_refused_without_being_shown(tmp_path):
    with pytest.raises(OperatorError, match="credentials_file") as caught:
        Stage(tmp_path, engine="nats://user:sesame@127.0.0.1")
    assert "sesame" not in str(caught.value)


@staged
async def test_nats_works_with_tls_and_a_password_and_after_an_outage(sqlite, monkeypatch):
    monkeypatch.setattr(broker, "PATIENCE_S", 3)
    stage, pem, secret = sqlite, str(sqlite.directory / "nats.pem"), sqlite.directory / "secret"
    request = "req -x509 -newkey ed25519 -nodes -subj /CN=nats -addext subjectAltName=IP:127.0.0.1"
    subprocess.run(["openssl", *request.split(), "-keyout", pem, "-out", pem], check=True)
    tls = f'tls {{ cert_file: "{pem}", key_file: "{pem}", ca_file: "{pem}", verify: true }}\n'
    nats = stage.enter_context(Cluster(1, tls + "authorization { user: log, password: sesame }"))
    stage.history |= {"engine": nats.url, "replicas": 1, "credentials_file": str(secret)}
    stage.history |= {"ca_file": pem, "certificate_file": pem}
    stage.configure()
    secret.write_text("log:wrong\n")
    history = await stage.serve(ready=False)
    await until(lambda: "Authorization" in history.status()["error"], history.status)
    assert history.status()["error"].endswith("check history.credentials_file")

    secret.write_text("log:sesame\r\n", "utf-16")
    await until(lambda: history.status()["ready"], history.status)
    room = await (await stage.connect()).open()
    records, cursors = await room.fill(2)
    waiting = asyncio.create_task(refusal(room.wait(after=cursors[-1])))
    await room.page()

    nats.kill(0)
    assert await waiting == "unavailable"
    await until(lambda: history.status()["error"])
    nats.start(0)
    await until(lambda: not history.status()["error"], history.status)
    assert await room.read_all() == records
