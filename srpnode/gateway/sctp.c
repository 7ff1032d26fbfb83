#include "sctp.h"
#include <arpa/inet.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#define INET 1
#include <usrsctp.h>
#include "budget.h"
#include "counts.h"

enum {
    PORT = 5000, /* that browsers see */
    FIRST_OWN_PORT = 1024,
    OWN_PORTS = 32768,
    STREAMS = 16,                 /* the page opens one */
    PACKET_MAX = 1176,            /* a segment and a SACK; with DTLS, UDP and IPv6 below 1280 */
    QUEUE_CHUNKS = 1024,          /* bounds the overhead of small messages */
    REASSEMBLY_BYTES = 128 << 10, /* the receive window: 26 Mbit/s at 40 ms */
    INITIAL_WINDOW_PACKETS = 10,
    HEARTBEAT_MS = 10000,
    RETRANSMIT_MS = 1000, /* before the round trip is known */
    RETRANSMIT_MIN_MS = 500,
    RETRANSMIT_MAX_MS = 2000,
    ACKNOWLEDGE_MS = 50,     /* later than this, or after so many packets */
    ACKNOWLEDGE_PACKETS = 2, /* RFC 9260, 6.2 */
    CHUNK_HEADER_BYTES = 4,
    CHUNK_LENGTH_AT = 2,
    DATA = 0,      /* a chunk type */
    UNORDERED = 4, /* its flag */
    DATA_SSN_AT = 10,
    UNORDERED_SSN = 0xffff,
    FORWARD_TSN = 192, /* a chunk type, RFC 3758 */
    FORWARD_SSN_AT = 10,
    FORWARD_ENTRY_BYTES = 4,
    PPID_CONTROL = 50,
    PPID_BINARY = 53,
    CHANNEL_ACK = 2,
    CHANNEL_OPEN = 3,
    CHANNEL_OPEN_BYTES = 12, /* before label and protocol */
    LABEL_SIZE_AT = 8
};

static const web_sctp_events *events;

static uint16_t read_u16(const uint8_t *at) { return (uint16_t)(at[0] << 8 | at[1]); }

static void write_u16(uint8_t *at, uint16_t value)
{
    at[0] = (uint8_t)(value >> 8);
    at[1] = (uint8_t)value;
}

static void *name_of(uint32_t session) { return (void *)(uintptr_t)session; }

/* usrsctp looks for an association among all that have its local port. So each gets one of its own,
 * and opening the 2000th session costs as much as opening the first. */
static uint16_t own_port_of(uint32_t session)
{
    return htons((uint16_t)(FIRST_OWN_PORT + session % OWN_PORTS));
}

static int send_packet(void *name, void *packet, size_t size, uint8_t tos, uint8_t df)
{
    (void)tos, (void)df;
    struct sctp_common_header *header = packet;
    header->source_port = htons(PORT);
    header->crc32c = 0;
    header->crc32c = usrsctp_crc32c(packet, size);
    events->on_packet((uint32_t)(uintptr_t)name, packet, (uint32_t)size);
    return 0;
}

static void on_notification(uint32_t session, const union sctp_notification *notification)
{
    if (notification->sn_header.sn_type != SCTP_ASSOC_CHANGE) return;
    const uint16_t state = notification->sn_assoc_change.sac_state;
    if (state != SCTP_COMM_UP) events->on_end(session);
}

static void on_control(uint32_t session, uint16_t stream, const uint8_t *message, size_t size)
{
    if (size < CHANNEL_OPEN_BYTES || message[0] != CHANNEL_OPEN) return;
    const uint32_t label_size = read_u16(message + LABEL_SIZE_AT);
    if (label_size <= size - CHANNEL_OPEN_BYTES)
        events->on_channel(session, stream, message + CHANNEL_OPEN_BYTES, label_size);
}

/* usrsctp delivers a message in parts once it fills half of the receive window. If the sender then
 * abandons it, usrsctp 0.9.5.0 locks its own mutex twice, so it must get no further packet. */
static void on_partial_delivery(uint32_t session)
{
    web_count[WEB_DROP_MESSAGE]++;
    events->on_end(session);
}

static int on_receive(struct socket *socket, union sctp_sockstore from, void *data, size_t size,
                      struct sctp_rcvinfo info, int flags, void *name)
{
    (void)socket, (void)from;
    const uint32_t session = (uint32_t)(uintptr_t)name;
    if (data == NULL)
        events->on_end(session);
    else if (flags & MSG_NOTIFICATION)
        on_notification(session, data);
    else if (!(flags & MSG_EOR))
        on_partial_delivery(session);
    else if (info.rcv_ppid == htonl(PPID_CONTROL))
        on_control(session, info.rcv_sid, data, size);
    else if (info.rcv_ppid == htonl(PPID_BINARY))
        events->on_message(session, info.rcv_sid, data, (uint32_t)size);
    free(data);
    return 1;
}

