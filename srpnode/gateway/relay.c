#include "relay.h"
#include <arpa/inet.h>
#include <errno.h>
#include <openssl/rand.h>
#include <stdio.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>
#include "admission.h"
#include "clock.h"
#include "counts.h"
#include "endpoint.h"
#include "message.h"
#include "meter.h"
#include "table.h"
#include "tcp.h"
#include "wire.h"

enum {
    HEAD = 6, /* of a message: address and port */
    GREETING_MAX = 1024,
    LABEL_BYTES = 18, /* port, ticket and proof */
    GREETING = '{',
    CHALLENGE = '?',
    LEAVE_COPIES = 2,
    UNANSWERED_MAX = 8,          /* datagrams to one endpoint … */
    UNANSWERED_PER_MINUTE = 512, /* … and to a /24, of all sessions */
    NETWORKS = 4096,
    CONTACT_MS = 120000,     /* after an introduction, or the last datagram */
    DATAGRAMS_MAX = 32,      /* of one port in one turn */
    RECEIVE_BYTES = 1 << 20, /* holds a burst while other sessions are served */
    PORTS_MAX = 16,          /* contacts of one address, besides those that were introduced */
    PRIVILEGED_PORTS = 1024  /* all below */
};

typedef struct place {
    uint32_t address;
    uint16_t port;
} place;

static struct {
    web_relay_settings settings;
    srp_key secret;
    web_node nodes[WEB_NODES_MAX];
    uint32_t node_count;
    web_session *at[WEB_PORTS];
    srp_bucket_cell cells[NETWORKS];
    srp_buckets unanswered;
} relay;

void web_relay_start(const web_relay_settings *settings, const srp_key *secret)
{
    relay.settings = *settings;
    relay.secret = *secret;
    srp_buckets_init(&relay.unanswered, relay.cells, NETWORKS);
}

void web_relay_set_nodes(const web_node *nodes, uint32_t count)
{
    relay.node_count = count;
    memcpy(relay.nodes, nodes, count * sizeof *nodes);
}

/* --- to the page --- */

static void send_to_page(web_session *session, place from, const void *data, uint32_t size)
{
    uint8_t message[HEAD + WEB_DATAGRAM_ROOM];
    const uint32_t address = htonl(from.address);
    const uint16_t port = htons(from.port);
    memcpy(message, &address, 4);
    memcpy(message + 4, &port, 2);
    memcpy(message + HEAD, data, size);
    const bool is_greeting = from.port == 0 && message[HEAD] == GREETING;
    if (session->dtls == NULL
            ? web_tcp_send(session->link.path.connection, message, HEAD + size)
            : web_sctp_send(&session->channel, message, HEAD + size, is_greeting)) {
        web_count[WEB_TO_PAGES]++;
        web_count[WEB_TO_PAGES_BYTES] += size;
        if (session->dtls == NULL)
            web_meter_count(session, WEB_CARRIED_BYTES, HEAD + size + WEB_TUNNEL_HEADERS);
    } else {
        web_count[WEB_DROP_SLOW]++;
    }
}

static const char *text_of(uint32_t address) { return inet_ntoa((struct in_addr){htonl(address)}); }

/* The label that brings an endpoint back: its port, its ticket, and the proof that they are ours.
 */
static void write_label(const web_endpoint *endpoint, char out[2 * LABEL_BYTES + 1])
{
    const uint64_t claim[] = {endpoint->port, endpoint->ticket};
    const uint64_t proof = srp_mac(&relay.secret, claim, sizeof claim);
    uint8_t bytes[LABEL_BYTES];
    memcpy(bytes, &endpoint->port, 2);
    memcpy(bytes + 2, &endpoint->ticket, 8);
    memcpy(bytes + 10, &proof, 8);
    srp_write_hex(bytes, sizeof bytes, out);
    out[2 * LABEL_BYTES] = 0;
}

