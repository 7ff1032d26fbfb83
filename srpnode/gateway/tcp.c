#include "tcp.h"
#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <openssl/rand.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <unistd.h>
#include "access.h"
#include "budget.h"
#include "clock.h"
#include "counts.h"
#include "frames.h"
#include "table.h"

#define LISTENER WEB_TCP_EVENT

enum {
    SLOTS = 2 * WEB_SESSIONS_MAX, /* the higher bits of an ID tell the users of a slot apart */
    SPARE_CONNECTIONS = 256,      /* beyond `sessions`, for handshakes and refusals */
    CONNECTIONS_PER_SESSION = 2,  /* a client may reconnect before its old connection times out */
    ACCEPTS_MAX = 32,             /* in one turn */
    READ_BYTES = 32 << 10,        /* of one connection in one turn */
    UNSENT_BYTES = 32 << 10       /* that the kernel may hold; the rest waits in our queue */
};

enum { DIRECT, PROXIED, LISTENERS };

typedef struct connection {
    int fd;
    web_path path;
    int64_t deadline_ms;     /* for having a session */
    uint8_t address_missing; /* bytes of the client's address that are still to be read */
    bool is_admitted;
    web_frames input;
    uint8_t *queue; /* NULL while empty */
    uint32_t queued, queue_bytes;
    bool is_blocked; /* waits for EPOLLOUT */
    bool is_closing;
    bool is_due; /* listed for the next flush */
    struct connection *next_due;
} connection;

static struct {
    int listeners[LISTENERS], epoll;
    bool is_paused; /* out of file descriptors */
    web_limits limits;
    void (*receive)(const web_datagram *);
    connection *at[SLOTS];
    connection *due;
    uint32_t capacity, count, next_slot, serial;
    srp_key key;
    srp_tally networks; /* connections of each address and of each prefix */
} tcp;

static int watch(int operation, int fd, uint32_t id, uint32_t events)
{
    return epoll_ctl(tcp.epoll, operation, fd, &(struct epoll_event){events, {.u32 = id}});
}

static bool watch_listeners(int operation, uint32_t events)
{
    for (int kind = 0; kind < LISTENERS; kind++) {
        const int fd = tcp.listeners[kind];
        if (fd < 0) continue;
        if (fcntl(fd, F_SETFL, O_NONBLOCK) != 0 || watch(operation, fd, LISTENER, events) != 0)
            return false;
    }
    return true;
}

int web_tcp_start(int tcp_fd, int unix_fd, int epoll, const web_limits *limits,
                  void (*receive)(const web_datagram *))
{
    tcp.epoll = epoll;
    tcp.listeners[DIRECT] = tcp_fd;
    tcp.listeners[PROXIED] = unix_fd;
    if (!watch_listeners(EPOLL_CTL_ADD, EPOLLIN)) return -errno;
    const uint32_t capacity = limits->sessions + SPARE_CONNECTIONS;
    const uint32_t cell_count = srp_index_cells(2 * capacity);
    srp_tally_cell *cells = calloc(cell_count, sizeof *cells);
    if (cells == NULL) return -ENOMEM;
    tcp.capacity = capacity;
    tcp.limits = *limits;
    tcp.receive = receive;
    RAND_bytes((unsigned char *)&tcp.key, sizeof tcp.key);
    srp_tally_init(&tcp.networks, cells, cell_count, (uint32_t)tcp.key.k0);
    return 0;
}

/* --- connections --- */

static connection *find(uint32_t id)
{
    connection *c = tcp.at[id % SLOTS];
    return c != NULL && c->path.connection == id && !c->is_closing ? c : NULL;
}

static bool has_room(uint32_t network, uint32_t sessions)
{
    return sessions == 0 ||
           srp_tally_get(&tcp.networks, network) < CONNECTIONS_PER_SESSION * sessions;
}

static bool admit(const web_path *path)
{
    if (!web_access_admit(path)) return false;
    if (has_room(web_address_key(&tcp.key, path), tcp.limits.per_address) &&
        has_room(web_prefix_key(&tcp.key, path), tcp.limits.per_prefix))
        return true;
    web_count[WEB_DROP_TCP_LIMIT]++;
    return false;
}

