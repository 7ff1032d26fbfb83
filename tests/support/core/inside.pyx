"""Shows tests the inside of a Node: consistency of its tables, its cache, instructions and time.

It also adds many peers quickly. build.py builds it. It is not part of the package.
"""
from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from srpnode.core cimport ipv6, membership, output, srp
from srpnode.core.node cimport Node
from srpnode.core.state cimport State, Traffic
from srpnode.sim.draws cimport below, draw

from srpnode.core import addresses

from srpnode.core import node as core

cdef extern from "check.h" nogil:
    const char *srp_check_peers(const srp.Peers *peers)
    const char *srp_check_store(const srp.Store *store)

cdef extern from "steps.h":
    long srp_steps(void (*function)(void *) noexcept, void *argument)


def ask(Node node, uint32_t kind, bytes data):
    """Executes a command. Returns its result and its data."""
    cdef srp.Now now
    cdef bytearray room = bytearray(data)
    cdef uint8_t *at = room
    now.mono_us = node.state.now.us
    now.wall_ms = node.state.now.wall_ms
    result = node.command(kind, at, len(data), now)
    if result < 0:
        raise OSError(-result, "refused")
    return result, bytes(room)


def peers_of(Node node):
    more, rows, data = True, [], bytes(core.PEERS_BYTES)
    while more:
        more, data = ask(node, core.PEERS, data)
        rows += core.unpack_peers(data)
    return rows


def gauges_of(Node node):
    return core.unpack_gauges(ask(node, core.GAUGES, bytes(core.GAUGES_BYTES))[1])


def mac(bytes key, bytes data):
    cdef srp.Key halves
    halves.k0 = int.from_bytes(key[:8], "little")
    halves.k1 = int.from_bytes(key[8:], "little")
    return srp.mac(&halves, <const char *>data, len(data))


cdef class HandDriven(Node):
    """A node that a test drives by hand, one datagram at a time."""
    cdef object buffer
    cdef list heard

    def __init__(self, **settings):
        self.heard = []

    def receive(self, data, source, local="0.0.0.0", int socket=0, *, int64_t mono_us,
                int64_t wall_ms):
        """Hands the node a datagram of source (address, port). take() returns the output."""
        cdef srp.Datagram d
        cdef srp.Now now
        cdef uint8_t *at
        assert self.state.out.count == 0, "take() the output first"
        self.buffer = bytearray(data)
        at = <bytearray>self.buffer
        d.data = at
        d.len = <uint32_t>len(data)
        d.endpoint = endpoint_of(source[0], source[1])
        d.endpoint.local = 0 if ":" in source[0] else endpoint_of(local, 0).addr
        d.endpoint.socket = <uint16_t>socket
        now.mono_us = mono_us
        now.wall_ms = wall_ms
        self.receive_batch(&d, 1, now)

    def tick(self, int64_t mono_us, int64_t wall_ms):
        cdef srp.Now now
        now.mono_us = mono_us
        now.wall_ms = wall_ms
        self.tick_at(now)

    def overloaded(self, int64_t mono_us, int64_t wall_ms):
        cdef srp.Now now
        now.mono_us = mono_us
        now.wall_ms = wall_ms
        self.overloaded_at(now)

    def next_due_us(self):
        return self.due_us()

    def take(self):
        """Takes the output: a list of (data, (address, port), local, socket)."""
        return [(data, (text_of(addr), port), text_of(local), socket) for data, addr, port, local,
                socket, _ in outgoing(self)]

    def open_pool(self, uint32_t sockets):
        """Tells the node that the hard-NAT pool has this number of open sockets."""
        self.pool_opened(sockets)

    def ask(self, uint32_t kind, bytes data):
        return ask(self, kind, data)

    def peers(self):
        return peers_of(self)

    def gauges(self):
        return gauges_of(self)

    def all_events(self):
        size, data = self.ask(core.EVENTS, bytes(self.state.events.size))
        return core.unpack_events(data[:size])

    def events(self):
        """The events for the operator, as dictionaries."""
        return [event[1] for event in self.all_events() if event[0] == "log"]

    def app_events(self):
        """The events for a program."""
        return [event for event in self.all_events() if event[0] != "log"]

    def join(self, bytes cluster, bytes subcluster):
        self.ask(core.JOIN, cluster + subcluster)

    def leave(self, bytes cluster, bytes subcluster):
        self.ask(core.LEAVE, cluster + subcluster)

    def publish(self, bytes datagram):
        return self.ask(core.PUBLISH, datagram)[0]

    def stream(self, bytes datagram):
        self.ask(core.STREAM, datagram)

    def query(self, bytes datagram):
        return self.ask(core.QUERY, datagram)[0]

    def reflect(self):
        self.ask(core.REFLECT, b"")

    def set_limits(self, **limits):
        self.ask(core.LIMITS, core.pack_limits(**limits))

    def set_rules(self, *prefixes, **rules):
        self.ask(core.RULES, core.pack_rules(prefixes, **rules))


