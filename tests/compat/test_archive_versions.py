"""An archive keeps the version of its file, and a backup carries it to the other version."""

import subprocess
from contextlib import closing

import pytest

from srpnode.archive import files, schema
from tests.support.base.waiting import eventually
from tests.support.clients.release import RELEASED, TODAY
from tests.support.wire.sending import list_room, send_confirmed

pytestmark = pytest.mark.full


@pytest.fixture
def node(make_node):
    RELEASED.require()
    node = make_node()
    node.write(top="private_network = true")
    return node


def install(node, version):
    node.command = lambda *words: [*version.srpnode, *words]


def run(node, *words):
    subprocess.run(node.command(*words, "-c", node.file), check=True, capture_output=True)


def send_with(node, version):
    """Returns what a reader is offered, and stops the node."""
    install(node, version)
    node.start()
    send_confirmed(node, 5)
    offered = list_room(node)
    node.end()
    return offered


def read_format(node):
    with closing(schema.open_for_reading(node.directory / "state" / files.DATABASE)) as db:
        return db.execute("PRAGMA user_version").fetchone()[0], schema.read_page_bytes(db)


def move_by_backup(node, version):
    """The steps of the changelog."""
    backup = node.directory / "srpnode.tar"
    run(node, "backup", backup)
    for path in (node.directory / "state").glob("archive.sqlite*"):
        path.unlink()
    install(node, version)
    run(node, "restore", "--move", backup)


def test_an_old_file_stays_readable_for_its_release_until_a_backup_converts_it(node):
    send_with(node, RELEASED)
    send_with(node, TODAY)
    offered = send_with(node, RELEASED)
    assert (len(offered), read_format(node)) == (15, (1, schema.OLD_PAGE_BYTES))

    install(node, TODAY)
    move_by_backup(node, TODAY)

    assert send_with(node, TODAY)[:15] == offered
    assert read_format(node) == (schema.VERSION, schema.PAGE_BYTES)


def test_the_last_release_leaves_a_new_file_alone_and_takes_its_backup(node):
    offered = send_with(node, TODAY)
    install(node, RELEASED)
    node.start()
    failure = eventually(lambda: node.query("status")["archive"]["failure"], "the refusal")
    node.end()
    assert "a newer release has written it" in failure

    install(node, TODAY)
    move_by_backup(node, RELEASED)

    assert send_with(node, RELEASED)[:5] == offered
