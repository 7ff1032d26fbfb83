/* Splits a byte stream into frames, each behind a length of two bytes (RFC 4571). */
#ifndef WEB_FRAMES_H
#define WEB_FRAMES_H

#include <stdint.h>

enum { WEB_FRAME_HEADER = 2, WEB_FRAME_MAX = 2000 };
enum { WEB_FRAME_INCOMPLETE = -1, WEB_FRAME_TOO_LONG = -2 };

typedef struct web_frames {
    uint32_t filled;
    uint8_t buffer[WEB_FRAME_HEADER + WEB_FRAME_MAX];
} web_frames;

/* Consumes input up to the end of the next frame and returns its size, or a negative constant from
 * above. The frame follows its header in `buffer` until the next call. */
int web_frames_next(web_frames *frames, const uint8_t **input, const uint8_t *end);

#endif
