#include "udp.h"

#include <errno.h>
#include <linux/sock_diag.h>
#include <netinet/udp.h>
#include <poll.h>
#include <string.h>
#include <unistd.h>

#ifndef UDP_SEGMENT
#define UDP_SEGMENT 103
#endif
#ifndef UDP_GRO
#define UDP_GRO 104
#endif
#ifndef SOL_UDP
#define SOL_UDP 17
#endif

enum {
    RECEIVE_TRIES = 8,  /* of one call, after errors of earlier datagrams */
    TOO_BIG_LIMIT = 16, /* GSO runs refused for their size, until it stops using GSO */
    IPV6_GROUP = 3,     /* groups of sockets: main, probe, pool, IPv6 */
    PASSES = 8,         /* small and large datagrams of each group */
    RUNS_AT_ONCE = 4,   /* GRO runs of one call: at most 256 KB */
    RUN_LIKELY = 4096,  /* from this mean size on, messages are probably GRO runs */
    SEGMENT_SPACE = CMSG_SPACE(sizeof(uint16_t))
};

const srp_udp_calls srp_udp_kernel = {recvmmsg, sendmmsg, setsockopt};

const char *srp_udp_count_name(unsigned index)
{
    static const char *const names[] = {
#define X(name, text) text,
        SRP_UDP_COUNTS(X)
#undef X
    };
    return index < SRP_UDP_COUNT ? names[index] : NULL;
}

/* ---- receiving ---- */

void srp_udp_receiver_init(srp_udp_receiver *in)
{
    in->got = in->next = in->offset = 0;
    in->most = SRP_UDP_RECEIVED;
    for (uint32_t i = 0; i < SRP_UDP_RECEIVED; i++) {
        in->vectors[i] = (struct iovec){.iov_base = in->data + (size_t)i * SRP_UDP_STRIDE,
                                        .iov_len = SRP_UDP_STRIDE};
        in->messages[i] = (struct mmsghdr){.msg_hdr = {
                                               .msg_name = &in->sources[i],
                                               .msg_namelen = sizeof in->sources[i],
                                               .msg_iov = &in->vectors[i],
                                               .msg_iovlen = 1,
                                               .msg_control = in->controls[i],
                                               .msg_controllen = sizeof in->controls[i],
                                           }};
    }
}

/* Resets the sizes of address and control buffers, which the last call has changed. */
static void reset_sizes(srp_udp_receiver *in)
{
    for (uint32_t i = 0; i < in->got; i++) {
        in->messages[i].msg_hdr.msg_namelen = sizeof in->sources[i];
        in->messages[i].msg_hdr.msg_controllen = sizeof in->controls[i];
    }
}

static uint32_t most_next_time(const srp_udp_receiver *in)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < in->got; i++) bytes += in->messages[i].msg_len;
    return bytes / in->got >= RUN_LIKELY ? RUNS_AT_ONCE : SRP_UDP_RECEIVED;
}

/* Whether the next call may succeed: this one was interrupted, or got the error of an earlier
 * datagram (ICMP). */
static bool is_temporary(int error)
{
    return error == EINTR || error == ECONNREFUSED || error == EHOSTUNREACH || error == ENETUNREACH;
}

int srp_udp_receive(srp_udp_receiver *in, uint16_t socket)
{
    int got, error;
    unsigned tries = 0;
    reset_sizes(in);
    in->got = in->next = in->offset = 0;
    in->socket = socket;
    do {
        got =
            in->calls->recvmmsg(in->sockets[socket].fd, in->messages, in->most, MSG_DONTWAIT, NULL);
        error = got < 0 ? errno : 0;
        if (error == EAGAIN || error == EWOULDBLOCK) return 0;
        in->count[SRP_UDP_IN_ERRORS] += error != 0 && error != EINTR;
    } while (is_temporary(error) && ++tries < RECEIVE_TRIES);
    if (got <= 0) return error == EINTR ? 0 : -error;
    in->got = (uint32_t)got;
    in->most = most_next_time(in);
    in->count[SRP_UDP_IN_CALLS]++;
    return got;
}