cdef srp.Endpoint endpoint_of(str address, int port):
    cdef srp.Endpoint at
    cdef bytes packed = addresses.pack(address)
    memset(&at, 0, sizeof(at))
    at.addr = int.from_bytes(packed, "big") if len(packed) == 4 else srp.IPV6
    if len(packed) == 16:
        memcpy(at.addr6, <const char *>packed, 16)
    at.port = <uint16_t>port
    return at


def text_of(address):
    """address: an IPv4 number, or the 16 bytes of an IPv6 address"""
    return addresses.unpack(addresses.pack(address))


def make_member(Node node, source, bytes cluster, bytes subcluster):
    """Makes a peer a member, without the introductions that a join causes."""
    cdef srp.Endpoint at = endpoint_of(source[0], source[1])
    ipv6.adopt(node.state, &at)
    cdef State *s = node.state
    cdef srp.Peer *p = srp.peer_at(&s.peers, srp.endpoint_hash(&s.peers, at), at)
    cdef const uint8_t *c = cluster
    cdef const uint8_t *u = subcluster or b""
    membership.add(s, p, srp.cluster_key(&s.peers, c, 32, NULL, 0), c, 32)
    if subcluster:
        membership.add(s, p, srp.cluster_key(&s.peers, c, 32, u, <uint32_t>len(subcluster)), u,
                       <uint32_t>len(subcluster))


def check(Node node):
    """Raises AssertionError when a table of the node contradicts itself or another."""
    cdef State *s = node.state
    cdef const char *wrong = srp_check_peers(&s.peers)
    cdef srp.Peer *p
    cdef uint32_t i, jobs = 0, waiting = 0, accounted = 0, holders = 0
    if wrong == NULL:
        wrong = srp_check_store(&s.cache)
    if wrong != NULL:
        raise AssertionError(wrong.decode())
    for i in range(s.sync.capacity):
        if s.sync.job[i].peer != 0:
            jobs += 1
            p = srp.peer_of(&s.peers, s.sync.job[i].peer)
            assert p == NULL or p.sync_job == i + 1, "a job that its peer does not know"
    assert jobs == s.sync.active, f"{jobs} sync jobs counted as {s.sync.active}"
    for i in range(s.peers.capacity):
        holders += (s.peers.peer[i].flags & srp.PEER_USED) and s.peers.peer[i].sync_job != 0
        accounted += (s.peers.peer[i].flags & srp.PEER_USED) and s.peers.peer[i].deferred
    assert holders <= jobs, "a peer holds a job that is free"
    for i in range(s.deferred.capacity):
        waiting += s.deferred.entry[i].kind != 0
        accounted -= s.deferred.entry[i].kind != 0 \
            and srp.peer_of(&s.peers, s.deferred.entry[i].cause) != NULL
    assert waiting == s.deferred.count, f"{waiting} joins that wait counted as {s.deferred.count}"
    assert accounted == 0, "a peer is charged with other joins than those that wait on its account"
    assert s.out.slab_used <= s.out.slab_size and s.out.count <= s.out.capacity
    assert s.events.tail - s.events.head <= s.events.size


def packets(Node node):
    """The cache, oldest packet first: {packetId: datagram}."""
    cdef const srp.Store *store = &node.state.cache
    cdef uint8_t out[srp.DATAGRAM_MAX]
    cdef uint32_t e = store.oldest, size
    result = {}
    while e != srp.NONE:
        size = srp.store_copy(store, e, out)
        result[<bytes>(<char *>store.entry[e].id)[:32]] = <bytes>(<char *>out)[:size]
        e = store.entry[e].newer
    return result


def ids(Node node):
    """The ids in the summaries: those of cached packets, and those of removed packets."""
    cdef const srp.Store *store = &node.state.cache
    cdef uint32_t e
    result = set()
    for e in range(store.high):
        if store.entry[e].kind != 0 and not store.entry[e].is_hidden:
            result.add(<bytes>(<char *>store.entry[e].id)[:32])
    return list(result)


cdef list outgoing(Node node):
    cdef srp.Datagram *items
    cdef uint32_t n = node.output(&items), i
    result = []
    for i in range(n):
        result.append((
            PyBytes_FromStringAndSize(<char *>items[i].data, items[i].len),
            items[i].endpoint.addr6[:16] if srp.is_ipv6(items[i].endpoint.addr)
            else items[i].endpoint.addr, items[i].endpoint.port, items[i].endpoint.local,
            items[i].endpoint.socket, <size_t>items[i].data,
        ))
    node.output_done()
    return result


