"""What Python can ask of a loop: start, stop, whether it serves, commands to the core."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import gc
import os
import select
import signal
import socket
import threading
import time
from types import FrameType

import pytest

from srpnode.core import codec
from srpnode.core import node as core
from srpnode.net import sockets
from srpnode.net.driver import Driver
from srpnode.net.loop import prepare
from tests.support.base import needs
from tests.support.base.waiting import DEADLINE_S
from tests.support.core.echo import (
    Client,
    Running,
    behind_hard_nat,
    calls_of,
    flood,
    introduce,
    running,
    until,
    validated,
)
from tests.support.lab.namespaces import Namespaces
from tests.support.lab.requirements import missing


@pytest.mark.full(sysctl="net.core.rmem_max")  # the default buffer is too small
def test_what_waits_in_the_socket_survives_the_loop() -> None:
    """As in a restart that keeps the sockets: nothing that arrives in between is lost."""
    first = Running()
    with Client(first.to) as client:
        client.ask(range(100))
        kept = first.main.dup()
        first.close()
        client.send(range(100, 300))
        with running(main=sockets.Inherited([kept.detach()]).open_udp(*first.to)):
            client.listen()
            assert set(client.answered.values()) == {first.to}


def test_it_stops_in_a_flood() -> None:
    for _ in range(5):
        with running() as at, flood(at.to):
            until(lambda at=at: at.count("in_datagrams") > 50, "no flood")
            assert at.loop.stop(30)


def test_it_stops_while_nothing_can_leave(inject: ctypes.CDLL) -> None:
    with running(calls=calls_of(inject)) as at, Client(at.to) as client:
        inject.inject_send(errno.EAGAIN, 0, -1)
        client.send(range(10))
        until(lambda: at.count("out_drop_buffer_full") > 0, "no send was tried")
        assert at.loop.stop(30)


def test_the_main_thread_hears_signals_while_it_waits(inject: ctypes.CDLL) -> None:
    class HeardError(Exception):
        pass

    def hear(number: int, frame: FrameType | None) -> None:
        raise HeardError

    before = signal.signal(signal.SIGALRM, hear)
    try:
        with running(calls=calls_of(inject)) as at:
            inject.inject_receive(errno.ENOMEM, 1 << 30)
            signal.setitimer(signal.ITIMER_REAL, 0.05)
            with pytest.raises(HeardError):
                at.loop.serves(60)
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)


def test_no_signal_reaches_its_thread() -> None:
    with running() as at:
        at.finish_turn()
        for task in os.listdir("/proc/self/task"):
            with open(f"/proc/self/task/{task}/status") as status:
                fields = dict(line.split(":\t", 1) for line in status)
            if fields["Name"].strip() == "srp-test":
                blocked = int(fields["SigBlk"], 16)
                assert all(
                    blocked >> (number - 1) & 1
                    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGALRM)
                )
                return
        pytest.fail("no thread of that name")


def test_dropped_drivers_leave_no_descriptor() -> None:
    gc.collect()
    before = len(os.listdir("/proc/self/fd"))
    for _ in range(5):
        with behind_hard_nat() as (at, introducer, easy):
            introduce(at, introducer, easy)
            until(lambda at=at: at.count("pool_sockets") == 256, "no pool")
        del at
        gc.collect()
    assert len(os.listdir("/proc/self/fd")) == before


def test_a_loop_needs_a_socket() -> None:
    closed = sockets.open_udp("127.0.0.1", 0)
    closed.close()
    with pytest.raises(OSError, match=os.strerror(errno.EBADF)):
        Driver(core.Node(peer_id=bytes(32), seed=bytes(32), peers=10), closed)


@pytest.mark.parametrize("address", ["127.0.0.1", "0.0.0.0", "127.3.3.3"])
def test_a_self_test_is_counted_and_is_no_drop(address: str) -> None:
    with running(address) as at:
        for i in range(1, 11):
            assert at.loop.serves(30)
            assert at.count("in_datagrams") >= i
        at.finish_turn()
        counters = at.node.counters()
        assert counters["self_tests"] == counters["in_datagrams"]
        assert counters["drop_own_source"] == 0


def test_a_watchdog_is_not_misled(inject: ctypes.CDLL) -> None:
    with running(calls=calls_of(inject)) as at, Client(at.to) as client:
        assert at.loop.serves(30)
        with flood(at.to):
            assert at.loop.serves(30)
        inject.inject_send(errno.EAGAIN, 0, -1)  # a jammed link
        assert at.loop.serves(30)
        inject.inject_receive(errno.ENOMEM, 1 << 30)  # it turns, but it is deaf
        at.finish_turn()
        client.send(range(10))
        assert not at.loop.serves(0.1)
        inject.inject_reset()
        assert at.loop.serves(30)
    assert not at.loop.serves(30)


def test_commands_reach_the_core_and_bring_its_answer() -> None:
    with running() as at, Client(at.to) as client:
        result, answer = at.loop.command(core.GAUGES, size=core.GAUGES_BYTES)
        assert result == 0
        assert core.unpack_gauges(answer)["cache_packets"] == 0
        assert at.loop.command(9999, b"question") == (-errno.EINVAL, b"question")
        assert at.loop.command(core.LIMITS, core.pack_limits(unvalidated_per_second=1))[0] == 0
        client.send(range(100))
        while at.node.counters()["in_datagrams"] < 100:
            time.sleep(0.01)
        assert at.node.counters()["drop_rate_unvalidated"] > 0
        with pytest.raises(ValueError, match="no commands below"):
            at.loop.command(1)


def test_several_threads_may_post() -> None:
    with running() as at, flood(at.to):
        failures: list[BaseException] = []

        def post() -> None:
            try:
                for _ in range(50):
                    result, _ = at.loop.command(
                        core.GAUGES, size=core.GAUGES_BYTES, timeout_s=DEADLINE_S
                    )
                    assert result == 0
            except BaseException as error:
                failures.append(error)

        threads = [threading.Thread(target=post) for _ in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert failures == []


def test_the_loop_looks_at_its_sockets_between_the_slices_of_a_sweep():
    """On a shared processor, the woken poster runs first, and its next command is already there."""
    processors = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(processors)})
    try:
        with running(start=False) as at:
            at.loop.start(prepare=lambda: os.setpriority(os.PRIO_PROCESS, 0, 10))
            for _ in range(200):
                at.finish_turn()
            assert at.count("turns") >= at.count("commands") == 200
    finally:
        os.sched_setaffinity(0, processors)


def test_without_a_running_loop_nobody_waits() -> None:
    at = Running(start=False)
    try:
        with pytest.raises(RuntimeError):
            at.finish_turn()
        assert at.loop.stop(30)
        at.loop.start()
        at.finish_turn()
        assert at.loop.stop(30)
        with pytest.raises(RuntimeError):
            at.finish_turn()
        with pytest.raises(RuntimeError):
            at.loop.start()
        assert not at.loop.alive()
    finally:
        at.close()


@needs.root("a network namespace")
def test_a_program_that_publishes_faster_than_its_link_is_told_to_wait() -> None:
    """Pings to a missing neighbour stay in the send buffer until the kernel gives up."""
    if reason := missing():
        pytest.skip(reason)
    packet = codec.encode(
        codec.PUBLISH, cluster_id=bytes(32), packet_id=bytes(range(32)), message=b"event"
    )
    with Namespaces() as namespaces:
        machine, lan = namespaces.add("node"), namespaces.add("lan")
        namespaces.link(machine, "eth0", lan, "eth0")
        machine.ip("addr add 10.9.0.1/24 dev eth0")
        main = machine.socket(socket.AF_INET, socket.SOCK_DGRAM)
        main.bind(("10.9.0.1", 0))
        prepare(main.fileno(), 65536, 4096)
        with contextlib.closing(Running(main=main)) as at:
            while at.count("out_drop_buffer_full") == 0:
                at.loop.command(core.GREET, core.pack_endpoint("10.9.0.77", 3511))
            assert at.loop.command(core.PUBLISH, packet)[0] == -errno.EAGAIN
            until(lambda: at.loop.command(core.PUBLISH, packet)[0] == 0, "it never got room")


def test_the_application_is_woken_when_something_waits_for_it() -> None:
    notify = os.eventfd(0, os.EFD_NONBLOCK)
    settings = {"is_client": True, "subclusters": 64, "unsent": 4096}
    with running(node=settings, notify_fd=notify) as at, Client(at.to) as client:
        validated(client, bytes(32))
        for number in range(3):
            for part in range(2):
                client.sock.sendto(
                    codec.encode(
                        codec.STREAM,
                        packet_id=bytes([number, part] * 16),
                        usr3=at.peer_id,
                        usr4=bytes(32),
                        message=b"%d %d" % (number, part),
                    ),
                    at.to,
                )
            heard: list[bytes] = []
            while len(heard) < 2:
                assert select.select([notify], [], [], 30)[0]
                assert os.eventfd_read(notify) == 1
                result, answer = at.loop.command(core.EVENTS, size=65536)
                assert result > 0
                heard += [
                    codec.decode(event[1])["message"]
                    for event in core.unpack_events(answer[:result])
                ]
            assert heard == [b"%d 0" % number, b"%d 1" % number]
    os.close(notify)