/* The value of srp_endpoint.local for one of our IPv6 addresses. */
static uint32_t number_local(srp_udp_receiver *in, const struct in6_addr *address)
{
    srp_udp_locals *locals = in->locals;
    const uint32_t used = locals->added < SRP_UDP_LOCALS ? locals->added : SRP_UDP_LOCALS;
    const int scope = srp_scope_of_ipv6(address->s6_addr);
    uint32_t at = 0;
    if (scope == SRP_SCOPE_INVALID) return 0;
    while (at < used && memcmp(&locals->address[at], address, sizeof *address) != 0) at++;
    if (at == used) {
        at = locals->added++ % SRP_UDP_LOCALS;
        locals->address[at] = *address;
        in->count[SRP_UDP_IPV6_ADDRESSES]++;
    }
    return (at + 1) | (scope == SRP_SCOPE_PRIVATE ? SRP_LOCAL_PRIVATE : 0);
}

/* Reads our address, the interface and the datagram size of a GRO run from the control data. */
static void read_control(srp_udp_receiver *in, struct msghdr *message, srp_endpoint *source,
                         uint32_t *segment)
{
    for (struct cmsghdr *c = CMSG_FIRSTHDR(message); c; c = CMSG_NXTHDR(message, c)) {
        if (c->cmsg_level == IPPROTO_IP && c->cmsg_type == IP_PKTINFO) {
            struct in_pktinfo info;
            memcpy(&info, CMSG_DATA(c), sizeof info);
            source->local = ntohl(info.ipi_spec_dst.s_addr);
            srp_set_interface(source, (uint32_t)info.ipi_ifindex);
        } else if (c->cmsg_level == IPPROTO_IPV6 && c->cmsg_type == IPV6_PKTINFO) {
            struct in6_pktinfo info;
            memcpy(&info, CMSG_DATA(c), sizeof info);
            source->local = number_local(in, &info.ipi6_addr);
        } else if (c->cmsg_level == SOL_UDP && c->cmsg_type == UDP_GRO) {
            int size;
            memcpy(&size, CMSG_DATA(c), sizeof size);
            if (size > 0 && (uint32_t)size < *segment) *segment = (uint32_t)size;
        }
    }
}

/* The source of the message at in->next. Its addr is 0 if the address is unspecified. */
static inline srp_endpoint read_source(const srp_udp_receiver *in)
{
    const srp_udp_address *name = &in->sources[in->next];
    srp_endpoint source = {.port = ntohs(name->v4.sin_port), .socket = in->socket};
    if (in->socket >= SRP_UDP_IPV6) {
        source.addr = IN6_IS_ADDR_UNSPECIFIED(&name->v6.sin6_addr) ? 0 : SRP_IPV6;
        source.socket -= SRP_UDP_IPV6;
        memcpy(source.addr6, &name->v6.sin6_addr, sizeof source.addr6);
        return source;
    }
    source.addr = ntohl(name->v4.sin_addr.s_addr);
    source.local = in->sockets[in->socket].local;
    /* Programs of this machine may use the loopback address besides the only address. */
    if (!in->sockets[in->socket].bound && srp_scope_of(source.addr) == SRP_SCOPE_LOOPBACK)
        source.local = INADDR_LOOPBACK;
    return source;
}

/* Takes at most max datagrams of the message at in->next. A GRO run may need several calls. */
static uint32_t take_message(srp_udp_receiver *in, srp_datagram *out, uint32_t max)
{
    struct mmsghdr *m = &in->messages[in->next];
    srp_endpoint source = read_source(in);
    uint8_t *data = in->vectors[in->next].iov_base;
    uint32_t segment = m->msg_len, taken = 0;
    read_control(in, &m->msg_hdr, &source, &segment);
    if (source.port == 0 || source.addr == 0) {
        /* It cannot be answered. An answer to 0.0.0.0 would reach ourselves. */
        in->count[SRP_UDP_IN_NO_SOURCE]++;
        in->next++;
        return 0;
    }
    in->count[SRP_UDP_IN_GRO_RUNS] += in->offset == 0 && segment < m->msg_len;
    do {
        uint32_t left = m->msg_len - in->offset, size = left < segment ? left : segment;
        out[taken++] = (srp_datagram){
            .data = data + in->offset,
            .len = size,
            .endpoint = source,
        };
        in->offset += size;
        in->count[SRP_UDP_IN_BYTES] += size;
    } while (in->offset < m->msg_len && taken < max);
    if (in->offset == m->msg_len) {
        in->next++;
        in->offset = 0;
    }
    return taken;
}

