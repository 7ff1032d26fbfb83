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
    uint16_t port; /* of the browser */
} web_path;

static inline bool web_is_same_browser(const web_path *a, const web_path *b)
{
    return a->port == b->port && memcmp(&a->browser, &b->browser, sizeof a->browser) == 0;
}

/* Tells browsers apart in tables. */
static inline uint64_t web_hash_path(const srp_key *key, const web_path *path)
{
    uint8_t bytes[18];
    memcpy(bytes, &path->browser, 16);
    memcpy(bytes + 16, &path->port, 2);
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

#endif
