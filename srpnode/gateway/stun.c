#include "stun.h"
#include <string.h>
#include "digest.h"

enum {
    HEADER = 20,
    BINDING_REQUEST = 0x0001,
    BINDING_SUCCESS = 0x0101,
    BINDING_ERROR = 0x0111,
    MAGIC = 0x2112a442,
    USERNAME = 0x0006,
    MESSAGE_INTEGRITY = 0x0008,
    ERROR_CODE = 0x0009,
    XOR_MAPPED_ADDRESS = 0x0020,
    FINGERPRINT = 0x8028,
    FINGERPRINT_XOR = 0x5354554e,
    SHA1_SIZE = 20,
    SHA1_BLOCK = 64 /* a longer key would have to be hashed first */
};

static uint16_t read16(const uint8_t *at) { return (uint16_t)(at[0] << 8 | at[1]); }
static void write16(uint8_t *at, uint32_t value)
{
    at[0] = (uint8_t)(value >> 8);
    at[1] = (uint8_t)value;
}
static void write32(uint8_t *at, uint32_t value)
{
    write16(at, value >> 16);
    write16(at + 2, value);
}

bool web_is_stun(const uint8_t *data, uint32_t size)
{
    static const uint8_t magic[] = {MAGIC >> 24, MAGIC >> 16 & 255, MAGIC >> 8 & 255, MAGIC & 255};
    return size >= HEADER && data[0] < 4 && memcmp(data + 4, magic, sizeof magic) == 0;
}

/* HMAC-SHA1 over the first `size` bytes of a message, as if it ended behind this attribute. */
static void compute_integrity(const web_stun *request, const uint8_t *message, uint32_t size,
                              uint8_t out[SHA1_SIZE])
{
    uint8_t inner[SHA1_BLOCK] = {0}, outer[SHA1_BLOCK], digest[SHA1_SIZE], head[4];
    memcpy(inner, request->user, request->user_size);
    for (int i = 0; i < SHA1_BLOCK; i++) {
        outer[i] = inner[i] ^ 0x5c;
        inner[i] ^= 0x36;
    }
    memcpy(head, message, 2);
    write16(head + 2, size + 4 + SHA1_SIZE - HEADER);
    srp_sha1((srp_part[]){{inner, SHA1_BLOCK}, {head, 4}, {message + 4, size - 4}}, 3, digest);
    srp_sha1((srp_part[]){{outer, SHA1_BLOCK}, {digest, SHA1_SIZE}}, 2, out);
}

/* USERNAME is "ours:theirs". False: there is no fragment of ours that can be a key. */
static bool read_username(const uint8_t *text, uint32_t size, web_stun *request)
{
    const uint8_t *colon = memchr(text, ':', size);
    if (colon == NULL || colon == text || colon - text > SHA1_BLOCK) return false;
    request->user = text;
    request->user_size = (uint32_t)(colon - text);
    return true;
}

bool web_stun_read(const uint8_t *data, uint32_t size, web_stun *request)
{
    uint32_t integrity_at = 0;
    *request = (web_stun){.transaction = data + 4};
    if (!web_is_stun(data, size) || size > WEB_STUN_REQUEST_MAX || size % 4 != 0 ||
        read16(data) != BINDING_REQUEST || read16(data + 2) != size - HEADER)
        return false;
    for (uint32_t at = HEADER, length; at < size; at += 4 + (length + 3) / 4 * 4) {
        const uint16_t type = read16(data + at);
        length = read16(data + at + 2);
        if (length > size - at - 4) return false;
        if (type == USERNAME && !read_username(data + at + 4, length, request)) return false;
        if (type == MESSAGE_INTEGRITY) {
            if (length != SHA1_SIZE) return false;
            integrity_at = at;
            break; /* what follows is not protected */
        }
    }
    if (request->user == NULL) return true;
    uint8_t expected[SHA1_SIZE];
    if (integrity_at == 0) return false;
    compute_integrity(request, data, integrity_at, expected);
    return memcmp(expected, data + integrity_at + 4, SHA1_SIZE) == 0;
}

/* CRC-32 of ITU V.42 */
static uint32_t compute_crc(const uint8_t *data, uint32_t size)
{
    uint32_t crc = ~0u;
    for (uint32_t i = 0; i < size; i++) {
        crc ^= data[i];
        for (int bit = 0; bit < 8; bit++) crc = crc >> 1 ^ (0xedb88320u & (0u - (crc & 1)));
    }
    return ~crc;
}

static void start_answer(const web_stun *request, uint16_t type, uint8_t *out)
{
    write16(out, type);
    memcpy(out + 4, request->transaction, 16);
}

static uint8_t *start_attribute(uint8_t *out, uint32_t *size, uint16_t type, uint16_t length)
{
    uint8_t *at = out + *size;
    write16(at, type);
    write16(at + 2, length);
    *size += 4 + length;
    write16(out + 2, *size - HEADER);
    return at + 4;
}

/* Adds what only ICE needs. */
static uint32_t finish_answer(const web_stun *request, uint8_t *out, uint32_t size)
{
    if (request->user == NULL) return size;
    uint32_t end = size;
    compute_integrity(request, out, size, start_attribute(out, &end, MESSAGE_INTEGRITY, SHA1_SIZE));
    size = end;
    uint8_t *crc = start_attribute(out, &end, FINGERPRINT, 4);
    write32(crc, compute_crc(out, size) ^ FINGERPRINT_XOR);
    return end;
}

uint32_t web_stun_answer(const web_stun *request, const web_path *from,
                         uint8_t out[WEB_STUN_ANSWER_MAX])
{
    uint32_t size = HEADER;
    const bool ipv4 = IN6_IS_ADDR_V4MAPPED(&from->browser);
    const uint32_t address_size = ipv4 ? 4 : 16;
    start_answer(request, BINDING_SUCCESS, out);
    uint8_t *value = start_attribute(out, &size, XOR_MAPPED_ADDRESS, (uint16_t)(4 + address_size));
    value[0] = 0;
    value[1] = ipv4 ? 1 : 2;
    write16(value + 2, from->port ^ (MAGIC >> 16));
    for (uint32_t i = 0; i < address_size; i++)
        value[4 + i] = from->browser.s6_addr[16 - address_size + i] ^ request->transaction[i];
    return finish_answer(request, out, size);
}

uint32_t web_stun_refuse(const web_stun *request, uint8_t out[WEB_STUN_ANSWER_MAX])
{
    uint32_t size = HEADER;
    start_answer(request, BINDING_ERROR, out);
    memcpy(start_attribute(out, &size, ERROR_CODE, 4), (uint8_t[]){0, 0, 4, 3}, 4);
    return finish_answer(request, out, size);
}