uint32_t srp_udp_take(srp_udp_receiver *in, srp_datagram *out, uint32_t max)
{
    uint32_t taken = 0;
    while (in->next < in->got && taken < max) taken += take_message(in, out + taken, max - taken);
    in->count[SRP_UDP_IN_DATAGRAMS] += taken;
    if (in->socket >= SRP_UDP_IPV6) in->count[SRP_UDP_IN_IPV6] += taken;
    return taken;
}

/* ---- sending ---- */

void srp_udp_sender_init(srp_udp_sender *out)
{
    out->too_big = 0;
    out->gso_max = SRP_UDP_RUN_BYTES;
    memset(out->controls, 0, sizeof out->controls);
    for (uint32_t i = 0; i < SRP_UDP_SENT; i++) {
        out->destinations[i] = (struct sockaddr_in){.sin_family = AF_INET};
        out->destinations6[i] = (struct sockaddr_in6){.sin6_family = AF_INET6};
        out->messages[i] = (struct mmsghdr){0};
        /* UDP_SEGMENT stands before IP_PKTINFO. Beginning and size of a message's control data
         * decide which of them it uses. */
        struct cmsghdr *segment = (struct cmsghdr *)out->controls[i];
        *segment = (struct cmsghdr){.cmsg_level = SOL_UDP,
                                    .cmsg_type = UDP_SEGMENT,
                                    .cmsg_len = CMSG_LEN(sizeof(uint16_t))};
    }
}

/* Whether both are sent from the same address and socket to the same peer. */
static inline bool same_way(const srp_datagram *first, const srp_datagram *second)
{
    const srp_endpoint *a = &first->endpoint, *b = &second->endpoint;
    return a->port == b->port && a->local == b->local && a->socket == b->socket &&
           srp_is_same_address(a, b);
}

/* The index of the socket that sends an item. It is out of range for IPv6 from the pool. */
static inline uint32_t socket_of(const srp_datagram *item)
{
    return item->endpoint.socket + (srp_is_ipv6(item->endpoint.addr) ? SRP_UDP_IPV6 : 0u);
}

/* The pass in which an item is sent. Each socket has its own passes, so that batches stay large.
 * Small datagrams have a pass of their own, so that DF changes only once. But a small datagram at
 * the end of a run of larger ones stays in the run. */
static inline uint32_t pass_of(const srp_datagram *items, uint32_t i)
{
    const srp_datagram *item = &items[i];
    uint32_t socket =
        item->endpoint.socket < SRP_SOCKET_POOL ? item->endpoint.socket : SRP_SOCKET_POOL;
    if (srp_is_ipv6(item->endpoint.addr)) socket = IPV6_GROUP;
    return 2 * socket + (item->len > SRP_UDP_SMALL ||
                         (i > 0 && item[-1].len > SRP_UDP_SMALL && same_way(item - 1, item)));
}

/* Switches DF on or off for a socket. */
static void set_df(srp_udp_sender *out, srp_udp_socket *socket, bool df)
{
    df = df && out->small_df;
    if (socket->df == df) return;
    /* Both modes ignore ICMP, which anybody can forge. */
    int mode = df ? IP_PMTUDISC_PROBE : IP_PMTUDISC_OMIT;
    if (out->calls->setsockopt(socket->fd, IPPROTO_IP, IP_MTU_DISCOVER, &mode, sizeof mode) == 0)
        socket->df = df;
    else if (df)
        out->small_df = false;
}

/* Messages for one call of sendmmsg, all from one socket. */
typedef struct batch {
    const srp_datagram *items;
    uint32_t count;
    uint32_t messages, vectors;
    /* of the last message: */
    uint32_t segment, bytes;  /* size of each datagram, and of all together */
    const srp_datagram *last; /* its last datagram */
} batch;

static inline void set_source(struct msghdr *m, int level, int type, const void *info, size_t size)
{
    struct cmsghdr *c = m->msg_control;
    *c = (struct cmsghdr){.cmsg_level = level, .cmsg_type = type, .cmsg_len = CMSG_LEN(size)};
    memcpy(CMSG_DATA(c), info, size);
    m->msg_controllen = CMSG_SPACE(size);
}

