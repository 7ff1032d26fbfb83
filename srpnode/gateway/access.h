/* The operator's rules about client networks. */
#ifndef WEB_ACCESS_H
#define WEB_ACCESS_H

#include "path.h"

enum { WEB_RULES_MAX = 512 };

typedef struct web_rule {
    struct in6_addr network; /* IPv4 networks are IPv4-mapped */
    uint8_t prefix_bits;     /* of 128 */
    bool allow;
} web_rule;

/* The first matching rule decides, otherwise `allow_others`. */
void web_access_set(const web_rule *rules, uint32_t count, bool allow_others);

/* Applies the rules to a client, and counts a refusal. */
bool web_access_admit(const web_path *path);

#endif