void web_sctp_start(const web_sctp_events *handlers)
{
    events = handlers;
    usrsctp_init_nothreads(0, send_packet, NULL);
    usrsctp_enable_crc32c_offload(); /* DTLS has checked what arrives */
    usrsctp_sysctl_set_sctp_ecn_enable(0);
    usrsctp_sysctl_set_sctp_asconf_enable(0);
    usrsctp_sysctl_set_sctp_auth_enable(0);
    usrsctp_sysctl_set_sctp_max_chunks_on_queue(QUEUE_CHUNKS);
    usrsctp_sysctl_set_sctp_initial_cwnd(INITIAL_WINDOW_PACKETS);
    usrsctp_sysctl_set_sctp_max_burst_default(INITIAL_WINDOW_PACKETS);
    /* At this limit, a send aborts the association. Within a callback, that can lock a mutex twice.
     * Only a session's first two messages are retransmitted, and the page has its own timeout. */
    usrsctp_sysctl_set_sctp_max_retran_chunk(0);
}

static void apply_queue_limit(const web_channel *channel)
{
    const int bytes = (int)channel->queue_bytes;
    usrsctp_setsockopt(channel->socket, SOL_SOCKET, SO_SNDBUF, &bytes, sizeof bytes);
}

static void set_socket_options(struct socket *socket)
{
    const uint32_t on = 1;
    const int reassembly = REASSEMBLY_BYTES;
    const struct linger abort_on_close = {.l_onoff = 1};
    const struct sctp_initmsg streams = {.sinit_num_ostreams = STREAMS,
                                         .sinit_max_instreams = STREAMS};
    const struct sctp_event changes = {
        .se_assoc_id = SCTP_ALL_ASSOC, .se_type = SCTP_ASSOC_CHANGE, .se_on = 1};
    usrsctp_set_non_blocking(socket, 1);
    usrsctp_setsockopt(socket, SOL_SOCKET, SO_RCVBUF, &reassembly, sizeof reassembly);
    usrsctp_setsockopt(socket, SOL_SOCKET, SO_LINGER, &abort_on_close, sizeof abort_on_close);
    usrsctp_setsockopt(socket, IPPROTO_SCTP, SCTP_INITMSG, &streams, sizeof streams);
    usrsctp_setsockopt(socket, IPPROTO_SCTP, SCTP_NODELAY, &on, sizeof on);
    usrsctp_setsockopt(socket, IPPROTO_SCTP, SCTP_EVENT, &changes, sizeof changes);
}

static void set_association_options(struct socket *socket, const struct sockaddr_conn *browser)
{
    const struct sctp_rtoinfo timeout = {.srto_initial = RETRANSMIT_MS,
                                         .srto_min = RETRANSMIT_MIN_MS,
                                         .srto_max = RETRANSMIT_MAX_MS};
    const struct sctp_sack_info acknowledge = {.sack_delay = ACKNOWLEDGE_MS,
                                               .sack_freq = ACKNOWLEDGE_PACKETS};
    struct sctp_paddrparams path = {
        .spp_flags = SPP_PMTUD_DISABLE | SPP_HB_ENABLE,
        .spp_pathmtu = PACKET_MAX,
        .spp_hbinterval = HEARTBEAT_MS,
    };
    memcpy(&path.spp_address, browser, sizeof *browser);
    usrsctp_setsockopt(socket, IPPROTO_SCTP, SCTP_RTOINFO, &timeout, sizeof timeout);
    usrsctp_setsockopt(socket, IPPROTO_SCTP, SCTP_DELAYED_SACK, &acknowledge, sizeof acknowledge);
    usrsctp_setsockopt(socket, IPPROTO_SCTP, SCTP_PEER_ADDR_PARAMS, &path, sizeof path);
}

bool web_sctp_open(uint32_t session, web_channel *channel)
{
    void *name = name_of(session);
    struct sockaddr_conn browser = {
        .sconn_family = AF_CONN, .sconn_port = htons(PORT), .sconn_addr = name};
    struct sockaddr_conn own = browser;
    own.sconn_port = own_port_of(session);
    channel->socket = usrsctp_socket(AF_CONN, SOCK_STREAM, IPPROTO_SCTP, on_receive, NULL, 0, name);
    if (channel->socket == NULL) return false;
    usrsctp_register_address(name);
    set_socket_options(channel->socket);
    channel->queue_bytes = WEB_QUEUE_BYTES;
    apply_queue_limit(channel);
    usrsctp_bind(channel->socket, (struct sockaddr *)&own, sizeof own);
    usrsctp_connect(channel->socket, (struct sockaddr *)&browser, sizeof browser);
    set_association_options(channel->socket, &browser);
    return true;
}

