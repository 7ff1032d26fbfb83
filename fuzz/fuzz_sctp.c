/* Whatever packets a browser sends in its association, the gateway reads only their bytes, and
 * answers with packets that fit a datagram. An input is packets, each behind its length. */
#include "sctp.h"
#include <arpa/inet.h>
#include <stdlib.h>
#include <string.h>
#include "counts.h"

#define CHECK(x)                                                                                   \
    do {                                                                                           \
        if (!(x)) abort();                                                                         \
    } while (0)

enum { TAG_AT = 4, TYPE_AT = 12, INITIATE_TAG_AT = 16, HEADER = 12, INIT = 1, PACKET_MAX = 1500 };

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

uint64_t web_count[WEB_COUNTERS];

static const uint8_t no_tag[4];
static uint8_t tag[4]; /* that usrsctp wants to see in our packets */
static uint64_t read_bytes;

static void on_packet(uint32_t session, const void *packet, uint32_t size)
{
    CHECK(session != 0 && size >= HEADER && size <= PACKET_MAX);
    if (((const uint8_t *)packet)[TYPE_AT] == INIT)
        memcpy(tag, (const uint8_t *)packet + INITIATE_TAG_AT, sizeof tag);
}

static void read_all(uint32_t session, uint16_t stream, const uint8_t *data, uint32_t size)
{
    CHECK(session != 0);
    for (uint32_t i = 0; i < size; i++) read_bytes += data[i] + stream;
}

static void on_end(uint32_t session) { CHECK(session != 0); }

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    static const web_sctp_events events = {on_packet, read_all, read_all, on_end};
    static uint32_t session;
    web_channel channel;
    if (session == 0) web_sctp_start(&events);
    CHECK(web_sctp_open(++session, &channel));
    while (len > 2) {
        uint8_t packet[PACKET_MAX];
        size_t size = (size_t)(data[0] << 8 | data[1]) % PACKET_MAX;
        data += 2;
        len -= 2;
        if (size > len) size = len;
        memcpy(packet, data, size);
        /* The tag of an INIT is 0, all others have ours. */
        if (size > TYPE_AT) memcpy(packet + TAG_AT, packet[TYPE_AT] == INIT ? no_tag : tag, 4);
        web_sctp_receive(session, packet, (uint32_t)size);
        data += size;
        len -= size;
    }
    web_sctp_tick(100);
    web_sctp_close(session, &channel);
    return 0;
}
