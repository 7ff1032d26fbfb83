"""`srpnode backup` and `restore`, for servers that run from a folder."""

import asyncio
import contextlib
import gzip
import hashlib
import io
import json
import os
import shlex
import shutil
import sqlite3
import subprocess
import tarfile
import tempfile
import time
import tracemalloc
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest

from srpnode import __version__
from srpnode.cli.main import main
from srpnode.config.applications import cluster_id
from srpnode.config.load import load
from srpnode.daemon.health import backup as health
from srpnode.daemon.state import identity, issuers
from srpnode.history.engine import Room
from srpnode.history.engines.nats.broker import Broker
from srpnode.history.engines.nats.streams import stream_of
from srpnode.history.engines.sqlite import LOW_BYTES
from srpnode.process import state_dir
from tests.history.machines import Machine
from tests.support.base import needs
from tests.support.servers.cluster import Cluster
from tests.support.servers.stage import until

CONFIGURATION = """state_dir = ".srpnode"
[access]
require_token = true
federation_secret_file = "keys/federation"
[[application]]
name = "chat"
history = "7d"
"""
# Written by version 1 of the format, with three records that never expire. Never write it again.
VERSION_1 = Path(__file__).with_name("backup-1.tar")
NOBODY = 65_534


class Folder:
    """A working directory, in which the commands run inside this process."""

    def __init__(self, path):
        self.path = path
        self.options = "-c", "node.toml"
        path.mkdir()

    def run(self, *words):
        output, errors = io.StringIO(), io.StringIO()
        with (
            contextlib.chdir(self.path),
            contextlib.redirect_stdout(output),
            contextlib.redirect_stderr(errors),
            mock.patch("signal.signal"),
            mock.patch.dict(os.environ),  # --set changes it
        ):
            status = main([*map(str, words), *self.options])
        return status, output.getvalue() + errors.getvalue()

    def succeed(self, *words):
        status, text = self.run(*words)
        assert status == 0, text
        return text

    def fail(self, *words):
        status, text = self.run(*words)
        assert status == 1, text
        return text

    def set_up(self, drop_in="keep_alive = 20\n"):
        """Makes what an operator and the first start make."""
        (self.path / "node.toml").write_text(CONFIGURATION)
        self.write("node.toml.d/more.toml", drop_in)
        self.write("keys/federation", "ab" * 32)
        with contextlib.chdir(self.path):
            issuers.load_access_settings(load("node.toml").config)
            for name in "ab":
                identity.load_or_make(".srpnode", name)
        self.write(".srpnode/web/gateway.pem", os.urandom(16).hex())
        return self

    def write(self, name, text):
        path = self.path / name
        path.parent.mkdir(0o700, exist_ok=True)
        path.write_text(text)
        path.chmod(0o600)

    def fill(self, count, size=500):
        """Stores records through the service, and lets the node see that. Returns all records."""

        async def fill(machine):
            async with machine:
                room = await machine.join()
                for _ in range(count):
                    await room.append(room.make(size))
                await until(lambda: machine.service.status()["applications"]["chat"]["bytes"])
                machine.conditions()
                return await room.read_all()

        machine = Machine(Path(tempfile.mkdtemp(dir=self.path.parent)))
        machine.room_name = "room"
        with contextlib.chdir(self.path):
            machine.config = load("node.toml").config
            state_dir.prepare(machine.config.http.state_dir)
            return asyncio.run(fill(machine))

    def files(self):
        """Without those that change whenever a server or a command runs."""
        paths = (path for path in self.path.rglob("*") if path.is_file())
        return {
            str(path.relative_to(self.path)): path.read_bytes()
            for path in paths
            if path.parent.name != "http" and path.name not in ("lock", "backup.json")
            if not path.name.startswith("archive.sqlite")
        }


@pytest.fixture(autouse=True)
def quick_checks(monkeypatch):
    monkeypatch.setattr("srpnode.history.serving.service.CHECK_S", 0.2)


