"""All tests here share one disk, one server and one process for each language."""

import socket
from contextlib import ExitStack, closing

import pytest

from tests.promises.disk import Disk
from tests.promises.scene import LANGUAGES, Room, Server, start_driver


@pytest.fixture(scope="package")
def disk():
    with closing(Disk()) as made:
        yield made


@pytest.fixture(scope="package")
def server(disk):
    with Server(disk) as running:
        yield running


@pytest.fixture(scope="package")
def drivers(disk):
    with ExitStack() as stack:
        made = {name: stack.enter_context(closing(start_driver(name, disk))) for name in LANGUAGES}
        yield made
        assert [error for driver in made.values() for error in driver.errors()] == []


@pytest.fixture(params=LANGUAGES)
def language(request):
    return request.param


@pytest.fixture
def room(server, drivers, language):
    with Room(server, drivers[language]) as made:
        yield made


@pytest.fixture
def state(disk, tmp_path):
    """A client's folder."""
    return disk.make_folder(tmp_path / "state")


@pytest.fixture
def silent():
    """The `peers` of a client that is offline."""
    with socket.socket(type=socket.SOCK_DGRAM) as bound:
        bound.bind(("127.0.0.1", 0))
        yield [{"address": "127.0.0.1", "port": bound.getsockname()[1], "peerId": "ab" * 32}]
