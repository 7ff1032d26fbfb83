/* Preloaded: plants a fault in a running process. A test writes the fault's name into one of
 * these files, where PLANTED is a path from the environment. The fault happens at the next call of:
 *
 *   PLANTED.pong   memcpy() of a pong in the thread srp-b, which the core calls to answer a ping
 *   PLANTED.wait   epoll_wait() with a timeout, in the main thread
 *
 * Two empty files act on epoll_wait() in the thread srp-b, which calls it only on an old kernel:
 *
 *   PLANTED.error  The call fails with EIO.
 *   PLANTED.stall  The call renames the file to PLANTED.stalled, and sleeps until that is gone.
 */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/prctl.h>
#include <unistd.h>

#include "wire.h"

static int *volatile nowhere;
static void (*volatile no_function)(void);
static volatile int forever = 1;

static int recurse(volatile const char *outer)
{
    volatile char frame[256] = {*outer};
    return forever ? recurse(frame) + frame[1] : 0;
}

static void block_stderr(void)
{
    int ends[2];
    if (pipe2(ends, O_NONBLOCK) != 0) abort();
    while (write(ends[1], "full", 4) > 0) {
    }
    fcntl(ends[1], F_SETFL, 0);
    dup2(ends[1], STDERR_FILENO);
}

/* The return address lies above the saved frame pointer. */
__attribute__((noinline)) static void corrupt_stack(void)
{
    ((void *volatile *)__builtin_frame_address(0))[1] = (void *)0x5ec7e75ec7e7;
    *nowhere = 1;
}

static void make_path(char path[PATH_MAX], const char *place)
{
    snprintf(path, PATH_MAX, "%s.%s", getenv("PLANTED"), place);
}

static int is_planted(const char *place)
{
    char path[PATH_MAX];
    make_path(path, place);
    return access(path, F_OK) == 0;
}

static void stall(void)
{
    char request[PATH_MAX], receipt[PATH_MAX];
    make_path(request, "stall");
    make_path(receipt, "stalled");
    if (rename(request, receipt) != 0) abort();
    while (is_planted("stalled")) usleep(20000);
}

static void run_fault(const char *place)
{
    char path[PATH_MAX], fault[32] = "";
    make_path(path, place);
    const int file = open(path, O_RDONLY);
    if (file < 0) return;
    const ssize_t size = read(file, fault, sizeof fault - 1);
    close(file);
    if (size <= 0) return;
    unlink(path);
    if (strcmp(fault, "abort") == 0) abort();
    if (strcmp(fault, "null function") == 0) no_function();
    if (strcmp(fault, "stack overflow") == 0) recurse(fault);
    if (strcmp(fault, "corrupt stack") == 0) corrupt_stack();
    if (strcmp(fault, "blocked journal") == 0) block_stderr();
    if (strcmp(fault, "endless loop") == 0)
        while (forever) {
        }
    *nowhere = 1;
}

static int is_thread(const char *wanted)
{
    char name[16] = "";
    prctl(PR_GET_NAME, name);
    return strcmp(name, wanted) == 0;
}

void *memcpy(void *to, const void *from, size_t size)
{
    const uint8_t *data = from;
    const int is_packet = size > SRP_TYPE_OFFSET && srp_get32(data) == SRP_MAGIC;
    if (is_packet && data[SRP_TYPE_OFFSET] == SRP_PONG && is_thread("srp-b")) run_fault("pong");
    return memmove(to, from, size);
}

int epoll_wait(int epoll, struct epoll_event *events, int most, int timeout_ms)
{
    if (timeout_ms != 0 && gettid() == getpid()) run_fault("wait");
    if (is_thread("srp-b") && is_planted("stall")) stall();
    if (is_thread("srp-b") && is_planted("error")) {
        errno = EIO;
        return -1;
    }
    return epoll_pwait(epoll, events, most, timeout_ms, NULL);
}