@pytest.fixture
def old(tmp_path):
    return Folder(tmp_path / "old").set_up()


@pytest.fixture
def new(tmp_path):
    return Folder(tmp_path / "new")


@pytest.fixture
def file(tmp_path):
    return tmp_path / "srpnode.tar"


@pytest.fixture
def nights(tmp_path, monkeypatch):
    """A folder in which each backup gets the next day's date."""
    days = iter(range(10**9, 2 * 10**9, 86_400))
    clock = SimpleNamespace(**vars(time) | {"gmtime": lambda: time.gmtime(next(days))})
    monkeypatch.setattr("srpnode.recovery.backup.time", clock)
    (tmp_path / "nights").mkdir()
    return tmp_path / "nights"


def forge(file, changes, extra=None):
    """Changes members as somebody would who knows the format."""
    with tarfile.open(file) as tar:
        members = {each.name: tar.extractfile(each).read() for each in tar} | changes
    del members["SHA256SUMS"]
    sums = (f"{hashlib.sha256(members[name]).hexdigest()}  {name}\n" for name in sorted(members))
    members["SHA256SUMS"] = "".join(sums).encode()
    with tarfile.open(file, "w", format=tarfile.GNU_FORMAT) as tar:
        for name, content in members.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
        if extra:
            tar.addfile(extra)


# --- there and back ---


def test_an_empty_folder_becomes_the_server(old, new, file):
    records = old.fill(3)
    assert "3 records of history" in old.succeed("backup", file)

    assert "imported 3 records" in new.succeed("restore", file)

    assert new.files() == old.files()
    assert new.fill(0) == records
    modes = {(new.path / name).stat().st_mode & 0o777 for name in new.files()}
    assert modes == {file.stat().st_mode & 0o777} == {0o600}


def test_standard_tools_check_a_backup(old, new, file):
    old.fill(1)
    old.succeed("backup", file)

    script = f"tar -xf {file}; sha256sum --check --quiet SHA256SUMS"
    done = subprocess.run(["sh", "-ec", script], cwd=new.path, capture_output=True, text=True)

    assert (done.returncode, done.stderr) == (0, "")
    assert "imported 0 records" in old.succeed("history", "import", new.path / "history.srph")


def test_the_first_version_of_the_format_restores(new):
    figures = json.loads(new.succeed("restore", VERSION_1, "--json"))

    assert figures["imported"] == len(new.fill(0)) == 3
    assert figures["peer_ids"][0] in (new.path / ".srpnode/a.key").read_text()
    assert (new.path / "keys/federation").read_text() == "ab" * 32


def test_a_relay_needs_no_history_and_gets_none(old, new, file):
    assert "no history" in old.succeed("backup", file)

    new.succeed("restore", file)

    assert new.files() == old.files()
    assert not list(file.parent.rglob("history.sqlite"))


def test_options_of_the_server_still_locate_its_files(old, new, file):
    (old.path / ".srpnode").rename(old.path / "state")
    old.succeed("backup", file, "--set=state_dir=state")

    assert "--set state_dir=state" in new.succeed("restore", file)
    assert new.files() == old.files()


def test_check_describes_a_backup_and_writes_nothing(old, new, file):
    old.fill(2)
    old.succeed("backup", file, "--no-history")

    text = new.succeed("restore", "--check", file)

    assert "no history" in text
    assert "named/access.federation_secret_file" in text
    assert not list(new.path.iterdir())


def test_a_new_installation_needs_no_flag_and_keeps_its_keys_aside(old, new, file):
    old.succeed("backup", file)
    before = new.set_up().files()

    text = new.succeed("restore", file)

    assert "replaced .srpnode/a.key" in text
    assert old.files().items() <= new.files().items()
    assert set(before.values()) <= set(new.files().values())