static inline void address_ipv4(srp_udp_sender *out, uint32_t at, const srp_endpoint *to)
{
    struct msghdr *m = &out->messages[at].msg_hdr;
    out->destinations[at].sin_addr.s_addr = htonl(to->addr);
    out->destinations[at].sin_port = htons(to->port);
    m->msg_name = &out->destinations[at];
    m->msg_namelen = sizeof out->destinations[at];
    if (to->local && !out->sockets[to->socket].local) {
        const struct in_pktinfo info = {.ipi_spec_dst.s_addr = htonl(to->local)};
        set_source(m, IPPROTO_IP, IP_PKTINFO, &info, sizeof info);
    }
}

static void address_ipv6(srp_udp_sender *out, uint32_t at, const srp_endpoint *to)
{
    struct msghdr *m = &out->messages[at].msg_hdr;
    memcpy(&out->destinations6[at].sin6_addr, to->addr6, sizeof to->addr6);
    out->destinations6[at].sin6_port = htons(to->port);
    m->msg_name = &out->destinations6[at];
    m->msg_namelen = sizeof out->destinations6[at];
    if (to->local) {
        const struct in6_pktinfo info = {
            .ipi6_addr = out->locals->address[(to->local - 1) % SRP_UDP_LOCALS]};
        set_source(m, IPPROTO_IPV6, IPV6_PKTINFO, &info, sizeof info);
    }
}

/* Starts a new message with item i. */
static void begin_message(srp_udp_sender *out, batch *b, uint32_t i)
{
    const srp_datagram *item = &b->items[i];
    uint32_t at = b->messages++;
    struct msghdr *m = &out->messages[at].msg_hdr;
    out->vectors[b->vectors] = (struct iovec){.iov_base = item->data, .iov_len = item->len};
    m->msg_iov = &out->vectors[b->vectors++];
    m->msg_iovlen = 1;
    m->msg_control = out->controls[at] + SEGMENT_SPACE;
    m->msg_controllen = 0;
    if (srp_is_ipv6(item->endpoint.addr))
        address_ipv6(out, at, &item->endpoint);
    else
        address_ipv4(out, at, &item->endpoint);
    out->spans[at] = (struct srp_udp_span){.first = i, .end = i + 1, .datagrams = 1};
    b->bytes = b->segment = item->len;
    b->last = item;
}

/* Whether item i can be added to the last message, as a datagram of its GSO run. */
static inline bool continues_run(const srp_udp_sender *out, const batch *b, uint32_t i)
{
    const srp_datagram *item = &b->items[i];
    return b->messages > 0 && out->gso && i >= out->single && item->len > 0 &&
           item->len <= b->segment && b->last->len == b->segment &&
           b->bytes + item->len <= SRP_UDP_RUN_BYTES &&
           out->spans[b->messages - 1].datagrams < SRP_UDP_RUN && same_way(b->last, item) &&
           item->endpoint.port != 0 && b->segment <= out->gso_max;
}

static void make_it_a_run(srp_udp_sender *out, uint32_t at, uint32_t segment)
{
    struct msghdr *m = &out->messages[at].msg_hdr;
    uint16_t size = (uint16_t)segment;
    memcpy(CMSG_DATA((struct cmsghdr *)out->controls[at]), &size, sizeof size);
    m->msg_control = out->controls[at];
    m->msg_controllen += SEGMENT_SPACE;
}

/* The number of items after item i that continue its run and also follow it in memory. These are
 * common when the core relays a GRO run. */
static uint32_t relayed_with(const srp_udp_sender *out, const batch *b, uint32_t i)
{
    const srp_datagram *item = &b->items[i];
    if (item->len != b->segment || item->len <= SRP_UDP_SMALL)
        return 0; /* the next items can be of another pass */
    uint32_t room = SRP_UDP_RUN - out->spans[b->messages - 1].datagrams - 1, n = 0;
    uint32_t by_bytes = (SRP_UDP_RUN_BYTES - b->bytes) / item->len - 1;
    room = room < by_bytes ? room : by_bytes;
    room = room < b->count - 1 - i ? room : b->count - 1 - i;
    while (n < room && item[1].len == item->len && item[1].data == item->data + item->len &&
           same_way(item, item + 1)) {
        item++;
        n++;
    }
    return n;
}

