/* Two connections on a virtual link, in virtual time: pair SCENARIO SEED. */
#include <assert.h>
#include <gnutls/crypto.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "connection.h"

enum { CLIENT, SERVER, IN_TRANSIT_MAX = 8192, DELAY_MS = 20, PATIENCE_MS = 900000 };
enum { PACING_NS = 20000 };

/* Seeds and public keys of RFC 8032, section 7.1. */
static const char *const key_pairs[] = {
    "9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60"
    "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a",
    "4ccd089b28ff96da9db6c346ec114e0f5b8a319f35aba624da8cf6ed4fb8a6fb"
    "3d4017c3e843895a92b70aa74d1b7ebc9c982ccf2ec4968cc0cd55f12af4660c"};

static struct flight {
    uint64_t arrival_ms;
    uint32_t receiver, size;
    uint8_t data[QUIC_CARRIER_MAX];
} *in_transit[IN_TRANSIT_MAX];
static uint32_t in_transit_count;
static quic_connection *ends[2];
static uint64_t now_ms = 1;
static int fault_percent; /* of each kind: loss, duplication, reordering, corruption */
static struct bottleneck {
    uint64_t bytes_per_ms, queue_ms, free_us[2], last_ms[2];
    int loss_percent, jitter_ms;
    bool keeps_order;
} line;

#define NOW_NS (now_ms * NGTCP2_MILLISECONDS)