static void count_admitted(connection *c)
{
    c->is_admitted = true;
    c->path.own = web_any_own(&c->path.browser); /* its DTLS cookie may name a UDP path */
    srp_tally_add(&tcp.networks, web_address_key(&tcp.key, &c->path));
    srp_tally_add(&tcp.networks, web_prefix_key(&tcp.key, &c->path));
}

static bool add(int fd, web_path path, int kind)
{
    if (tcp.count == tcp.capacity) {
        web_count[WEB_DROP_TCP_LIMIT]++;
        return false;
    }
    while (tcp.at[tcp.next_slot] != NULL) tcp.next_slot = srp_after(tcp.next_slot, tcp.capacity);
    do path.connection = WEB_TCP_EVENT | ++tcp.serial * SLOTS | tcp.next_slot;
    while (path.connection == LISTENER);
    connection *c = malloc(sizeof *c);
    if (c == NULL || watch(EPOLL_CTL_ADD, fd, path.connection, EPOLLIN) != 0) {
        web_count[WEB_TCP_ERRORS]++;
        free(c);
        return false;
    }
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &(int){UNSENT_BYTES}, sizeof(int));
    *c = (connection){.fd = fd,
                      .path = path,
                      .deadline_ms = web_now_ms + WEB_HANDSHAKE_MS,
                      .queue_bytes = WEB_QUEUE_BYTES};
    tcp.at[tcp.next_slot] = c;
    tcp.count++;
    if (kind == PROXIED)
        c->address_missing = sizeof path.browser;
    else
        count_admitted(c);
    web_count[WEB_TCP_ACCEPTED]++;
    return true;
}

static void accept_connections(int kind)
{
    if (tcp.listeners[kind] < 0) return;
    for (int i = 0; i < ACCEPTS_MAX; i++) {
        web_sockaddr from;
        socklen_t size = sizeof from;
        const int fd = accept4(tcp.listeners[kind], &from.any, &size, SOCK_NONBLOCK | SOCK_CLOEXEC);
        if (fd < 0) {
            if (errno == EAGAIN || errno == ECONNABORTED) return;
            /* The listener stays readable, so the loop would spin. */
            web_count[WEB_TCP_ERRORS]++;
            tcp.is_paused = watch_listeners(EPOLL_CTL_MOD, 0);
            return;
        }
        const web_path path = kind == DIRECT ? web_path_from(&from) : (web_path){0};
        if ((kind == DIRECT && !admit(&path)) || !add(fd, path, kind)) close(fd);
    }
}

static void free_queue(connection *c)
{
    free(c->queue);
    c->queue = NULL;
    web_budget_repay(&c->queue_bytes);
}

static void remove_connection(connection *c)
{
    web_session *session = web_session_at(&c->path);
    if (session != NULL) web_session_end(session);
    if (c->is_admitted) {
        srp_tally_drop(&tcp.networks, web_address_key(&tcp.key, &c->path));
        srp_tally_drop(&tcp.networks, web_prefix_key(&tcp.key, &c->path));
    }
    tcp.at[c->path.connection % SLOTS] = NULL;
    tcp.count--;
    web_count[WEB_TCP_CLOSED]++;
    close(c->fd);
    free_queue(c);
    free(c);
}

static void schedule_flush(connection *c)
{
    if (c->is_due) return;
    c->is_due = true;
    c->next_due = tcp.due;
    tcp.due = c;
}

void web_tcp_close(uint32_t id)
{
    connection *c = find(id);
    if (c == NULL) return;
    c->is_closing = true;
    schedule_flush(c);
}

void web_tcp_tick(void)
{
    if (tcp.is_paused) tcp.is_paused = !watch_listeners(EPOLL_CTL_MOD, EPOLLIN);
    for (uint32_t slot = 0; tcp.count != 0 && slot < tcp.capacity; slot++) {
        connection *c = tcp.at[slot];
        if (c == NULL || web_now_ms < c->deadline_ms) continue;
        c->deadline_ms = web_now_ms + WEB_HANDSHAKE_MS;
        if (web_session_at(&c->path) != NULL) continue;
        web_count[WEB_DROP_TCP_TIMEOUT]++;
        web_tcp_close(c->path.connection);
    }
}

