"""The examples, run as their texts say."""

from __future__ import annotations

import contextlib
import os
import queue
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from srpnode import create_secret, sync
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.servers.site import Site
from tests.support.servers.sut import Introducer

EXAMPLES = Path(__file__).parents[2] / "examples"


class Program:
    """An example at work: what it says, line by line."""

    def __init__(self, name: str, *words: str) -> None:
        self.process = subprocess.Popen(
            [sys.executable, "-u", str(EXAMPLES / name), *words],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.lines: queue.SimpleQueue[str] = queue.SimpleQueue()
        self.said: list[str] = []
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self.said.append(line.rstrip("\n"))

    def type(self, line: str) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(line + "\n")
        self.process.stdin.flush()

    def end_of_input(self) -> None:
        assert self.process.stdin is not None
        self.process.stdin.close()

    def says(self, text: str) -> None:
        def probe() -> bool:
            if text not in self.said and self.process.poll() not in (None, 0):
                assert self.process.stderr is not None
                raise AssertionError(self.process.stderr.read())
            return text in self.said

        eventually(probe, f"{text!r}; it said {self.said}", DEADLINE_S)


Start = type[Program]


@pytest.fixture
def programs() -> Iterator[list[Program]]:
    made: list[Program] = []
    yield made
    for program in made:
        program.process.kill()
        program.process.wait()


@pytest.fixture
def peers(node: Introducer) -> list[str]:
    return [entry.endpoint for entry in node.entries]


@pytest.mark.full
def test_hello_the_device_and_the_worker_share_a_room(
    programs: list[Program], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("SRPNODE_SECRET", secret := create_secret())
    with (
        Site("[[application]]", 'name = "hello"', 'history = "1d"', gateway=False) as site,
        sync.join(site.url, "hello", secret) as room,
    ):
        room.send("reading", b"\xff")
        hello = Program("hello.py", site.url, "good morning")
        device = Program("device.py", site.url, f"{tmp_path}/device")
        worker = Program("worker.py", site.url, f"{tmp_path}/worker", f"{tmp_path}/readings.db")
        programs += [hello, device, worker]

        hello.says("{'text': 'good morning'}")
        worker.says('saved "ff"')
        eventually(lambda: len(worker.said) > 1, "a reading")
        (member,) = eventually(room.members, "the device")
        assert room.call(member, "measure")["free_bytes"] > 0
        room.set_value("paused", True)
        device.says("paused")
        device.process.terminate()
        worker.process.terminate()

        assert [each.process.wait(DEADLINE_S) for each in programs] == [0, 0, 0]
    with contextlib.closing(sqlite3.connect(tmp_path / "readings.db")) as database:
        assert (member.id,) in database.execute("SELECT device FROM readings")


@pytest.mark.long  # the gate has this in tests/rooms/test_offline.py
def test_the_device_stays_paused_when_it_boots_offline(
    programs: list[Program], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def boot(url: str) -> None:
        programs.append(device := Program("device.py", url, str(tmp_path)))
        device.says("paused")
        device.process.terminate()
        assert device.process.wait(DEADLINE_S) == 0

    monkeypatch.setenv("SRPNODE_SECRET", secret := create_secret())
    with Site("[[application]]", 'name = "hello"', 'history = "1d"', gateway=False) as site:
        with sync.join(site.url, "hello", secret) as room:
            room.set_value("paused", True)
        boot(site.url)

    boot(site.url)

    with sync.join(site.url, "hello", secret, state=tmp_path) as room:
        assert room.queued == 0


@pytest.mark.full
def test_hello_greets_the_other_program(
    programs: list[Program], peers: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    programs.append(Program("network_hello.py", *peers))
    eventually(lambda: programs[0].said, "a key", DEADLINE_S)
    monkeypatch.setenv(*programs[0].said[0].split("="))
    programs.append(Program("network_hello.py", *peers))
    for program in programs:
        program.says("{'language': 'english'}")


def alice_and_bob(
    name: str, programs: list[Program], peers: list[str]
) -> tuple[Program, Program, str]:
    """An example that two people run, and what they have agreed upon."""
    common = os.urandom(8).hex()
    programs += [Program(name, common, person, *peers) for person in ("alice", "bob")]
    return programs[-2], programs[-1], common


@pytest.mark.full
def test_chat_carries_public_and_private_messages(
    programs: list[Program], peers: list[str]
) -> None:
    alice, bob, room = alice_and_bob("chat.py", programs, peers)
    alice.says("* bob is here")
    bob.says("* alice is here")
    alice.type("good morning")
    bob.says("alice: good morning")
    alice.type("\x1b[2J")
    bob.says(r"alice: \x1b[2J")
    bob.type("/alice psst")
    alice.says("(bob): psst")
    bob.type("/carol hello?")
    bob.says("* nobody here is called carol")
    bob.end_of_input()
    assert bob.process.wait(DEADLINE_S) == 0
    alice.says("* bob left")
    counted = [f"alice: {number}" for number in range(10)]
    for number in range(10):
        alice.type(str(number))
    carol = Program("chat.py", room, "carol", *peers)
    programs.append(carol)
    carol.says("alice: good morning")  # said before carol came
    for line in counted:
        carol.says(line)
    carol.said.clear()
    carol.type("/history")
    carol.says(counted[-1])
    assert [line for line in carol.said if line in counted] == counted


@pytest.mark.full
def test_a_whisper_goes_to_the_longest_name_even_if_that_person_has_left(
    programs: list[Program], peers: list[str]
) -> None:
    alice, bob, room = alice_and_bob("chat.py", programs, peers)
    lee = Program("chat.py", room, "bob lee", *peers)
    programs.append(lee)
    alice.says("* bob is here")
    alice.says("* bob lee is here")
    lee.says("* alice is here")
    bob.says("* alice is here")

    alice.type("/bob lee a secret")
    lee.says("(alice): a secret")
    lee.end_of_input()
    alice.says("* bob lee left")
    alice.type("/bob lee another secret")
    alice.type("/bob psst")

    alice.says("* nobody here is called bob lee")
    bob.says("(alice): psst")
    assert "secret" not in str(bob.said)


@pytest.mark.full
def test_a_file_arrives_unchanged(
    programs: list[Program], peers: list[str], tmp_path: Path
) -> None:
    source, target = tmp_path / "source", tmp_path / "target"
    source.write_bytes(os.urandom(333_333))
    secret = os.urandom(8).hex()
    get = Program("file_transfer.py", "get", secret, str(target), *peers)
    put = Program("file_transfer.py", "put", secret, str(source), *peers)
    programs += [get, put]
    for program in programs:
        assert program.process.wait(DEADLINE_S) == 0, (
            program.process.stderr and program.process.stderr.read()
        )
    assert target.read_bytes() == source.read_bytes()


@pytest.mark.full
def test_presence_shows_who_is_here(programs: list[Program], peers: list[str]) -> None:
    alice, bob, _ = alice_and_bob("presence.py", programs, peers)
    alice.says("bob: here")
    bob.says("alice: here")
    alice.type("at lunch")
    bob.says("alice: at lunch")
    alice.end_of_input()
    bob.says("alice: gone")
    assert alice.process.wait(DEADLINE_S) == 0


@pytest.mark.parametrize("name", ["chat.py", "file_transfer.py", "presence.py"])
def test_says_how_it_is_used(name: str) -> None:
    done = subprocess.run(
        [sys.executable, str(EXAMPLES / name)], capture_output=True, text=True, check=False
    )
    assert done.returncode == 1
    assert f"python examples/{name}" in done.stderr
