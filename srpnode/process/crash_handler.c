/* Reports a fatal signal on standard error, and then ends the process with that signal.
 *
 *   1. The first signal starts a timer, which ends the process if a later step blocks.
 *   2. A SIGABRT from another process is passed on to the stuck thread, if there is one.
 *   3. One thread writes the heading and its compiled frames. Any other waits for the end.
 *   4. That thread stops all others, whose frames would otherwise change while they are read.
 *   5. Python's faulthandler adds the Python frames of all threads.
 *
 * dladdr(), dl_iterate_phdr() and vsnprintf() are not async-signal-safe. They may wait for a lock
 * that the interrupted code holds, which is one reason for the timer.
 *
 * The heap may be corrupt, so the handler allocates nothing. It prints only places in the code,
 * and never data, which could be a key or a peer's address. */
#include "crash_handler.h"

#include <dlfcn.h>
#include <fcntl.h>
#include <link.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <ucontext.h>
#include <unistd.h>

#ifdef __GLIBC__
#include <execinfo.h>
#else
static int backtrace(void **frames, int size) { return 0; }
#endif

enum {
    FRAMES_MAX = 64,
    LINE_BYTES = 256,
    THREAD_NAME_BYTES = 16,
    SIGNAL_STACK_BYTES = 64 << 10,
    BUILD_ID_BYTES = 4,  /* the beginning is enough to tell builds apart */
    SIGNAL_STATUS = 128, /* a shell adds the signal's number to this */
};
static const struct itimerval DEADLINE = {.it_value = {.tv_sec = 1, .tv_usec = 500000}};
static const struct timespec STUCK_THREAD_WAIT = {.tv_nsec = 700000000};

static struct {
    char heading[LINE_BYTES / 2];
    struct sigaction earlier;
} caught[NSIG];

static atomic_int first_signal, stuck_thread, reporting_thread;
static void *frames[FRAMES_MAX + 1]; /* ends with NULL */
static volatile sig_atomic_t is_unwinding;
static sigjmp_buf after_unwinding;

/* --- frames --- */

typedef struct {
    uintptr_t address;
    uintptr_t offset; /* in the file that has the address */
    char build_id[2 * BUILD_ID_BYTES + 1];
} place;

__attribute__((format(printf, 1, 2))) static void print(const char *format, ...)
{
    char line[LINE_BYTES];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(line, sizeof line, format, arguments);
    va_end(arguments);
    const ssize_t written = write(STDERR_FILENO, line, strlen(line));
    (void)written; /* there is nobody else to tell */
}

static size_t padded(size_t size) { return (size + 3) / 4 * 4; }

static void read_build_id(const uint8_t *notes, size_t size, place *found)
{
    const uint8_t *const end = notes + size;
    while (notes + sizeof(ElfW(Nhdr)) <= end) {
        const ElfW(Nhdr) *note = (const void *)notes;
        const uint8_t *content = notes + sizeof *note + padded(note->n_namesz);
        if (note->n_type == NT_GNU_BUILD_ID && note->n_descsz >= BUILD_ID_BYTES)
            for (int i = 0; i < BUILD_ID_BYTES; i++)
                snprintf(found->build_id + 2 * i, sizeof "ff", "%02x", content[i]);
        notes = content + padded(note->n_descsz);
    }
}

static bool has_address(const struct dl_phdr_info *file, uintptr_t address)
{
    for (int i = 0; i < file->dlpi_phnum; i++) {
        const ElfW(Phdr) *segment = &file->dlpi_phdr[i];
        const uintptr_t start = file->dlpi_addr + segment->p_vaddr;
        if (segment->p_type == PT_LOAD && address - start < segment->p_memsz) return true;
    }
    return false;
}

/* For dl_iterate_phdr(): fills in the place if this file has its address. */
static int locate(struct dl_phdr_info *file, size_t size, void *context)
{
    (void)size;
    place *found = context;
    if (!has_address(file, found->address)) return false;
    found->offset = found->address - file->dlpi_addr;
    for (int i = 0; i < file->dlpi_phnum; i++) {
        const ElfW(Phdr) *segment = &file->dlpi_phdr[i];
        const uint8_t *start = (const uint8_t *)(file->dlpi_addr + segment->p_vaddr);
        if (segment->p_type == PT_NOTE) read_build_id(start, segment->p_memsz, found);
    }
    return true;
}

static void print_frame(int number, uintptr_t address)
{
    place found = {.address = address, .build_id = "unknown"};
    Dl_info names;
    if (!dl_iterate_phdr(locate, &found) || !dladdr((void *)address, &names)) {
        print("  #%d outside the code\n", number); /* the address may be data */
        return;
    }
    const char *slash = strrchr(names.dli_fname, '/');
    print("  #%d %s+0x%zx (build %s)%s%s\n", number, slash ? slash + 1 : names.dli_fname,
          (size_t)found.offset, found.build_id, names.dli_sname ? " " : "",
          names.dli_sname ? names.dli_sname : "");
}

/* A call through NULL or a wild pointer faults outside the code, where backtrace() would stop.
 * So this moves the saved registers back into the call, which becomes the first frame. */
static void undo_bad_call(uintptr_t fault_address, mcontext_t *saved)
{
#if defined(__x86_64__)
    if ((uintptr_t)saved->gregs[REG_RIP] != fault_address) return;
    const greg_t *stack = (const greg_t *)saved->gregs[REG_RSP];
    saved->gregs[REG_RIP] = stack[0] - 1;
    saved->gregs[REG_RSP] = (greg_t)&stack[1];
#elif defined(__aarch64__)
    enum { LINK_REGISTER = 30 };
    if (saved->pc == fault_address) saved->pc = saved->regs[LINK_REGISTER] - 1;
#endif
}

