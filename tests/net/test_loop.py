"""The way of datagrams through the loop, over real sockets with a real core, whatever the system
does to it.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import json
import os
import resource
import select
import socket
import struct
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.support.base.waiting import DEADLINE_S
from tests.support.core.echo import (
    Client,
    Running,
    behind_hard_nat,
    calls_of,
    flood,
    introduce,
    ping,
    running,
    until,
)

IP_PKTINFO, IP_MTU_DISCOVER, IP_PMTUDISC_PROBE, IP_PMTUDISC_OMIT = 8, 10, 3, 5
UDP_SEGMENT = 103
ROOT = Path(__file__).parents[2]


def test_thousands_of_pings_are_answered_once_each() -> None:
    with running() as at, contextlib.ExitStack() as stack:
        clients = [stack.enter_context(Client(at.to, f"127.0.1.{i + 1}")) for i in range(8)]
        for number, client in enumerate(clients):
            client.ask(range(number * 10000, number * 10000 + 500))
        for number, client in enumerate(clients):  # and all at once
            client.send(range(number * 10000 + 500, number * 10000 + 550))
        for client in clients:
            client.listen()
            assert set(client.answered.values()) == {at.to}
        at.finish_turn()
        counters = at.loop.counters()
        assert counters["in_datagrams"] == 8 * 550
        assert counters["out_datagrams"] == at.node.counters()["out_datagrams"] >= 8 * 550
        assert counters["out_bytes"] == at.node.counters()["out_bytes"]
        assert sum(batches for _, batches in at.loop.handling_times()) == counters["batches"] > 0


def test_answers_come_from_the_address_that_was_asked() -> None:
    with running("0.0.0.0") as at:
        for address in ("127.0.0.1", "127.0.0.2", "127.7.7.7"):
            with Client((address, at.to[1])) as client:
                client.ask(range(10))
                assert set(client.answered.values()) == {(address, at.to[1])}


def test_a_machine_with_one_address_is_not_asked_for_it_each_time() -> None:
    with running("0.0.0.0") as at:
        at.loop.set_only_address(0x7F000001)
        assert at.main.getsockopt(socket.IPPROTO_IP, IP_PKTINFO) == 0
        with Client(("127.0.0.1", at.to[1])) as client:
            client.ask(range(10))
            assert set(client.answered.values()) == {("127.0.0.1", at.to[1])}
        at.loop.set_only_address(0)  # there are several now
        assert at.main.getsockopt(socket.IPPROTO_IP, IP_PKTINFO) == 1
        with Client(("127.0.0.2", at.to[1])) as client:
            client.ask(range(10))
            assert set(client.answered.values()) == {("127.0.0.2", at.to[1])}
    with running("127.0.0.3") as at:  # bound to one address: nothing changes that
        for address in (0x7F000001, 0):
            at.loop.set_only_address(address)
            assert at.main.getsockopt(socket.IPPROTO_IP, IP_PKTINFO) == 0
            with Client(("127.0.0.3", at.to[1])) as client:
                client.ask(range(10))
                assert set(client.answered.values()) == {("127.0.0.3", at.to[1])}


def test_datagrams_that_nobody_waits_for_are_collected() -> None:
    with running() as at, Client(at.to) as client:
        with contextlib.suppress(AssertionError):
            for _ in range(200):
                for _ in range(200):
                    client.sock.sendto(b"no packet at all", at.to)
                assert not at.count("idle_backoffs")
        assert at.count("idle_backoffs") > 0
        client.ask(range(10))


def test_the_probe_socket_answers_for_itself() -> None:
    with running() as at, Client(at.to) as client, Client(at.to) as second:
        port = second.sock.getsockname()[1]
        client.sock.sendto(ping(5, probeExternalPort=port), at.to)
        client.waiting = {5}
        second.waiting = {5}
        client.listen()
        second.listen()
        assert client.answered[5] == at.to
        assert second.answered[5] == at.probe.getsockname()


def test_a_gro_run_reaches_the_core_whole() -> None:
    with running() as at, Client(at.to) as client:
        control = [(socket.IPPROTO_UDP, UDP_SEGMENT, struct.pack("H", len(ping(0))))]
        client.sock.sendmsg([b"".join(map(ping, range(40)))], control, 0, at.to)
        client.waiting = set(range(40))
        client.listen()
        at.finish_turn()
        counters = at.loop.counters()
        assert (counters["in_gro_runs"], counters["in_calls"], counters["batches"]) == (1, 1, 1)


def test_gro_runs_that_exceed_one_batch_all_reach_the_core() -> None:
    """One recvmmsg brings 300 datagrams, and a batch holds 256."""
    control = [(socket.IPPROTO_UDP, UDP_SEGMENT, struct.pack("H", len(ping(0))))]
    with contextlib.closing(Running(start=False)) as at, Client(at.to) as client:
        for _ in range(5):
            client.sock.sendmsg([b"".join(map(ping, range(60)))], control, 0, at.to)

        at.loop.start()

        until(lambda: at.node.counters()["in_ping"] == 300, "not all reached the core")
        assert at.count("in_calls") == 1


def test_two_loops_do_not_disturb_each_other() -> None:
    with running() as one, running() as two, Client(one.to) as first, Client(two.to) as second:
        with flood(one.to):
            second.ask(range(1000))
        # The flood may have filled the receive buffer, where the kernel would drop the next pings.
        until(lambda: not select.select([one.main], [], [], 0)[0], "the end of the flood")
        second.send(range(1000, 1064))
        first.send(range(1000, 1064))
        first.listen()
        second.listen()
        assert set(first.answered.values()) == {one.to}
        assert set(second.answered.values()) == {two.to}


def test_garbage_leaves_it_answering() -> None:
    with running() as at, Client(at.to) as client:
        for size in (0, 1, 4, 32, 44, 1421, 1600, 1601, 9000, 65504):
            client.sock.sendto(
                b"\x03\x05\x0b\x11" * 16376 if size == 65504 else os.urandom(size), at.to
            )
        client.ask(range(10))
        assert at.count("in_datagrams") == 20


def test_a_full_send_buffer_stops_nothing(inject: ctypes.CDLL) -> None:
    with running(calls=calls_of(inject)) as at, Client(at.to) as client:
        inject.inject_send(errno.EAGAIN, 0, -1)
        client.send(range(1000, 1200))
        until(lambda: at.count("in_datagrams") == 200, "it stopped receiving")
        at.finish_turn()
        assert at.count("out_drop_buffer_full") == at.node.counters()["out_datagrams"] > 200
        inject.inject_reset()
        client.waiting.clear()
        client.ask(range(10))


def test_short_sends_lose_nothing(inject: ctypes.CDLL) -> None:
    with running(calls=calls_of(inject)) as at, Client(at.to) as client:
        inject.inject_short(1)
        client.ask(range(500))


@pytest.mark.parametrize("error", [errno.EPERM, errno.ENETUNREACH, errno.EINVAL])
def test_only_the_refused_destination_goes_without_answer(inject: ctypes.CDLL, error: int) -> None:
    with running(calls=calls_of(inject)) as at, Client(at.to) as refused, Client(at.to) as client:
        inject.inject_refuse(refused.sock.getsockname()[1], error)
        for i in range(100):
            refused.send([1000 + i])
            client.send([i])
        client.listen()
        until(lambda: at.count("in_datagrams") == 200, "not all received")
        at.finish_turn()
        dropped = sum(n for name, n in at.loop.counters().items() if name.startswith("out_drop"))
        assert dropped >= 100
        assert at.node.counters()["out_datagrams"] == at.count("out_datagrams") + dropped
        inject.inject_reset()
        refused.waiting.clear()
        refused.ask(range(2000, 2010))


def test_errors_of_receiving_do_not_stop_it(inject: ctypes.CDLL) -> None:
    with running(calls=calls_of(inject)) as at, Client(at.to) as client:
        for error in (errno.ECONNREFUSED, errno.ENOMEM, errno.EINTR, errno.EIO):
            inject.inject_receive(error, 20)
            client.ask(range(10))
        assert at.count("in_errors") == 60


def test_without_epoll_pwait2_it_waits_in_milliseconds() -> None:
    command = [sys.executable, "-m", "tests.net.old_kernel"]
    done = subprocess.run(
        command,
        cwd=ROOT,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        timeout=DEADLINE_S,
    )
    assert done.returncode == 0, done.stderr
    told = json.loads(done.stdout)
    assert told["idle_turns"] < 50


def test_a_kernel_without_df_serves_as_well(inject: ctypes.CDLL) -> None:
    with running(calls=calls_of(inject)) as at, Client(at.to) as client:
        client.ask(range(100))
        assert at.loop.features()["IP_PMTUDISC_PROBE"] is True
        assert at.main.getsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER) == IP_PMTUDISC_PROBE
    with running(calls=calls_of(inject)) as at, Client(at.to) as client:
        inject.inject_option(errno.EPERM)
        client.ask(range(100))
        assert at.loop.features()["IP_PMTUDISC_PROBE"] is False
        assert at.main.getsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER) == IP_PMTUDISC_OMIT


def test_the_core_has_the_pool_opened_when_it_needs_one() -> None:
    """A node behind a Hard NAT is introduced to a peer behind an Easy one: it pings that peer from
    many ports.
    """
    with behind_hard_nat() as (at, introducer, easy):
        introduce(at, introducer, easy)
        easy.sock.settimeout(DEADLINE_S)
        ports = {easy.sock.recvfrom(2048)[1][1] for _ in range(10)}
        assert len(ports) == 10
        assert at.to[1] not in ports
        assert at.count("pool_sockets") == 256


def test_without_descriptors_the_pool_is_smaller_and_the_node_serves() -> None:
    with behind_hard_nat() as (at, introducer, easy):
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        used = set(map(int, os.listdir("/proc/self/fd")))
        free = [number for number in range(soft) if number not in used]
        resource.setrlimit(resource.RLIMIT_NOFILE, (free[40], hard))
        try:
            introduce(at, introducer, easy)
            until(lambda: at.count("pool_sockets") > 35, "no pool")
            easy.ask(range(50))
            assert at.count("pool_sockets") < 45
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_the_core_is_ticked_in_a_flood() -> None:
    peer = (0x7F000001, 9, bytes(range(32)))
    with running(node={"keep_alive": 0.05, "indexed_peers": [peer]}) as at, flood(at.to):
        until(lambda: at.count("ticks") > 20, "no ticks")


def test_it_does_nothing_when_nothing_happens() -> None:
    with running() as at:
        at.finish_turn()
        before = at.count("turns")
        time.sleep(0.5)
        assert at.count("turns") - before < 50
