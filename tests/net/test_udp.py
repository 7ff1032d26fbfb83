"""Batches over real loopback sockets: what leaves, what arrives, and what happens to what the
kernel refuses.
"""

from __future__ import annotations

import ctypes
import errno
import socket
import struct
import subprocess
from collections.abc import Iterator

import pytest

from srpnode.net import filter as filters
from tests.net.udp import MAIN, POOL, PROBE, Datagram, Udp, udp
from tests.support.base import needs
from tests.support.base.c_files import built
from tests.support.base.waiting import DEADLINE_S

IP_MTU_DISCOVER, IP_PMTUDISC_PROBE, IP_PMTUDISC_OMIT = 10, 3, 5


@pytest.fixture
def io(inject: ctypes.CDLL) -> Iterator[Udp]:
    with Udp(inject) as made:
        yield made


def name_of(sock: socket.socket) -> tuple[str, int]:
    name: tuple[str, int] = sock.getsockname()
    return name


def payloads(count: int, size: int = 0) -> list[bytes]:
    """Distinct ones; of different sizes when no size is given."""
    return [b"%06d" % i + b"." * (size - 6 if size else i % 50 * 10) for i in range(count)]


def all_of(sock: socket.socket, count: int) -> list[bytes]:
    return [sock.recv(2048) for _ in range(count)]


def nothing_waits(sock: socket.socket) -> bool:
    sock.setblocking(False)
    try:
        sock.recv(2048)
    except BlockingIOError:
        return True
    return False


# --- what leaves ---


@pytest.mark.full(sysctl="net.core.rmem_max")  # the default buffer is too small
def test_a_large_output_leaves_whole_and_in_order(io: Udp) -> None:
    io.use(udp())
    with udp(receive_bytes=1 << 22) as peer:
        sent = payloads(1000)
        io.send([Datagram(data, name_of(peer)) for data in sent])
        assert all_of(peer, 1000) == sent
        counters = io.counters()
        assert counters["out_datagrams"] == 1000
        assert counters["out_bytes"] == sum(map(len, sent))


@pytest.mark.full(sysctl="net.core.rmem_max")  # the default buffer is too small
def test_copies_for_several_peers_leave_as_one_message_for_each(io: Udp) -> None:
    io.use(udp())
    with udp() as first, udp() as second, udp("127.0.0.2") as third:
        peers = (first, second, third)
        sent = payloads(2000, 100)
        items = [Datagram(data, name_of(peer)) for data in sent for peer in peers]
        io.send_sorted(items)
        assert [all_of(peer, 2000) for peer in peers] == [sent] * 3
        assert io.counters()["out_gso_runs"] <= len(items) / 40


def test_equal_datagrams_to_one_destination_leave_as_one_message(io: Udp) -> None:
    io.use(udp())
    with udp() as peer:
        sent = [*payloads(10, 1000), b"the shorter end"]
        io.send([Datagram(data, name_of(peer)) for data in sent])
        assert all_of(peer, 11) == sent  # a socket that knows nothing of GRO gets single datagrams
        counters = io.counters()
        assert (counters["out_calls"], counters["out_gso_runs"], counters["out_gso_datagrams"]) == (
            1,
            1,
            11,
        )


def test_a_gso_run_arrives_as_one_message_and_comes_apart(inject: ctypes.CDLL) -> None:
    with Udp(inject) as sender, Udp(inject) as receiver, udp() as source, udp() as sink:
        sender.use(source)
        receiver.use(sink)
        sent = [*payloads(40, 1200), b"end"]
        sender.send([Datagram(data, name_of(sink)) for data in sent])
        assert receiver.receive() == 1
        parts = [receiver.take(16), receiver.take(16), receiver.take(16), receiver.take(16)]
        assert [len(part) for part in parts] == [16, 16, 9, 0]
        got = [item for part in parts for item in part]
        assert [item.data for item in got] == sent
        assert {(item.to, item.local, item.socket) for item in got} == {
            (name_of(source), "127.0.0.1", MAIN)
        }
        counters = receiver.counters()
        assert (counters["in_gro_runs"], counters["in_datagrams"], counters["in_calls"]) == (
            1,
            41,
            1,
        )


