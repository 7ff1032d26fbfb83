"""A server with files, and the interruptions that must not change what its readers are told."""

import pytest

from tests.support.core.archived import DAY_S, Server
from tests.support.core.walker import FIRST_VISIT, INCOMPLETE, Walker
from tests.support.core.world import SUB, Peer, named

NOISY, EMPTY = named("noisy"), named("empty")
DISK_BYTES = 200_000
FLOOD_PACKETS = 250  # more than fit


def start_server():
    """It has run for a day."""
    server = Server(disk_bytes=DISK_BYTES, on_disk=True)
    server.wait(DAY_S)
    return server


def flood(server, room=NOISY, **fields):
    usual, server.publisher = server.publisher, Peer("192.0.2.1", cluster=None)
    server.publish(FLOOD_PACKETS, room, size=1000, **fields)
    server.publisher = usual


def reboot(server, down_s=60, **options):
    server.save()
    server.restart(down_s, is_reboot=True, **options)


def has_notice(server, visit_s, room=SUB):
    """For a member that was last here at this time, or with None for a newcomer."""
    walker = Walker(server, subcluster=room)
    if visit_s is None:
        return walker.request(flags=FIRST_VISIT).reach_s == INCOMPLETE
    return visit_s < walker.request(visit_s).reach_s


def keep_saving(server, seconds):
    """The daemon's writer tries more often than that of a test."""
    for _ in range(seconds):
        server.advance(1)
        server.save()


def keep_running(server):
    server.wait(60)


def crash(server):
    reboot(server, is_killed=True)


def reboot_twice(server):
    for _ in range(2):
        reboot(server)
        server.wait(60)


with_each_mishap = pytest.mark.parametrize("mishap", [keep_running, crash, reboot_twice])
