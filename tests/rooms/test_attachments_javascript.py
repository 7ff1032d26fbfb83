"""Attachments in Node.js and a page, with blocking Python and a real server."""

import contextlib
import hashlib
import random
import sqlite3

import pytest

from srpnode import AttachmentError
from srpnode.config.load import load
from srpnode.history.engines import database_path
from srpnode.sync import create_secret, join
from tests.support.base import needs
from tests.support.base.waiting import eventually
from tests.support.clients.evaluator import Evaluator, start_browser, start_node
from tests.support.servers.site import Site

pytestmark = pytest.mark.full

PHOTO = random.Random(1).randbytes(600_000)
LIMITS = "history_room_bytes", "history_source_bytes"
APPLICATIONS = [
    '[[application]]\nname = "chat"\nhistory = "7d"',
    *(f'[[application]]\nname = "{key}"\nhistory = "7d"\n{key} = 300_000' for key in LIMITS),
]
COPY = """
const cut = done => done === 220000 && my.room.client.network.log.connection?.socket.close()
const file = await my.room.download(reference, { onProgress: cut })
return my.room.upload(file, { onProgress: cut })
"""


@pytest.fixture(scope="module")
def site():
    with Site(*APPLICATIONS) as running:
        yield running


@pytest.fixture(scope="module")
def python(site):
    with join(site.url, "chat", create_secret()) as room:
        yield room


@contextlib.contextmanager
def joined(driver, site):
    run = Evaluator(driver, url=site.url)
    run("my.room = await join(url, 'chat', createSecret())")
    yield run
    run("await my.room.close()")
    assert driver.errors() == []


@pytest.fixture(scope="module")
def nodejs(site):
    with start_node() as driver, joined(driver, site) as run:
        yield run


def count_records(site):
    with contextlib.closing(sqlite3.connect(database_path(load(str(site.node.file)).config))) as db:
        return db.execute("SELECT count(*) FROM records").fetchone()[0]


def test_a_file_passes_through_all_clients_and_lost_connections(site, python, nodejs):
    needs.require_root("a browser")
    reference = python.upload(PHOTO, name="cat.jpg")

    with start_browser("chromium") as server, joined(server.page("first"), site) as page:
        for client in (page, nodejs, page):
            reference = client(COPY, reference=reference)

    assert python.download(reference) == PHOTO
    assert (reference["name"], reference["type"]) == ("cat.jpg", "image/jpeg")


@pytest.mark.parametrize("size", [0, 55_000, len(PHOTO)])
def test_node_streams_from_and_to_files(python, nodejs, tmp_path, size):
    (tmp_path / "source").write_bytes(PHOTO[:size])
    code = """
    const fs = await import('node:fs')
    const reference = await my.room.upload(fs.createReadStream(`${folder}/source`))
    await my.room.download(reference, { to: fs.createWriteStream(`${folder}/copy`) })
    return reference
    """

    reference = nodejs(code, folder=str(tmp_path))

    assert (tmp_path / "copy").read_bytes() == python.download(reference) == PHOTO[:size]
    assert reference["sha256"] == hashlib.sha256(PHOTO[:size]).hexdigest()


@pytest.mark.parametrize(
    ("call", "code"),
    [
        ("upload(fs.createReadStream('/absent/file'))", "ENOENT"),
        ("download(reference, { to: fs.createWriteStream('/absent/file') })", "ENOENT"),
        ("download({ ...reference, sha256: reference.key })", "damaged"),
        ("download({ ...reference, size: 1 })", "damaged"),
        ("download({ ...reference, author: '0'.repeat(64) })", "gone"),
        ("download(null)", "invalid"),
        ("removeUpload(reference)", "denied"),
    ],
)
def test_a_mistake_has_a_code(python, nodejs, call, code):
    program = f"const fs = await import('node:fs'); return failure(my.room.{call})"

    assert nodejs(program, reference=python.upload(b"file"))["code"] == code


def test_a_removed_file_is_gone(python, nodejs):
    reference = nodejs("return my.room.upload(new Blob(['file']).stream())")

    nodejs("await my.room.removeUpload(reference)", reference=reference)

    assert nodejs("return failure(my.room.download(it))", it=reference)["code"] == "gone"
    with pytest.raises(AttachmentError, match="expired or was removed"):
        python.download(reference)


@pytest.mark.parametrize(
    ("application", "action", "message"),
    [
        ("chat", "stop.abort()", "aborted"),
        ("chat", "room.close()", "closed"),
        ("history_room_bytes", "null", "history_room_bytes"),
        pytest.param(LIMITS[1], "null", LIMITS[1], marks=pytest.mark.long),
    ],
)
def test_a_failed_upload_removes_its_parts(site, nodejs, application, action, message):
    before = count_records(site)
    code = f"""
    const room = (my.other = await join(url, application, createSecret()))
    const stop = new AbortController()
    const onProgress = done => void (done && {action})
    return failure(room.upload(new Uint8Array(2e6), {{ onProgress, signal: stop.signal }}))
    """

    assert message in nodejs(code, application=application)["message"]
    eventually(lambda: count_records(site) == before, "the erasure")
    nodejs("await my.other.close()")


def test_an_ended_stream_is_not_uploaded_as_empty(nodejs):
    program = """
    const stream = (await import('node:stream')).Readable.from([new Uint8Array(1)])
    await my.room.upload(stream)
    return failure(my.room.upload(stream))
    """

    assert "open a new one" in nodejs(program)["message"]


def test_a_wrong_reference_releases_the_target(nodejs):
    program = """
    const to = new (await import('node:stream')).PassThrough()
    await failure(my.room.download({}, { to }))
    return to.destroyed
    """

    assert nodejs(program)


def test_a_signal_ends_the_wait_for_a_target_that_never_closes(python, nodejs):
    program = """
    const stop = new AbortController()
    const to = new WritableStream({ close: () => new Promise(() => stop.abort()) })
    return failure(my.room.download(reference, { to, signal: stop.signal }))
    """

    assert "aborted" in nodejs(program, reference=python.upload(b"file"))["message"]