void web_sctp_close(uint32_t session, web_channel *channel)
{
    if (channel->socket == NULL) return;
    web_budget_repay(&channel->queue_bytes);
    usrsctp_close(channel->socket);
    usrsctp_deregister_address(name_of(session));
    channel->socket = NULL;
}

/* A FORWARD TSN lists abandoned messages by their stream sequence number (SSN). If the list names
 * an unordered message in partial delivery, usrsctp never frees the fragments queued behind it.
 * The SSN of an unordered message has no meaning, so it gets a value that no list may contain. */
static void reserve_unordered_ssn(uint8_t *chunk, uint32_t length)
{
    if (chunk[0] == DATA && chunk[1] & UNORDERED && length >= DATA_SSN_AT + sizeof(uint16_t))
        write_u16(chunk + DATA_SSN_AT, UNORDERED_SSN);
    if (chunk[0] != FORWARD_TSN) return;
    for (uint32_t at = FORWARD_SSN_AT; at + sizeof(uint16_t) <= length; at += FORWARD_ENTRY_BYTES)
        if (read_u16(chunk + at) == UNORDERED_SSN) write_u16(chunk + at, UNORDERED_SSN - 1);
}

/* Keeps a packet from abandoning a partial delivery that its own FORWARD TSN starts, before the
 * session can end. Returns false if it has a second FORWARD TSN, which no browser sends. */
static bool sanitize(uint8_t *packet, uint32_t size)
{
    uint32_t forward_tsns = 0;
    uint32_t at = sizeof(struct sctp_common_header);
    while (at + CHUNK_HEADER_BYTES <= size) {
        const uint32_t length = read_u16(packet + at + CHUNK_LENGTH_AT);
        if (length < CHUNK_HEADER_BYTES || at + length > size) break; /* usrsctp stops here too */
        if (packet[at] == FORWARD_TSN) forward_tsns++;
        reserve_unordered_ssn(packet + at, length);
        at += (length + 3) & ~3u; /* with its padding */
    }
    return forward_tsns <= 1;
}

void web_sctp_receive(uint32_t session, void *packet, uint32_t size)
{
    struct sctp_common_header *header = packet;
    if (size < sizeof *header || !sanitize(packet, size)) {
        web_count[WEB_DROP_MALFORMED]++;
        return;
    }
    header->destination_port = own_port_of(session);
    usrsctp_conninput(name_of(session), packet, size, 0);
}

void web_sctp_accept(const web_channel *channel)
{
    static const uint8_t acknowledgement = CHANNEL_ACK;
    struct sctp_sndinfo info = {.snd_sid = channel->stream, .snd_ppid = htonl(PPID_CONTROL)};
    usrsctp_sendv(channel->socket, &acknowledgement, sizeof acknowledgement, NULL, 0, &info,
                  sizeof info, SCTP_SENDV_SNDINFO, 0);
}

bool web_sctp_send(web_channel *channel, const void *message, uint32_t size, bool retransmit)
{
    struct sctp_sendv_spa info = {
        .sendv_flags = SCTP_SEND_SNDINFO_VALID | (retransmit ? 0 : SCTP_SEND_PRINFO_VALID),
        .sendv_sndinfo = {.snd_sid = channel->stream,
                          .snd_ppid = htonl(PPID_BINARY),
                          .snd_flags = SCTP_UNORDERED | SCTP_EOR},
        .sendv_prinfo = {.pr_policy = SCTP_PR_SCTP_RTX, .pr_value = 0},
    };
    while (usrsctp_sendv(channel->socket, message, size, NULL, 0, &info, sizeof info,
                         SCTP_SENDV_SPA, 0) < 0) {
        if (errno != EWOULDBLOCK || !web_budget_borrow(&channel->queue_bytes)) return false;
        apply_queue_limit(channel);
    }
    return true;
}

void web_sctp_shrink(web_channel *channel)
{
    if (channel->queue_bytes <= WEB_QUEUE_BYTES) return;
    struct sctp_status status = {0};
    socklen_t size = sizeof status;
    if (usrsctp_getsockopt(channel->socket, IPPROTO_SCTP, SCTP_STATUS, &status, &size) != 0 ||
        status.sstat_unackdata != 0)
        return;
    web_budget_repay(&channel->queue_bytes);
    apply_queue_limit(channel);
}

void web_sctp_tick(uint32_t elapsed_ms) { usrsctp_handle_timers(elapsed_ms); }
