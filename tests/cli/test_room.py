"""`srpnode room` shares a room with a program of join(), on a real server."""

import asyncio
import io
import json
import logging
import signal
import subprocess
from datetime import datetime
from unittest import mock

import pytest

from srpnode import CallError, create_secret, sync
from srpnode.cli import stdio
from srpnode.cli.main import main, parse_words
from srpnode.peer.delivery.log.appender import RECORDS_IN_FLIGHT
from srpnode.rooms import lookback
from srpnode.rooms.room import Room
from srpnode.rooms.sender import Sender
from tests.support.base.ports import free_port
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.manual import shell
from tests.support.servers.command import EXECUTABLE
from tests.support.servers.site import Site

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def site():
    hello = "[[application]]", 'name = "hello"', 'history = "30d"'
    small = "[[application]]", 'name = "small"', 'history = "30d"', "history_room_bytes = 20_000"
    with Site(*hello, *small, gateway=False) as running:
        yield running


@pytest.fixture(autouse=True)
def secret(site, monkeypatch):
    monkeypatch.setenv("SRPNODE_SERVER", site.url)
    monkeypatch.setenv("SRPNODE_APPLICATION", "hello")
    monkeypatch.setenv("SRPNODE_SECRET", made := create_secret())
    return made


@pytest.fixture
def room(site, secret):
    with sync.join(site.url, "hello", secret) as joined:
        yield joined


@pytest.fixture(autouse=True)
def _own_log_filters(monkeypatch):
    """A command filters the log of its process, which here is that of other tests too."""
    logger = logging.getLogger("srpnode")
    level = logger.level
    monkeypatch.setattr(logger, "filters", [])
    yield
    logger.setLevel(level)


@pytest.fixture
def run(capfd):
    def lines_of(*words):
        assert main(["room", *words]) == 0
        return [json.loads(line) for line in capfd.readouterr().out.splitlines()]

    return lines_of


@pytest.fixture
def fail(capfd):
    def error_of(*words):
        assert main(["room", *words]) == 1
        return capfd.readouterr().err

    return error_of


@pytest.fixture
def give_input(monkeypatch):
    def give(content, chunk_bytes=1 << 16):
        file = io.BytesIO(content)
        monkeypatch.setattr("srpnode.cli.stdio.read_input", lambda: file.read(chunk_bytes))

    return give


def pipe(content, *words):
    command = [EXECUTABLE, "room", *words]
    return subprocess.run(command, input=content, capture_output=True, timeout=DEADLINE_S)


def data_of(lines):
    return [line["data"] for line in lines]


@pytest.mark.parametrize(
    ("words", "data"),
    [
        (["21.5"], 21.5),
        (["--timeout=1m", "-3"], -3),
        (['{"a": [null]}'], {"a": [None]}),
        (["--text", "21.5"], "21.5"),
        (["--text", "- milk"], "- milk"),
        (["--text", "--", "--größe"], "--größe"),
        (["ab", "--bytes"], b"ab"),
    ],
)
def test_sent_data_keeps_its_type(run, room, words, data):
    (line,) = run("send", "note", *words)

    (event,) = room.latest("note")
    assert (event.data, event.id, event.cursor) == (data, line["id"], line["cursor"])


def test_read_prints_the_fields_of_each_event(run, room):
    event = room.send("reading", 21.5)
    room.send("other")
    room.send("photo", b"\xff\x00")

    reading, photo = run("read", "reading", "photo")

    assert datetime.fromisoformat(reading.pop("time")) == event.time
    assert reading == {
        key: getattr(event, key) for key in ("name", "data", "id", "author", "cursor")
    }
    assert photo["dataHex"] == "ff00"


def test_text_is_readable_but_cannot_control_the_terminal(room, capfd):
    room.send("note", "größe\x1b\x9b\u202e\ud800")

    main(["room", "read", "note"])

    assert r'"größe\u001b\u009b\u202e\ud800"' in capfd.readouterr().out


