/* Whatever a page, a node or a peer outside says, only its bytes are read, and the page reaches
 * nobody who was not introduced. First byte: who speaks. */
#include "admission.c"
#include "meter.c"
#include "relay.c"

#include <stdlib.h>

#define CHECK(x)                                                                                   \
    do {                                                                                           \
        if (!(x)) abort();                                                                         \
    } while (0)

enum { PAGE, NODE, PEER, LABEL, SPEAKERS };

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

int64_t web_now_ms = 1;
uint64_t web_count[WEB_COUNTERS];

/* In the place of sctp.c and session.c: what goes to the page. */
bool web_sctp_send(web_channel *channel, const void *message, uint32_t size, bool retransmit)
{
    CHECK(!retransmit);
    CHECK(channel != NULL && message != NULL && size > HEAD && size <= HEAD + WEB_DATAGRAM_ROOM);
    return true;
}
bool web_tcp_send(uint32_t id, const void *message, uint32_t size)
{
    return id == 0 && web_sctp_send(&(web_channel){0}, message, size, false);
}
void web_session_prove(web_session *session, const uint8_t *answer, uint32_t size)
{
    CHECK(session != NULL && (size == 0 || answer != NULL));
}
bool web_session_allow_bytes(const web_session *session, web_charge charge)
{
    return session != NULL && charge.size != 0;
}
web_session *web_session_next(uint32_t *at)
{
    CHECK(at != NULL);
    return NULL;
}
void web_session_end(web_session *session) { CHECK(session != NULL); }

/* Nobody leads the page into a private network. */
static void check_contacts(const web_session *page)
{
    for (const web_contact *c = page->endpoint.contacts; c->until_ms != 0; c++)
        CHECK(c->port >= PRIVILEGED_PORTS && srp_scope_of(c->address) == SRP_SCOPE_PUBLIC);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    static web_session page = {.endpoint.fd = -1, .endpoint.is_checked = true}; /* nothing leaves */
    const place friend = {0xc6336409, 4000};
    const web_node node = {0xc6336401, INADDR_LOOPBACK, 3511, 3513, 3511, false};
    uint16_t port;
    uint64_t ticket;
    if (len < 2 || len > 1500) return 0;
    memset(page.endpoint.contacts, 0, sizeof page.endpoint.contacts);
    page.endpoint.admitted_until_ms[0] = INT64_MAX;
    web_relay_set_nodes(&node, 1);
    const uint32_t size = (uint32_t)len - 1;
    switch (data[0] % SPEAKERS) {
    case PAGE:
        add_contact(&page, friend, WEB_CONTACTS);
        web_relay_from_page(&page, data + 1, size);
        break;
    case NODE: learn_contact(&page, true, data + 1, size); break;
    case PEER:
        add_contact(&page, friend, WEB_CONTACTS)->is_introducer = true;
        receive_from_peer(&page, friend, data + 1, size);
        break;
    default: CHECK(!read_label(data + 1, size, &port, &ticket));
    }
    check_contacts(&page);
    return 0;
}
