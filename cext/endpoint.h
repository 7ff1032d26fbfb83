/* Where a peer is. */
#ifndef SRP_ENDPOINT_H
#define SRP_ENDPOINT_H

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

/* Which socket of an identity a datagram belongs to. */
enum {
    SRP_SOCKET_MAIN = 0,
    SRP_SOCKET_PROBE = 1,
    SRP_SOCKET_POOL = 2 /* 2 … 257: the hard-NAT pool */
};

/* An addr in 224.0.0.0/4 marks an IPv6 endpoint: no IPv4 datagram has a multicast source. The core
 * fills the other 28 bits (core/ipv6.pxd). */
#define SRP_IPV6 0xe0000000u
/* 192.0.0.8 (RFC 7600), for messages of a peer that has no IPv4 address. */
#define SRP_NO_IPV4 0xc0000008u
/* For IPv6, `local` is a number that the driver gives our address, plus this bit if it is private.
 */
#define SRP_LOCAL_PRIVATE 0x100u

/* Where a peer is, and how we reach it. Address and port identify the peer. */
typedef struct srp_endpoint {
    uint32_t addr; /* IPv4 address, or SRP_IPV6 */
    uint16_t port;
    uint16_t socket;   /* own socket: SRP_SOCKET_… */
    uint32_t local;    /* own address, 0: the kernel chooses */
    uint8_t addr6[16]; /* for IPv4, see srp_interface_of() */
} srp_endpoint;

static inline bool srp_is_ipv6(uint32_t addr) { return addr >> 28 == SRP_IPV6 >> 28; }

/* A multicast address becomes 0.0.0.0, so that no message can name an IPv6 endpoint this way. */
static inline srp_endpoint srp_ipv4_endpoint(uint32_t addr, uint16_t port)
{
    return (srp_endpoint){.addr = srp_is_ipv6(addr) ? 0 : addr, .port = port};
}

/* The index of the interface on which an IPv4 datagram arrived, or 0 if the driver does not know.
 * It takes the place of the IPv6 address, so that endpoints stay small. */
static inline uint32_t srp_interface_of(const srp_endpoint *source)
{
    uint32_t index;
    memcpy(&index, source->addr6, sizeof index);
    return index;
}

static inline void srp_set_interface(srp_endpoint *source, uint32_t index)
{
    memcpy(source->addr6, &index, sizeof index);
}

static inline bool srp_is_same_address(const srp_endpoint *a, const srp_endpoint *b)
{
    return a->addr == b->addr && (!srp_is_ipv6(a->addr) || memcmp(a->addr6, b->addr6, 16) == 0);
}

static inline bool srp_is_same_endpoint(srp_endpoint a, srp_endpoint b)
{
    return a.port == b.port && srp_is_same_address(&a, &b);
}

/* The kind of network that an address belongs to (RFC 6890). Documentation networks count as
 * public, because test networks use them. */
enum { SRP_SCOPE_INVALID, SRP_SCOPE_LOOPBACK, SRP_SCOPE_PRIVATE, SRP_SCOPE_PUBLIC };
static inline int srp_scope_of(uint32_t addr)
{
    const uint32_t a = addr >> 24, b = addr >> 16;
    if (a == 127) return SRP_SCOPE_LOOPBACK;
    if (a == 0 || a >= 224) return SRP_SCOPE_INVALID;
    if (a == 10 || (b >= 0xac10 && b <= 0xac1f) || b == 0xc0a8 || b == 0xa9fe ||
        (b >= 0x6440 && b <= 0x647f))
        return SRP_SCOPE_PRIVATE;
    return SRP_SCOPE_PUBLIC;
}

/* Whether an IPv4 address may be on the link of our own, so that a datagram to it waits for ARP.
 * Only private subnets are larger than a /16. */
static inline bool srp_may_be_on_link(uint32_t addr, uint32_t own)
{
    const int scope = srp_scope_of(addr);
    return scope == SRP_SCOPE_PRIVATE || (scope == SRP_SCOPE_PUBLIC && addr >> 16 == own >> 16);
}

/* Public: 2000::/3 and the NAT64 prefixes in 64:ff9b::/32. Private: fc00::/7. A link-local address
 * is invalid, because an endpoint names no interface. */
static inline int srp_scope_of_ipv6(const uint8_t *address)
{
    static const uint8_t loopback[16] = {[15] = 1}, nat64[4] = {0, 0x64, 0xff, 0x9b};
    if (address[0] >> 5 == 1 || memcmp(address, nat64, 4) == 0) return SRP_SCOPE_PUBLIC;
    if ((address[0] & 0xfe) == 0xfc) return SRP_SCOPE_PRIVATE;
    return memcmp(address, loopback, 16) == 0 ? SRP_SCOPE_LOOPBACK : SRP_SCOPE_INVALID;
}

static inline int srp_scope_at(srp_endpoint at)
{
    return srp_is_ipv6(at.addr) ? srp_scope_of_ipv6(at.addr6) : srp_scope_of(at.addr);
}

#endif