/* Tells the page its endpoint, the time, and where the nodes are. */
static void greet(web_session *session)
{
    char text[GREETING_MAX], label[2 * LABEL_BYTES + 1];
    const web_endpoint *own = &session->endpoint;
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    write_label(own, label);
    int size = snprintf(text, sizeof text,
                        "{\"address\":\"%s\",\"port\":%u,\"natType\":%u,\"label\":\"%s\","
                        "\"time\":%lld,\"nodes\":[",
                        text_of(relay.nodes[0].address), own->port, SRP_NAT_ADDRESS_RESTRICTED,
                        label, now.tv_sec * 1000ll + now.tv_nsec / 1000000);
    for (uint32_t i = 0; i < relay.node_count; i++)
        size += snprintf(text + size, sizeof text - (size_t)size, "%s[\"%s\",%u]", i ? "," : "",
                         text_of(relay.nodes[i].address), relay.nodes[i].advertised_port);
    size += snprintf(text + size, sizeof text - (size_t)size, "],\"tcp\":%s}",
                     session->link.path.connection != 0 ? "true" : "false");
    send_to_page(session, (place){0, 0}, text, (uint32_t)size);
}

void web_relay_challenge(web_session *session)
{
    uint8_t message[1 + sizeof session->move.challenge] = {CHALLENGE};
    memcpy(message + 1, &session->move.challenge, sizeof session->move.challenge);
    send_to_page(session, (place){0, 0}, message, sizeof message);
}

/* --- the endpoint --- */

/* Sends a datagram from the port of a session. With source address 0 the route chooses one. */
static void send_from(web_session *session, uint32_t from, place to, const uint8_t *data,
                      uint32_t size)
{
    struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_port = htons(to.port), .sin_addr.s_addr = htonl(to.address)};
    struct iovec vector = {.iov_base = (void *)(uintptr_t)data, .iov_len = size};
    _Alignas(8) uint8_t control[CMSG_SPACE(sizeof(struct in_pktinfo))] = {0};
    struct msghdr message = {.msg_name = &address,
                             .msg_namelen = sizeof address,
                             .msg_iov = &vector,
                             .msg_iovlen = 1,
                             .msg_control = &control,
                             .msg_controllen = sizeof control};
    const struct in_pktinfo source = {.ipi_spec_dst.s_addr = htonl(from)};
    struct cmsghdr *c = CMSG_FIRSTHDR(&message);
    c->cmsg_level = IPPROTO_IP;
    c->cmsg_type = IP_PKTINFO;
    c->cmsg_len = CMSG_LEN(sizeof source);
    memcpy(CMSG_DATA(c), &source, sizeof source);
    if (sendmsg(session->endpoint.fd, &message, 0) < 0) web_count[WEB_DROP_SEND]++;
}

/* Has the nodes forget the peer of a session now, so that they introduce nobody to it. */
static void send_leave(web_session *session)
{
    static const uint8_t leave[] = "leave";
    uint8_t data[SRP_DATAGRAM_MAX];
    srp_draft packet;
    srp_init_draft(&packet, SRP_STREAM);
    packet.field[SRP_USR1] = (srp_bytes){leave, sizeof leave - 1};
    for (uint32_t i = 0; i < relay.node_count; i++) {
        packet.clock = session->endpoint.cookies[i];
        const place node = {relay.nodes[i].inside, relay.nodes[i].port};
        const uint32_t size = srp_encode(&packet, data, sizeof data);
        for (int copy = 0; packet.clock != 0 && copy < LEAVE_COPIES; copy++)
            send_from(session, session->endpoint.inside, node, data, size);
    }
}

static uint64_t hide(uint64_t number) { return srp_mac(&relay.secret, &number, sizeof number); }

/* Where the node sees a session: a /24 for each prefix of browsers, in it their last byte. */
static uint32_t choose_inside(const web_path *path)
{
    const uint64_t prefix = hide(web_prefix_of(path));
    const uint64_t host = IN6_IS_ADDR_V4MAPPED(&path->browser) ? path->browser.s6_addr[15]
                                                               : hide(web_address_of(path));
    return relay.settings.network | (uint32_t)(prefix & 0x3fff) << 8 | (uint32_t)(host & 255);
}

