#include "loop.h"
#include <errno.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>
#include "clock.h"
#include "counts.h"
#include "ice.h"
#include "meter.h"
#include "stun.h"
#include "table.h"
#include "tcp.h"
#include "tunnel.h"
#include "wire.h"

enum {
    EVENTS = 64,
    SCTP_TICK_MS = 100,
    SESSIONS_TICK_MS = 200,
    BATCHES_MAX = 8, /* of one turn */
    BACKLOGGED_PER_SECOND = 20,
    /* What an event is about. Greater than any port of a session. */
    BROWSERS = 1 << 16,
    WAKE = 1 << 17
};

int64_t web_now_ms;
uint64_t web_count[WEB_COUNTERS];

static struct {
    int epoll, wake_fd;
    int64_t sctp_ms, sessions_ms; /* last ticks */
} loop = {.wake_fd = -1};

const char *web_counter_name(unsigned counter)
{
    static const char *const names[] = {
#define X(name, text) #text,
        WEB_COUNTS(X)
#undef X
    };
    return counter < WEB_COUNTERS ? names[counter] : NULL;
}

static void read_clock(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    web_now_ms = now.tv_sec * 1000ll + now.tv_nsec / 1000000;
}

/* --- what usrsctp has for a session --- */

static void on_packet(uint32_t id, const void *packet, uint32_t size)
{
    web_session *session = web_session_of(id);
    if (session == NULL) return;
    web_meter_count(session, WEB_CARRIED_BYTES, size + WEB_DTLS_HEADERS);
    SSL_write(session->dtls, packet, (int)size);
}

static void on_channel(uint32_t id, uint16_t stream, const uint8_t *label, uint32_t size)
{
    web_session *session = web_session_of(id);
    if (session == NULL || session->has_ended || session->endpoint.fd >= 0) return;
    session->channel.stream = stream;
    web_sctp_accept(&session->channel);
    if (!web_relay_open(session, label, size)) web_session_end(session);
}

static void on_message(uint32_t id, uint16_t stream, const uint8_t *message, uint32_t size)
{
    web_session *session = web_session_of(id);
    if (session != NULL && session->endpoint.fd >= 0 && session->channel.stream == stream)
        web_relay_from_page(session, message, size);
}

static void on_end(uint32_t id)
{
    web_session *session = web_session_of(id);
    if (session != NULL) web_session_end(session);
}

static const web_sctp_events sctp_events = {on_packet, on_channel, on_message, on_end};

/* --- browsers --- */

/* Whether a datagram is for a node. */
static bool is_srp(const web_datagram *datagram)
{
    uint32_t magic;
    if (datagram->size < sizeof magic) return false;
    memcpy(&magic, datagram->data, sizeof magic);
    return ntohl(magic) == SRP_MAGIC;
}

/* A datagram of DTLS belongs to the session at its source. A browser with several networks may
 * send from another one than before, even between the fragments of a ClientHello: then its
 * connectivity checks tell the session. After the handshake, such a hello starts a new session. */
static web_session *find_session(const web_path *source, bool is_hello)
{
    web_session *session = web_session_at(source);
    if (session != NULL) return session;
    session = web_session_of_user(web_ice_user(source));
    if (session != NULL && is_hello && !web_session_is_in_handshake(session)) return NULL;
    return session;
}

static void receive_dtls(const web_datagram *datagram)
{
    const bool is_hello = web_is_client_hello(datagram->data, datagram->size);
    web_session *session = find_session(&datagram->path, is_hello);
    if (session != NULL) {
        web_session_receive(session, datagram);
    } else if (is_hello) {
        web_session_greet(datagram);
    } else {
        web_count[WEB_DROP_UNKNOWN]++;
        web_ice_refuse(&datagram->path);
    }
}

/* Responses to forged addresses of our subnet must leave room for all others. A few always pass,
 * because a congested link fills the send buffer too. */
static bool admit_subnet(const web_datagram *d)
{
    static srp_bucket passed;
    const int64_t second_ns = 1000000000;
    const srp_rate few = srp_rate_of(BACKLOGGED_PER_SECOND, second_ns);
    const bool is_request = web_is_stun(d->data, d->size) || web_is_client_hello(d->data, d->size);
    if (!is_request || web_session_at(&d->path) != NULL) return true;
    return !web_port_is_backlogged(&d->path) || srp_take(&passed, &few, web_now_ms * 1000000, 1, 0);
}