@pytest.mark.parametrize("use", ["history", "configuration"])
def test_a_server_in_use_is_replaced_only_on_request(old, new, file, use):
    old.fill(2)
    old.succeed("backup", file)
    new.set_up()
    own = new.fill(1) if use == "history" else new.write("node.toml.d/z.toml", "keep_alive = 9")
    before = new.files()

    assert ".srpnode/a.key" in new.fail("restore", file)
    assert new.files() == before
    new.succeed("restore", file, "--replace")

    assert not (new.path / "node.toml.d/z.toml").exists()
    assert set(before.values()) <= set(new.files().values())
    assert len(new.fill(0)) == 2 + bool(own)


def test_a_server_gets_its_lost_history_back_and_keeps_its_newer_blocks(old, file):
    records = old.fill(3)
    old.write(".srpnode/blocks.json", "older")
    old.succeed("backup", file)
    old.write(".srpnode/blocks.json", "newer")
    shutil.rmtree(old.path / ".srpnode/http")

    assert "lacks" not in old.succeed("restore", file)

    assert old.fill(0) == records
    assert old.files()[".srpnode/blocks.json"] == b"newer"
    old.succeed("backup", file)


def test_other_programs_can_read_restored_authorities_but_no_secret(old, new, file, monkeypatch):
    old.set_up('[history]\nengine = "tls://127.0.0.1"\nca_file = "keys/ca.pem"')
    old.write("keys/ca.pem", "public")
    old.succeed("backup", file, "--no-history")
    monkeypatch.setattr("srpnode.config.schema.DEFAULT_FILE", str(new.path / "node.toml"))

    new.succeed("restore", file)

    public = {name for name in new.files() if (new.path / name).stat().st_mode & 0o004}
    assert public == {"node.toml", "node.toml.d/more.toml", "keys/ca.pem"}


def test_a_restore_waits_for_the_server_to_stop(old, file):
    old.succeed("backup", file)
    (old.path / ".srpnode/a.key").unlink()

    with state_dir.lock(str(old.path / ".srpnode"), ""):
        assert "the server is running" in old.fail("restore", file)

    assert ".srpnode/a.key" not in old.files()


def test_a_purged_room_comes_back_from_a_backup(old, file):
    records = old.fill(3)
    old.succeed("backup", file)
    (room,) = json.loads(old.succeed("history", "--application", "chat", "--json"))
    old.succeed("history", "purge", "--application", "chat")

    assert "imported 3" in old.succeed("history", "import", file, "--room", room["room"])
    assert len(old.fill(0)) == len(records)


@pytest.mark.full
def test_history_goes_into_nats_only_on_request(tmp_path, new, file):
    settings = '[history]\nengine = "{}"\nreplicas = 1\ncredentials_file = "keys/nats"\n'
    with Cluster(1, "authorization { token: sesame }") as cluster:
        old = Folder(tmp_path / "old").set_up(settings.format(cluster.url))
        old.write("keys/nats", "sesame")
        records = old.fill(3)
        old.succeed("backup", file)
        cluster.stop(0)
        good = file.read_bytes()
        assert "NATS" in old.fail("backup", file)
        assert file.read_bytes() == good

        assert "--with-history" in new.succeed("restore", file)
        assert new.files() == old.files()
        shutil.rmtree(cluster.directory / "0")
        cluster.start(0)
        cluster.wait_ready()
        assert "imported 3 records" in new.succeed("restore", file, "--with-history")

        assert new.fill(0) == records
        new.succeed("backup", file)


# --- as people keep it ---


def shell(script, folder):
    subprocess.run(["sh", "-ec", script], cwd=folder, check=True)


def test_a_gzipped_backup_is_checked_restored_and_imported(old, new, file):
    records = old.fill(3)
    old.succeed("backup", file)
    old.succeed("history", "export", export := file.with_name("export"))
    shell(f"gzip {file} {export}", file.parent)

    assert "the file is intact" in new.succeed("restore", "--check", f"{file}.gz")
    assert "imported 3 records" in new.succeed("restore", f"{file}.gz")

    assert (new.files(), new.fill(0)) == (old.files(), records)
    for packed in (f"{file}.gz", f"{export}.gz"):
        new.succeed("history", "purge", "--application", "chat")
        assert "imported 3 records" in new.succeed("history", "import", packed)