static int open_port(uint16_t port)
{
    const struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port)};
    struct epoll_event event = {.events = EPOLLIN, .data.u32 = port};
    const int fd = socket(AF_INET, SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0) return -1;
    setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &(int){RECEIVE_BYTES}, sizeof(int));
    if (bind(fd, (const struct sockaddr *)&address, sizeof address) == 0 &&
        epoll_ctl(relay.settings.epoll, EPOLL_CTL_ADD, fd, &event) == 0)
        return fd;
    close(fd);
    return -1;
}

static web_session **holder_of(uint16_t port)
{
    return &relay.at[(uint16_t)(port - relay.settings.first_port) % WEB_PORTS];
}

/* Reads the label of an earlier greeting. False: it is none of ours. */
static bool read_label(const uint8_t *label, uint32_t size, uint16_t *port, uint64_t *ticket)
{
    uint8_t bytes[LABEL_BYTES];
    uint64_t proof;
    if (size != 2 * LABEL_BYTES || srp_read_hex((const char *)label, size, bytes) != 0)
        return false;
    memcpy(port, bytes, 2);
    memcpy(ticket, bytes + 2, 8);
    memcpy(&proof, bytes + 10, 8);
    const uint64_t claim[] = {*port, *ticket};
    return proof == srp_mac(&relay.secret, claim, 16) && *port >= relay.settings.first_port &&
           *port - relay.settings.first_port < WEB_PORTS;
}

/* Gives a page that dials again its port back, from the session that it has lost if that is still
 * there. */
static bool resume(web_session *session, uint16_t port, uint64_t ticket)
{
    web_session *before = *holder_of(port);
    if (before != NULL && before->endpoint.ticket != ticket) return false;
    if (before != NULL) {
        if (before->endpoint.inside != choose_inside(&session->link.path)) send_leave(before);
        session->endpoint = before->endpoint;
        before->endpoint.fd = -1;
        web_session_end(before);
    } else {
        session->endpoint.fd = open_port(port);
    }
    session->endpoint.port = port;
    session->endpoint.ticket = ticket;
    web_count[WEB_RESUMED] += session->endpoint.fd >= 0;
    return session->endpoint.fd >= 0;
}

static bool choose_port(web_session *session)
{
    uint64_t drawn[2];
    RAND_bytes((unsigned char *)drawn, sizeof drawn);
    for (uint32_t i = 0; i < WEB_PORTS && session->endpoint.fd < 0; i++) {
        const uint16_t port = (uint16_t)(relay.settings.first_port + (drawn[0] + i) % WEB_PORTS);
        if (*holder_of(port) != NULL) continue;
        session->endpoint.port = port;
        session->endpoint.fd = open_port(port);
    }
    session->endpoint.ticket = drawn[1];
    return session->endpoint.fd >= 0;
}

bool web_relay_open(web_session *session, const uint8_t *label, uint32_t size)
{
    uint16_t port;
    uint64_t ticket;
    if (relay.node_count == 0) return false; /* none has answered yet: the page comes again */
    if (!(read_label(label, size, &port, &ticket) && resume(session, port, ticket)) &&
        !choose_port(session)) {
        web_count[WEB_DROP_NO_PORT]++;
        return false;
    }
    *holder_of(session->endpoint.port) = session;
    session->endpoint.inside = choose_inside(&session->link.path);
    web_count[WEB_OPENED]++;
    greet(session);
    return true;
}

void web_relay_close(web_session *session)
{
    if (session->endpoint.fd < 0) return;
    send_leave(session);
    close(session->endpoint.fd);
    *holder_of(session->endpoint.port) = NULL;
    session->endpoint.fd = -1;
}

/* --- whom a page knows --- */

static web_contact *find_contact(web_session *session, place at)
{
    for (web_contact *c = session->endpoint.contacts; c < session->endpoint.contacts + WEB_CONTACTS;
         c++)
        if (c->address == at.address && c->port == at.port && c->until_ms > web_now_ms) return c;
    return NULL;
}