/* Adds item i and the items of relayed_with() to the last message. Returns the last added item. */
static uint32_t extend_run(srp_udp_sender *out, batch *b, uint32_t i)
{
    const srp_datagram *item = &b->items[i];
    uint32_t at = b->messages - 1, datagrams = 1 + relayed_with(out, b, i);
    struct srp_udp_span *span = &out->spans[at];
    if (span->datagrams == 1) make_it_a_run(out, at, b->segment);
    if (item->data == b->last->data + b->last->len) {
        out->vectors[b->vectors - 1].iov_len += (size_t)datagrams * item->len;
    } else {
        out->vectors[b->vectors++] =
            (struct iovec){.iov_base = item->data, .iov_len = (size_t)datagrams * item->len};
        out->messages[at].msg_hdr.msg_iovlen++;
    }
    i += datagrams - 1;
    span->datagrams += datagrams;
    span->end = i + 1;
    b->bytes += datagrams * item->len;
    b->last = &b->items[i];
    return i;
}

/* Fills messages with items of this pass, from out->next on, until the socket changes. Returns the
 * number of messages. */
static uint32_t gather(srp_udp_sender *out, const srp_datagram *items, uint32_t count)
{
    batch b = {.items = items, .count = count};
    for (uint32_t i = out->next; i < count && b.vectors < SRP_UDP_SENT; i++) {
        uint16_t socket = items[i].endpoint.socket;
        if (!out->one_pass && pass_of(items, i) != out->pass) continue;
        if (b.messages > 0 && socket != b.last->endpoint.socket) break;
        if (continues_run(out, &b, i)) {
            i = extend_run(out, &b, i);
        } else if (socket_of(&items[i]) < SRP_UDP_SOCKETS &&
                   out->sockets[socket_of(&items[i])].fd >= 0) {
            begin_message(out, &b, i);
        } else {
            out->count[SRP_UDP_DROP_NO_SOCKET]++;
            out->next = i + 1;
        }
    }
    return b.messages;
}

static unsigned drop_reason(int error)
{
    switch (error) {
    case EAGAIN: return SRP_UDP_DROP_BUFFER_FULL;
    case EPERM:
    case EACCES: return SRP_UDP_DROP_FORBIDDEN;
    case ENETUNREACH:
    case EHOSTUNREACH:
    case ENETDOWN:
    case EHOSTDOWN:
    case ECONNREFUSED:
    case ENODEV:
    case ENONET: return SRP_UDP_DROP_UNREACHABLE;
    case EINVAL:
    case EADDRNOTAVAIL: return SRP_UDP_DROP_ADDRESS;
    case EMSGSIZE: return SRP_UDP_DROP_TOO_BIG;
    case ENOBUFS:
    case ENOMEM: return SRP_UDP_DROP_NO_MEMORY;
    default: return SRP_UDP_DROP_OTHER;
    }
}

/* Whether the error may belong to an earlier datagram. The kernel reports such errors with the next
 * call. */
static bool may_be_late(int error)
{
    return error == ECONNREFUSED || error == EHOSTUNREACH || error == ENETUNREACH ||
           error == EHOSTDOWN || error == EPROTO || error == ENOPROTOOPT;
}

static void count_sent(srp_udp_sender *out, uint32_t first, uint32_t end)
{
    uint64_t bytes = 0, datagrams = 0;
    for (uint32_t i = first; i < end; i++) {
        uint32_t n = out->spans[i].datagrams;
        bytes += out->messages[i].msg_len;
        datagrams += n;
        if (n > 1) {
            out->count[SRP_UDP_OUT_GSO_RUNS]++;
            out->count[SRP_UDP_OUT_GSO_DATAGRAMS] += n;
        }
    }
    out->count[SRP_UDP_OUT_CALLS]++;
    out->count[SRP_UDP_OUT_DATAGRAMS] += datagrams;
    out->count[SRP_UDP_OUT_BYTES] += bytes;
}

/* The kernel refused a GSO run but accepted its first datagram alone. A run that exceeds the MTU
 * fails with EMSGSIZE, or EINVAL on older kernels; runs of smaller datagrams still work. */