def test_gso_runs_end_at_64_datagrams_and_at_65000_bytes(io: Udp) -> None:
    io.use(udp())
    with udp(receive_bytes=1 << 22) as peer:
        small, large = payloads(130, 100), payloads(100, 1400)
        io.send([Datagram(data, name_of(peer)) for data in small + large])
        assert all_of(peer, 230) == small + large
        # 64 + 64 + 2 small, 46 + 46 + 8 large
        assert io.counters()["out_gso_runs"] == 6
        assert io.counters()["out_gso_datagrams"] == 230


def test_another_destination_local_address_or_socket_ends_a_gso_run(io: Udp) -> None:
    io.use(udp("0.0.0.0"))
    io.use(udp(), PROBE)
    with udp() as one, udp() as two:
        data = b"x" * 500
        items = [
            Datagram(data, name_of(one)),
            Datagram(data, name_of(two)),
            Datagram(data, name_of(two), local="127.0.0.3"),
            Datagram(data, name_of(two), socket=PROBE),
        ]
        io.send(items)
        assert "out_gso_runs" not in io.counters()
        assert one.recv(2048) == data
        assert len(all_of(two, 3)) == 3


def test_small_datagrams_leave_with_df_and_before_the_others(io: Udp) -> None:
    sock = io.use(udp())
    with udp() as peer:
        small, large = b"s" * 548, b"l" * 549
        io.send([Datagram(data, name_of(peer)) for data in (large, small + b"", b"a")])
        assert all_of(peer, 3) == [b"a", large, small]  # the one behind a larger one leaves with it
        assert sock.getsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER) == IP_PMTUDISC_OMIT
        io.send([Datagram(small, name_of(peer))])
        assert sock.getsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER) == IP_PMTUDISC_PROBE


def test_small_datagrams_that_an_interface_refuses_with_df_leave_without(
    io: Udp, inject: ctypes.CDLL
) -> None:
    sock = io.use(udp())
    with udp() as peer:
        inject.inject_send(errno.EMSGSIZE, 0, 1)
        sent = [b"x" * size for size in range(1, 6)]
        io.send([Datagram(data, name_of(peer)) for data in sent])
        assert all_of(peer, 5) == sent
        assert not io.small_df
        assert sock.getsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER) == IP_PMTUDISC_OMIT


def test_the_local_address_is_the_source(io: Udp) -> None:
    main = io.use(udp("0.0.0.0"))
    with udp() as peer:
        for local in ("127.0.0.9", "127.1.2.3"):
            io.send([Datagram(b"a", name_of(peer), local=local)])
            assert peer.recvfrom(10) == (b"a", (local, name_of(main)[1]))


def test_main_probe_and_pool_leave_from_their_own_ports(io: Udp) -> None:
    sockets = {index: io.use(udp(), index) for index in (MAIN, PROBE, POOL, POOL + 1)}
    with udp() as peer:
        mixed = [POOL, MAIN, PROBE, POOL + 1, MAIN, POOL, PROBE, POOL + 5]
        io.send([Datagram(b"%d" % i, name_of(peer), socket=s) for i, s in enumerate(mixed)])
        got = [peer.recvfrom(10) for _ in range(7)]
        assert [data for data, _ in got] == [b"1", b"4", b"2", b"6", b"0", b"3", b"5"]
        for data, source in got:
            assert source == name_of(sockets[mixed[int(data)]])
        assert io.counters()["out_drop_no_socket"] == 1
        assert nothing_waits(peer)


# --- what the kernel refuses ---


def test_a_bad_destination_drops_only_itself(io: Udp) -> None:
    io.use(udp())
    with udp() as peer:
        good = name_of(peer)
        bad = {
            3: ("127.0.0.1", 0),
            7: ("255.255.255.255", 9),
            19: ("127.0.0.1", 0),
            29: ("240.0.0.1", 9),
        }
        sent = payloads(30)
        io.send([Datagram(data, bad.get(i, good)) for i, data in enumerate(sent)])
        assert all_of(peer, 26) == [data for i, data in enumerate(sent) if i not in bad]
        counters = io.counters()
        assert counters["out_datagrams"] == 26
        assert counters["out_drop_address"] >= 2  # port 0 is EINVAL
        assert counters["out_drop_forbidden"] == 1  # a broadcast is EACCES
        assert sum(n for name, n in counters.items() if name.startswith("out_drop")) == 4


