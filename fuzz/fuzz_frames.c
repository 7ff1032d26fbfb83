/* However a TCP stream is cut into reads, the parser returns exactly the frames in it. The first
 * byte is the size of the reads. The rest is repeated, so that the longest frames complete. */
#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include "frames.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

enum { COPIES = 3 };

static void check_stream(const uint8_t *stream, const uint8_t *end, long read_bytes)
{
    web_frames frames = {0};
    for (const uint8_t *input = stream, *frame = stream; input < end;) {
        const uint8_t *read_end = end - input < read_bytes ? end : input + read_bytes;
        const int size = web_frames_next(&frames, &input, read_end);
        const long available = read_end - frame - WEB_FRAME_HEADER;
        const int announced = available < 0 ? 0 : frame[0] << 8 | frame[1];
        if (announced > WEB_FRAME_MAX) {
            assert(size == WEB_FRAME_TOO_LONG);
            return;
        }
        if (announced > available) {
            assert(size == WEB_FRAME_INCOMPLETE && input == read_end);
            continue;
        }
        assert(size == announced && input == frame + WEB_FRAME_HEADER + size);
        assert(memcmp(frames.buffer, frame, (size_t)(input - frame)) == 0);
        frame = input;
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    if (len < 2) return 0;
    const size_t size = len - 1;
    uint8_t *stream = malloc(COPIES * size);
    for (size_t i = 0; i < COPIES; i++) memcpy(stream + i * size, data + 1, size);
    check_stream(stream, stream + COPIES * size, 1 + data[0] * data[0]);
    free(stream);
    return 0;
}