def test_options_choose_the_events(run, room):
    first, *_ = [room.send("n", number) for number in range(4)]

    assert data_of(run("read", "n", "--after", first.cursor)) == [1, 2, 3]
    assert data_of(run("read", "n", "--latest=2")) == [2, 3]
    assert data_of(run("follow", "n", "--after=start", "-n2")) == [0, 1]
    assert data_of(run("follow", "n", "--latest=3", "-n1")) == [1]


def test_follow_prints_at_once_and_ends_quietly_with_its_reader(room):
    room.send("n", 1)
    command = ["timeout", str(DEADLINE_S), EXECUTABLE, "room", "follow", "n", "--latest=1"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert json.loads(process.stdout.readline())["data"] == 1
        room.send("n", 2)
        assert json.loads(process.stdout.readline())["data"] == 2
        process.stdout.close()
        room.send("n", 3)

        assert (process.stderr.read(), process.wait()) == (b"", 0)


def test_ctrl_c_ends_a_command_whose_reader_does_not_read(room, monkeypatch):
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    room.send("n", bytes(200_000))
    command = [EXECUTABLE, "room", "read", "n"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        process.stdout.read(1)

        process.send_signal(signal.SIGINT)

        assert process.wait(DEADLINE_S) == 130


def test_all_lines_are_sent_although_the_reader_has_ended(room):
    command = [EXECUTABLE, "room", "send", "n"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.close()

        process.communicate(b"1\n2\n3\n", DEADLINE_S)

    assert process.returncode == 0
    assert [event.data for event in room.latest("n", 9)] == [1, 2, 3]


def test_a_full_disk_is_explained(room, fail):
    room.send("n", 1)
    with open("/dev/full", "w") as full, mock.patch("srpnode.cli.stdio.STDOUT", full.fileno()):
        assert fail("read", "n") == "cannot write the output: No space left on device\n"


def test_a_closed_output_is_explained():
    command = ["sh", "-c", 'exec "$0" room send n 1 >&-', EXECUTABLE]

    result = subprocess.run(command, capture_output=True, timeout=DEADLINE_S)

    assert result.returncode == 1
    assert result.stderr.startswith(b"standard output is closed")


def test_a_wrong_server_is_explained_without_an_option_of_join(site, fail):
    error = fail("members", f"--server={site.url}/wrong/")

    assert "check the URL" in error
    assert "start_offline" not in error


def test_each_line_is_an_event_up_to_the_first_mistake(room):
    done = pipe(b'1\r\n\n"two"\n{three\n4', "send", "n")

    assert done.returncode == 1
    assert b"line 4 is not JSON" in done.stderr
    assert [event.data for event in room.latest("n", 9)] == [1, "two"]


@pytest.mark.parametrize("chunk_bytes", [1, 1000])
def test_a_file_of_windows_may_have_a_bom_and_carriage_returns(run, give_input, chunk_bytes):
    content = '"größe \u0a0a😀"\r\n\r\n2\r\n'.encode("utf-8-sig")

    give_input(content, chunk_bytes)
    assert data_of(run("send", "n")) == ["größe \u0a0a😀", 2]
    give_input(content, chunk_bytes)
    assert data_of(run("send", "n", "--text")) == ['"größe \u0a0a😀"', "", "2"]


@pytest.mark.parametrize(
    ("content", "option", "data"),
    [
        ("für".encode("utf-8-sig"), "--text", "für"),
        (b"a\0b\0", "--text", "a\0b\0"),
        (b"\xff\xfea", "--bytes", b"\xff\xfea"),
    ],
)
def test_only_text_loses_its_bom(run, give_input, room, content, option, data):
    give_input(content)

    run("set", "v", option)

    assert room.get_value("v").data == data


@pytest.mark.parametrize(
    ("content", "cause", "outcome"),
    [
        (b"NaN\n2", "JSON lacks", "no line is stored; send the input again from line 1"),
        (b'1\n"\xe4"', "not UTF-8", "line 1 is stored; send the input again from line 2"),
        ("1\n2".encode("utf-16"), "convert it with iconv", "no line is stored"),
        (b"1\n\n" + bytes(9_000_000), "more than", "lines 1 to 2 are stored"),
    ],
    ids=["nan", "latin-1", "utf-16", "large"],
)
def test_a_failure_says_which_lines_are_stored(fail, give_input, content, cause, outcome):
    give_input(content, 1 << 20)

    first, second = fail("send", "n").splitlines()

    assert cause in first
    assert second.startswith(outcome)


@pytest.fixture
def batches(monkeypatch):
    """The number of events in each wait for the server, which no output shows."""
    sizes = []
    send_all = Sender.send_all

    def count(sender, batch, timeout_s):
        sizes.append(len(batch))
        return send_all(sender, batch, timeout_s)

    monkeypatch.setattr(Sender, "send_all", count)
    return sizes


def test_lines_that_have_arrived_are_sent_in_order_and_in_bounded_batches(run, give_input, batches):
    numbers = list(range(2 * RECORDS_IN_FLIGHT + 5))
    give_input("".join(f"{number}\n" for number in numbers).encode())

    sent = run("send", "n")

    assert batches == [RECORDS_IN_FLIGHT, RECORDS_IN_FLIGHT, 5]
    assert data_of(sent) == numbers
    assert run("read", "n") == sent


def test_read_writes_many_events_at_once(run, give_input):
    give_input(b"1\n" * 200)
    run("send", "n")

    with mock.patch.object(stdio, "write_all", wraps=stdio.write_all) as write:
        assert len(run("read", "n")) == 200

    assert 1 < write.call_count < 5


def test_no_small_line_passes_one_that_the_room_has_no_space_for(run, fail, give_input):
    give_input(b'1\n\n"' + b"x" * 30_000 + b'"\n4\n')

    cause, outcome = fail("send", "n", "--application=small").splitlines()

    assert "history is full" in cause
    assert outcome == "lines 1 to 2 are stored; send the input again from line 3"
    assert data_of(run("read", "n", "--application=small")) == [1]


def test_an_outage_during_a_batch_names_all_its_lines(site, fail, give_input, monkeypatch):
    """The server ends from within the command, right after it has agreed to the batch."""
    fits = Sender.fits

    async def agree_then_end(sender, batch, timeout_s):
        has_space = await fits(sender, batch, timeout_s)
        site.service.end()
        return has_space

    async def send_all(sender, batch, _timeout_s, send=Sender.send_all):
        return await send(sender, batch, 0.2 if len(batch) > 1 else DEADLINE_S)

    monkeypatch.setattr(Sender, "fits", agree_then_end)
    monkeypatch.setattr(Sender, "send_all", send_all)
    give_input(b"1    \n2\n3\n4\n5\n", 6)
    try:
        cause, outcome = fail("send", "n").splitlines()
    finally:
        site.service.start()

    assert cause.startswith("the server has not confirmed the event")
    assert outcome == "line 1 is stored, and lines 2 to 4 may be stored; later lines were not sent"


def test_a_wrong_server_says_that_no_line_is_stored(site, fail):
    assert fail("send", "n", f"--server={site.url}/wrong/").endswith("\nnothing was sent\n")


def test_a_server_that_is_down_promises_no_queue():
    result = pipe(b"", "send", "n", "1", f"--server=http://127.0.0.1:{free_port()}", "--timeout=15")

    warning, _cause, outcome = result.stderr.decode().splitlines()
    assert "the client keeps trying: history is unavailable" in warning
    assert b"queue" not in result.stderr
    assert outcome == "nothing was sent"


def test_an_outage_says_which_lines_are_stored_and_promises_no_queue(site):
    command = [EXECUTABLE, "room", "send", "n", "--timeout=15"]  # also for the first contact
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen(command, bufsize=0, **pipes) as process:
        process.stdin.write(b"1\n")
        process.stdout.readline()
        site.service.end()
        try:
            _, errors = process.communicate(b"2\n3\n", DEADLINE_S)
        finally:
            site.service.start()

    cause, outcome = errors.decode().splitlines()
    assert process.returncode == 1
    assert cause.startswith("the server has not confirmed the event")
    assert outcome == "line 1 is stored, and line 2 may be stored; later lines were not sent"


def test_follow_misses_no_event_after_a_search_that_finds_none(run, room, monkeypatch):
    """The new event is sent from within the command, so that it comes right after the search."""
    search = lookback.latest

    async def search_then_send(*arguments):
        events = await search(*arguments)
        await asyncio.to_thread(room.send, "command", "new")
        return events

    monkeypatch.setattr(lookback, "latest", search_then_send)
    room.send("reading", "old")

    assert data_of(run("follow", "command", "--latest=1", "-n1")) == ["new"]


def test_a_default_stands_only_for_a_missing_value(site, run, fail, room):
    room.set_value("limit", 5)

    assert data_of(run("get", "limit", "--default=0")) == [5]
    assert run("get", "title", "--default=", "--text") == [
        {"name": "title", "data": "", "author": None, "time": None}
    ]
    assert room.get_value("title") is None
    assert "check the URL" in fail("get", "limit", "--default=0", f"--server={site.url}/wrong/")


@pytest.mark.parametrize("stored", [5, 0, None])
def test_if_missing_keeps_a_stored_value(run, room, stored):
    version = room.set_value("limit", stored)

    assert data_of(run("set", "limit", "1", "--if-missing")) == [stored]
    assert room.get_value("limit") == version


def test_if_missing_stores_a_value_unless_another_member_comes_first(run, room):
    assert data_of(run("set", "limit", "1", "--if-missing")) == [1]

    with mock.patch.object(Room, "get_value", return_value=None):
        assert data_of(run("set", "limit", "2", "--if-missing")) == [1]


def test_follow_prints_each_version_of_a_value(room):
    def next_data():
        return json.loads(process.stdout.readline())["data"]

    room.set_value("limit", 1)
    command = ["timeout", str(DEADLINE_S), EXECUTABLE, "room", "follow", "limit", "--value", "-n3"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert next_data() == 1
        room.set_value("limit", 2)
        assert next_data() == 2
        room.delete_value("limit")
        assert next_data() is None
        assert process.wait() == 0


@pytest.mark.parametrize(("end", "cause"), [("\r", "Windows line endings"), (" ", "white space")])
def test_an_invisible_end_of_the_secret_is_named_and_kept(secret, monkeypatch, capfd, end, cause):
    main(["room", "id"])
    plain = capfd.readouterr()
    monkeypatch.setenv("SRPNODE_SECRET", secret + end)

    assert main(["room", "id"]) == 0

    changed = capfd.readouterr()
    assert (plain.err, changed.out == plain.out) == ("", False)
    assert cause in changed.err
    assert secret not in changed.err


def test_values_are_set_read_and_deleted(run, fail, room):
    assert pipe(b'{\n "on": true\n}\n', "set", "lamp").returncode == 0
    assert room.get_value("lamp").data == {"on": True}
    assert data_of(run("get", "lamp")) == [{"on": True}]
    assert run("delete", "lamp") == []
    assert "no value named 'lamp'" in fail("get", "lamp")


def test_a_listed_member_can_be_called_under_a_lasting_id(run, fail, room, monkeypatch):
    def refuse(_):
        raise CallError("no\x1b[2J")

    monkeypatch.setenv("SRPNODE_IDENTITY_SECRET", create_secret())
    room.set_presence({"name": "lamp"})
    room.handle("echo", lambda call: [call.author, call.data])
    room.handle("refuse", refuse)
    (sent,) = run("send", "n", "1")

    (member,) = run("members")

    assert member["presence"] == {"name": "lamp"}
    assert data_of(run("call", member["id"], "echo", "7")) == [[sent["author"], 7]]
    assert "failed: no\\x1b[2J" in fail("call", member["id"], "refuse")


def test_the_id_purges_the_room_and_a_reader_learns_of_the_gap(site, room, run, fail, capfd):
    first = room.send("n", 1)
    room.send("n", 2)
    main(["room", "id"])
    room_id = capfd.readouterr().out.strip()

    shell(f"srpnode history purge --application hello --room {room_id}", site.node)

    assert run("read", "n") == []
    assert "may lack events" in fail("read", "n", "--after", first.cursor)


def test_a_purged_value_counts_as_missing(site, room, run):
    room.set_value("limit", 5)
    shell("srpnode history purge --application hello", site.node)

    assert data_of(run("get", "limit", "--default=0")) == [0]
    assert data_of(run("set", "limit", "1", "--if-missing")) == [1]


def test_a_file_overrides_the_secret_of_the_environment(run, room, secret, tmp_path, monkeypatch):
    room.send("n", 1)
    (tmp_path / "secret").write_text(f"{secret}\r\n")
    monkeypatch.setenv("SRPNODE_SECRET", create_secret())

    assert data_of(run("read", "n", f"--secret-file={tmp_path}/secret")) == [1]


def test_a_binary_file_is_no_secret(fail, tmp_path):
    (tmp_path / "secret").write_bytes(b"\xe4\xff\x80")

    assert "as text on one line" in fail("id", f"--secret-file={tmp_path}/secret")


@pytest.mark.parametrize(
    ("words", "text"),
    [
        ("send n milk", "add --text"),
        ("send n NaN", "which JSON lacks"),
        ("send n 1 --application=other", "history"),
        ("follow n --application=other", "history"),
        ("follow n --value --application=other", "history"),
        ("set n null --if-missing", "cannot store null"),
        ("read n --after=yesterday", "cursor"),
        ("id --secret-file=/dev/null", "on one line"),
        ("id --secret-file=/", "cannot read"),
    ],
)
def test_a_failure_is_explained(fail, words, text):
    assert text in fail(*words.split())


@pytest.mark.parametrize(
    ("words", "unset", "text"),
    [
        ("read", "", "read takes NAME..."),
        ("send n buy milk", "", "send takes NAME [DATA]"),
        ("send n --txet", "", "unrecognized arguments: --txet"),
        ("call lamp on", "", "an id from `srpnode room members`"),
        ("get n --latest=1", "", "does not take --latest"),
        ("read n --latest=1 --after=now", "", "either --after or --latest"),
        ("follow n --value --latest=1", "", "either --value or --latest"),
        ("send n 1 --if-missing", "", "does not take --if-missing"),
        ("id", "SECRET", "set SRPNODE_SECRET"),
        ("members", "SERVER", "pass --server"),
    ],
)
def test_wrong_usage_is_explained(words, unset, text, capfd, monkeypatch):
    monkeypatch.delenv(f"SRPNODE_{unset}", raising=False)

    with pytest.raises(SystemExit, match="2"):
        parse_words(["room", *words.split()])

    assert text in capfd.readouterr().err


def test_a_short_secret_opens_only_a_public_room(site, run, fail, capfd, monkeypatch):
    monkeypatch.setenv("SRPNODE_SECRET", "lobby")
    where = f"--via={site.url}", "--cluster=hello"
    with sync.join(site.url, "hello", "lobby", public=True) as room:
        room.send("said", "stored")

    assert "pass --public" in fail("read", "said")
    assert data_of(run("read", "said", "--public")) == ["stored"]
    assert main(["publish", "said", "more", *where]) == 1
    assert "pass --public" in capfd.readouterr().err
    assert main(["listen", "said", "-n1", "--public", *where]) == 0
    assert "stored" in capfd.readouterr().out