def test_a_local_address_that_is_gone_drops_only_what_should_leave_from_it(io: Udp) -> None:
    io.use(udp("0.0.0.0"))
    with udp() as peer:
        gone = [Datagram(b"x" * 100, name_of(peer), local="203.0.113.77") for _ in range(5)]
        here = [Datagram(b"y" * 100, name_of(peer), local="127.0.0.4") for _ in range(5)]
        io.send(gone + here)
        assert all_of(peer, 5) == [b"y" * 100] * 5
        assert sum(n for name, n in io.counters().items() if name.startswith("out_drop")) == 5
        assert io.gso


def test_a_gso_run_refused_for_its_destination_does_not_end_the_others(
    io: Udp, inject: ctypes.CDLL
) -> None:
    io.use(udp())
    with udp() as peer, udp() as refused:
        inject.inject_refuse(name_of(refused)[1], errno.EINVAL)
        sent = payloads(5, 100)
        io.send([Datagram(data, name_of(to)) for to in (refused, peer) for data in sent])
        assert all_of(peer, 5) == sent
        counters = io.counters()
        assert (
            counters["out_drop_address"],
            counters["out_gso_refused"],
            counters["out_gso_runs"],
        ) == (5, 1, 1)
        assert io.gso


def test_a_datagram_that_is_too_big_is_dropped_alone(io: Udp) -> None:
    io.use(udp())
    with udp() as peer:
        io.send([Datagram(d, name_of(peer)) for d in (b"a", b"b" * 65508, b"c")])
        assert all_of(peer, 2) == [b"a", b"c"]
        assert io.counters()["out_drop_too_big"] == 1


@pytest.mark.parametrize("most", [1, 2, 7])
def test_a_short_send_goes_on_at_the_first_unsent(io: Udp, inject: ctypes.CDLL, most: int) -> None:
    io.use(udp())
    inject.inject_short(most)
    with udp() as peer:
        sent = payloads(50)
        io.send([Datagram(data, name_of(peer)) for data in sent])
        assert all_of(peer, 50) == sent
        assert io.counters()["out_calls"] == (50 + most - 1) // most
        assert nothing_waits(peer)


def test_what_finds_the_send_buffer_full_is_dropped_and_counted(
    io: Udp, inject: ctypes.CDLL
) -> None:
    io.use(udp())
    with udp() as peer:
        sent = payloads(20)
        inject.inject_short(3)
        inject.inject_send(errno.EAGAIN, 2, 2)  # two calls of three datagrams get through first
        io.send([Datagram(data, name_of(peer)) for data in sent])
        assert all_of(peer, 18) == sent[:6] + sent[8:]
        assert io.counters()["out_drop_buffer_full"] == 2
        assert io.counters()["out_datagrams"] == 18


def test_an_interrupted_call_is_repeated(io: Udp, inject: ctypes.CDLL) -> None:
    io.use(udp())
    with udp() as peer:
        inject.inject_send(errno.EINTR, 0, 5)
        io.send([Datagram(b"a", name_of(peer))])
        assert peer.recv(10) == b"a"


def test_the_error_of_an_earlier_datagram_costs_none(io: Udp, inject: ctypes.CDLL) -> None:
    io.use(udp())
    with udp() as peer:
        inject.inject_send(errno.ECONNREFUSED, 0, 1)
        io.send([Datagram(b"a", name_of(peer))])
        assert peer.recv(10) == b"a"
        inject.inject_send(errno.ECONNREFUSED, 0, 2)
        io.send([Datagram(b"b", name_of(peer)), Datagram(b"cc", name_of(peer))])
        assert peer.recv(10) == b"cc"
        counters = io.counters()
        assert (counters["out_late_errors"], counters["out_drop_unreachable"]) == (2, 1)


@pytest.mark.parametrize(
    ("error", "name"),
    [
        (errno.EPERM, "out_drop_forbidden"),
        (errno.EACCES, "out_drop_forbidden"),
        (errno.ENETDOWN, "out_drop_unreachable"),
        (errno.EADDRNOTAVAIL, "out_drop_address"),
        (errno.EMSGSIZE, "out_drop_too_big"),
        (errno.ENOBUFS, "out_drop_no_memory"),
        (errno.EBADF, "out_drop_other"),
    ],
)
def test_each_refusal_has_its_counter(io: Udp, inject: ctypes.CDLL, error: int, name: str) -> None:
    io.use(udp())
    with udp() as peer, udp() as refused:
        inject.inject_refuse(name_of(refused)[1], error)
        to = [name_of(peer), name_of(refused), name_of(peer)]
        io.send([Datagram(b"%d" % i, name) for i, name in enumerate(to)])
        assert all_of(peer, 2) == [b"0", b"2"]
        assert io.counters()[name] == 1
        assert nothing_waits(refused)


