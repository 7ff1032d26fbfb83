/* Link emulator: forwards Ethernet frames with delay, loss and a rate limit, as netem does.
 *
 *     link SEED A B both    a cable between the file descriptors A and B
 *     link SEED A B hosts   from A to B only, with one bottleneck for each source address
 *
 * Each line on standard input sets the parameters and is confirmed with an empty line.
 * The program exits when standard input closes. */

#include <linux/if_ether.h>
#include <netinet/icmp6.h>
#include <poll.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/queue.h>
#include <time.h>
#include <unistd.h>

enum {
    BATCH = 64,
    TIMER_SLACK_NS = 300000, /* lets one wake-up deliver several frames */
    ETHER_TYPE = 2 * ETH_ALEN,
    IPV4_SOURCE_LAST = ETH_HLEN + 15,
    IPV6_NEXT_HEADER = ETH_HLEN + 6,
    IPV6_SOURCE_LAST = ETH_HLEN + 23,
    ICMPV6_TYPE = ETH_HLEN + 40,
};

struct frame {
    TAILQ_ENTRY(frame) order;
    double due_ms;
    int out;
    size_t size;
    uint8_t data[];
};

static TAILQ_HEAD(frames, frame) in_transit = TAILQ_HEAD_INITIALIZER(in_transit);
static double delay_ms, jitter_ms, loss, mbit, queue_ms;
static int keeps_order;
static double busy_until_ms[256], last_due_ms[256];
static int ends[2];
static bool per_host;

static double now_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1e3 + now.tv_nsec / 1e6;
}

static bool has_type(const uint8_t *data, int type)
{
    return (data[ETHER_TYPE] << 8 | data[ETHER_TYPE + 1]) == type;
}

/* Real neighbour discovery is local. Losing it here would stall a path for a second. */
static bool is_neighbour_discovery(const uint8_t *data)
{
    return has_type(data, ETH_P_ARP) ||
           (has_type(data, ETH_P_IPV6) && data[IPV6_NEXT_HEADER] == IPPROTO_ICMPV6 &&
            data[ICMPV6_TYPE] >= ND_ROUTER_SOLICIT);
}

static void schedule(const uint8_t *data, size_t size, int out, double due_ms)
{
    struct frame *frame = malloc(sizeof *frame + size);
    if (!frame) abort();
    *frame = (struct frame){.due_ms = due_ms, .out = out, .size = size};
    memcpy(frame->data, data, size);
    struct frame *before = TAILQ_LAST(&in_transit, frames);
    while (before && before->due_ms > due_ms) before = TAILQ_PREV(before, frames, order);
    if (before)
        TAILQ_INSERT_AFTER(&in_transit, before, frame, order);
    else
        TAILQ_INSERT_HEAD(&in_transit, frame, order);
}

static void admit(const uint8_t *data, size_t size, int side)
{
    double now = now_ms();
    if (is_neighbour_discovery(data)) {
        schedule(data, size, ends[!side], now);
        return;
    }
    int host = data[has_type(data, ETH_P_IP) ? IPV4_SOURCE_LAST : IPV6_SOURCE_LAST];
    int line = per_host ? host : side;
    double *sent_ms = &busy_until_ms[line];
    if (*sent_ms < now) *sent_ms = now;
    if (*sent_ms - now > queue_ms || drand48() < loss) return;
    if (mbit > 0) *sent_ms += (size - ETH_HLEN) * 8 / (mbit * 1e3);
    double due_ms = *sent_ms + delay_ms + drand48() * jitter_ms;
    if (keeps_order && due_ms < last_due_ms[line]) due_ms = last_due_ms[line];
    last_due_ms[line] = due_ms;
    schedule(data, size, ends[!side], due_ms);
}

static void receive(int side)
{
    static uint8_t data[ETH_HLEN + ETH_MAX_MTU];
    ssize_t size;
    for (int i = 0; i < BATCH && (size = read(ends[side], data, sizeof data)) > ETH_HLEN; i++)
        admit(data, size, side);
}

/* Sends the frames that are due. Returns the milliseconds until the next one. */
static double deliver(void)
{
    struct frame *frame;
    while ((frame = TAILQ_FIRST(&in_transit))) {
        double wait_ms = frame->due_ms - now_ms();
        if (wait_ms > 0) return wait_ms;
        (void)!write(frame->out, frame->data, frame->size); /* lost if the interface is down */
        TAILQ_REMOVE(&in_transit, frame, order);
        free(frame);
    }
    return 60e3;
}

static bool configure(void)
{
    return scanf("%lf %lf %lf %lf %lf %d", &delay_ms, &jitter_ms, &loss, &mbit, &queue_ms,
                 &keeps_order) == 6 &&
           write(STDOUT_FILENO, "\n", 1) == 1;
}

int main(int count, char **arguments)
{
    if (count != 5) return EXIT_FAILURE;
    srand48(atol(arguments[1]));
    ends[0] = atoi(arguments[2]);
    ends[1] = atoi(arguments[3]);
    per_host = strcmp(arguments[4], "hosts") == 0;
    prctl(PR_SET_TIMERSLACK, TIMER_SLACK_NS);
    struct pollfd inputs[] = {
        {ends[0], POLLIN, 0}, {per_host ? -1 : ends[1], POLLIN, 0}, {STDIN_FILENO, POLLIN, 0}};
    for (;;) {
        long long wait_ns = deliver() * 1e6;
        ppoll(inputs, 3, &(struct timespec){wait_ns / 1000000000, wait_ns % 1000000000}, NULL);
        if (inputs[2].revents && !configure()) return EXIT_SUCCESS;
        for (int side = 0; side < 2; side++) {
            if (inputs[side].revents & POLLIN)
                receive(side);
            else if (inputs[side].revents)
                inputs[side].fd = -1; /* the interface was deleted */
        }
    }
}