cdef class Batch:
    """Received datagrams in memory of their own: [(data, address number, port, socket)]."""
    cdef srp.Datagram items[1024]
    cdef uint32_t count
    cdef list buffers

    def __init__(self, datagrams):
        cdef bytearray buffer
        cdef uint8_t *at
        self.buffers = []
        self.count = 0
        for data, addr, port, socket in datagrams[:1024]:
            buffer = bytearray(data)
            self.buffers.append(buffer)
            at = buffer
            memset(&self.items[self.count], 0, sizeof(srp.Datagram))
            self.items[self.count].data = at
            self.items[self.count].len = <uint32_t>len(data)
            self.items[self.count].endpoint.addr = addr
            self.items[self.count].endpoint.port = port
            self.items[self.count].endpoint.socket = socket
            self.count += 1


def receive_batch(Node node, datagrams, int64_t mono_us, int64_t wall_ms):
    """Hands a whole batch to the node, as the loop does.

    Returns (data, address, port, local, socket, place) of what it sends. Equal places share one
    payload.
    """
    cdef Batch batch = Batch(datagrams)
    cdef srp.Now now
    now.mono_us = mono_us
    now.wall_ms = wall_ms
    node.receive_batch(batch.items, batch.count, now)
    return outgoing(node)


def peer_bytes(uint32_t capacity, uint32_t spare=64):
    """Bytes for each peer in the tables of peers, names, clusters, members and traffic."""
    cdef size_t traffic = sizeof(Traffic) * (capacity + spare)
    return (srp.peers_bytes(capacity, spare, 2 * capacity + 64) + traffic) / <double>capacity


def cache_bytes(Node node):
    """(bytes of the cached datagrams, bytes of memory for them and their index).

    The index counts only used entries, which include the ids of removed packets.
    """
    cdef const srp.Store *store = &node.state.cache
    cdef uint64_t memory = <uint64_t>store.blocks * (srp.BLOCK + 4) + (<uint64_t>4 << store.bits)
    cdef uint32_t level
    for level in range(store.levels):
        memory += sizeof(srp.Range) << (4 * (level + 1))
    memory += 8 * store.rooms.chains
    memory += (store.rooms.count + store.addresses.count) * sizeof(srp.Share)
    return store.bytes, memory + store.count * <uint64_t>sizeof(srp.Entry)


def report_backlog(Node node):
    """Does what the driver does when the send buffer is half full."""
    node.state.admission.is_backlogged = True


def wind_events(Node node, uint32_t position):
    """Empties the event queue, and sets its counters as if `position` bytes had passed."""
    node.state.events.head = node.state.events.tail = position


# --- crowds ---

cdef uint32_t frame_of(uint8_t kind, srp.Message *message, const uint8_t *cluster,
                       uint8_t *out) noexcept nogil:
    cdef output.Writer w
    output.start(&w, kind)
    if cluster != NULL:
        output.set_field(&w, srp.CLUSTER_ID, cluster, 32)
    w.message = message[0]
    return output.write_to(&w, out)


cdef void join_crowd(State *s, srp.Endpoint at, const uint8_t *cluster) noexcept nogil:
    cdef srp.Peer *p = srp.peer_at(&s.peers, srp.endpoint_hash(&s.peers, at), at)
    if p != NULL:
        membership.add(s, p, srp.cluster_key(&s.peers, cluster, 32, NULL, 0), cluster, 32)