/* --- receiving --- */

/* Reads the client's address as the HTTP service reports it. Returns where the frames begin. */
static const uint8_t *read_address(connection *c, const uint8_t *input, const uint8_t *end)
{
    if (c->address_missing == 0) return input;
    while (c->address_missing != 0 && input < end)
        c->path.browser.s6_addr[sizeof c->path.browser - c->address_missing--] = *input++;
    if (c->address_missing != 0) return input;
    if (admit(&c->path))
        count_admitted(c);
    else
        web_tcp_close(c->path.connection);
    return input;
}

static void read_frames(connection *c)
{
    static uint8_t data[READ_BYTES];
    const ssize_t got = recv(c->fd, data, sizeof data, 0);
    if (got < 0 && errno == EAGAIN) return;
    if (got <= 0) {
        web_tcp_close(c->path.connection);
        return;
    }
    for (const uint8_t *input = read_address(c, data, data + got); !c->is_closing;) {
        const int size = web_frames_next(&c->input, &input, data + got);
        if (size == WEB_FRAME_INCOMPLETE) return;
        if (size == WEB_FRAME_TOO_LONG) {
            web_count[WEB_DROP_TCP_FRAME]++;
            web_tcp_close(c->path.connection);
        } else {
            tcp.receive(
                &(web_datagram){c->path, c->input.buffer + WEB_FRAME_HEADER, (uint32_t)size});
        }
    }
}

void web_tcp_serve(uint32_t id, uint32_t events)
{
    for (int kind = 0; id == LISTENER && kind < LISTENERS; kind++) accept_connections(kind);
    connection *c = find(id);
    if (c == NULL) return;
    if (events & EPOLLOUT) schedule_flush(c);
    if (events != EPOLLOUT) read_frames(c);
}

/* --- sending --- */

static bool reserve(connection *c, uint32_t size)
{
    const bool fits = c->queued + size <= c->queue_bytes;
    if (fits && c->queue != NULL) return true;
    if (!fits && !web_budget_borrow(&c->queue_bytes)) return false;
    uint8_t *queue = realloc(c->queue, c->queue_bytes);
    if (queue == NULL) {
        web_tcp_close(c->path.connection);
        return false;
    }
    c->queue = queue;
    return true;
}

bool web_tcp_send(uint32_t id, const void *data, uint32_t size)
{
    connection *c = find(id);
    if (c == NULL || !reserve(c, WEB_FRAME_HEADER + size)) return false;
    const uint16_t header = htons((uint16_t)size);
    memcpy(c->queue + c->queued, &header, WEB_FRAME_HEADER);
    memcpy(c->queue + c->queued + WEB_FRAME_HEADER, data, size);
    c->queued += WEB_FRAME_HEADER + size;
    if (!c->is_blocked) schedule_flush(c);
    return true;
}

static void write_queue(connection *c)
{
    const ssize_t sent = send(c->fd, c->queue, c->queued, MSG_NOSIGNAL);
    if (sent < 0 && errno != EAGAIN) c->is_closing = true;
    if (sent > 0) {
        c->queued -= (uint32_t)sent;
        memmove(c->queue, c->queue + sent, c->queued);
    }
    const bool is_blocked = c->queued != 0;
    if (!is_blocked) free_queue(c);
    if (is_blocked != c->is_blocked)
        watch(EPOLL_CTL_MOD, c->fd, c->path.connection, is_blocked ? EPOLLIN | EPOLLOUT : EPOLLIN);
    c->is_blocked = is_blocked;
}

void web_tcp_flush(void)
{
    for (connection *c; (c = tcp.due) != NULL;) {
        tcp.due = c->next_due;
        c->is_due = false;
        if (c->queued != 0) write_queue(c);
        if (c->is_closing) remove_connection(c);
    }
}