/* Replaces the function of GnuTLS, so that the seed also decides when BBR probes. */
int gnutls_rnd(gnutls_rnd_level_t level, void *data, size_t size)
{
    (void)level;
    for (size_t i = 0; i < size; i++) ((uint8_t *)data)[i] = lrand48();
    return 0;
}
#define STREAMS(end) (ends[end]->due_ns = 0, &ends[end]->streams)
#define RUN_UNTIL(condition)                                                                       \
    while (!(condition)) assert(step() < PATIENCE_MS && #condition)

static bool is_faulty(void) { return rand() % 100 < fault_percent; }

/* Returns when the carrier leaves the bottleneck, with jitter, or 0 if it is dropped. */
static uint64_t pass_line(uint32_t receiver, uint32_t size)
{
    enum { IP_AND_UDP = 28 };
    if (line.bytes_per_ms == 0) return now_ms;
    const uint64_t start_us = MAX(line.free_us[receiver], 1000 * now_ms);
    if (rand() % 100 < line.loss_percent || start_us / 1000 > now_ms + line.queue_ms) return 0;
    line.free_us[receiver] = start_us + 1000 * (size + IP_AND_UDP) / line.bytes_per_ms;
    const uint64_t due_ms = line.free_us[receiver] / 1000 + rand() % (line.jitter_ms + 1);
    line.last_ms[receiver] = MAX(line.last_ms[receiver], due_ms);
    return line.keeps_order ? line.last_ms[receiver] : due_ms;
}

static void transmit(uint32_t receiver, const srp_datagram *carrier)
{
    const uint64_t departure_ms = pass_line(receiver, carrier->len);
    if (departure_ms == 0 || is_faulty() || in_transit_count == IN_TRANSIT_MAX) return;
    struct flight *flight = in_transit[in_transit_count++] = malloc(sizeof *flight);
    flight->arrival_ms = departure_ms + DELAY_MS + (is_faulty() ? rand() % DELAY_MS : 0);
    flight->receiver = receiver;
    flight->size = carrier->len;
    memcpy(flight->data, carrier->data, carrier->len);
    if (is_faulty()) flight->data[rand() % carrier->len] ^= 1 << rand() % 8;
    if (is_faulty()) transmit(receiver, carrier);
}

static uint64_t step(void)
{
    static quic_burst burst;
    uint32_t left = 0;
    for (uint32_t i = 0; i < in_transit_count; i++) {
        struct flight *flight = in_transit[i];
        quic_connection *c = ends[flight->receiver];
        srp_frame frame = {0};
        if (flight->arrival_ms > now_ms) {
            in_transit[left++] = flight;
            continue;
        }
        if (quic_read_carrier(flight->data, flight->size, c->route.sender, &frame))
            quic_receive(c, flight->data, &frame, NOW_NS);
        free(flight);
    }
    in_transit_count = left;
    for (int end = CLIENT; end <= SERVER; end++) {
        /* Pacing needs a finer clock than the link. */
        for (uint64_t ns = NOW_NS; ns < NOW_NS + NGTCP2_MILLISECONDS; ns += PACING_NS) {
            if (ends[end]->due_ns >= NOW_NS + NGTCP2_MILLISECONDS) break;
            if (ends[end]->due_ns > ns) continue;
            quic_send(ends[end], &burst, ns);
            for (uint32_t i = 0; i < burst.count; i++) transmit(!end, &burst.item[i]);
        }
    }
    return ++now_ms;
}

static void run_for(uint64_t ms)
{
    while (ms-- > 0) step();
}

/* misinformed: the end that expects another key, or -1 */
static void start(int misinformed)
{
    for (int end = CLIENT; end <= SERVER; end++) {
        quic_setup setup = {
            .route = {.connection_id = 1, .cluster_bytes = 32, .receiver = {!end}, .sender = {end}},
            .is_server = end};
        for (int i = 0; i < 64; i++) sscanf(key_pairs[end] + 2 * i, "%2hhx", &setup.keys.own[i]);
        for (int i = 0; i < 32; i++)
            sscanf(key_pairs[!end] + 64 + 2 * i, "%2hhx", &setup.keys.other[i]);
        setup.keys.other[0] ^= end == misinformed;
        ends[end] = quic_new(&setup, NOW_NS);
    }
}

static void establish(int faults)
{
    start(-1);
    step();
    fault_percent = faults; /* a server exists only once a first packet has arrived */
    RUN_UNTIL(ends[CLIENT]->state == QUIC_OPEN && ends[SERVER]->state == QUIC_OPEN);
    assert(memcmp(ends[CLIENT]->binding, ends[SERVER]->binding, 32) == 0);
}

static uint8_t byte_at(const quic_stream *stream, uint64_t offset)
{
    return (offset + stream->id) % 251;
}

static void write_pattern(int end, quic_stream *stream, size_t size)
{
    uint8_t *data = malloc(size);
    for (size_t i = 0; i < size; i++) data[i] = byte_at(stream, stream->out.end + i);
    assert(quic_stream_write(stream, data, size));
    ends[end]->due_ns = 0;
    free(data);
}

/* Reads and checks some of what has arrived. Returns the number of bytes read so far. */
static uint64_t read_pattern(int end, quic_stream *stream)
{
    static uint8_t data[100000];
    const uint64_t offset = stream->in.start, wanted = rand() % sizeof data;
    const size_t size = MIN(stream->in.end - offset, wanted);
    if (size > 0) quic_stream_read(STREAMS(end), stream, data, size);
    for (size_t i = 0; i < size; i++) assert(data[i] == byte_at(stream, offset + i));
    return offset + size;
}

static void open_stream(quic_stream *pair[2], size_t size)
{
    RUN_UNTIL((pair[CLIENT] = quic_stream_open(STREAMS(CLIENT))));
    write_pattern(CLIENT, pair[CLIENT], size);
    RUN_UNTIL((pair[SERVER] = quic_stream_find(&ends[SERVER]->streams, pair[CLIENT]->id)));
}

/* More requests than the stream limit. Each end closes as soon as it has read enough, or aborts. */
static void requests(void)
{
    establish(2);
    for (int i = 0; i < QUIC_STREAMS_MAX + 100; i++) {
        quic_stream *pair[2];
        const size_t size = 1 + rand() % (i % 128 ? 2000 : 200000);
        open_stream(pair, size);
        if (i % 5 == 0) {
            quic_stream_release(STREAMS(i % 2), pair[i % 2]);
            RUN_UNTIL(pair[!(i % 2)]->is_over);
            assert(!pair[!(i % 2)]->has_fin);
            quic_stream_release(STREAMS(!(i % 2)), pair[!(i % 2)]);
            continue;
        }
        RUN_UNTIL(read_pattern(SERVER, pair[SERVER]) == size);
        write_pattern(SERVER, pair[SERVER], size);
        if (i % 2) quic_stream_close(STREAMS(SERVER), pair[SERVER]);
        RUN_UNTIL(read_pattern(CLIENT, pair[CLIENT]) == size);
        quic_stream_close(STREAMS(CLIENT), pair[CLIENT]);
        RUN_UNTIL(pair[CLIENT]->is_over && pair[SERVER]->is_over);
        assert(!pair[CLIENT]->has_lost_bytes && !pair[SERVER]->has_lost_bytes);
        assert(i % 2 || pair[SERVER]->has_fin);
        for (int end = CLIENT; end <= SERVER; end++) quic_stream_release(STREAMS(end), pair[end]);
    }
    RUN_UNTIL(ends[CLIENT]->streams.count + ends[SERVER]->streams.count == 0);
}

static void outage(void)
{
    quic_stream *pair[2];
    establish(1);
    open_stream(pair, 3000000);
    RUN_UNTIL(read_pattern(SERVER, pair[SERVER]) > 100000);
    fault_percent = 100;
    run_for(150000);
    const uint64_t before = pair[SERVER]->in.end;
    fault_percent = 1;
    run_for(5000);
    assert(pair[SERVER]->in.end > before + 100000);
    RUN_UNTIL(read_pattern(SERVER, pair[SERVER]) == 3000000);
}

static void stalled_reader(void)
{
    quic_stream *stalled[2], *other[2];
    establish(0);
    open_stream(stalled, 6000000);
    run_for(300000);
    assert(stalled[SERVER]->in.end <= 4 << 20);
    open_stream(other, 100000);
    RUN_UNTIL(read_pattern(SERVER, other[SERVER]) == 100000);
    RUN_UNTIL(read_pattern(SERVER, stalled[SERVER]) == 6000000);
}

/* One millisecond of an endless download. Returns the number of bytes read so far. */
static uint64_t download(quic_stream *pair[2], bool reads)
{
    static uint8_t data[1 << 20];
    quic_queue *in = &pair[SERVER]->in, *out = &pair[CLIENT]->out;
    const size_t size = MIN(in->end - in->start, sizeof data);
    if (out->end - out->cursor < sizeof data) {
        assert(quic_stream_write(pair[CLIENT], data, sizeof data));
        ends[CLIENT]->due_ns = 0;
    }
    if (reads && size > 0) quic_stream_read(STREAMS(SERVER), pair[SERVER], data, size);
    return in->start;
}

static void paused_downloads(void)
{
    quic_stream *pair[2];
    uint64_t unread = 0;
    establish(0);
    line = (struct bottleneck){.bytes_per_ms = 25000, .queue_ms = 40};
    for (int i = 0; i < 40; i++) {
        open_stream(pair, 1);
        RUN_UNTIL(download(pair, true) > 1500000);
        for (int ms = 0; ms < 500; ms++, step()) download(pair, false);
        unread += pair[SERVER]->in.end - pair[SERVER]->in.start;
    }
    assert(unread > QUIC_WINDOW_POOL / 2 && unread <= QUIC_WINDOW_POOL + 40 * QUIC_LEAST_WINDOW);
}

/* At 20 Mbit/s, from second 4 to 16. */
static void random_loss(int jitter_ms, bool keeps_order)
{
    quic_stream *pair[2];
    establish(0);
    line = (struct bottleneck){.bytes_per_ms = 2500, .queue_ms = 100, .loss_percent = 5};
    line.jitter_ms = jitter_ms;
    line.keeps_order = keeps_order;
    open_stream(pair, 1);
    while (step() < 4000) download(pair, true);
    const uint64_t before = download(pair, true);
    while (step() < 16000) download(pair, true);
    const uint64_t bytes_per_ms = (download(pair, true) - before) / 12000;
    fprintf(stderr, "%d kB/s\n", (int)bytes_per_ms);
    assert(bytes_per_ms > line.bytes_per_ms / 2);
}

/* A noisy path keeps its bandwidth estimate. That ends when a queue shows that it is too high. */
static void slower_line(void)
{
    quic_stream *pair[2];
    establish(0);
    line = (struct bottleneck){.bytes_per_ms = 2500, .queue_ms = 5000, .loss_percent = 5};
    line.jitter_ms = 10;
    line.keeps_order = true;
    open_stream(pair, 1);
    while (step() < 3000) download(pair, true);
    line.bytes_per_ms = 800;
    line.loss_percent = 0;
    while (step() < 12000) download(pair, true);
    uint64_t sum_ms = 0;
    while (step() < 16000) {
        download(pair, true);
        sum_ms += MAX(line.free_us[SERVER] / 1000, now_ms) - now_ms;
    }
    const uint64_t mean_queue_ms = sum_ms / 4000;
    printf("%u ms\n", (unsigned)mean_queue_ms);
    assert(mean_queue_ms < 4 * DELAY_MS);
}

static void early_close(void)
{
    quic_stream *pair[2];
    establish(1);
    open_stream(pair, 3000000);
    for (int end = CLIENT; end <= SERVER; end++) quic_stream_close(STREAMS(end), pair[end]);
    RUN_UNTIL(pair[CLIENT]->is_over && pair[SERVER]->is_over);
    assert(pair[CLIENT]->has_lost_bytes);
}

static void dead_peer(void)
{
    quic_stream *pair[2];
    establish(0);
    open_stream(pair, 1000000);
    fault_percent = 100;
    run_for(340000);
    assert(ends[CLIENT]->state == QUIC_TIMED_OUT && ends[SERVER]->state == QUIC_TIMED_OUT);
    assert(pair[CLIENT]->has_lost_bytes && pair[SERVER]->is_over && !pair[SERVER]->has_fin);
}

static void wrong_key(int misinformed)
{
    start(misinformed);
    while (step() < 1000) assert(ends[misinformed]->state != QUIC_OPEN);
    assert(ends[CLIENT]->state == QUIC_REJECTED && ends[SERVER]->state == QUIC_REJECTED);
}

int main(int argc, char **argv)
{
    assert(argc == 3);
    srand(atoi(argv[2]));
    srand48(atoi(argv[2]));
    if (strcmp(argv[1], "requests") == 0) requests();
    if (strcmp(argv[1], "outage") == 0) outage();
    if (strcmp(argv[1], "stalled-reader") == 0) stalled_reader();
    if (strcmp(argv[1], "paused-downloads") == 0) paused_downloads();
    if (strcmp(argv[1], "random-loss") == 0) random_loss(0, false);
    if (strcmp(argv[1], "loss-and-jitter") == 0) random_loss(10, false);
    if (strcmp(argv[1], "loss-and-ordered-jitter") == 0) random_loss(10, true);
    if (strcmp(argv[1], "slower-line") == 0) slower_line();
    if (strcmp(argv[1], "early-close") == 0) early_close();
    if (strcmp(argv[1], "dead-peer") == 0) dead_peer();
    if (strcmp(argv[1], "wrong-server-key") == 0) wrong_key(CLIENT);
    if (strcmp(argv[1], "wrong-client-key") == 0) wrong_key(SERVER);
    assert(ends[CLIENT] != NULL);
    for (int end = CLIENT; end <= SERVER; end++) quic_free(ends[end]);
}
