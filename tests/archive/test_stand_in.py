"""During a salvage, readers get the old file's packets, by its own clock, serials and purges."""

import pytest

from srpnode.archive import files, salvage
from srpnode.archive.writer import Writer
from tests.archive.events import fetch, is_told, read, send_lines, send_photo
from tests.support.core.archived import DAY_S, HOUR_S, Server
from tests.support.core.walker import HAS_HEAD, OMITS_PAYLOADS, Walker, tags
from tests.support.core.world import named

LINES = 100
CLUSTER = named("cluster")


@pytest.fixture
def server(monkeypatch):
    """It has run for long, so the two files' clocks differ. Its salvage makes no progress."""

    def hold(store, path, salvage=salvage.salvage):
        while server.is_held:
            yield
        yield from salvage(store, path)

    def write(writer, write=Writer.write):
        due_ms = write(writer)
        return max(due_ms, writer.now_ms() + 1) if server.is_held else due_ms

    server = Server.__new__(Server)
    server.is_held = False
    monkeypatch.setattr(salvage, "salvage", hold)
    monkeypatch.setattr(Writer, "write", write)
    server.__init__(on_disk=True)
    server.wait(30 * DAY_S)
    server.lines = [send_lines(server, user, LINES) for user in range(2)]
    server.wait(DAY_S)
    server.restart()
    return server


def begin_salvage(server, spoil=lambda database: None, *, is_killed=False):
    server.save()
    server.disk.crash() if is_killed else server.disk.stop()
    spoil(server.folder / files.DATABASE)
    files.set_aside(server.folder)
    server.is_held = True
    server.restart(is_killed=True)


def get(server, user):
    return tags([each["packet_id"] for each in fetch(server, f"room {user}")])


def zero_page(database, at):
    with database.open("r+b") as file:
        file.seek(at - at % 8192)
        file.write(bytes(8192))


def test_a_walk_gets_both_files_in_order_and_the_notice_only_at_the_end(server):
    begin_salvage(server)
    newer = send_lines(server, 0, 3)
    server.wait(DAY_S)
    walker = Walker(server, subcluster=named("room 0"))

    assert get(server, 0) == server.lines[0] + newer
    assert walker.request().read_s == 0  # so the reader comes again
    server.is_held = False
    server.save()
    assert (get(server, 0), is_told(server, 0)) == (server.lines[0] + newer, True)
    assert not list(server.folder.glob(f"{files.DAMAGED}*"))


def test_a_photo_of_either_file_is_announced_and_can_be_fetched(server):
    old = send_photo(server, 2, 70_000)
    server.wait(DAY_S)
    begin_salvage(server)
    new = send_photo(server, 2, 70_000)
    walker = Walker(server, subcluster=named("room 2"))

    assert walker.walk(flags=OMITS_PAYLOADS) == old[:2] + new[:2]
    for head in old[0], new[0]:
        assert walker.request_parts(head, 66) == (HAS_HEAD, [66, 67, 68], [66, 67, 68])
        assert walker.request_parts(head, 66, wanted=0) == (HAS_HEAD, [66, 67, 68], [])


def test_the_retention_and_the_ttls_end_on_time(server):
    brief = tags(server.publish(1, named("room 2"), ttl=1000 * DAY_S))
    server.wait(12 * HOUR_S)
    begin_salvage(server)

    assert get(server, 2) == brief
    server.wait(13 * HOUR_S)
    assert (get(server, 2), get(server, 0)) == ([], server.lines[0])
    server.wait(5 * DAY_S)
    assert get(server, 0) == []


def test_a_returning_reader_gets_what_has_come_since_its_visit(server):
    visit_s = server.now_s
    server.wait(HOUR_S)
    later = send_lines(server, 0, 3)
    server.wait(DAY_S)
    begin_salvage(server)

    assert Walker(server, subcluster=named("room 0")).walk(visit_s) == later


