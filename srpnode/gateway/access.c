#include "access.h"
#include "counts.h"

static struct {
    web_rule rules[WEB_RULES_MAX];
    uint32_t count;
    bool allow_others;
} policy;

void web_access_set(const web_rule *rules, uint32_t count, bool allow_others)
{
    memcpy(policy.rules, rules, count * sizeof *rules);
    policy.count = count;
    policy.allow_others = allow_others;
}

static bool matches(const web_rule *rule, const struct in6_addr *address)
{
    const unsigned bytes = rule->prefix_bits / 8, bits = rule->prefix_bits % 8;
    return IN6_IS_ADDR_V4MAPPED(address) == IN6_IS_ADDR_V4MAPPED(&rule->network) &&
           memcmp(address, &rule->network, bytes) == 0 &&
           (bits == 0 ||
            (address->s6_addr[bytes] ^ rule->network.s6_addr[bytes]) >> (8 - bits) == 0);
}

bool web_access_admit(const web_path *path)
{
    uint32_t i = 0;
    while (i < policy.count && !matches(&policy.rules[i], &path->browser)) i++;
    const bool allow = i < policy.count ? policy.rules[i].allow : policy.allow_others;
    web_count[WEB_DROP_DENIED] += !allow;
    return allow;
}