@pytest.mark.parametrize("error", [errno.EIO, errno.EINVAL])
def test_a_kernel_that_refuses_gso_gets_single_datagrams(
    io: Udp, inject: ctypes.CDLL, error: int
) -> None:
    io.use(udp())
    with udp() as peer:
        sent = payloads(10, 300)
        items = [Datagram(data, name_of(peer)) for data in sent]
        inject.inject_send(error, 0, 1)
        io.send(items)
        assert all_of(peer, 10) == sent
        assert not io.gso
        io.send(items)
        assert all_of(peer, 10) == sent
        counters = io.counters()
        assert (counters["out_gso_refused"], counters["out_datagrams"]) == (1, 20)
        assert "out_gso_runs" not in counters


def test_a_gso_run_too_big_for_one_route_does_not_end_the_others(
    io: Udp, inject: ctypes.CDLL
) -> None:
    io.use(udp())
    with udp() as peer:
        items = [Datagram(data, name_of(peer)) for data in payloads(10, 300)]
        for _ in range(15):
            inject.inject_send(errno.EMSGSIZE, 0, 1)
            io.send(items)
            assert io.gso
            assert len(all_of(peer, 10)) == 10
        inject.inject_send(errno.EMSGSIZE, 0, 1)
        io.send(items)
        assert not io.gso  # so often that it is no single route


@pytest.mark.parametrize("error", [errno.EMSGSIZE, errno.EINVAL])
def test_a_run_above_the_mtu_keeps_gso_for_smaller_datagrams(io, inject, error):
    io.use(udp())
    with udp() as peer:
        large, smaller = payloads(10, 1400), payloads(10, 1200)
        inject.inject_send(error, 0, 1)
        for sent in (large, large, smaller):
            io.send([Datagram(data, name_of(peer)) for data in sent])
            assert all_of(peer, 10) == sent
        counters = io.counters()
        assert (counters["out_gso_refused"], counters["out_gso_runs"]) == (1, 1)


# --- what arrives ---


def test_a_batch_arrives_with_source_and_local_address(io: Udp) -> None:
    port = name_of(io.use(udp("0.0.0.0")))[1]
    with udp("127.0.0.20") as one, udp("127.0.0.21") as two:
        one.sendto(b"a", ("127.0.0.5", port))
        two.sendto(b"", ("127.0.0.6", port))
        one.sendto(b"c" * 1421, ("127.0.0.7", port))
        assert io.receive() == 3
        assert io.take() == [
            Datagram(b"a", name_of(one), "127.0.0.5"),
            Datagram(b"", name_of(two), "127.0.0.6"),
            Datagram(b"c" * 1421, name_of(one), "127.0.0.7"),
        ]
        assert io.take() == []
        assert io.receive() == 0


def test_batches_are_bounded_and_can_be_taken_piece_by_piece(inject: ctypes.CDLL) -> None:
    with Udp(inject) as io, udp() as sink, udp() as source:
        io.use(sink)
        sent = payloads(150)
        for data in sent:
            source.sendto(data, name_of(sink))
        got = []
        for expected in (64, 64, 22):
            assert io.receive() == expected
            while part := io.take(3):
                assert len(part) <= 3
                got += [item.data for item in part]
        assert got == sent


@needs.root("a raw socket")
def test_source_port_0_is_dropped_and_counted(io: Udp) -> None:
    sink = io.use(udp())
    with udp() as source, socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_UDP) as raw:
        source.sendto(b"before", name_of(sink))
        raw.sendto(struct.pack("!4H", 0, name_of(sink)[1], 12, 0) + b"evil", ("127.0.0.1", 0))
        source.sendto(b"after", name_of(sink))
        assert io.receive() == 3
        assert [item.data for item in io.take()] == [b"before", b"after"]
        assert io.counters()["in_no_source"] == 1
        assert io.counters()["in_datagrams"] == 2