/* A contact at this address, if possible one that is not revoked. */
static const web_contact *find_neighbour(web_session *session, uint32_t address)
{
    const web_contact *revoked = NULL;
    for (web_contact *c = session->endpoint.contacts; c < session->endpoint.contacts + WEB_CONTACTS;
         c++) {
        if (c->address != address || c->until_ms <= web_now_ms) continue;
        if (!c->is_revoked) return c;
        revoked = c;
    }
    return revoked;
}

/* The contact with the lowest rank gives way: who has never answered, or is silent for longest. */
static int64_t rank_of(const web_contact *c)
{
    return c->until_ms + (c->has_answered ? CONTACT_MS : 0);
}

/* Adds a contact. An address that has `most` places already gives up one of these. */
static web_contact *add_contact(web_session *session, place at, uint32_t most)
{
    web_contact *c = find_contact(session, at);
    if (c == NULL) {
        web_contact *last = session->endpoint.contacts, *own = NULL;
        uint32_t ports = 0;
        for (uint32_t i = 0; i < WEB_CONTACTS; i++) {
            c = &session->endpoint.contacts[i];
            if (rank_of(c) < rank_of(last)) last = c;
            if (c->address != at.address) continue;
            ports++;
            if (own == NULL || rank_of(c) < rank_of(own)) own = c;
        }
        c = ports < most ? last : own;
        *c = (web_contact){.address = at.address, .port = at.port};
    }
    c->until_ms = web_now_ms + CONTACT_MS;
    return c;
}

/* Adds whom somebody introduces, but no service inside the server's network. */
static web_contact *introduce(web_session *session, place at)
{
    const int scope = srp_scope_of(at.address);
    const bool is_reachable =
        scope == SRP_SCOPE_PUBLIC ||
        (relay.node_count != 0 && scope == srp_scope_of(relay.nodes[0].address));
    if (!is_reachable || at.port < PRIVILEGED_PORTS) return NULL;
    return add_contact(session, at, WEB_CONTACTS);
}

/* Notes whom an introduction, or the stamp of a relayed join, names. Returns the offset of that
 * peer's subject, or 0. A rendezvous peer may be a client, so only a node can change a subject. */
static uint32_t learn_contact(web_session *session, bool is_node, const uint8_t *data,
                              uint32_t size)
{
    srp_frame frame;
    srp_message message;
    if (size <= SRP_TYPE_OFFSET ||
        (data[SRP_TYPE_OFFSET] != SRP_INTRO && data[SRP_TYPE_OFFSET] != SRP_JOIN) ||
        srp_decode(data, size, &frame) != SRP_OK ||
        srp_read_message(data, &frame, &message) != SRP_OK)
        return 0;
    if (frame.type == SRP_INTRO && srp_has(&message, SRP_ADDRESS | SRP_PORT)) {
        web_contact *contact = introduce(session, (place){message.address, message.port});
        if (contact != NULL && contact->subject != 0 && !is_node) contact = NULL;
        return web_admission_read_intro(&session->endpoint, contact, data, &frame);
    }
    if (frame.type == SRP_JOIN && srp_has(&message, SRP_RENDEZVOUS_ADDRESS | SRP_RENDEZVOUS_PORT)) {
        web_contact *contact =
            introduce(session, (place){message.rendezvous_address, message.rendezvous_port});
        if (contact != NULL) contact->is_introducer = true;
    }
    return 0;
}

/* Passes on a datagram of a node or rendezvous peer. The page learns no subject of another peer. */
static void receive_from_introducer(web_session *session, place from, bool is_node,
                                    const uint8_t *data, uint32_t size)
{
    uint8_t copy[WEB_DATAGRAM_ROOM];
    const uint32_t subject_at = learn_contact(session, is_node, data, size);
    if (subject_at != 0) {
        data = memcpy(copy, data, size);
        memset(copy + subject_at, 0, sizeof session->endpoint.subject);
    }
    send_to_page(session, from, data, size);
}