def crowd(Node node, uint32_t count, uint32_t first_address, uint32_t clusters, int64_t mono_us,
          int64_t wall_ms):
    """Connects `count` peers by ping, pong and connection ping. Returns how many connected.

    Each has its own address, port 9000 and NAT type 31. They are spread over `clusters` clusters,
    whose 32 bytes begin with the number of the cluster.
    """
    cdef uint8_t out[1424]
    cdef uint8_t cluster[32]
    cdef srp.Datagram d
    cdef srp.Datagram *items
    cdef srp.Frame frame
    cdef srp.Message message, asked
    cdef srp.Now now
    cdef uint32_t i, j, n, number, before = node.state.peers.live_count
    now.mono_us = mono_us
    now.wall_ms = wall_ms
    d.endpoint.local = 0
    d.endpoint.socket = 0
    d.endpoint.port = 9000
    d.data = out
    for i in range(count):
        d.endpoint.addr = first_address + i
        memset(cluster, 7, 32)
        number = i % clusters
        memcpy(cluster, &number, 4)
        memset(&message, 0, sizeof(message))
        memset(message.requester_peer_id, 1, 32)
        memcpy(message.requester_peer_id, &d.endpoint.addr, 4)
        message.has = srp.REQUESTER_PEER_ID | srp.UPTIME | srp.TIMESTAMP
        message.uptime = 30000
        message.timestamp = 1.7e12
        d.len = frame_of(srp.PING, &message, cluster, out)
        node.receive_batch(&d, 1, now)
        n = node.output(&items)
        asked.has = 0
        for j in range(n):
            if items[j].data[4] == srp.PING \
                    and srp.decode(items[j].data, items[j].len, &frame) == srp.OK:
                srp.read_message(items[j].data, &frame, &asked)
        node.output_done()
        asked.has = srp.REQUESTER_PEER_ID | srp.RESPONDER_PEER_ID \
            | srp.PING_ID \
            | srp.IS_REFLECTION
        memcpy(asked.responder_peer_id, message.requester_peer_id, 32)
        d.len = frame_of(srp.PONG, &asked, NULL, out)
        node.receive_batch(&d, 1, now)
        node.output_done()
        message.has |= srp.IS_CONNECTION | srp.NAT_TYPE
        message.truth = srp.IS_CONNECTION
        message.nat_type = 31
        d.len = frame_of(srp.PING, &message, cluster, out)
        node.receive_batch(&d, 1, now)
        node.output_done()
        join_crowd(node.state, d.endpoint, cluster)
    return node.state.peers.live_count - before


# --- cost ---

cdef struct Work:
    void *node
    void *batch
    srp.Now now

cdef void work(void *argument) noexcept:
    cdef Work *w = <Work *>argument
    cdef srp.Datagram *items
    if w.batch == NULL:
        (<Node>w.node).tick_at(w.now)
    else:
        (<Node>w.node).receive_batch((<Batch>w.batch).items, (<Batch>w.batch).count, w.now)
    (<Node>w.node).output(&items)
    (<Node>w.node).output_done()

cdef void nothing(void *argument) noexcept:
    pass


def instructions(Node node, datagrams, int64_t mono_us, int64_t wall_ms):
    """Instructions that the node executes for these datagrams, in order (None: for one tick).

    The node stays as it is: a copy of the process does the work. Raises OSError where a process
    may not trace its child.
    """
    cdef Work w
    cdef Batch batch
    cdef long steps, empty
    w.node = <void *>node
    w.batch = NULL
    if datagrams is not None:
        batch = Batch(datagrams)
        w.batch = <void *>batch
    w.now.mono_us = mono_us
    w.now.wall_ms = wall_ms
    empty = srp_steps(nothing, NULL)
    steps = srp_steps(work, &w)
    if empty < 0 or steps < 0:
        raise OSError("no child process can be traced here")
    return steps - empty


# --- allocation ---

cdef extern from *:
    """
    #include <dlfcn.h>
    typedef unsigned long (*srp_count_function)(void);
    static srp_count_function srp_counting(void)
    {
        return (srp_count_function)dlsym(RTLD_DEFAULT, "srp_allocation_count");
    }
    """
    ctypedef unsigned long (*srp_count_function)() noexcept nogil
    srp_count_function srp_counting() noexcept nogil


def allocations(Node node, batches, ticks, int64_t mono_us, int64_t wall_ms):
    """Counts allocations and mappings of memory while the node handles these batches.

    A tick follows each batch, and `ticks` more follow at the end, 10 ms apart. Works only with
    counting.c preloaded. Returns (allocations, datagrams in, datagrams out).
    """
    cdef srp_count_function count = srp_counting()
    cdef list prepared = [Batch(datagrams) for datagrams in batches]
    cdef Py_ssize_t i, n = len(prepared), extra = ticks
    cdef srp.Now now
    cdef srp.Datagram *items
    cdef uint64_t received = 0, sent = 0
    cdef unsigned long before, after
    cdef void *at
    if count == NULL:
        raise OSError("nobody counts allocations in this process")
    now.mono_us = mono_us
    now.wall_ms = wall_ms
    before = count()
    for i in range(n + extra):
        now.mono_us += 10000
        now.wall_ms += 10
        if i < n:
            at = <void *>prepared[i]
            node.receive_batch((<Batch>at).items, (<Batch>at).count, now)
            received += (<Batch>at).count
            sent += node.output(&items)
            node.output_done()
        node.tick_at(now)
        sent += node.output(&items)
        node.output_done()
        node.due_us()
    after = count()
    return after - before, received, sent


# --- time ---

