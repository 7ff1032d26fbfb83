/* Reads and writes the JSON messages of ping, pong, intro, join and query. The reference peer
 * defines them in latica/packets.js. */
#ifndef SRP_MESSAGE_H
#define SRP_MESSAGE_H

#include <stdint.h>
#include "wire.h"

/* The keys of all types, one bit each, in order of the length of their names. */
enum srp_message_key {
    SRP_JOIN_KEY = 1 << 0, /* "key" */
    SRP_PORT = 1 << 1,
    SRP_PING_ID = 1 << 2,
    SRP_UPTIME = 1 << 3,
    SRP_NAT_TYPE = 1 << 4,
    SRP_ADDRESS = 1 << 5,
    SRP_IS_PROBE = 1 << 6,
    SRP_IS_DEBUG = 1 << 7,
    SRP_WANTED_ID = 1 << 8, /* "packetId" of a query */
    SRP_REJECTED = 1 << 9,
    SRP_CACHE_SIZE = 1 << 10,
    SRP_TIMESTAMP = 1 << 11,
    SRP_REFLECTION_ID = 1 << 12,
    SRP_IS_CONNECTION = 1 << 13,
    SRP_IS_REFLECTION = 1 << 14,
    SRP_IS_RENDEZVOUS = 1 << 15,
    SRP_RENDEZVOUS_PORT = 1 << 16,
    SRP_RENDEZVOUS_TYPE = 1 << 17,
    SRP_REQUESTER_PEER_ID = 1 << 18,
    SRP_RESPONDER_PEER_ID = 1 << 19,
    SRP_CACHE_SUMMARY_HASH = 1 << 20,
    SRP_RENDEZVOUS_PEER_ID = 1 << 21,
    SRP_PROBE_EXTERNAL_PORT = 1 << 22,
    SRP_RENDEZVOUS_ADDRESS = 1 << 23,
    SRP_RENDEZVOUS_DEADLINE = 1 << 24,
    SRP_RENDEZVOUS_REQUESTER_PEER_ID = 1 << 25,
};

typedef struct srp_message {
    uint32_t has;   /* keys that are present and valid; all other values are undefined */
    uint32_t truth; /* keys with the value true */
    uint8_t requester_peer_id[32], responder_peer_id[32];
    uint8_t rendezvous_peer_id[32], rendezvous_requester_peer_id[32];
    uint8_t wanted_id[32];
    uint8_t cache_summary_hash[20];
    char reflection_id[14], ping_id[14];  /* NUL-terminated text, because answers repeat it */
    uint32_t address, rendezvous_address; /* IPv4, host byte order */
    uint16_t port, rendezvous_port, probe_external_port;
    uint8_t nat_type, rendezvous_type;
    double uptime, cache_size, timestamp, rendezvous_deadline; /* ms, packets, ms, ms */
    /* The text of "key" in the datagram. No peer uses it, but a relayed join keeps it. */
    const char *join_key;
    uint32_t join_key_bytes;
} srp_message;

enum { SRP_JOIN_KEY_MAX = 128 };

/* Whether a message has all of these keys. */
static inline bool srp_has(const srp_message *message, uint32_t keys)
{
    return (message->has & keys) == keys;
}

static inline bool srp_is_true(const srp_message *message, uint32_t key)
{
    return (message->truth & key) != 0;
}

/* Reads the message of a frame by its type. The result is the same as that of the reference peer,
 * except for the differences in docs/internals/protocol.md. Types without a JSON message have no
 * keys. A query is always valid, because an answer has the message of another packet. */
enum srp_decode_result srp_read_message(const uint8_t *data, const srp_frame *frame,
                                        srp_message *message);

/* Writes the keys of a message as compact JSON, short names first. Numbers are written as integers.
 * out has room for SRP_MESSAGE_MAX bytes. The bytes after the text are undefined. Returns the size
 * of the text, 0 for a type without a JSON message. */
uint32_t srp_write_message(uint8_t type, const srp_message *message, char *out);

/* Writes the keys without braces, each as ,"name":value. So the caller can reuse the common part of
 * several messages. */
uint32_t srp_write_keys(const srp_message *message, char *out);

/* The type of a NAT: bits for its mapping, and bits for its firewall. */
enum {
    SRP_NAT_UNKNOWN = 0,
    /* mapping: another outside port for each remote endpoint ("hard") */
    SRP_NAT_DEPENDENT = 1,
    SRP_NAT_INDEPENDENT = 3,    /* mapping: one outside port */
    SRP_NAT_KNOWN_PORT = 4,     /* firewall: only endpoints that were sent to */
    SRP_NAT_KNOWN_ADDRESS = 12, /* firewall: any port of an address that was sent to */
    SRP_NAT_ANY = 28,           /* firewall: everybody */
    SRP_NAT_ADDRESS_RESTRICTED = SRP_NAT_INDEPENDENT | SRP_NAT_KNOWN_ADDRESS,
    SRP_NAT_UNRESTRICTED = SRP_NAT_INDEPENDENT | SRP_NAT_ANY
};
static inline bool srp_nat_is_valid(unsigned nat)
{
    return nat <= SRP_NAT_UNRESTRICTED && (nat & 5) == 5;
}
static inline bool srp_nat_is_hard(unsigned nat) { return !(nat & 2); }
static inline bool srp_nat_lets_address_in(unsigned nat) { return (nat & 8) != 0; }

#endif
