"""`srpnode room` shares a room with a program of join(), on a real server."""

import json
import logging
import signal
import subprocess
from datetime import datetime
from unittest import mock

import pytest

from srpnode import CallError, create_secret, sync
from srpnode.cli.main import main, parse_words
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.manual import shell
from tests.support.servers.command import EXECUTABLE
from tests.support.servers.site import Site

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def site():
    with Site("[[application]]", 'name = "hello"', 'history = "30d"', gateway=False) as running:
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
    monkeypatch.setattr(logging.getLogger("srpnode"), "filters", [])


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
        ("id", "SECRET", "set SRPNODE_SECRET"),
        ("members", "SERVER", "pass --server"),
    ],
)
def test_wrong_usage_is_explained(words, unset, text, capfd, monkeypatch):
    monkeypatch.delenv(f"SRPNODE_{unset}", raising=False)

    with pytest.raises(SystemExit, match="2"):
        parse_words(["room", *words.split()])

    assert text in capfd.readouterr().err