cdef extern from *:
    """
    #include <time.h>
    static int64_t srp_now_ns(void)
    {
        struct timespec t;
        clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
        return t.tv_sec * INT64_C(1000000000) + t.tv_nsec;
    }
    """
    int64_t srp_now_ns() nogil

cdef enum:
    BUFFER = 2048
    BATCH = 256

# What differs between the datagrams of a Stopwatch, by offset.
ctypedef struct Template:
    const uint8_t *data
    uint32_t size
    int hex_at              # the sender's peerId as text, -1: none
    int id_at               # the sender's peerId as bytes, -1: none
    bint cluster            # whether to write the sender's cluster
    int fresh[4]            # 32 random bytes each, -1: none


cdef class Stopwatch:
    """Measures the processor time that a node spends on datagrams of its crowd().

    Batches come from random peers. They are written outside the measured time.
    """
    cdef Node node
    cdef uint64_t seed
    cdef public int64_t mono_us, wall_ms
    cdef uint32_t peers, first, clusters

    def __init__(self, Node node, uint32_t peers, uint32_t first, uint32_t clusters,
                 int64_t mono_us, int64_t wall_ms):
        self.node = node
        self.peers = peers
        self.first = first
        self.clusters = clusters
        self.mono_us = mono_us
        self.wall_ms = wall_ms
        self.seed = 1

    def run(self, bytes template, uint32_t count, *, int hex_at=-1, int id_at=-1, bint cluster=True,
            fresh=(), uint32_t batch=64, uint32_t cold_bytes=0):
        """Returns (nanoseconds, sent datagrams), both for each datagram.

        template     a datagram of any peer; `Template` explains hex_at, id_at, cluster and fresh
        cold_bytes   other memory that is written before each batch, as the kernel does
        """
        cdef bytearray buffers = bytearray(batch * BUFFER), other = bytearray(cold_bytes + 1)
        cdef uint8_t *data = buffers
        cdef uint8_t *cold = other
        cdef uint32_t done = 0, sent = 0, i
        cdef srp.Datagram items[BATCH]
        cdef Template form
        cdef int64_t total_ns = 0
        assert len(template) <= BUFFER and batch <= BATCH and len(fresh) <= 4
        form.data, form.size = template, <uint32_t>len(template)
        form.hex_at, form.id_at, form.cluster = hex_at, id_at, cluster
        for i in range(4):
            form.fresh[i] = fresh[i] if i < len(fresh) else -1
        with nogil:
            while done < count:
                for i in range(batch):
                    items[i].data = data + BUFFER * i
                    self.write_datagram(&items[i], &form)
                for i in range(0, cold_bytes, 64):
                    cold[i] += 1
                total_ns += self.handle(items, batch, &sent)
                done += batch
        return total_ns / <double>done, sent / <double>done

    cdef void write_datagram(self, srp.Datagram *item, const Template *form) noexcept nogil:
        """Writes a datagram of a random peer."""
        cdef uint32_t sender = self.first + below(&self.seed, self.peers)
        cdef uint32_t cluster = (sender - self.first) % self.clusters
        cdef uint64_t word
        cdef int i, k
        item.len = form.size
        memcpy(item.data, form.data, form.size)
        memset(&item.endpoint, 0, sizeof(srp.Endpoint))
        item.endpoint.addr = sender
        item.endpoint.port = 9000
        item.endpoint.local = 0x7f000001
        if form.cluster:
            memcpy(item.data + srp.FIELDS_OFFSET + 2, &cluster, 4)
        if form.id_at >= 0:
            memcpy(item.data + form.id_at, &sender, 4)
        if form.hex_at >= 0:
            srp.write_hex(<uint8_t *>&sender, 4, <char *>item.data + form.hex_at)
        for i in range(4):
            for k in range(4 if form.fresh[i] >= 0 else 0):
                word = draw(&self.seed)
                memcpy(item.data + form.fresh[i] + 8 * k, &word, 8)

    cdef int64_t handle(self, srp.Datagram *items, uint32_t count, uint32_t *sent) noexcept nogil:
        """Has the node handle a batch. Returns the nanoseconds that this took."""
        cdef srp.Datagram *out
        cdef srp.Now now
        cdef int64_t begin_ns
        self.mono_us += 200
        now.mono_us = self.mono_us
        now.wall_ms = self.wall_ms
        begin_ns = srp_now_ns()
        self.node.receive_batch(items, count, now)
        sent[0] += self.node.output(&out)
        self.node.output_done()
        if self.node.due_us() <= self.mono_us:
            self.node.tick_at(now)
            sent[0] += self.node.output(&out)
            self.node.output_done()
        return srp_now_ns() - begin_ns
