"""Starts and stops a loop, passes commands from Python to its core, and reads its counters."""

import contextlib
import os
import signal
import socket
import threading
import time

from cpython.pycapsule cimport PyCapsule_GetPointer
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcmp, memcpy

from srpnode.core cimport srp
from srpnode.core.node cimport Node
from srpnode.net cimport mailbox, tunnel, udp
from srpnode.net.loop cimport HANDLING_TIMES, REPLACED, Loop, Replacement
from srpnode.net.transport cimport Transport

from srpnode.net.fatal import FATAL_SIGNALS

cdef extern from "wire.h" nogil:
    enum:
        SRP_MAGIC

cdef extern from "<sys/prctl.h>" nogil:
    enum:
        PR_SET_TIMERSLACK
    int prctl(int option, unsigned long argument)

cdef extern from "<pthread.h>" nogil:
    ctypedef unsigned long pthread_t
    pthread_t pthread_self()
    int pthread_setname_np(pthread_t thread, const char *name)

cdef enum:
    TIMER_SLACK_NS = 10000  # the default of 50 us makes each short sleep a fifth longer
    ALIVE_EVERY_US = 100000  # a caller that waits for an answer checks the thread this often

BLOCKED_SIGNALS = signal.valid_signals().difference(FATAL_SIGNALS)
FIRST_PAUSE_S = 0.0005
LONGEST_PAUSE_S = 0.01
SELF_TEST = int(SRP_MAGIC).to_bytes(4, "big") + bytes(44)  # long enough for the kernel's filter


cdef class PostedCommand:
    """A command with its memory, which the loop may use after the poster has stopped waiting."""

    cdef mailbox.Command command
    cdef uint8_t *memory

    def __cinit__(self, uint32_t kind, bytes data, uint64_t size):
        self.memory = <uint8_t *>calloc(size + 1, 1)
        if self.memory == NULL:
            raise MemoryError
        memcpy(self.memory, <const char *>data, len(data))
        self.command.kind = kind
        self.command.data = self.memory
        self.command.size = size

    def __dealloc__(self):
        free(self.memory)

    cdef bint is_done(self):
        return mailbox.is_done(&self.command)

    cdef bytes answer(self, bytes data):
        """A command that has not changed its data, such as a burst of packets, costs no copy."""
        cdef uint64_t size = self.command.size
        if size == len(data) and memcmp(self.memory, <const char *>data, size) == 0:
            return data
        return self.memory[:size]


