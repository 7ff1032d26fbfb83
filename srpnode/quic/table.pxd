"""The connections of one peer, and the work that the loop's thread does for them.

One mutex guards the table and its connections. The loop releases it while it sends.
"""
from libc.stdint cimport UINT64_MAX, int32_t, int64_t, uint8_t, uint32_t, uint64_t

from srpnode.core cimport srp
from srpnode.net.transport cimport Carry, Transport
from srpnode.quic cimport quic

cdef extern from "<pthread.h>" nogil:
    ctypedef struct pthread_mutex_t:
        pass
    int pthread_mutex_init(pthread_mutex_t *mutex, const void *attributes)
    int pthread_mutex_lock(pthread_mutex_t *mutex)
    int pthread_mutex_unlock(pthread_mutex_t *mutex)

cdef extern from "<sys/eventfd.h>" nogil:
    int eventfd_write(int fd, uint64_t value)

cdef enum:
    CONNECTIONS_MAX = 256
    # Waking Python costs as much as dozens of packets, so bulk data waits for either limit.
    BULK_BYTES = 262144
    BULK_DELAY_NS = 4000000

ctypedef struct Table:
    Transport transport
    pthread_mutex_t mutex
    uint8_t peer_id[32]
    quic.Connection *item[CONNECTIONS_MAX]
    uint32_t count
    int notify_fd               # an eventfd that wakes the application
    bint is_notified            # and the application has not looked yet
    bint is_woken               # the loop will take another turn
    uint64_t bulk_due_ns        # when waiting bulk data is announced; 0: none waits
    quic.Burst burst

cdef inline void lock(Table *t) noexcept nogil:
    pthread_mutex_lock(&t.mutex)

cdef inline void unlock(Table *t) noexcept nogil:
    pthread_mutex_unlock(&t.mutex)

cdef inline void unlock_and_wake(Table *t, quic.Connection *c) noexcept nogil:
    """The application has changed a connection, which may now have something to send."""
    cdef bint was_woken = t.is_woken
    c.due_ns = 0
    t.is_woken = True
    unlock(t)
    if not was_woken:
        eventfd_write(t.transport.wake_fd, 1)

cdef inline quic.Connection *find(Table *t, uint64_t connection_id) noexcept nogil:
    cdef uint32_t i
    for i in range(t.count):
        if t.item[i].route.connection_id == connection_id:
            return t.item[i]
    return NULL

cdef inline void remove(Table *t, quic.Connection *c) noexcept nogil:
    cdef uint32_t i
    for i in range(t.count):
        if t.item[i] == c:
            t.count -= 1
            t.item[i] = t.item[t.count]
            return

cdef inline uint32_t receive(void *table, srp.Datagram *batch, uint32_t count,
                             int64_t now_us) noexcept nogil:
    """Takes the carriers of known connections. QUIC authenticates them, whatever their source.

    The first packet of a connection stays in the batch, so the core's limits apply to it.
    """
    cdef Table *t = <Table *>table
    cdef quic.Connection *c = NULL
    cdef srp.Frame frame
    cdef uint64_t connection_id
    cdef uint32_t i, left = 0
    frame.size = 0
    lock(t)
    for i in range(count):
        connection_id = quic.read_carrier(batch[i].data, batch[i].len, t.peer_id, &frame)
        if c == NULL or c.route.connection_id != connection_id:
            c = find(t, connection_id) if connection_id != 0 else NULL
        if c != NULL:
            quic.receive(c, batch[i].data, &frame, 1000 * <uint64_t>now_us)
        else:
            batch[left] = batch[i]
            left += 1
    unlock(t)
    return left

cdef inline void send_bursts(Table *t, Carry carry, void *loop, uint64_t now_ns) noexcept nogil:
    """Sends one burst of each connection that is due."""
    cdef quic.Connection *c
    cdef uint32_t i = 0
    cdef int32_t error
    while i < t.count:
        c = t.item[i]
        i += 1
        if c.due_ns > now_ns:
            continue
        quic.send(c, &t.burst, now_ns)
        if t.burst.count == 0:
            continue
        unlock(t)
        error = -carry(loop, t.burst.item, t.burst.count)
        lock(t)
        # The application may have removed the connection meanwhile.
        if error != 0 and i <= t.count and t.item[i - 1] == c and c.path_error != error:
            c.path_error = error
            c.streams.has_news = True

cdef inline bint decide_to_notify(Table *t, uint64_t now_ns) noexcept nogil:
    cdef uint64_t bulk_bytes = 0
    cdef bint has_news = False
    cdef uint32_t i
    if t.is_notified:
        return False
    for i in range(t.count):
        bulk_bytes += t.item[i].streams.bulk_bytes
        has_news = has_news or t.item[i].streams.has_news
    if bulk_bytes != 0 and t.bulk_due_ns == 0:
        t.bulk_due_ns = now_ns + BULK_DELAY_NS
    if has_news or bulk_bytes >= BULK_BYTES or 0 < t.bulk_due_ns <= now_ns:
        t.is_notified = True
        t.bulk_due_ns = 0
    return t.is_notified

cdef inline int64_t serve(void *table, Carry carry, void *loop, int64_t now_us) noexcept nogil:
    cdef Table *t = <Table *>table
    cdef uint64_t now_ns = 1000 * <uint64_t>now_us, due_ns
    cdef bint notifies
    cdef uint32_t i
    lock(t)
    t.is_woken = True
    send_bursts(t, carry, loop, now_ns)
    notifies = decide_to_notify(t, now_ns)
    due_ns = t.bulk_due_ns if t.bulk_due_ns != 0 else UINT64_MAX
    for i in range(t.count):
        due_ns = min(due_ns, t.item[i].due_ns)
    t.is_woken = due_ns <= now_ns
    unlock(t)
    if notifies:
        eventfd_write(t.notify_fd, 1)
    return <int64_t>(due_ns // 1000) + 1
