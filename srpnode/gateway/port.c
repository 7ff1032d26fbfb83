#include "port.h"
#include <errno.h>
#include <poll.h>
#include <sys/socket.h>
#include "counts.h"
#include "endpoint.h"
#include "tcp.h"

enum { BUFFER_BYTES = 4 << 20 };

/* A batch of messages with everything that the kernel wants to have for them. */
typedef struct batch {
    struct mmsghdr messages[WEB_BATCH];
    struct iovec vectors[WEB_BATCH];
    web_sockaddr addresses[WEB_BATCH];
    _Alignas(8) uint8_t controls[WEB_BATCH][CMSG_SPACE(sizeof(struct in6_pktinfo))];
    uint8_t data[WEB_BATCH][WEB_DATAGRAM_ROOM];
} batch;

static int port_fd = -1;
static bool has_ipv6;
static batch in, out;
static uint32_t queued;

static void prepare(batch *b)
{
    for (uint32_t i = 0; i < WEB_BATCH; i++) {
        b->vectors[i].iov_base = b->data[i];
        b->messages[i].msg_hdr = (struct msghdr){
            .msg_name = &b->addresses[i],
            .msg_iov = &b->vectors[i],
            .msg_iovlen = 1,
            .msg_control = &b->controls[i],
        };
    }
}

int web_port_start(int fd)
{
    const int on = 1, bytes = BUFFER_BYTES;
    setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &bytes, sizeof bytes);
    setsockopt(fd, SOL_SOCKET, SO_SNDBUF, &bytes, sizeof bytes);
    has_ipv6 = setsockopt(fd, IPPROTO_IPV6, IPV6_RECVPKTINFO, &on, sizeof on) == 0;
    if (!has_ipv6 && setsockopt(fd, IPPROTO_IP, IP_PKTINFO, &on, sizeof on) != 0) return -errno;
    prepare(&in);
    prepare(&out);
    port_fd = fd;
    return 0;
}

static struct in6_addr read_own_address(struct msghdr *message)
{
    const struct cmsghdr *c = CMSG_FIRSTHDR(message);
    if (c == NULL) return in6addr_any;
    const void *info = CMSG_DATA(c);
    return has_ipv6 ? ((const struct in6_pktinfo *)info)->ipi6_addr
                    : web_map_ipv4(((const struct in_pktinfo *)info)->ipi_addr);
}

uint32_t web_port_receive(web_datagram *datagrams)
{
    for (uint32_t i = 0; i < WEB_BATCH; i++) {
        in.vectors[i].iov_len = WEB_DATAGRAM_ROOM;
        in.messages[i].msg_hdr.msg_namelen = sizeof in.addresses[i];
        in.messages[i].msg_hdr.msg_controllen = sizeof in.controls[i];
    }
    const int got = recvmmsg(port_fd, in.messages, WEB_BATCH, MSG_DONTWAIT, NULL);
    for (int i = 0; i < got; i++) {
        datagrams[i] =
            (web_datagram){web_path_from(&in.addresses[i]), in.data[i], in.messages[i].msg_len};
        datagrams[i].path.own = read_own_address(&in.messages[i].msg_hdr);
    }
    return got > 0 ? (uint32_t)got : 0;
}

static void write_control(struct msghdr *message, int level, int type, const void *value,
                          size_t size)
{
    struct cmsghdr *c = message->msg_control;
    message->msg_controllen = CMSG_SPACE(size);
    *c = (struct cmsghdr){.cmsg_len = CMSG_LEN(size), .cmsg_level = level, .cmsg_type = type};
    memcpy(CMSG_DATA(c), value, size);
}

static void write_path(struct msghdr *message, const web_path *to)
{
    web_sockaddr *name = message->msg_name;
    message->msg_namelen = sizeof *name;
    if (has_ipv6) {
        const struct in6_pktinfo own = {.ipi6_addr = to->own};
        name->ipv6 = (struct sockaddr_in6){
            .sin6_family = AF_INET6, .sin6_port = htons(to->port), .sin6_addr = to->browser};
        write_control(message, IPPROTO_IPV6, IPV6_PKTINFO, &own, sizeof own);
    } else {
        const struct in_pktinfo own = {.ipi_spec_dst = {to->own.s6_addr32[3]}};
        name->ipv4 = (struct sockaddr_in){.sin_family = AF_INET,
                                          .sin_port = htons(to->port),
                                          .sin_addr = {to->browser.s6_addr32[3]}};
        write_control(message, IPPROTO_IP, IP_PKTINFO, &own, sizeof own);
    }
}

bool web_port_is_backlogged(const web_path *to)
{
    if (to->connection != 0 || !IN6_IS_ADDR_V4MAPPED(&to->browser)) return false;
    if (!srp_may_be_on_link(ntohl(to->browser.s6_addr32[3]), ntohl(to->own.s6_addr32[3])))
        return false;
    struct pollfd port = {.fd = port_fd, .events = POLLOUT};
    return poll(&port, 1, 0) == 0;
}

void web_port_send(const web_path *to, const void *data, uint32_t size)
{
    if (size > WEB_DATAGRAM_ROOM) return;
    if (to->connection != 0) {
        web_count[WEB_DROP_SLOW] += !web_tcp_send(to->connection, data, size);
        return;
    }
    if (queued == WEB_BATCH) web_port_flush();
    write_path(&out.messages[queued].msg_hdr, to);
    memcpy(out.data[queued], data, size);
    out.vectors[queued].iov_len = size;
    queued++;
}

/* A datagram that cannot be sent is lost, as on the way. */
void web_port_flush(void)
{
    for (uint32_t sent = 0; sent < queued;) {
        const int done = sendmmsg(port_fd, out.messages + sent, queued - sent, MSG_DONTWAIT);
        if (done < 0) web_count[WEB_DROP_SEND]++;
        sent += done > 0 ? (uint32_t)done : 1;
    }
    queued = 0;
}