cdef class Driver:
    """Runs one Node over its sockets, in a thread of its own.

    main, probe   sockets of srpnode.net.sockets; the caller closes them after the thread has ended
    ipv6          the IPv6 twins of main and probe, or none
    notify_fd     an eventfd, written when something waits for the application, once per command
    calls         capsule "srp_udp_calls" (cext/udp.h): system calls for fault injection
    """

    cdef readonly str failure       # why the loop ended by itself, else ""
    cdef Loop loop
    cdef object main, probe
    cdef tuple bound                # address and port of the main socket
    cdef str only_address           # of this machine, 0.0.0.0: there are several
    cdef dict earlier_drops         # by socket: an inherited socket keeps its drop count
    cdef object thread
    cdef object engine              # owns the memory of the loop's transport
    cdef object lock                # one poster at a time
    cdef list posted                # commands that the loop may still use

    def __init__(self, Node node not None, main, probe=None, *, int notify_fd=-1, calls=None,
                 ipv6=()):
        self.failure = ""
        self.main = main
        self.bound = main.getsockname()
        self.only_address = "0.0.0.0"
        self.probe = probe
        self.thread = None
        self.lock = threading.Lock()
        self.posted = []
        probe_fd = -1 if probe is None else probe.fileno()
        self.loop = Loop(node, main.fileno(), probe_fd, notify_fd, calls)
        for index, twin in enumerate(ipv6):
            self.loop.add_ipv6(index, twin.fileno())
        self.earlier_drops = {
            sock: udp.look(sock.fileno()).drops for sock in (main, probe, *ipv6) if sock is not None
        }

    # --- life ---

    def start(self, str name="loop", prepare=None):
        """Starts the thread, once. The thread first calls `prepare`."""
        if self.thread is not None:
            raise RuntimeError("the loop was started before")
        self.thread = threading.Thread(target=self._serve, args=(prepare,), name=name, daemon=True)
        self.thread.start()

    def _serve(self, prepare):
        """The thread. All signals but those of a crash go to other threads."""
        cdef bytes name = self.thread.name.encode()[:15]
        pthread_setname_np(pthread_self(), name)
        prctl(PR_SET_TIMERSLACK, TIMER_SLACK_NS)
        signal.pthread_sigmask(signal.SIG_BLOCK, BLOCKED_SIGNALS)
        if prepare is not None:
            prepare()
        with nogil:
            self.loop.serve()
        if self.loop.error:
            self.failure = os.strerror(self.loop.error)

    def stop(self, double timeout_s=1.0):
        """Ends the thread.

        Datagrams that it has not received stay in the sockets. False when it did not end in time.
        """
        if self.thread is not None:
            mailbox.stop(&self.loop.inbox)
            self.thread.join(timeout_s)
        return not self.alive()

    def alive(self):
        """Whether the thread runs. `failure` says why a loop ended by itself."""
        return self.thread is not None and self.thread.is_alive()

    def thread_id(self):
        """The kernel's ID of the started thread."""
        return self.thread.native_id

    def turns(self, double timeout_s=1.0):
        """Whether the loop begins another turn when it is woken. That needs no network."""
        cdef uint64_t before = self.loop.count[udp.TURNS]
        end_s = time.monotonic() + timeout_s
        while self.alive() and self.loop.count[udp.TURNS] == before and time.monotonic() < end_s:
            mailbox.wake(&self.loop.inbox)
            time.sleep(LONGEST_PAUSE_S)
        return self.loop.count[udp.TURNS] != before

    def serves(self, double timeout_s=1.0):
        """Whether the loop handles datagrams; for a watchdog.

        Sends datagrams from the main socket to itself until the loop has received any datagram.
        The core drops what comes from itself.
        """
        cdef uint64_t before = self.loop.count[udp.IN_DATAGRAMS]
        end_s, pause_s = time.monotonic() + timeout_s, FIRST_PAUSE_S
        address, port = self.bound
        to = (self.only_address if address == "0.0.0.0" else address, port)
        while self.alive() and self.loop.count[udp.IN_DATAGRAMS] == before:
            if time.monotonic() >= end_s:
                return False
            with contextlib.suppress(OSError):  # a firewall; others may send
                self.main.sendto(SELF_TEST, to)
            time.sleep(pause_s)
            pause_s = min(2 * pause_s, LONGEST_PAUSE_S)
        return self.alive()

    # --- commands ---

    def command(self, uint32_t kind, bytes data=b"", uint64_t size=0, double timeout_s=1.0):
        """Has the core execute a command between two batches. Returns its result and its answer.

        The core sees max(len(data), size) bytes that begin with data, and writes its answer there.
        Raises RuntimeError when the loop does not run or too many commands wait. After a
        TimeoutError the core may still execute the command.
        """
        if kind < mailbox.CORE:
            raise ValueError(f"the core has no commands below {mailbox.CORE}")
        return self._post(kind, data, size, timeout_s)

    def command_at_rest(self, uint32_t kind, bytearray data not None):
        """Like Node.run_command(), but releases the GIL. No other thread may use the core."""
        cdef Node node = self.loop.node
        cdef char *at = data
        cdef uint64_t size = len(data)
        cdef srp.Now unchanged = srp.Now(mono_us=0, wall_ms=node.state.now.wall_ms)
        cdef int result
        with nogil:
            result = node.command(kind, at, size, unchanged)
        if result < 0:
            raise OSError(-result, f"the core refused command {kind}")
        return result

    def set_only_address(self, uint32_t address, double timeout_s=1.0):
        """Tells the loop the machine's only IPv4 address besides 127.0.0.1; 0: there are several.

        With one address, the kernel need not tell the destination of each datagram.
        """
        result = self._post(mailbox.ADDRESS, (<char *>&address)[: sizeof(address)], 0, timeout_s)[0]
        if result < 0:
            raise OSError(-result, os.strerror(-result))
        self.only_address = socket.inet_ntoa(int(address).to_bytes(4, "big"))

    def attach(self, engine, double timeout_s=1.0):
        """Runs a transport in the loop from now on. engine.capsule() holds it (transport.pxd)."""
        cdef void *transport = PyCapsule_GetPointer(engine.capsule(), "srp_transport")
        if self.engine is not None:
            raise RuntimeError("the loop has a transport already")
        self.engine = engine
        (<Transport *>transport).wake_fd = self.loop.inbox.wake_fd
        self._post(mailbox.TRANSPORT, (<char *>&transport)[: sizeof(transport)], 0, timeout_s)

    def set_tunnel(self, connection, assigned, double timeout_s=1.0):
        """Sends datagrams through a TCP session with this endpoint, or for None over UDP again."""
        cdef tunnel.Settings settings
        address, port = assigned
        settings.assigned = srp.ipv4_endpoint(int.from_bytes(socket.inet_aton(address)), port)
        settings.fd = -1 if connection is None else os.dup(connection.fileno())
        result = self._post(mailbox.TUNNEL, (<char *>&settings)[: sizeof(settings)], 0, timeout_s)
        if result[0] < 0:
            raise OSError(-result[0], os.strerror(-result[0]))

    def replace_sockets(self, sockets, double timeout_s=1.0):
        """Moves to new sockets: main, probe, and their twins if the loop has some. Raises OSError.

        The old socket objects stand for the new sockets from now on. The caller closes `sockets`.
        """
        cdef Replacement fresh
        cdef int i
        for i in range(REPLACED):
            fresh.fd[i] = os.dup(sockets[i].fileno()) if i < len(sockets) else -1
        result = self._post(mailbox.SOCKETS, (<char *>&fresh)[: sizeof(fresh)], 0, timeout_s)[0]
        if result < 0:
            raise OSError(-result, os.strerror(-result))
        self.bound = self.main.getsockname()
        self.earlier_drops = dict.fromkeys(self.earlier_drops, 0)

    def pause(self, bytes endpoints, double timeout_s=1.0):
        """Sends no UDP datagrams to these endpoints until the next call. Raises OSError.

        endpoints: at most 64 results of node.pack_endpoint(), end to end
        """
        result = self._post(mailbox.PAUSE, endpoints, 0, timeout_s)[0]
        if result < 0:
            raise OSError(-result, os.strerror(-result))

    def _post(self, kind, bytes data, size, double timeout_s):
        cdef PostedCommand posted = PostedCommand(kind, data, max(size, len(data)))
        with self.lock:
            if not self.alive():
                raise RuntimeError("the loop does not run")
            self.posted = [other for other in self.posted if not (<PostedCommand>other).is_done()]
            if mailbox.post(&self.loop.inbox, &posted.command) < 0:
                raise RuntimeError("too many commands wait for the loop")
            self.posted.append(posted)
        self._await(posted, time.monotonic() + timeout_s)
        return posted.command.result, posted.answer(data)

    cdef int _await(self, PostedCommand posted, double end_s) except -1:
        cdef int64_t left_us
        while not posted.is_done():
            left_us = <int64_t>((end_s - time.monotonic()) * 1000000)
            if not self.alive():
                raise RuntimeError("the loop ended")
            if left_us <= 0:
                raise TimeoutError(f"the loop did not answer command {posted.command.kind} in time")
            with nogil:
                mailbox.wait(&posted.command, min(left_us, <int64_t>ALIVE_EVERY_US))
        return 0

    # --- figures ---

    def counters(self):
        """The counters of the loop, by the names in cext/udp.h.

        `in_kernel_drops` counts datagrams that the kernel dropped before main or probe was read.
        """
        cdef int i
        names = [(<bytes>udp.count_name(i)).decode() for i in range(udp.COUNT)]
        counters = {name: self.loop.count[i] for i, name in enumerate(names)}
        counters["in_kernel_drops"] = sum(
            (udp.look(sock.fileno()).drops - earlier) & 0xFFFFFFFF
            for sock, earlier in self.earlier_drops.items() if sock.fileno() >= 0
        )
        return counters

    def handling_times(self):
        """Batches by the time from their arrival to the last answer: [(below_us, batches), …].

        below_us is the upper bound of that time; None in the last row.
        """
        cdef int i
        below_us = [1 << i for i in range(HANDLING_TIMES - 1)] + [None]
        return [(below_us[i], self.loop.handling_times[i]) for i in range(HANDLING_TIMES)]

    def features(self):
        """Kernel features, and whether the kernel allows each one."""
        return {
            "UDP_SEGMENT": bool(self.loop.sender.gso),
            "IP_PMTUDISC_PROBE": bool(self.loop.sender.small_df),
            "epoll_pwait2": bool(self.loop.has_pwait2),
        }
