"""A full disk in virtual time. tests/daemon/test_bad_disk.py has a real one."""

import sqlite3

from srpnode.archive import files
from srpnode.archive.store import Store
from tests.archive.events import read, send_lines
from tests.archive.mishaps import keep_saving
from tests.support.core.archived import Server
from tests.support.core.world import named


def test_the_node_saves_again_after_the_operator_has_deleted_the_archive_to_make_room():
    server = Server(on_disk=True)
    server.archive.store.db.execute("PRAGMA max_page_count = 1")  # SQLite now finds the disk full
    lines = send_lines(server, 1, 20)
    server.save()
    assert server.archive.report().is_disk_tight

    files.delete_all(server.folder)
    keep_saving(server, 15)
    server.restart(is_killed=True)

    assert read(server, 1) == lines


def test_a_purge_takes_smaller_steps_if_the_log_has_no_space(monkeypatch):
    server = Server(on_disk=True)
    send_lines(server, 1, 500)
    server.save()
    commit, counts = Store.commit, []

    def refuse_large_commit(store, changes):
        if store.db.total_changes - changes > 600:
            error = sqlite3.OperationalError("database or disk is full")
            error.sqlite_errorcode = sqlite3.SQLITE_FULL
            raise error
        return commit(store, changes)

    monkeypatch.setattr(Store, "commit", refuse_large_commit)
    server.archive.purge(named("cluster"), None, 0, counts.append)
    keep_saving(server, 15)

    assert (counts, server.archive.report().failure) == ([500], "")