static void restrict_gso(srp_udp_sender *out, uint32_t segment)
{
    if (out->suspect != EIO && segment > SRP_UDP_SMALL)
        out->gso_max = segment - 1;
    else if (out->suspect != EMSGSIZE || ++out->too_big >= TOO_BIG_LIMIT)
        out->gso = false;
}

/* Counts sent messages, and continues after them. */
static void on_sent(srp_udp_sender *out, uint32_t first, uint32_t end)
{
    count_sent(out, first, end);
    out->next = out->spans[end - 1].end;
    out->repeated = false;
    /* IPv6 learns an MTU for each destination, which says nothing about the others. */
    if (out->suspect && (out->suspect == EIO || out->pass / 2 != IPV6_GROUP))
        restrict_gso(out, out->messages[first].msg_len);
    out->suspect = 0;
}

enum remedy { REPEAT, GATHER_AGAIN, DROP };

/* Chooses what to do about a message that the kernel refused. */
static enum remedy remedy_for(srp_udp_sender *out, const struct srp_udp_span *refused, int error)
{
    if (error == EINTR) return REPEAT;
    if (may_be_late(error) && !out->repeated) {
        out->count[SRP_UDP_OUT_LATE_ERRORS]++;
        out->repeated = true;
        return REPEAT;
    }
    out->suspect = 0;
    if (refused->datagrams > 1 && (error == EINVAL || error == EIO || error == EMSGSIZE)) {
        out->count[SRP_UDP_OUT_GSO_REFUSED]++;
        out->single = refused->end;
        out->suspect = error;
        return GATHER_AGAIN;
    }
    if (error == EMSGSIZE && out->pass % 2 == 0 && out->small_df) {
        out->small_df = false; /* an interface with an MTU below 576 */
        return GATHER_AGAIN;
    }
    return DROP;
}

/* Sends the messages of gather(). Returns early if the rest must be gathered again. */
static void send_gathered(srp_udp_sender *out, int fd, uint32_t count)
{
    uint32_t sent = 0;
    while (sent < count) {
        int result = out->calls->sendmmsg(fd, out->messages + sent, count - sent, MSG_DONTWAIT);
        int error = result < 0 ? errno : EAGAIN;
        const struct srp_udp_span *refused = &out->spans[sent];
        if (result > 0) {
            on_sent(out, sent, sent + (uint32_t)result);
            sent += (uint32_t)result;
            continue;
        }
        switch (remedy_for(out, refused, error)) {
        case REPEAT: break;
        case GATHER_AGAIN: out->next = refused->first; return;
        case DROP:
            out->count[drop_reason(error)] += refused->datagrams;
            out->next = refused->end;
            out->repeated = false;
            sent++;
        }
    }
}

void srp_udp_send(srp_udp_sender *out, const srp_datagram *items, uint32_t count)
{
    uint32_t passes = 0, messages;
    for (uint32_t i = 0; i < count; i++) passes |= 1u << pass_of(items, i);
    for (out->pass = 0; out->pass < PASSES; out->pass++) {
        if (!(passes >> out->pass & 1)) continue;
        out->one_pass = passes == 1u << out->pass;
        out->next = out->single = 0;
        out->suspect = 0;
        out->repeated = false;
        while ((messages = gather(out, items, count)) > 0) {
            srp_udp_socket *socket = &out->sockets[socket_of(&items[out->spans[0].first])];
            if (out->pass / 2 != IPV6_GROUP) set_df(out, socket, out->pass % 2 == 0);
            send_gathered(out, socket->fd, messages);
        }
    }
}

/* Copies items in a new order: items for one peer follow each other. */
static void sort_by_receiver(srp_datagram *sorted, const srp_datagram *items, uint32_t count)
{
    enum { CELLS = 2 * SRP_UDP_SORTED, NONE = 0 };
    uint16_t last[CELLS] = {0};                  /* item for a receiver, counted from 1 */
    uint16_t next[SRP_UDP_SORTED + 1] = {0}, at; /* item for the same receiver */
    bool is_first[SRP_UDP_SORTED + 1];
    for (at = 1; at <= count; at++) {
        const srp_endpoint *to = &items[at - 1].endpoint;
        uint16_t *cell = &last[(to->addr * 0x9e3779b1u + to->port * 0x85ebca6bu) >> 21];
        is_first[at] = *cell == NONE || !same_way(&items[*cell - 1], &items[at - 1]);
        if (!is_first[at]) next[*cell] = at;
        *cell = at;
    }
    for (uint32_t first = 1; first <= count; first++)
        for (at = is_first[first] ? (uint16_t)first : NONE; at != NONE; at = next[at])
            *sorted++ = items[at - 1];
}