/* --- datagrams --- */

/* The session that has this endpoint; NULL: it is elsewhere. */
static web_session *find_session(place at)
{
    for (const web_node *n = relay.nodes; n < relay.nodes + relay.node_count; n++)
        if (at.address == n->address && at.port >= relay.settings.first_port &&
            at.port - relay.settings.first_port < WEB_PORTS)
            return *holder_of(at.port);
    return NULL;
}

/* A datagram from an endpoint that is no node of this server. */
static void receive_from_peer(web_session *session, place from, const uint8_t *data, uint32_t size)
{
    web_contact *contact = find_contact(session, from);
    const web_contact *known = contact != NULL ? contact : find_neighbour(session, from.address);
    if (known == NULL) {
        web_count[WEB_DROP_UNWANTED]++;
        return;
    }
    web_session *sender = find_session(from);
    const bool is_page = sender != NULL; /* all pages share our address */
    if (!web_admission_allow(&session->endpoint, is_page ? NULL : known)) return;
    session->endpoint.is_charged = true;
    if (!is_page) web_meter_count(session, WEB_CARRIED_BYTES, size + WEB_UDP_HEADERS);
    const web_charge charge =
        is_page ? web_meter_charge_for(sender, &sender->accounts.sent, data, size)
                : web_meter_charge_for(session, &session->accounts.received, data, size);
    if (!web_session_allow_bytes(session, charge) || !web_meter_allow(data, charge)) return;
    if (contact == NULL) { /* a symmetric NAT has another port for us than for the node */
        const uint32_t subject = is_page ? 0 : known->subject;
        contact = add_contact(session, from, is_page ? WEB_CONTACTS : PORTS_MAX);
        contact->subject = subject;
    }
    contact->until_ms = web_now_ms + CONTACT_MS;
    contact->has_answered = true;
    web_count[WEB_BYPASS_OUT_BYTES] += size;
    if (contact->is_introducer)
        receive_from_introducer(session, from, false, data, size);
    else
        send_to_page(session, from, data, size);
}

/* The node that a datagram came from; NULL: another peer. */
static const web_node *find_sending_node(place from)
{
    for (const web_node *n = relay.nodes; n < relay.nodes + relay.node_count; n++)
        if (from.address == n->inside && (from.port == n->port || from.port == n->probe_port))
            return n;
    return NULL;
}

static void receive_from_node(web_session *session, const web_node *node, uint16_t port,
                              const uint8_t *data, uint32_t size)
{
    if (size >= SRP_FIELDS_OFFSET && data[SRP_TYPE_OFFSET] == SRP_PONG && port == node->port) {
        session->endpoint.cookies[node - relay.nodes] = srp_get32(data + SRP_CLOCK_OFFSET);
        web_admission_read_pong(&session->endpoint, (size_t)(node - relay.nodes), data, size);
    }
    if (size >= SRP_FIELDS_OFFSET && data[SRP_TYPE_OFFSET] == SRP_SYNC && port == node->port)
        web_admission_read_sync(&session->endpoint, (size_t)(node - relay.nodes), data, size);
    web_meter_count(session, WEB_NODE_BYTES, size + WEB_UDP_HEADERS);
    const uint16_t shown = port == node->port ? node->advertised_port : port;
    receive_from_introducer(session, (place){node->address, shown}, true, data, size);
}

