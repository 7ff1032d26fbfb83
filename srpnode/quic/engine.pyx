"""The application's side of QUIC connections. One Python thread uses it; table.pxd is the loop's.

No Python object is made while the mutex is held: the garbage collector could close a stream then.
"""

from collections import namedtuple
from srpnode.net import clock

from cpython.bytes cimport PyBytes_AsString, PyBytes_FromStringAndSize
from cpython.pycapsule cimport PyCapsule_New
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy

cimport cython

from srpnode.core cimport srp
from srpnode.quic cimport quic, table

CONNECTIONS_MAX = table.CONNECTIONS_MAX
STREAMS_MAX = quic.STREAMS_MAX
cdef dict STATES = {
    quic.CONNECTING: "connecting", quic.OPEN: "open", quic.CLOSED: "closed",
    quic.TIMED_OUT: "timed out", quic.REJECTED: "rejected", quic.FAILED: "failed",
}

Setup = namedtuple("Setup", "connection_id token cluster_id peer_id public_key private_key")
Status = namedtuple("Status", "readable unsent has_fin is_over has_lost_bytes in_flight")


cdef int copy_exactly(void *out, bytes data, Py_ssize_t size) except -1:
    if len(data) != size:
        raise ValueError(f"expected {size} bytes, not {len(data)}")
    memcpy(out, <const char *>data, size)
    return 0


cdef class Engine:
    """All connections of a peer. It writes to the eventfd notify_fd when any has news."""

    cdef table.Table table

    def __cinit__(self, bytes peer_id not None, int notify_fd):
        table.pthread_mutex_init(&self.table.mutex, NULL)
        copy_exactly(self.table.peer_id, peer_id, 32)
        self.table.notify_fd = notify_fd
        self.table.transport.context = &self.table
        self.table.transport.receive = table.receive
        self.table.transport.serve = table.serve
        self.table.transport.wake_fd = -1

    def capsule(self):
        """The Transport of net/transport.pxd, for Driver.attach()."""
        return PyCapsule_New(&self.table.transport, "srp_transport", NULL)

    def detach(self):
        """The loop has ended, and its eventfd may be closed."""
        self.table.transport.wake_fd = -1

    def take_news(self):
        """The IDs of the connections that have changed since the last call."""
        cdef uint64_t ids[table.CONNECTIONS_MAX]
        cdef uint32_t i, count = 0
        cdef quic.Connection *c
        table.lock(&self.table)
        self.table.is_notified = False
        for i in range(self.table.count):
            c = self.table.item[i]
            if c.streams.has_news or c.streams.bulk_bytes != 0:
                c.streams.has_news = False
                c.streams.bulk_bytes = 0
                ids[count] = c.route.connection_id
                count += 1
        table.unlock(&self.table)
        return [(<char *>&ids[i])[:sizeof(uint64_t)] for i in range(count)]


