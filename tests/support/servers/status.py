"""Reads the entry, the archive and the conditions of a running Node."""

from tests.support.base.waiting import eventually
from tests.support.wire import used


def first_entry(node):
    return used.read_entry(node.ask("info")[0])


def read_archive(node):
    """The archive's status. A node opens it only after it has begun to serve."""

    def read():
        archive = node.query("status")["archive"]
        return archive["is_open"] and archive

    return eventually(read, "the open archive", nap_s=0.02)


def read_conditions(node):
    """The text of each active condition, by name."""
    return {each["name"]: each["text"] for each in node.query("status")["conditions"]}


def count_on_disk(state_dir, text):
    """How often the archive's files have these bytes. A page's end may split longer ones."""
    return sum(path.read_bytes().count(text) for path in state_dir.glob("archive*"))