/* A corrupt stack makes backtrace() fault. The frames that it has found by then remain. */
static void collect_frames(const siginfo_t *info, ucontext_t *context)
{
    if (sigsetjmp(after_unwinding, true) == 0) {
        is_unwinding = true;
        if (info->si_signo == SIGSEGV)
            undo_bad_call((uintptr_t)info->si_addr, &context->uc_mcontext);
        backtrace(frames, FRAMES_MAX);
    }
    is_unwinding = false;
}

/* Leaves out the handler's own frames, which end with its return address. */
static void print_frames(const void *handler_return)
{
    int first = 0;
    for (int i = 0; frames[i] && !first; i++)
        if (frames[i] == handler_return) first = i + 1;
    for (int i = first; frames[i]; i++) {
        /* A return address lies after its call, and so may belong to the next source line. */
        const bool is_return_address = i > first;
        print_frame(i - first, (uintptr_t)frames[i] - is_return_address);
    }
}

/* --- signals --- */

static _Noreturn void die(int number)
{
    signal(number, SIG_DFL);
    raise(number);
    _exit(SIGNAL_STATUS + number); /* PID 1 of a container ignores its own signals */
}

static void on_deadline(int number)
{
    (void)number;
    die(first_signal);
}

static void start_deadline(int number)
{
    int none = 0;
    if (!atomic_compare_exchange_strong(&first_signal, &none, number)) return;
    const struct sigaction action = {.sa_handler = on_deadline, .sa_flags = SA_ONSTACK};
    sigaction(SIGALRM, &action, NULL);
    setitimer(ITIMER_REAL, &DEADLINE, NULL);
}

/* The wait ends in case the stuck thread cannot run a handler; the caller then reports instead. */
static void pass_to_stuck_thread(int self)
{
    const int stuck = stuck_thread;
    if (stuck && stuck != self && syscall(SYS_tgkill, getpid(), stuck, SIGABRT) == 0)
        nanosleep(&STUCK_THREAD_WAIT, NULL);
}

static void claim_report(int self)
{
    int reporter = 0;
    if (atomic_compare_exchange_strong(&reporting_thread, &reporter, self)) return;
    while (reporter != self) pause();
    /* The report itself has caused a second signal. */
    if (is_unwinding) siglongjmp(after_unwinding, true);
    die(first_signal);
}

static void print_heading(int number, int self)
{
    char name[THREAD_NAME_BYTES] = "";
    prctl(PR_GET_NAME, name);
    const char *role = self == stuck_thread ? "stuck " : self == getpid() ? "main " : "";
    print("%s in the %sthread %s\n", caught[number].heading, role, name);
}

/* What getdents64() writes. opendir() would allocate memory. */
typedef struct {
    uint64_t inode, position;
    uint16_t size;
    uint8_t type;
    char name[];
} directory_entry;

/* Each of them then waits in claim_report(). faulthandler resets the handler of the signal that it
 * reports, so this uses SIGTRAP, which it never reports. They keep running if /proc is missing, or
 * is that of another PID namespace. */
static void stop_other_threads(int self)
{
    static _Alignas(directory_entry) char entries[1024];
    close(STDIN_FILENO); /* the process may have no free descriptor */
    const int threads = open("/proc/self/task", O_RDONLY);
    long size;
    while ((size = syscall(SYS_getdents64, threads, entries, sizeof entries)) > 0) {
        for (long at = 0; at < size;) {
            const directory_entry *entry = (const void *)(entries + at);
            const int thread = atoi(entry->name);
            if (thread != self) syscall(SYS_tgkill, getpid(), thread, SIGTRAP);
            at += entry->size;
        }
    }
}

/* faulthandler's handler raises the signal again. It has none for SIGTRAP. */
static void print_python_frames(int number)
{
    const struct sigaction *earlier = &caught[number].earlier;
    const bool is_function = earlier->sa_handler != SIG_DFL && earlier->sa_handler != SIG_IGN;
    if (is_function && !(earlier->sa_flags & SA_SIGINFO)) earlier->sa_handler(number);
}

static void on_fatal_signal(int number, siginfo_t *info, void *context)
{
    const int self = (int)syscall(SYS_gettid);
    start_deadline(number);
    if (number == SIGABRT && info->si_pid != getpid()) pass_to_stuck_thread(self);
    claim_report(self);
    print_heading(number, self);
    collect_frames(info, context);
    print_frames(__builtin_return_address(0));
    stop_other_threads(self);
    print_python_frames(number);
    die(number);
}

void crash_catch(int number, const char *heading)
{
    void *frame;
    backtrace(&frame, 1); /* the first call loads libgcc, which a handler must not do */
    snprintf(caught[number].heading, sizeof caught[number].heading, "%s", heading);
    const struct sigaction action = {
        .sa_sigaction = on_fatal_signal,
        .sa_flags = SA_SIGINFO | SA_ONSTACK | SA_NODEFER,
    };
    sigaction(number, &action, &caught[number].earlier);
}

void crash_prepare_thread(void)
{
    static _Thread_local char memory[SIGNAL_STACK_BYTES];
    const stack_t stack = {.ss_sp = memory, .ss_size = sizeof memory};
    stack_t present;
    /* AddressSanitizer brings its own stack, and unmaps whichever it finds when the thread ends. */
    if (sigaltstack(NULL, &present) == 0 && present.ss_flags == SS_DISABLE)
        sigaltstack(&stack, NULL);
}

void crash_set_stuck_thread(int thread_id) { stuck_thread = thread_id; }