def test_a_gzipped_backup_gets_every_check(old, new, file):
    old.fill(2)
    old.succeed("backup", file)
    whole = gzip.compress(plain := file.read_bytes())
    flipped = whole[:-9] + bytes([whole[-9] ^ 1]) + whole[-8:]

    for content in (whole[:20], whole[:-1], flipped, gzip.compress(plain[:-1024])):
        file.write_bytes(content)
        assert "damaged" in new.fail("restore", file)

    assert not list(new.path.iterdir())


@pytest.mark.parametrize("intact_bytes", [0, 2 * tarfile.BLOCKSIZE])
@pytest.mark.parametrize("kind", [tarfile.GNUTYPE_LONGNAME, tarfile.XHDTYPE], ids=["gnu", "pax"])
def test_a_forged_long_name_is_not_read_into_memory(old, new, file, kind, intact_bytes):
    old.succeed("backup", file)
    header = tarfile.TarInfo("name")
    header.type, header.size = kind, 32_000_000
    forged = file.read_bytes()[:intact_bytes] + header.tobuf() + bytes(header.size)
    file.write_bytes(gzip.compress(forged, 1))

    tracemalloc.start()
    try:
        new.fail("restore", file)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert peak_bytes < header.size / 2


def test_unpacking_stops_before_the_disk_is_full(old, new, file, monkeypatch):
    old.fill(25, size=50_000)
    old.succeed("backup", file)
    file.write_bytes(gzip.compress(file.read_bytes(), 1))
    tight = os.statvfs_result((1, 1, 10**10, *[LOW_BYTES + 1_000] * 2, 0, 0, 0, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _: tight)

    assert "name another disk in TMPDIR" in new.fail("restore", file)
    assert not list(new.path.iterdir())


UNPACK = "mkdir x; tar -C x -xf srpnode.tar; "


@pytest.mark.parametrize(
    ("packing", "cause"),
    [
        pytest.param("xz -0 <srpnode.tar", "compressed with xz", marks=needs.program("xz")),
        (UNPACK + "tar -c -C x .", "packed again"),
        (UNPACK + "touch x/.DS_Store; tar -cz x", "packed again"),
        (UNPACK + "cd x; tar -c FORMAT SHA256SUMS [a-z]*", "packed again"),
        (UNPACK + "cd x; tar -c --format=pax $(tar -tf ../srpnode.tar)", "packed again"),
        ("tar -cz srpnode.tar", "contains the backup"),
    ],
)
def test_another_packing_is_named_with_a_command_that_undoes_it(old, new, file, packing, cause):
    old.fill(1)
    old.succeed("backup", file)
    shell(f"({packing}) >'my copy'", file.parent)

    said, command = new.fail("restore", file.with_name("my copy")).splitlines()
    shell(command, new.path)

    assert cause in said
    assert (plain := file.with_name("plain-my copy.tar")).stat().st_mode & 0o777 == 0o600
    assert "imported 1 record" in new.succeed("restore", plain)
    assert new.files() == old.files()


@pytest.mark.parametrize("options", ["-cf", "-czf"])
def test_an_archive_of_an_earlier_release_keeps_its_advice(old, new, file, options):
    shell(f"tar {options} {file} node.toml .srpnode", old.path)

    assert "of 0.7.0 with tar" in new.fail("restore", file)


# --- damaged and forged files ---


def test_a_cut_or_a_flipped_bit_anywhere_is_found_before_any_change(old, new, file):
    old.fill(2)
    old.succeed("backup", file)
    whole = file.read_bytes()
    with tarfile.open(file) as tar:
        places = [at for each in tar for at in (each.offset + 1, each.offset_data + each.size // 2)]
    flipped = [whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :] for at in places]

    for content in (*flipped, *(whole[:at] for at in (0, *places[::3], -1024, -1))):
        file.write_bytes(content)
        assert str(file) in new.fail("restore", file)

    assert not list(new.path.iterdir())


@pytest.mark.parametrize("name", ["about.json", "state/blocks.json", "config/srpnode.toml"])
def test_a_huge_member_is_refused_before_it_is_read(name, old, new, file):
    old.succeed("backup", file)
    forge(file, {name: b"[" + b"[]," * 3_000_000 + b"0]"})

    tracemalloc.start()
    refusal = new.fail("restore", file)
    peak_bytes = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()

    assert "the backup is too large" in refusal
    assert peak_bytes < 5_000_000


def relabel(file, release, changes):
    with tarfile.open(file) as tar:
        about = json.load(tar.extractfile("about.json")) | {"release": release}
    forge(file, {"about.json": json.dumps(about).encode(), **changes})


@pytest.mark.parametrize(
    "changes",
    [
        {"FORMAT": b"srpnode backup 2\n"},
        {"config/srpnode.toml": b"future = 1"},
        {"state/future.json": b"{}"},
        {"history.srph": b"srpnode history 2\n"},
    ],
    ids=lambda changes: min(changes),
)
def test_a_refused_backup_of_a_newer_release_names_it(changes, old, new, file):
    old.succeed("backup", file)
    relabel(file, "0.100.0", changes)

    text = new.fail("restore", file)

    assert "srpnode 0.100.0 made this backup" in text
    assert f"srpnode {__version__} reports" in text


def test_an_import_names_the_newer_release_too(old, file):
    old.succeed("backup", file)
    relabel(file, "10.0.0rc1", {"FORMAT": b"srpnode backup 2\n"})
    assert "srpnode 10.0.0rc1 made this backup" in old.fail("history", "import", file)


@pytest.mark.parametrize("release", ["0.9.0", __version__, "", None, "99.0.0\x1b[2J"])
def test_no_other_release_is_blamed_for_a_refusal(release, old, new, file):
    old.succeed("backup", file)
    relabel(file, release, {"config/srpnode.toml": b"future = 1"})
    assert "made this backup" not in new.fail("restore", file)


def test_a_readable_backup_of_a_newer_release_is_restored(old, new, file):
    old.succeed("backup", file)
    relabel(file, "0.100.0", {})
    assert "wrote node.toml" in new.succeed("restore", file)


def test_other_files_are_told_from_a_backup(old, file, tmp_path):
    old.fill(1)
    old.succeed("history", "export", tmp_path / "export")
    old.succeed("backup", file)
    forge(file, {"FORMAT": b"srpnode backup 2\n"})

    assert "upgrade srpnode" in old.fail("restore", file)
    assert "srpnode history import" in old.fail("restore", tmp_path / "export")
    assert "choose another name" in old.fail("backup", file)
    assert "choose another name" in old.fail("backup", tmp_path / "export")
    assert "choose another name" in old.fail("backup", "node.toml")
    assert "not a regular file" in old.fail("restore", tmp_path)


@pytest.mark.parametrize(
    "name",
    ["../planted", "state/../../planted", "state/c.key", "config/srpnode.toml.d/../../x.toml"],
)
def test_a_member_that_is_no_file_of_the_server_is_refused(old, new, file, name):
    old.succeed("backup", file)
    forge(file, {name: b"planted"})

    assert "is no file of a server" in new.fail("restore", file, "--replace")
    assert not list(new.path.iterdir())


@pytest.mark.parametrize("kind", [tarfile.SYMTYPE, tarfile.LNKTYPE, tarfile.CHRTYPE])
def test_a_member_that_is_no_regular_file_is_refused(old, new, file, kind):
    old.succeed("backup", file)
    member = tarfile.TarInfo("state/blocks.json")
    member.type, member.linkname = kind, "state/a.key"
    forge(file, {}, member)

    assert "damaged" in new.fail("restore", file)


@pytest.mark.parametrize(
    "setting",
    [
        'access.federation_secret_file = "{other}/precious.secret"',
        'access.federation_secret_file = "{other}/new.secret"',
        'access.federation_secret_file = ".srpnode/../../other/new"',
        'access.federation_secret_file = ".profile"',
        'state_dir = "{other}"',
        'web.state_dir = "{other}/new"',
        'http.state_dir = "{other}"',
    ],
)
def test_a_configuration_cannot_direct_files_elsewhere(old, new, file, tmp_path, setting):
    other = Folder(tmp_path / "other")
    other.write("precious.secret", "precious")
    old.fill(1)
    old.succeed("backup", file)
    forge(file, {"config/srpnode.toml.d/more.toml": setting.format(other=other.path).encode()})

    assert "--allow" in new.fail("restore", file, "--replace")

    assert [*new.path.iterdir(), *other.path.iterdir()] == [other.path / "precious.secret"]
    assert other.files() == {"precious.secret": b"precious"}
    new.succeed("restore", file, "--replace", "--allow", other.path, "--allow", ".profile")


def test_no_file_goes_among_those_of_another_program(old, new, file):
    new.write("env/pyvenv.cfg", "")
    old.succeed("backup", file)
    setting = b'access.federation_secret_file = "env/lib/planted.pth"'
    forge(file, {"config/srpnode.toml.d/more.toml": setting})

    assert "--allow" in new.fail("restore", file)
    assert list(new.files()) == ["env/pyvenv.cfg"]


@pytest.mark.parametrize(
    "text", ["state_dir = [", 'access.federation_secret_file = "a\\u0000b"', "unknown = 1"]
)
def test_a_broken_configuration_is_refused(old, new, file, text):
    old.succeed("backup", file)
    forge(file, {"config/srpnode.toml.d/more.toml": text.encode()})

    new.fail("restore", file)

    assert not list(new.path.iterdir())


# --- the last good backup ---


def test_a_folder_keeps_the_last_three(old, nights):
    old.fill(1)
    (nights / "srpnode-19990101T000000Z.tar").write_text("somebody else's")

    made = [json.loads(old.succeed("backup", nights, "--json"))["file"] for _ in range(5)]

    assert sorted(map(str, nights.iterdir()))[1:] == made[-3:]
    assert len(list(nights.iterdir())) == 4


def lose_history(server):
    shutil.rmtree(server.path / ".srpnode/http")


def start_another_history(server):
    lose_history(server)
    (server.path / ".srpnode/histories.json").unlink()
    server.fill(1)


def lose_a_secret(server):
    (server.path / "keys/federation").unlink()


def truncate_a_secret(server):
    server.write(".srpnode/node.secret", "")


def get_other_keys(server):
    (server.path / ".srpnode/b.key").unlink()
    server.set_up()


def damage_history(server):
    with (server.path / ".srpnode/http/history.sqlite").open("r+b") as database:
        database.write(bytes(100))


@pytest.mark.parametrize(
    ("fault", "status"),
    [
        (lose_history, 1),
        (damage_history, 1),
        (lose_a_secret, 1),
        (truncate_a_secret, 1),
        (start_another_history, 0),
        (get_other_keys, 0),
    ],
)
def test_no_incomplete_or_foreign_backup_displaces_a_good_one(old, nights, file, fault, status):
    old.fill(2)
    old.succeed("backup", file)
    old.succeed("backup", nights)
    good = {path: path.read_bytes() for path in (file, *nights.iterdir())}
    fault(old)

    assert "stays as it is" in old.fail("backup", file)
    assert [old.run("backup", nights, "--keep=1")[0] for _ in range(3)] == [status] * 3

    assert {path: path.read_bytes() for path in good} == good
    assert len(list(nights.iterdir())) == 2
    is_noted = health.describe(str(old.path / ".srpnode"), False)["last"]["file"]
    assert (Path(is_noted) in good) == bool(status)


def follow_repair(server, nights):
    """Runs the commands that a failed backup prints."""
    said = server.fail("backup", nights)
    assert "incomplete: left out 1 damaged record" in said
    _, _, export, *commands = said.splitlines()
    assert "left out 1" in server.fail(*shlex.split(export, comments=True)[1:])
    for command in commands:
        if (words := shlex.split(command))[0] == "srpnode":
            server.succeed(*words[1:])
        else:
            shell(command, server.path)


@pytest.mark.parametrize(("position", "lost"), [(2, 0), (4, 1)])
def test_a_damaged_record_fails_backups_until_their_remedy_is_run(old, nights, position, lost):
    old.fill(3)
    old.succeed("backup", nights)
    records = old.fill(2)
    database = sqlite3.connect(old.path / ".srpnode/http/history.sqlite")
    with contextlib.closing(database), database:
        database.execute("UPDATE records SET data = zeroblob(size) WHERE position = ?", [position])
    old.fail("backup", nights)

    follow_repair(old, nights)

    assert f"{5 - lost} records of history" in old.succeed("backup", nights)
    content = max(nights.glob("*.tar")).read_bytes()
    assert [record in content for record in records] == [True, True, True, not lost, True]


@pytest.mark.full
def test_the_remedy_for_a_damaged_record_works_on_nats(tmp_path, nights):
    async def lose_third_message(config):
        await (broker := Broker(config.history)).connect()
        room = Room(bytes.fromhex(cluster_id(config.application[0])), bytes.fromhex(listed["room"]))
        await broker.call(f"MSG.DELETE.{stream_of(room)}", {"seq": 3})
        await broker.close()

    with Cluster(1) as cluster:
        old = Folder(tmp_path / "old").set_up(f'[history]\nengine = "{cluster.url}"\nreplicas = 1')
        old.fill(5)
        old.succeed("backup", nights)
        records = old.fill(2)
        (listed,) = json.loads(old.succeed("history", "--application", "chat", "--json"))
        asyncio.run(lose_third_message(load(str(old.path / "node.toml")).config))

        follow_repair(old, nights)

        assert "7 records of history" in old.succeed("backup", nights)
        assert old.fill(0) == records


def test_a_backup_without_history_displaces_none_with_it(old, file):
    old.fill(1)
    old.succeed("backup", file)

    assert "it has history" in old.fail("backup", file, "--no-history")


def test_a_backup_that_forgets_the_configuration_says_so_and_displaces_none(
    old, file, nights, monkeypatch
):
    """The example's node.toml has the same state_dir as a server without a configuration."""
    monkeypatch.setattr("srpnode.config.schema.DEFAULT_FILE", str(old.path / "absent.toml"))
    old.set_up('state_dir = ".srpnode/state"')
    for name in "ab":
        identity.load_or_make(str(old.path / ".srpnode/state"), name)
    old.succeed("backup", file)
    old.succeed("backup", nights)
    old.options = ()

    assert "it has a configuration" in old.fail("backup", file)
    assert "name it with -c" in old.succeed("backup", nights, "--keep=1")
    assert len(list(nights.iterdir())) == 2


def test_a_damaged_key_is_not_backed_up(old, file):
    old.write(".srpnode/a.key", "srpnode identity 1\n")

    assert "identity is corrupt" in old.fail("backup", file)
    assert not [path for path in file.parent.iterdir() if path.is_file()]


def test_a_backup_leaves_room_for_history_but_may_use_another_disk(old, nights, monkeypatch):
    old.fill(25, size=50_000)
    tight = os.statvfs_result((1, 1, 10**10, *[LOW_BYTES + 1_000] * 2, 0, 0, 0, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _: tight)
    old.succeed("backup", nights)
    good = list(nights.iterdir())
    monkeypatch.setattr(os, "fstatvfs", lambda _: tight)

    assert "would leave less than 256" in old.fail("backup", nights, "--keep=1")
    assert list(nights.iterdir()) == good


# --- as root ---


@pytest.fixture
def service():
    """A server whose state belongs to another user, and a file that only root can read."""
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        server = Folder(Path(name, "server")).set_up()
        server.fill(2)
        server.write(".srpnode/blocks.json", "{}")
        subprocess.run(["chown", "-R", f"{NOBODY}:{NOBODY}", server.path / ".srpnode"], check=True)
        server.write("private/file", "only for root")
        yield server


@needs.root("changing the user")
def test_root_leaves_the_state_to_its_owner(service, file):
    service.succeed("backup", file)
    (service.path / ".srpnode/a.key").unlink()
    lose_history(service)

    service.succeed("restore", file)

    owners = {(at.stat().st_uid, at.stat().st_gid) for at in service.path.glob(".srpnode/**/*")}
    assert owners == {(NOBODY, NOBODY)}
    assert (os.geteuid(), os.getegid()) == (0, 0)


@needs.root("changing the user")
@pytest.mark.parametrize(
    ("link", "target", "backup_says", "restore_says"),
    [
        ("blocks.json", "private/file", "blocks.json: Permission", "blocks.json: Permission"),
        ("lock", "private/file", "wrote and checked", "lock: cannot be opened"),
        ("backup.json", "private/file", "wrote and checked", "imported 0 records"),
        ("web", "private", "gateway.pem: Permission", "gateway.pem: Permission"),
        ("http", "private", "sqlite: Permission", "sqlite: Permission"),
        ("http/history.sqlite", "private/new", "sqlite: Permission", "sqlite: Permission"),
        ("http/history.sqlite-wal", "private/file", "unable to open", "unable to open"),
    ],
)
def test_root_follows_no_link_of_the_service(
    service, file, tmp_path, link, target, backup_says, restore_says
):
    service.succeed("backup", file)
    service.write("private/gateway.pem", "only for root")
    path = service.path / ".srpnode" / link
    subprocess.run(["rm", "-rf", path], check=True)
    path.symlink_to(service.path / target)
    os.lchown(path, NOBODY, NOBODY)

    assert backup_says in service.run("backup", tmp_path)[1]
    assert restore_says in service.run("restore", file, "--replace")[1]

    assert path.is_symlink() == (link != "backup.json")  # the note replaces the link
    assert not any(b"only for root" in each.read_bytes() for each in tmp_path.glob("*.tar"))
    private = {each.name: each.read_text() for each in (service.path / "private").iterdir()}
    assert private == dict.fromkeys(("file", "gateway.pem"), "only for root")


# --- what the node reports ---


@pytest.mark.parametrize(
    ("enabled_h", "good_h", "failed_h", "timer"),
    [
        (None, 100, 1, "off"),
        (1, None, None, "on"),
        (1, 100, None, "on"),
        (100, 30, 50, "on"),
        (100, 30, 6, "failed"),
        (100, 37, None, "overdue"),
        (37, None, None, "overdue"),
    ],
)
def test_the_timer_is_judged_by_the_ages_of_its_traces(
    tmp_path, monkeypatch, enabled_h, good_h, failed_h, timer
):
    for name, age_h in (("ENABLED", enabled_h), ("FAILED", failed_h)):
        monkeypatch.setattr(health, name, str(tmp_path / name))
        if age_h:
            (tmp_path / name).touch()
            os.utime(tmp_path / name, (0, time.time() - 3_600 * age_h))
    if good_h:
        note = {"time": time.time() - 3_600 * good_h, "file": "x", "has_history": True}
        health.write_note(str(tmp_path), note)

    figures = health.describe(str(tmp_path), is_service=True)

    assert figures["timer"] == timer
    assert any(health.conditions({"backup": figures})) == (timer in ("failed", "overdue"))