void web_relay_from_port(uint16_t port)
{
    web_session *session = *holder_of(port);
    uint8_t data[WEB_DATAGRAM_ROOM];
    for (int i = 0; session != NULL && !session->has_ended && i < DATAGRAMS_MAX; i++) {
        struct sockaddr_in source;
        socklen_t source_size = sizeof source;
        const ssize_t size = recvfrom(session->endpoint.fd, data, sizeof data, 0,
                                      (struct sockaddr *)&source, &source_size);
        if (size < 0 && errno == EAGAIN) return;
        if (size <= 0) continue;            /* an ICMP error of an earlier datagram */
        if (source.sin_port == 0) continue; /* to the page it would be a message of ours */
        if (size > SRP_DATAGRAM_MAX) {
            web_count[WEB_DROP_MESSAGE]++;
            continue;
        }
        const place from = {ntohl(source.sin_addr.s_addr), ntohs(source.sin_port)};
        const web_node *node = find_sending_node(from);
        if (node == NULL) {
            web_count[WEB_BYPASS_IN_BYTES] += (uint32_t)size;
            receive_from_peer(session, from, data, (uint32_t)size);
        } else {
            receive_from_node(session, node, from.port, data, (uint32_t)size);
        }
    }
}

static const web_node *find_node(place at)
{
    for (const web_node *n = relay.nodes; n < relay.nodes + relay.node_count; n++)
        if (at.address == n->address && (at.port == n->advertised_port || at.port == n->probe_port))
            return n;
    return NULL;
}

/* Whether one more datagram may go to an endpoint that has not answered. */
static bool allow_knock(web_contact *contact)
{
    const srp_rate rate = srp_rate_of(UNANSWERED_PER_MINUTE, 60000000000);
    srp_bucket *network =
        srp_bucket_at(&relay.unanswered, srp_hash_word(&relay.secret, contact->address >> 8));
    if (contact->unanswered >= UNANSWERED_MAX) return false;
    contact->unanswered++;
    /* All pages share our /24, and a datagram to one of them reaches no third party. */
    if (find_session((place){contact->address, contact->port}) != NULL) return true;
    return srp_take(network, &rate, web_now_ms * 1000000, 1, 0);
}

/* Whether a page may send to an endpoint that is no node (counted if not). */
static bool allow_send(web_session *session, place to)
{
    web_contact *contact = find_contact(session, to);
    if (!web_admission_allow(&session->endpoint, contact)) return false;
    if (contact == NULL)
        web_count[WEB_DROP_NOT_INTRODUCED]++;
    else if (!contact->has_answered && !allow_knock(contact))
        web_count[WEB_DROP_UNANSWERED]++;
    else
        return true;
    return false;
}

void web_relay_from_page(web_session *session, const uint8_t *message, uint32_t size)
{
    uint32_t address;
    uint16_t port;
    if (size <= HEAD || size > HEAD + SRP_DATAGRAM_MAX) {
        web_count[WEB_DROP_MESSAGE]++;
        return;
    }
    memcpy(&address, message, 4);
    memcpy(&port, message + 4, 2);
    const place to = {ntohl(address), ntohs(port)};
    const uint8_t *data = message + HEAD;
    size -= HEAD;
    web_count[WEB_FROM_PAGES]++;
    web_count[WEB_FROM_PAGES_BYTES] += size;
    if (to.address == 0 && data[0] == CHALLENGE) {
        web_session_prove(session, data + 1, size - 1);
        return;
    }
    const web_node *node = find_node(to);
    if (node != NULL) {
        const uint16_t bound = to.port == node->advertised_port ? node->port : to.port;
        web_meter_count(session, WEB_NODE_BYTES, size + WEB_UDP_HEADERS);
        send_from(session, session->endpoint.inside, (place){node->inside, bound}, data, size);
        return;
    }
    web_count[WEB_BYPASS_IN_BYTES] += size;
    if (!allow_send(session, to)) return;
    session->endpoint.is_charged = true;
    const web_charge charge = web_meter_charge_for(session, &session->accounts.sent, data, size);
    if (!web_session_allow_bytes(session, charge)) return;
    web_session *other = find_session(to);
    if (other != NULL) {
        receive_from_peer(other, (place){to.address, session->endpoint.port}, data, size);
        return;
    }
    if (!web_meter_allow(data, charge)) return;
    web_meter_count(session, WEB_CARRIED_BYTES, size + WEB_UDP_HEADERS);
    web_count[WEB_BYPASS_OUT_BYTES] += size;
    send_from(session, relay.nodes[0].is_local ? relay.nodes[0].address : 0, to, data, size);
}
