/* Searches a set of address ranges, as srpnode/core/ranges.py packs it. */
#ifndef SRP_RANGES_H
#define SRP_RANGES_H

#include <stdbool.h>
#include <stdint.h>
#include "wire.h"

/* An IPv6 or IPv4-mapped address as a number. */
typedef struct srp_edge {
    uint64_t high, low;
} srp_edge;

static inline srp_edge srp_ipv4_edge(uint32_t addr) { return (srp_edge){0, 0xffff00000000 | addr}; }

static inline srp_edge srp_ipv6_edge(const uint8_t *address)
{
    return (srp_edge){(uint64_t)srp_get32(address) << 32 | srp_get32(address + 4),
                      (uint64_t)srp_get32(address + 8) << 32 | srp_get32(address + 12)};
}

static inline bool srp_has_reached(srp_edge address, srp_edge edge)
{
    __extension__ typedef unsigned __int128 wide;
    return ((wide)address.high << 64 | address.low) >= ((wide)edge.high << 64 | edge.low);
}

/* The sorted edges begin and end ranges in turn, so this counts those that an address has reached.
 * After the first comparison of this binary search, each step is a power of two. It is kept in
 * bytes, which saves a multiplication in each round. */
static inline bool srp_is_in_ranges(const srp_edge *edges, uint32_t count, srp_edge address)
{
    if (count == 0) return false;
    const uint32_t power = 1u << (31 - __builtin_clz(count));
    const srp_edge *next = edges; /* the address has reached all edges before this one */
    if (srp_has_reached(address, edges[power - 1])) next += count - power + 1;
    for (size_t step = power / 2 * sizeof *edges; step >= sizeof *edges; step /= 2) {
        const srp_edge *further = (const void *)((const char *)next + step);
        if (srp_has_reached(address, further[-1])) next = further;
    }
    return (next - edges) % 2 != 0;
}

#endif
