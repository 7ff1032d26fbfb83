"""The Python client does the same on the compiled loop and on the portable driver."""

import asyncio
import contextlib
import errno
import gc
import os
import resource
import socket
import sys
import time

import pytest

from srpnode.core import codec
from srpnode.core import node as commands
from srpnode.net import netlink
from srpnode.net.clock import now_ns
from srpnode.net.linux import Linux
from srpnode.net.portable import udp
from srpnode.net.portable.system import Portable
from srpnode.net.portable.tunnel import Tunnel
from srpnode.peer.transport.probe import Ping
from tests.platforms.restart import HERE, run_with_restart
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import DEADLINE_S
from tests.support.base.waiting import eventually_async as eventually

LOOPBACK = "127.0.0.1"

both_systems = pytest.mark.parametrize("system", [Linux(), Portable()], ids=["linux", "portable"])


@pytest.mark.main_job
@pytest.mark.parametrize("driver", ["compiled", "portable"])
@asynchronous
async def test_the_main_job_survives_a_restart(driver, tmp_path):
    program = [sys.executable, HERE / "main_job.py"]
    report = await run_with_restart(program, tmp_path, {"SRPNODE_DRIVER": driver})
    assert report["transport"] == "udp"


def open_udp(system, stack):
    return stack.enter_context(system.open_udp(LOOPBACK, 0))


def start_driver(system, stack):
    """Returns a running driver and its main socket."""
    main, probe = open_udp(system, stack), open_udp(system, stack)
    core = commands.Node(
        peer_id=bytes(range(32)),
        seed=bytes(32),
        address=0x7F000001,
        port=main.getsockname()[1],
        mono_us=now_ns() // 1000,
        is_client=True,
    )
    driver = system.open_driver(core, [main, probe], lambda: None, stack)
    driver.start("test")
    stack.callback(driver.stop, DEADLINE_S)
    return driver, main


async def ping(system, sock, target):
    """Returns when the target has answered."""
    question = Ping(*target)
    with system.open_flow(sock, target) as flow:
        while True:
            flow.send(question.datagram)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(0.5):
                    while not question.match(await flow.receive()):
                        pass
                return


@both_systems
@asynchronous
async def test_a_flow_gets_its_pong_whether_or_not_a_driver_reads_the_socket(system):
    with contextlib.ExitStack() as stack:
        _, target = start_driver(system, stack)
        _, driven = start_driver(system, stack)
        await ping(system, open_udp(system, stack), target.getsockname())
        await ping(system, driven, target.getsockname())


@both_systems
@asynchronous
async def test_a_driver_moves_to_new_sockets_and_frees_the_old_port(system):
    with contextlib.ExitStack() as stack:
        driver, main = start_driver(system, stack)
        before = main.getsockname()
        with contextlib.ExitStack() as caller:
            fresh = [open_udp(system, caller), open_udp(system, caller)]
            after = fresh[0].getsockname()
            driver.replace_sockets(fresh, DEADLINE_S)
        assert main.getsockname() == after
        await ping(system, open_udp(system, stack), after)
        stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind(before)


@both_systems
@asynchronous
async def test_a_paused_endpoint_gets_nothing_until_the_pause_ends(system):
    with contextlib.ExitStack() as stack:
        driver, main = start_driver(system, stack)
        paused = open_udp(system, stack)
        driver.pause(commands.pack_endpoint(*paused.getsockname()), DEADLINE_S)
        paused.sendto(Ping(*main.getsockname()).datagram, main.getsockname())
        await ping(system, open_udp(system, stack), main.getsockname())
        with pytest.raises(BlockingIOError):
            paused.recv(2048)
        driver.pause(b"", DEADLINE_S)
        await ping(system, paused, main.getsockname())


@both_systems
@asynchronous
async def test_a_refusal_of_the_core_is_an_errno_of_python(system):
    with contextlib.ExitStack() as stack:
        driver, _ = start_driver(system, stack)
        datagram = codec.encode(codec.PING, message=b"{}")
        assert driver.command(commands.STREAM, datagram, 0, DEADLINE_S)[0] == -errno.EINVAL


@both_systems
@asynchronous
async def test_the_end_of_a_connection_is_noticed(system):
    ours, theirs = system.make_socket_pair()
    with ours, theirs:
        theirs.send(b"x")
        assert system.is_open(ours)
        assert ours.recv(2) == b"x"
        assert system.is_open(ours)
        theirs.close()
        await eventually(lambda: not system.is_open(ours), "the end")


def test_the_tunnel_joins_split_frames_and_skips_those_without_a_datagram():
    frames = b"\0\0" + b"\0\7\0\0\0\0\0\0+" + b"\0\x08\1\2\3\4\0\5hi"
    ours, theirs = Portable().make_socket_pair()
    with ours, theirs:
        tunnel, datagrams = Tunnel(ours), []
        for byte in frames:
            theirs.send(bytes([byte]))
            datagrams += tunnel.read()
    assert datagrams == [(b"hi", ("1.2.3.4", 5))]


def test_an_icmp_error_does_not_hide_the_datagrams_behind_it(monkeypatch):
    """Windows reports it when the socket is read."""
    results = [ConnectionResetError(), (b"data", (LOOPBACK, 5)), BlockingIOError()]

    def recvfrom(_socket, _size):
        if isinstance(result := results.pop(0), OSError):
            raise result
        return result

    monkeypatch.setattr(udp.UdpSocket, "recvfrom", recvfrom)
    with udp.UdpSocket(socket.AF_INET) as sock:
        assert sock.read() == [(b"data", (LOOPBACK, 5))]


def test_each_pool_leaves_half_of_the_free_descriptors(monkeypatch):
    """By default macOS allows 256, which two pools must not use up."""
    gc.collect()  # closes the files that earlier tests have dropped
    limit = len(os.listdir("/dev/fd")) + 256
    monkeypatch.setattr(resource, "getrlimit", lambda _: (limit, resource.RLIM_INFINITY))
    first = udp.open_pool(LOOPBACK)
    second = udp.open_pool(LOOPBACK)
    for sock in (*first, *second):
        sock.close()
    assert (len(first), len(second)) == pytest.approx((128, 64), abs=8)


def test_netlink_pyroute2_and_ifaddr_find_the_same_addresses():
    from srpnode.process.interfaces import snapshot

    found = netlink.read_addresses()
    assert LOOPBACK in [each.address for each in found]
    assert found == snapshot().addresses
    portable = {(each.address, each.prefix_length) for each in Portable().read_addresses()}
    assert portable == {(each.address, each.prefix_length) for each in found}


def test_the_clock_works_in_a_python_that_was_built_with_old_headers(monkeypatch):
    boottime = time.CLOCK_BOOTTIME
    monkeypatch.delattr(time, "CLOCK_BOOTTIME")

    assert time.clock_gettime_ns(boottime) <= now_ns() <= time.clock_gettime_ns(boottime)
