#include "json.h"

#include <stddef.h>
#include <string.h>

#include "digest.h"

/* The character of an escape, by the letter after its backslash. 0 for other letters. */
static inline char unescape(uint8_t c)
{
    static const char letters[] = "\"\\/bfnrt", meanings[] = "\"\\/\b\f\n\r\t";
    const char *found = memchr(letters, c, sizeof letters - 1);
    return found == NULL ? 0 : meanings[found - letters];
}

/* The first byte that is a quote, a backslash or a control character; end without one. */
static inline const uint8_t *plain_end(const uint8_t *p, const uint8_t *end)
{
    /* Eight bytes at a time. A mark above the lowest one may be wrong, so only the lowest is used.
     */
    const uint64_t ones = UINT64_C(0x0101010101010101);
    for (; end - p >= 8; p += 8) {
        const uint64_t v = srp_load64(p), quote = v ^ ones * '"', slash = v ^ ones * '\\';
        const uint64_t marks =
            ((quote - ones) & ~quote) | ((slash - ones) & ~slash) | ((v - ones * 0x20) & ~v);
        if (marks & ones << 7) return p + (__builtin_ctzll(marks & ones << 7) >> 3);
    }
    while (p < end && *p != '"' && *p != '\\' && *p >= 0x20) p++;
    return p;
}

const uint8_t *srp_json_string(const uint8_t *p, const uint8_t *end, bool *escaped)
{
    *escaped = false;
    for (;;) {
        p = plain_end(p, end);
        if (p == end || *p < 0x20) return NULL;
        if (*p == '"') return p + 1;
        *escaped = true;
        if (end - p < 2) return NULL;
        if (p[1] == 'u') {
            if (end - p < 6) return NULL;
            for (int i = 2; i < 6; i++)
                if (srp_hex_digit(p[i]) < 0) return NULL;
            p += 6;
        } else {
            if (unescape(p[1]) == 0) return NULL;
            p += 2;
        }
    }
}

/* Appends decimal digits to a number. Digits without room in 64 bits are only counted. */
static inline const uint8_t *read_digits(const uint8_t *p, const uint8_t *end, uint64_t *value,
                                         int *dropped)
{
    for (unsigned digit; p < end && (digit = *p - '0') <= 9u; p++) {
        if (*value < UINT64_C(1000000000000000000))
            *value = 10 * *value + digit;
        else
            ++*dropped;
    }
    return p;
}

enum { SAFE_DIGITS = 18 };     /* so many always fit into 63 bits */
enum { EXPONENT_MAX = 10000 }; /* more than the exponent of a double and the digits of a datagram */

static double ten_to(int power)
{
    double result = 1;
    for (double square = 10; power > 0; power >>= 1, square *= square)
        if (power & 1) result *= square;
    return result;
}

__attribute__((noinline)) static const uint8_t *read_any_number(const uint8_t *p,
                                                                const uint8_t *end, double *value)
{
    const bool is_negative = p < end && *p == '-';
    const uint8_t *first = p += is_negative;
    uint64_t digits = 0, exponent = 0;
    int power = 0, beyond = 0;
    p = read_digits(p, end, &digits, &power);
    if (p == first || (*first == '0' && p - first > 1)) return NULL;
    if (p < end && *p == '.') {
        first = ++p;
        p = read_digits(p, end, &digits, &power);
        if (p == first) return NULL;
        power -= (int)(p - first);
    }
    if (p < end && (*p | 0x20) == 'e') {
        const bool goes_down = ++p < end && *p == '-';
        if (p < end && (*p == '-' || *p == '+')) p++;
        first = p;
        p = read_digits(p, end, &exponent, &beyond);
        if (p == first) return NULL;
        if (exponent > EXPONENT_MAX) exponent = EXPONENT_MAX;
        power += goes_down ? -(int)exponent : (int)exponent;
    }
    *value = (double)digits;
    if (power != 0 && digits != 0)
        *value = power < 0 ? *value / ten_to(-power) : *value * ten_to(power);
    if (is_negative) *value = -*value;
    return p;
}

const uint8_t *srp_json_number(const uint8_t *p, const uint8_t *end, double *value)
{
    /* Peers write only short natural numbers, which need no check for overflow. */
    const uint8_t *at = p, *limit = end - p > SAFE_DIGITS ? p + SAFE_DIGITS : end;
    int64_t whole = 0;
    for (unsigned digit; at < limit && (digit = *at - '0') <= 9u; at++) whole = 10 * whole + digit;
    if (at == p || at == limit || (*at != ',' && *at != '}') || (*p == '0' && at - p > 1))
        return read_any_number(p, end, value);
    *value = (double)whole;
    return at;
}

/* Skips the name of a member and its colon. */
static const uint8_t *skip_name(const uint8_t *p, const uint8_t *end)
{
    bool escaped;
    if (p == end || *p != '"') return NULL;
    p = srp_json_string(p + 1, end, &escaped);
    if (p != NULL) p = srp_json_blank(p, end);
    return p != NULL && p < end && *p == ':' ? srp_json_blank(p + 1, end) : NULL;
}

static const uint8_t *skip_word(const uint8_t *p, const uint8_t *end, const char *word, int size)
{
    return end - p >= size && memcmp(p, word, (size_t)size) == 0 ? p + size : NULL;
}

static const uint8_t *skip_value(const uint8_t *p, const uint8_t *end, int depth, bool *deep)
{
    bool escaped;
    double value;
    if (p == end) return NULL;
    if (*p == '"') return srp_json_string(p + 1, end, &escaped);
    if (*p == '{' || *p == '[') {
        const bool is_object = *p == '{';
        const uint8_t close = is_object ? '}' : ']';
        *deep |= depth == SRP_JSON_DEPTH;
        if (*deep) return NULL;
        p = srp_json_blank(p + 1, end);
        if (p < end && *p == close) return p + 1;
        do {
            p = srp_json_blank(p, end);
            if (is_object) p = skip_name(p, end);
            if (p != NULL) p = skip_value(p, end, depth + 1, deep);
            if (p == NULL) return NULL;
            p = srp_json_blank(p, end);
            if (p == end) return NULL;
        } while (*p++ == ',');
        return p[-1] == close ? p : NULL;
    }
    if (*p == 't') return skip_word(p, end, "true", 4);
    if (*p == 'f') return skip_word(p, end, "false", 5);
    if (*p == 'n') return skip_word(p, end, "null", 4);
    return srp_json_number(p, end, &value);
}

const uint8_t *srp_json_skip(const uint8_t *p, const uint8_t *end, bool *deep)
{
    *deep = false;
    return skip_value(srp_json_blank(p, end), end, 0, deep);
}

uint32_t srp_json_text(const uint8_t *p, const uint8_t *end, char *out, uint32_t cap)
{
    uint32_t n = 0;
    while (p < end) {
        if (n == cap) return cap + 1;
        int c = *p++;
        if (c == '\\' && *p == 'u') {
            c = 0;
            for (int i = 1; i <= 4; i++) c = c << 4 | srp_hex_digit(p[i]);
            p += 5;
        } else if (c == '\\') {
            c = unescape(*p++);
        }
        out[n++] = (char)(c < 0x80 ? c : 0xff);
    }
    return n;
}