void srp_udp_send_sorted(srp_udp_sender *out, const srp_datagram *items, uint32_t count)
{
    for (uint32_t some; count > 0; items += some, count -= some) {
        some = count < SRP_UDP_SORTED ? count : SRP_UDP_SORTED;
        sort_by_receiver(out->sorted, items, some);
        srp_udp_send(out, out->sorted, some);
    }
}

/* ---- sockets ---- */

int srp_udp_open(uint32_t addr, uint16_t port)
{
    int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0) return -errno;
    struct sockaddr_in name = {
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(addr)};
    if (bind(fd, (struct sockaddr *)&name, sizeof name) < 0) {
        int error = errno;
        close(fd);
        return -error;
    }
    return fd;
}

static int set(int fd, int level, int option, int value)
{
    return setsockopt(fd, level, option, &value, sizeof value) < 0 ? -errno : 0;
}

int srp_udp_prepare(int fd, int receive_bytes, int send_bytes)
{
    uint32_t addr = 0;
    uint16_t port;
    int error = srp_udp_name(fd, &addr, &port);
    if (!error) error = srp_udp_set_pktinfo(fd, addr == 0);
    /* Without DF, a packet of 1421 bytes passes links with a smaller MTU in fragments. OMIT ignores
     * ICMP messages about the MTU, which anybody can forge. The sender sets DF for small datagrams.
     */
    if (!error) error = set(fd, IPPROTO_IP, IP_MTU_DISCOVER, IP_PMTUDISC_OMIT);
    /* Routers do not fragment IPv6, so it keeps the path MTU discovery of the kernel. */
    if (error == -EAFNOSUPPORT) error = set(fd, IPPROTO_IPV6, IPV6_RECVPKTINFO, true);
    /* FORCE needs CAP_NET_ADMIN. Without it, the kernel limits the size to rmem_max. */
    if (!error && set(fd, SOL_SOCKET, SO_RCVBUFFORCE, receive_bytes) < 0)
        error = set(fd, SOL_SOCKET, SO_RCVBUF, receive_bytes);
    if (!error && set(fd, SOL_SOCKET, SO_SNDBUFFORCE, send_bytes) < 0)
        error = set(fd, SOL_SOCKET, SO_SNDBUF, send_bytes);
    if (!error) (void)set(fd, SOL_UDP, UDP_GRO, true); /* optional */
    return error;
}

int srp_udp_set_pktinfo(int fd, bool on) { return set(fd, IPPROTO_IP, IP_PKTINFO, on); }

bool srp_udp_can_segment(int fd) { return set(fd, SOL_UDP, UDP_SEGMENT, 0) == 0; }

int srp_udp_name(int fd, uint32_t *addr, uint16_t *port)
{
    struct sockaddr_in name = {0};
    socklen_t size = sizeof name;
    if (getsockname(fd, (struct sockaddr *)&name, &size) < 0) return -errno;
    if (name.sin_family != AF_INET) return -EAFNOSUPPORT;
    *addr = ntohl(name.sin_addr.s_addr);
    *port = ntohs(name.sin_port);
    return 0;
}

srp_udp_buffer srp_udp_look(int fd)
{
    uint32_t info[SK_MEMINFO_VARS] = {0};
    socklen_t size = sizeof info;
    getsockopt(fd, SOL_SOCKET, SO_MEMINFO, info, &size);
    return (srp_udp_buffer){
        .drops = info[SK_MEMINFO_DROPS],
        .half_full = info[SK_MEMINFO_RMEM_ALLOC] > info[SK_MEMINFO_RCVBUF] / 2,
    };
}

bool srp_udp_is_filtered(int fd)
{
    socklen_t steps = 0;
    return getsockopt(fd, SOL_SOCKET, SO_GET_FILTER, NULL, &steps) < 0 || steps > 0;
}

bool srp_udp_has_room(int fd)
{
    struct pollfd socket = {.fd = fd, .events = POLLOUT};
    return poll(&socket, 1, 0) > 0;
}
