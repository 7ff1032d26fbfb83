/* Decodes and encodes SRP datagrams (version 6). The reference peer does it in latica/packets.js.
 */
#ifndef SRP_WIRE_H
#define SRP_WIRE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#define SRP_MAGIC 0x03050b11u
#define SRP_VERSION 6
#define SRP_TYPE_OFFSET 4 /* offsets in a datagram */
#define SRP_VERSION_OFFSET 5
#define SRP_CLOCK_OFFSET 7
#define SRP_HOPS_OFFSET 11
#define SRP_INDEX_OFFSET 15
#define SRP_TTL_OFFSET 19
#define SRP_FIELDS_OFFSET 23 /* of the first field's length */
#define SRP_HOPS_MAX 16
#define SRP_CLOCK_WRAP 2000000000u
#define SRP_TTL_MS 21600000u

enum {
    SRP_DATAGRAM_MAX = 1421, /* every field full */
    SRP_MESSAGE_MAX = 1024
};

enum srp_type {
    SRP_PING = 1,
    SRP_PONG,
    SRP_INTRO,
    SRP_JOIN,
    SRP_PUBLISH,
    SRP_STREAM,
    SRP_SYNC,
    SRP_QUERY,
    SRP_TYPES
};

enum srp_field {
    SRP_CLUSTER_ID,
    SRP_SUBCLUSTER_ID,
    SRP_PREVIOUS_ID,
    SRP_PACKET_ID,
    SRP_NEXT_ID,
    SRP_USR1,
    SRP_USR2,
    SRP_USR3,
    SRP_USR4,
    SRP_MESSAGE,
    SRP_SIG,
    SRP_FIELDS
};

/* Why a datagram is not a packet. SRP_OK = 0. Names for counters: srp_decode_result_name(). */
enum srp_decode_result {
    SRP_OK = 0,
    SRP_BAD_SHORT,   /* truncated in the header or a length prefix */
    SRP_BAD_MAGIC,   /* wrong magic bytes: not an SRP packet */
    SRP_BAD_TYPE,    /* unknown packet type */
    SRP_BAD_VERSION, /* unsupported protocol version */
    SRP_BAD_LENGTH,  /* a field is longer than its maximum or runs past the end */
    SRP_BAD_JSON,    /* the message of a JSON type is not a JSON object */
    SRP_BAD_DEEP,    /* JSON with too many levels */
    SRP_BAD_KEY,     /* a key outside the type's schema */
    SRP_BAD_MISSING, /* a required key is absent */
    SRP_BAD_VALUE,   /* a value of the wrong type or range */
    SRP_DECODE_RESULTS
};

typedef struct srp_span {
    uint16_t at;  /* offset in the datagram */
    uint16_t len; /* bytes */
} srp_span;

typedef struct srp_frame {
    uint8_t type;
    uint16_t version;
    uint32_t clock, hops;
    int32_t index;
    uint32_t ttl;
    uint32_t size; /* up to the end of sig. 0: not read, or refused */
    srp_span field[SRP_FIELDS];
} srp_frame;

/* Numbers of the frame have the highest byte first. */
static inline uint32_t srp_get32(const uint8_t *p)
{
    return (uint32_t)p[0] << 24 | (uint32_t)p[1] << 16 | (uint32_t)p[2] << 8 | p[3];
}
static inline void srp_put32(uint8_t *p, uint32_t value)
{
    p[0] = (uint8_t)(value >> 24);
    p[1] = (uint8_t)(value >> 16);
    p[2] = (uint8_t)(value >> 8);
    p[3] = (uint8_t)value;
}

/* Reads the frame. Checks type, version and lengths, but not the message. */
enum srp_decode_result srp_decode(const uint8_t *data, uint32_t len, srp_frame *frame);

/* The same, but faster if the fields are as long as those of the last datagram. `frame` is the
 * frame of the last datagram, or has size 0. */
enum srp_decode_result srp_decode_next(const uint8_t *data, uint32_t len, srp_frame *frame);

/* Zeroes a small struct whose size is a multiple of 8. Compilers use a string instruction for
 * memset, which is slower for small sizes. */
static inline void srp_clear(void *at, size_t bytes)
{
    typedef uint64_t __attribute__((may_alias)) word;
    for (word *p = at, *end = p + bytes / sizeof *p; p < end; p++) {
        *p = 0;
        __asm__("" : "+r"(p));
    }
}

/* Ids of peers and packets have 32 bytes. */
static inline bool srp_is_same_id(const uint8_t a[32], const uint8_t b[32])
{
    return memcmp(a, b, 32) == 0;
}
static inline void srp_copy_id(uint8_t to[32], const uint8_t id[32]) { memcpy(to, id, 32); }

/* A cluster id has 1 to 32 bytes. Rules and applications see it padded with zeros. */
static inline void srp_pad_id(uint8_t to[32], const uint8_t *id, uint32_t len)
{
    if (len == 32) { /* a constant size needs no call */
        srp_copy_id(to, id);
        return;
    }
    memset(to, 0, 32);
    memcpy(to, id, len);
}

/* Whether the field is unset: empty, or one zero byte. */
static inline bool srp_is_unset(const uint8_t *data, srp_span s)
{
    return s.len == 0 || (s.len == 1 && data[s.at] == 0);
}

/* Times in fields are decimal digits. Reads the number at the beginning of a field, like parseInt
 * of JavaScript. Returns -1 without a number. */
int64_t srp_read_decimal(const uint8_t *at, uint32_t len);
/* Writes a number, and 0 for a negative one. Returns the number of digits. */
uint32_t srp_write_decimal(int64_t value, uint8_t out[20]);

/* A field to encode. NULL: unset, which is one zero byte in the datagram. */
typedef struct srp_bytes {
    const uint8_t *at;
    uint32_t len;
} srp_bytes;

typedef struct srp_draft {
    uint8_t type;
    uint32_t clock, hops;
    int32_t index;
    uint32_t ttl;
    srp_bytes field[SRP_FIELDS];
} srp_draft;

/* Sets the defaults of the protocol: clock 1, hops 0, index -1, ttl 6 h, all fields unset. */
void srp_init_draft(srp_draft *packet, uint8_t type);

/* Writes a datagram. An unset packetId becomes SHA-256(previousId ‖ message ‖ nextId). The message
 * may already stand at its place in out, srp_message_offset(packet). Returns the size in bytes, 0
 * if a field is too long or cap is too small. */
uint32_t srp_encode(const srp_draft *packet, uint8_t *out, uint32_t cap);

/* The offset of the message in the encoded datagram. */
uint32_t srp_message_offset(const srp_draft *packet);

const char *srp_decode_result_name(enum srp_decode_result result); /* "short", "magic", … */
const char *srp_type_name(uint8_t type);                           /* "ping", … */

#endif