@cython.no_gc_clear
cdef class Connection:
    """A client's connection, or a server's if `first` is the carrier of a client's first packet.

    Methods that take a stream ID raise KeyError after release().
    """

    cdef Engine engine          # owns the table
    cdef table.Table *table
    cdef quic.Connection *c

    def __cinit__(self, Engine engine not None, setup, bytes first=None):
        cdef quic.Setup given
        cdef srp.Frame frame
        cdef uint64_t now_ns = clock.now_ns()
        self.engine = engine
        self.table = &engine.table
        copy_exactly(&given.route.connection_id, setup.connection_id, sizeof(uint64_t))
        given.route.cluster_bytes = min(len(setup.cluster_id), 32)
        copy_exactly(given.route.cluster_id, setup.cluster_id, given.route.cluster_bytes)
        copy_exactly(given.route.receiver, setup.peer_id, 32)
        copy_exactly(given.keys.own, setup.private_key, 64)
        copy_exactly(given.keys.other, setup.public_key, 32)
        copy_exactly(given.token, setup.token, quic.TOKEN_BYTES)
        memcpy(given.route.sender, self.table.peer_id, 32)
        given.is_server = first is not None
        if self.table.count == table.CONNECTIONS_MAX:
            raise OverflowError("the table of connections is full")
        self.c = quic.create(&given, now_ns)
        if self.c == NULL:
            raise RuntimeError("GnuTLS cannot start a TLS 1.3 session with raw Ed25519 keys")
        frame.size = 0
        if given.is_server and quic.read_carrier(first, len(first), self.table.peer_id, &frame):
            quic.receive(self.c, first, &frame, now_ns)
        table.lock(self.table)
        self.table.item[self.table.count] = self.c
        self.table.count += 1
        table.unlock_and_wake(self.table, self.c)

    def __dealloc__(self):
        if self.c != NULL:
            table.lock(self.table)
            table.remove(self.table, self.c)
            table.unlock(self.table)
            quic.free(self.c)

    def take_news(self):
        """The state, the errno of a send since the last call, and the IDs of changed streams."""
        cdef int64_t ids[quic.STREAMS_MAX]
        cdef uint32_t i, count = 0
        cdef quic.Stream *stream
        cdef int state, path_error
        table.lock(self.table)
        state, path_error = self.c.state, self.c.path_error
        self.c.path_error = 0
        for i in range(self.c.streams.count):
            stream = self.c.streams.item[i]
            if stream.has_news and not stream.is_released:
                stream.has_news = False
                ids[count] = stream.id
                count += 1
        table.unlock(self.table)
        return STATES[state], path_error, [ids[i] for i in range(count)]

    def binding(self):
        """A secret of this TLS session, once the connection is open."""
        return (<char *>self.c.binding)[:32]

    def close(self):
        """Ends the connection within a second."""
        cdef uint64_t now_ns = clock.now_ns()
        table.lock(self.table)
        quic.close(self.c, now_ns)
        table.unlock_and_wake(self.table, self.c)

    def open_stream(self):
        """The ID of a new stream, or None if none can be opened now."""
        cdef quic.Stream *stream = NULL
        table.lock(self.table)
        if self.c.state == quic.OPEN:
            stream = quic.open_stream(&self.c.streams)
        table.unlock(self.table)
        return None if stream == NULL else stream.id

    cdef quic.Stream *lock_stream(self, int64_t stream_id) except NULL:
        table.lock(self.table)
        cdef quic.Stream *stream = quic.find_stream(&self.c.streams, stream_id)
        if stream == NULL:
            table.unlock(self.table)
            raise KeyError(stream_id)
        return stream

    def status(self, int64_t stream_id):
        """The bytes that wait in each direction, and the flags that streams.h describes."""
        cdef quic.Stream now = self.lock_stream(stream_id)[0]
        table.unlock(self.table)
        return Status(now.input.end - now.input.start, now.output.end - now.output.cursor,
                      now.has_fin, now.is_over, now.has_lost_bytes,
                      now.output.cursor - now.output.start)

    def read(self, int64_t stream_id, size_t size):
        """Takes at most `size` received bytes."""
        data = PyBytes_FromStringAndSize(NULL, size)
        cdef uint8_t *out = <uint8_t *>PyBytes_AsString(data)
        cdef quic.Stream *stream = self.lock_stream(stream_id)
        size = min(size, stream.input.end - stream.input.start)
        quic.read(&self.c.streams, stream, out, size)
        table.unlock_and_wake(self.table, self.c)
        return (<object>data)[:size]

    def write(self, int64_t stream_id, bytes data not None, uint64_t low_water):
        """Queues bytes. The stream has news when its unsent bytes fall to low_water."""
        cdef const uint8_t *start = data
        cdef size_t size = len(data)
        cdef quic.Stream *stream = self.lock_stream(stream_id)
        cdef bint is_queued = quic.write(stream, start, size)
        stream.low_water = low_water
        table.unlock_and_wake(self.table, self.c)
        if not is_queued:
            raise MemoryError

    def write_eof(self, int64_t stream_id):
        cdef quic.Stream *stream = self.lock_stream(stream_id)
        stream.wants_fin = True
        table.unlock_and_wake(self.table, self.c)

    def close_stream(self, int64_t stream_id):
        """Stops reading. The stream is over once the other end has all written bytes."""
        quic.close_stream(&self.c.streams, self.lock_stream(stream_id))
        table.unlock_and_wake(self.table, self.c)

    def release(self, int64_t stream_id):
        """Forgets a stream, and aborts it unless it is over."""
        quic.release(&self.c.streams, self.lock_stream(stream_id))
        table.unlock_and_wake(self.table, self.c)
