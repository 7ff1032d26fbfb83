#include "frames.h"
#include <stdbool.h>
#include <string.h>

static bool fill(web_frames *frames, uint32_t wanted, const uint8_t **input, const uint8_t *end)
{
    if (frames->filled >= wanted) return true;
    const uint32_t missing = wanted - frames->filled, available = (uint32_t)(end - *input);
    const uint32_t size = missing < available ? missing : available;
    memcpy(frames->buffer + frames->filled, *input, size);
    frames->filled += size;
    *input += size;
    return size == missing;
}

int web_frames_next(web_frames *frames, const uint8_t **input, const uint8_t *end)
{
    if (!fill(frames, WEB_FRAME_HEADER, input, end)) return WEB_FRAME_INCOMPLETE;
    const int size = frames->buffer[0] << 8 | frames->buffer[1];
    if (size > WEB_FRAME_MAX) return WEB_FRAME_TOO_LONG;
    if (!fill(frames, WEB_FRAME_HEADER + (uint32_t)size, input, end)) return WEB_FRAME_INCOMPLETE;
    frames->filled = 0;
    return size;
}
