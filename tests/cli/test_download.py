"""What `srpnode receive` makes of a sender's bytes, including those that no srpnode would send."""

import asyncio
import json
from hashlib import sha256
from unittest.mock import create_autospec

import pytest

from srpnode.cli.receive import download
from srpnode.errors import OperatorError
from srpnode.transfer.protocol import Entry
from srpnode.transfer.staging import Staging

ROOT, FILE = Entry("root", None), Entry("file", 4)


def receive(target, entries, *rest):
    async def run():
        reader = asyncio.StreamReader()
        for each in (len(entries), *entries, *rest):
            reader.feed_data(each if isinstance(each, bytes) else json.dumps(each).encode() + b"\n")
        reader.feed_eof()
        await download(reader, create_autospec(asyncio.StreamWriter, instance=True), target)

    asyncio.run(run())


def contents(data, offset=0):
    return offset, data[offset:], sha256(data).hexdigest()


@pytest.mark.parametrize("before", [[], [ROOT, Entry("root/file", 0)]], ids=["first", "later"])
@pytest.mark.parametrize(
    "path",
    [
        "",
        ".",
        "..",
        "../x",
        "{tmp}/x",
        "root/..",
        "root/../../x",
        "root//x",
        "root/file",
        "root/file/x",
        "root/a\0",
        "root/\ud800",
        "root/" + "x" * 256,
    ],
    ids=lambda path: ascii(path[:20]),
)
def test_an_unsafe_path_is_refused_before_anything_is_written(tmp_path, before, path):
    target = tmp_path / "target"
    target.mkdir()
    with pytest.raises(OperatorError, match="unsafe path"):
        receive(target, [*before, Entry(path.format(tmp=tmp_path), 0)])
    assert list(tmp_path.rglob("*")) == [target]


@pytest.mark.parametrize(
    ("messages", "problem"),
    [
        ([[]], "must have 1 to"),
        ([[ROOT, FILE]], "unsafe path"),
        ([[Entry("file", -1)]], "invalid entry"),
        ([[b"x" * 100_000]], "invalid message"),
        ([[Entry("file", 10**18)]], "not enough disk space"),
        ([[FILE], 2], "offset"),
        ([[FILE], 0, b"data", sha256(b"date").hexdigest()], "wrong checksum"),
    ],
)
def test_a_broken_offer_leaves_nothing_behind(tmp_path, messages, problem):
    with pytest.raises(OperatorError, match=problem):
        receive(tmp_path, *messages)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(("data", "offset"), [(b"data", 2), (b"other", 0), (b"d", 1)])
def test_a_part_is_continued_or_replaced(tmp_path, data, offset):
    with pytest.raises(OperatorError, match="interrupted"):
        receive(tmp_path, [FILE], 0, b"da")
    assert not (tmp_path / "file").exists()
    receive(tmp_path, [Entry("file", len(data))], *contents(data, offset))
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [data]


def test_a_dangling_link_is_not_followed(tmp_path):
    (tmp_path / "file").symlink_to("elsewhere")
    with pytest.raises(OperatorError, match="already exists"):
        receive(tmp_path, [FILE], *contents(b"data"))
    assert not (tmp_path / "elsewhere").exists()


def test_neither_a_second_receiver_nor_a_late_file_is_overwritten(tmp_path):
    with Staging(tmp_path, [FILE]) as first:
        first.part_of(FILE).write_bytes(b"data")
        with pytest.raises(OperatorError, match="another `srpnode receive`"):
            receive(tmp_path, [FILE], *contents(b"data"))
        (tmp_path / "file").write_bytes(b"mine")
        with pytest.raises(OperatorError, match="already exists"):
            first.commit()
    assert (tmp_path / "file").read_bytes() == b"mine"


def test_a_download_that_failed_in_its_last_step_is_resumed(tmp_path):
    entries = [ROOT, Entry("root/file", 4)]
    with Staging(tmp_path, entries) as first:
        first.part_of(entries[1]).write_bytes(b"data")
        (tmp_path / "root").mkdir()
        with pytest.raises(OperatorError, match="already exists"):
            first.commit()
    (tmp_path / "root").rmdir()
    receive(tmp_path, entries, *contents(b"data", offset=4))
    assert (tmp_path / "root/file").read_bytes() == b"data"


def test_a_file_that_was_delivered_just_before_a_crash_is_not_written_again(tmp_path):
    (tmp_path / "renamed").write_bytes(b"mine")
    with Staging(tmp_path, [FILE]) as first:
        tree = first.part_of(FILE).with_name("tree")
        tree.mkdir()
        (tree / "file").hardlink_to(tmp_path / "renamed")
    receive(tmp_path, [FILE], *contents(b"data"))
    assert (tmp_path / "renamed").read_bytes() == b"mine"