def test_what_the_kernel_drops_can_be_asked_for(io: Udp, inject: ctypes.CDLL) -> None:
    sink = io.use(udp())
    sink.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    with udp() as source:
        for _ in range(100):
            source.sendto(b"x" * 1000, name_of(sink))
        dropped = inject.harness_drops(sink.fileno())
        assert 0 < dropped < 100
        while io.receive() > 0:
            io.take()
        assert io.counters()["in_datagrams"] + dropped == 100


def test_a_buffer_that_fills_can_be_seen(io: Udp, inject: ctypes.CDLL) -> None:
    sink = io.use(udp())
    sink.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
    assert not inject.harness_half_full(sink.fileno())
    assert not inject.srp_udp_is_filtered(sink.fileno())
    with udp() as source:
        sent = 0
        while not inject.harness_half_full(sink.fileno()):
            source.sendto(b"x" * 1000, name_of(sink))
            sent += 1
        assert sent > 10
        assert inject.harness_drops(sink.fileno()) == 0, "seen only when it was too late"
        filters.attach(sink.fileno())
        assert inject.srp_udp_is_filtered(sink.fileno())
        source.sendto(b"x" * 1000, name_of(sink))
        assert inject.harness_drops(sink.fileno()) == 1
        filters.detach(sink.fileno())
        assert not inject.srp_udp_is_filtered(sink.fileno())


def test_gro_runs_are_received_a_few_at_a_time(inject: ctypes.CDLL) -> None:
    """So that what one call brings stays in the processor's cache; single datagrams come in full
    batches again.
    """
    with (
        Udp(inject) as sender,
        Udp(inject) as receiver,
        udp() as source,
        udp(receive_bytes=1 << 22) as sink,
    ):
        sender.use(source)
        receiver.use(sink)
        sink.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 22)

        def received() -> int:
            messages = receiver.receive()
            while receiver.take():
                pass
            return messages

        for expected in ([20], [4, 4, 4, 4, 4]):  # the first call has not seen any GRO run before
            for _ in range(20):
                sender.send([Datagram(data, name_of(sink)) for data in payloads(10, 1000)])
            assert [received() for _ in expected] == expected
        for _ in range(30):
            sender.send([Datagram(b"single", name_of(sink))])
        assert [received(), received()] == [4, 26]


def test_errors_of_receiving_are_looked_past(io: Udp, inject: ctypes.CDLL) -> None:
    sink = io.use(udp())
    with udp() as source:
        source.sendto(b"a", name_of(sink))
        for error in (errno.EINTR, errno.ECONNREFUSED, errno.EHOSTUNREACH):
            inject.inject_receive(error, 1)
            source.sendto(b"a", name_of(sink))
            assert io.receive() >= 1
            io.take()
        assert io.counters()["in_errors"] == 2
        inject.inject_receive(errno.ENOMEM, 1)
        assert io.receive() == -errno.ENOMEM
        inject.inject_receive(errno.ECONNREFUSED, 1000)
        assert io.receive() == -errno.ECONNREFUSED  # not for ever


# --- whatever the kernel does ---


@pytest.mark.full
@pytest.mark.parametrize("seed", range(4))
def test_every_datagram_leaves_once_or_is_counted_once(seed: int) -> None:
    program = built("send_property")
    done = subprocess.run(
        [program, str(seed), "2000"], capture_output=True, text=True, timeout=DEADLINE_S
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.full
def test_commands_pass_between_two_threads() -> None:
    program = built("mailbox_stress")
    done = subprocess.run([program, "50000"], capture_output=True, text=True, timeout=DEADLINE_S)
    assert done.returncode == 0, done.stdout + done.stderr


def test_nothing_is_global_and_nothing_allocates() -> None:
    """cext/udp.c: no writable data, and no libc function that allocates."""
    compiled = built("udp.o")
    symbols = [
        line.split()[-2:]
        for line in subprocess.check_output(["nm", compiled], text=True).splitlines()
    ]
    assert [
        name
        for kind, name in symbols
        if kind in "bBdDcC" and name.partition(".")[0] not in ("names", "srp_udp_kernel")
    ] == []
    assert {name for kind, name in symbols if kind == "U"} & {
        "malloc",
        "calloc",
        "realloc",
        "aligned_alloc",
    } == set()