def test_a_bad_row_of_the_old_file_costs_no_packet_of_the_new_one(server):
    sql = "UPDATE packets SET checksum = 0 WHERE serial = 1"
    server.archive.submit(lambda store: store.db.execute(sql))
    begin_salvage(server)
    newer = send_lines(server, 2, 2)

    assert get(server, 0) == server.lines[0][1:]
    assert read(server, 0) == server.lines[0][1:]
    assert get(server, 2) == newer


def test_an_unreadable_page_costs_only_its_rows(server):
    begin_salvage(server, lambda path: zero_page(path, path.read_bytes().index(named("50"))))

    fetch(server, "room 0")
    assert LINES - 20 < len(get(server, 0)) < LINES
    assert server.archive.report().counters["salvages"] == 0


def test_a_walk_passes_an_unreadable_part_of_the_index(server):
    many = []
    for _ in range(30):
        many += send_lines(server, 2, 50, size=0)
        server.wait(HOUR_S)

    def spoil(path):
        data = path.read_bytes()
        found = [at for at in range(0, len(data), 8192) if many[700] in data[at : at + 8192]]
        for at in (each for each in found if data[each] != 13):  # all but the leaf of the table
            zero_page(path, at)

    begin_salvage(server, spoil)

    listed = Walker(server, subcluster=named("room 2")).walk(pause_s=1)
    assert listed == [each for each in many if each in listed]
    assert (listed[0], listed[-1]) == (many[0], many[-1])
    assert 0.6 * len(many) < len(listed) < len(many)


def test_a_purge_during_the_salvage_hides_the_old_packets_at_once_and_after_a_restart(server):
    begin_salvage(server)
    get(server, 0)
    server.save = lambda: None  # so that the reader looks after each single commit

    server.archive.purge(CLUSTER, named("room 0"), 0, lambda _: None)

    for _ in range(3):
        assert get(server, 0) == []
        server.archive.write()
    del server.save
    server.restart()
    assert (get(server, 0), get(server, 1)) == ([], server.lines[1])


def test_an_unfinished_purge_of_the_old_file_hides_only_what_it_covers(server):
    sql = "INSERT INTO purges VALUES (?, ?, ?, 1)"
    row = CLUSTER, named("room 0"), server.archive.store.clock.now_s()
    server.wait(HOUR_S)
    later = send_lines(server, 0, 3)
    server.wait(DAY_S)
    server.archive.submit(lambda store: store.db.execute(sql, row))

    begin_salvage(server)

    assert (get(server, 0), get(server, 1)) == (later, server.lines[1])


def test_a_purge_in_a_damaged_log_stays_in_force(server):
    server.archive.purge(CLUSTER, named("room 0"), 60, lambda _: None)
    server.archive._writer.opened.upkeep._empty_log_ms = 2**62  # or else no log would have it
    server.archive._writer.opened.pace.follow_commit = lambda *_: None

    begin_salvage(server, lambda path: zero_page(files.log_of(path), 0), is_killed=True)

    assert (read(server, 0), get(server, 0), get(server, 1)) == ([], [], server.lines[1])
    server.is_held = False
    server.save = lambda: None  # so that the reader looks after each single commit
    while server.archive.report().is_importing:
        server.archive.write()
        assert read(server, 0) == []


def test_a_reader_does_not_cost_an_empty_file_its_log(server):
    server.archive._writer.opened.pace.follow_commit = lambda *_: None  # so the log keeps them
    lines = send_lines(server, 2, 3)
    begin_salvage(server, lambda path: path.write_bytes(b""), is_killed=True)

    read(server, 2)
    server.is_held = False
    server.restart(is_killed=True)

    assert read(server, 2) == lines


def test_without_space_for_the_salvage_readers_get_the_packets_and_the_notice(server, monkeypatch):
    monkeypatch.setattr(Writer, "_has_space_for_intake", lambda *_: False)
    begin_salvage(server)
    walker = Walker(server, subcluster=named("room 0"))

    assert server.archive.report().is_import_paused
    assert (walker.walk(), is_told(server, 0)) == (server.lines[0], True)
    assert walker.last.read_s == server.now_s
