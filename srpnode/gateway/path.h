/* Where a browser is, and at which of our addresses it talks to us. IPv4 addresses are
 * IPv4-mapped. */
#ifndef WEB_PATH_H
#define WEB_PATH_H

#include <netinet/in.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>
#include "digest.h"

typedef struct web_path {
    struct in6_addr browser;
    struct in6_addr own;
    uint16_t port;       /* of the browser */
    uint32_t connection; /* ID of its TCP connection; 0: UDP */
} web_path;

/* A socket has the family AF_INET only on a kernel without IPv6. */
typedef union web_sockaddr {
    struct sockaddr any;
    struct sockaddr_in ipv4;
    struct sockaddr_in6 ipv6;
} web_sockaddr;

static inline struct in6_addr web_map_ipv4(struct in_addr address)
{
    return (struct in6_addr){.s6_addr32 = {0, 0, htonl(0xffff), address.s_addr}};
}

static inline web_path web_path_from(const web_sockaddr *from)
{
    if (from->any.sa_family == AF_INET)
        return (web_path){.browser = web_map_ipv4(from->ipv4.sin_addr),
                          .port = ntohs(from->ipv4.sin_port)};
    return (web_path){.browser = from->ipv6.sin6_addr, .port = ntohs(from->ipv6.sin6_port)};
}

static inline bool web_is_same_browser(const web_path *a, const web_path *b)
{
    return a->port == b->port && a->connection == b->connection &&
           memcmp(&a->browser, &b->browser, sizeof a->browser) == 0;
}

/* Tells browsers apart in tables. */
static inline uint64_t web_hash_path(const srp_key *key, const web_path *path)
{
    uint8_t bytes[22];
    memcpy(bytes, &path->browser, 16);
    memcpy(bytes + 16, &path->port, 2);
    memcpy(bytes + 18, &path->connection, 4);
    return srp_hash(key, bytes, sizeof bytes);
}

/* Has the kernel choose our address for datagrams to this browser. */
static inline struct in6_addr web_any_own(const struct in6_addr *browser)
{
    struct in6_addr own = {0};
    if (IN6_IS_ADDR_V4MAPPED(browser)) memset(&own.s6_addr[10], 0xff, 2);
    return own;
}

/* What limits and the node's rules see as one address, and as one prefix: of IPv4 the address and
 * the /24, of IPv6 the /64 and the /48. */
static inline uint64_t web_address_of(const web_path *path)
{
    uint64_t address = 0;
    const bool ipv4 = IN6_IS_ADDR_V4MAPPED(&path->browser);
    memcpy(&address, &path->browser.s6_addr[ipv4 ? 12 : 0], ipv4 ? 4 : 8);
    return address;
}
static inline uint64_t web_prefix_of(const web_path *path)
{
    uint64_t prefix = 0;
    const bool ipv4 = IN6_IS_ADDR_V4MAPPED(&path->browser);
    memcpy(&prefix, &path->browser.s6_addr[ipv4 ? 12 : 0], ipv4 ? 3 : 6);
    return prefix;
}

/* The same as keys of tables. */
static inline uint32_t web_address_key(const srp_key *key, const web_path *path)
{
    return (uint32_t)srp_hash_word(key, web_address_of(path));
}
static inline uint32_t web_prefix_key(const srp_key *key, const web_path *path)
{
    return (uint32_t)srp_hash_word(key, ~web_prefix_of(path));
}

#endif
