#include "port.h"
#include <errno.h>
#include <sys/socket.h>
#include <unistd.h>
#include "counts.h"

enum { BUFFER_BYTES = 4 << 20 };

/* A batch of messages with everything that the kernel wants to have for them. */
typedef struct batch {
    struct mmsghdr messages[WEB_BATCH];
    struct iovec vectors[WEB_BATCH];
    struct sockaddr_in6 addresses[WEB_BATCH];
    _Alignas(8) uint8_t controls[WEB_BATCH][CMSG_SPACE(sizeof(struct in6_pktinfo))];
    uint8_t data[WEB_BATCH][WEB_DATAGRAM_ROOM];
} batch;

static int port_fd = -1;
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

int web_port_open(uint16_t port)
{
    const int off = 0, on = 1, bytes = BUFFER_BYTES;
    const struct sockaddr_in6 address = {.sin6_family = AF_INET6, .sin6_port = htons(port)};
    const int fd = socket(AF_INET6, SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0) return -errno;
    setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &bytes, sizeof bytes);
    setsockopt(fd, SOL_SOCKET, SO_SNDBUF, &bytes, sizeof bytes);
    if (setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &off, sizeof off) != 0 ||
        setsockopt(fd, IPPROTO_IPV6, IPV6_RECVPKTINFO, &on, sizeof on) != 0 ||
        bind(fd, (const struct sockaddr *)&address, sizeof address) != 0) {
        const int error = errno;
        close(fd);
        return -error;
    }
    prepare(&in);
    prepare(&out);
    port_fd = fd;
    return fd;
}

static struct in6_addr read_own_address(struct msghdr *message)
{
    struct in6_pktinfo info = {0};
    for (struct cmsghdr *c = CMSG_FIRSTHDR(message); c != NULL; c = CMSG_NXTHDR(message, c))
        if (c->cmsg_level == IPPROTO_IPV6 && c->cmsg_type == IPV6_PKTINFO)
            memcpy(&info, CMSG_DATA(c), sizeof info);
    return info.ipi6_addr;
}

uint32_t web_port_receive(web_datagram *datagrams)
{
    for (uint32_t i = 0; i < WEB_BATCH; i++) {
        in.vectors[i].iov_len = WEB_DATAGRAM_ROOM;
        in.messages[i].msg_hdr.msg_namelen = sizeof in.addresses[i];
        in.messages[i].msg_hdr.msg_controllen = sizeof in.controls[i];
    }
    const int got = recvmmsg(port_fd, in.messages, WEB_BATCH, 0, NULL);
    for (int i = 0; i < got; i++)
        datagrams[i] = (web_datagram){
            .path = {.browser = in.addresses[i].sin6_addr,
                     .own = read_own_address(&in.messages[i].msg_hdr),
                     .port = ntohs(in.addresses[i].sin6_port)},
            .data = in.data[i],
            .size = in.messages[i].msg_len,
        };
    return got > 0 ? (uint32_t)got : 0;
}

static void write_own_address(struct msghdr *message, const struct in6_addr *address)
{
    const struct in6_pktinfo info = {.ipi6_addr = *address};
    message->msg_controllen = CMSG_SPACE(sizeof info);
    struct cmsghdr *c = CMSG_FIRSTHDR(message);
    c->cmsg_level = IPPROTO_IPV6;
    c->cmsg_type = IPV6_PKTINFO;
    c->cmsg_len = CMSG_LEN(sizeof info);
    memcpy(CMSG_DATA(c), &info, sizeof info);
}

void web_port_send(const web_path *to, const void *data, uint32_t size)
{
    if (size > WEB_DATAGRAM_ROOM) return;
    if (queued == WEB_BATCH) web_port_flush();
    struct msghdr *message = &out.messages[queued].msg_hdr;
    out.addresses[queued] = (struct sockaddr_in6){
        .sin6_family = AF_INET6, .sin6_port = htons(to->port), .sin6_addr = to->browser};
    message->msg_namelen = sizeof out.addresses[queued];
    write_own_address(message, &to->own);
    memcpy(out.data[queued], data, size);
    out.vectors[queued].iov_len = size;
    queued++;
}

/* A datagram that cannot be sent is lost, as on the way. */
void web_port_flush(void)
{
    for (uint32_t sent = 0; sent < queued;) {
        const int done = sendmmsg(port_fd, out.messages + sent, queued - sent, 0);
        if (done < 0) web_count[WEB_DROP_SEND]++;
        sent += done > 0 ? (uint32_t)done : 1;
    }
    queued = 0;
}