static void receive_datagram(const web_datagram *d)
{
    if (d->size == 0 || d->path.port == 0 || d->size == WEB_DATAGRAM_ROOM)
        web_count[WEB_DROP_MALFORMED]++;
    else if (is_srp(d))
        web_count[WEB_KNOCKS]++;
    else if (!admit_subnet(d))
        web_count[WEB_DROP_SUBNET_BACKLOG]++;
    else if (web_is_stun(d->data, d->size))
        web_ice_receive(d);
    else
        receive_dtls(d);
}

static void receive_frame(const web_datagram *frame)
{
    if (!web_tunnel_receive(frame)) receive_datagram(frame);
}

static void serve_browsers(void)
{
    web_datagram datagrams[WEB_BATCH];
    uint32_t got = WEB_BATCH;
    for (int batch = 0; batch < BATCHES_MAX && got == WEB_BATCH; batch++) {
        got = web_port_receive(datagrams);
        for (uint32_t i = 0; i < got; i++) receive_datagram(&datagrams[i]);
    }
}

/* --- the loop --- */

static int watch(int fd, uint32_t name)
{
    struct epoll_event event = {.events = EPOLLIN, .data.u32 = name};
    return epoll_ctl(loop.epoll, EPOLL_CTL_ADD, fd, &event);
}

int web_start(const web_settings *settings, const char *pem, uint32_t pem_size,
              uint8_t fingerprint[32])
{
    uint8_t secret[32];
    srp_key keys[2];
    read_clock();
    if (!web_dtls_start(pem, pem_size, fingerprint, secret)) return -EINVAL;
    memcpy(keys, secret, sizeof keys);
    loop.epoll = epoll_create1(EPOLL_CLOEXEC);
    if (loop.epoll < 0 || watch(settings->udp_fd, BROWSERS) != 0) return -errno;
    int error = web_port_start(settings->udp_fd);
    if (error == 0)
        error = web_tcp_start(settings->tcp_fd, settings->unix_fd, loop.epoll, &settings->limits,
                              receive_frame);
    if (error != 0) return error;
    if (!web_sessions_start(&settings->limits, &keys[0])) return -ENOMEM;
    web_relay_start(&(web_relay_settings){.first_port = settings->first_port,
                                          .network = settings->network,
                                          .epoll = loop.epoll},
                    &keys[1]);
    web_sctp_start(&sctp_events);
    loop.sctp_ms = loop.sessions_ms = web_now_ms;
    return 0;
}

static void run_timers(void)
{
    if (web_now_ms - loop.sctp_ms >= SCTP_TICK_MS) {
        web_sctp_tick((uint32_t)(web_now_ms - loop.sctp_ms));
        loop.sctp_ms = web_now_ms;
    }
    if (web_now_ms - loop.sessions_ms >= SESSIONS_TICK_MS) {
        web_sessions_tick();
        web_tcp_tick();
        loop.sessions_ms = web_now_ms;
    }
}

void web_serve(int wake_fd, uint32_t timeout_ms)
{
    read_clock();
    const int64_t end_ms = web_now_ms + timeout_ms;
    if (loop.wake_fd < 0 && watch(wake_fd, WAKE) == 0) loop.wake_fd = wake_fd;
    for (bool is_woken = false; !is_woken && web_now_ms < end_ms;) {
        struct epoll_event events[EVENTS];
        const int got = epoll_wait(loop.epoll, events, EVENTS, SCTP_TICK_MS);
        read_clock();
        for (int i = 0; i < got; i++) {
            if (events[i].data.u32 == WAKE)
                is_woken = true;
            else if (events[i].data.u32 == BROWSERS)
                serve_browsers();
            else if (events[i].data.u32 & WEB_TCP_EVENT)
                web_tcp_serve(events[i].data.u32, events[i].events);
            else
                web_relay_from_port((uint16_t)events[i].data.u32);
        }
        run_timers();
        web_sessions_sweep();
        web_port_flush();
        web_tcp_flush();
    }
}

void web_stop(void)
{
    web_session *session;
    for (uint32_t place = 0; (session = web_session_next(&place)) != NULL;)
        web_session_end(session);
    web_sessions_sweep();
    web_port_flush();
    web_tcp_flush();
}
