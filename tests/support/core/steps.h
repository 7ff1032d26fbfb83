/* How many instructions a function executes: a child process runs it one instruction at a time.
 * Exact, the same in every run on one machine, and it needs no tool. Costs some 50 microseconds
 * an instruction. */
#ifndef SRP_STEPS_H
#define SRP_STEPS_H

#include <signal.h>
#include <sys/ptrace.h>
#include <sys/types.h>
#include <sys/wait.h>
#include <unistd.h>

/* Instructions, with a few for entering and leaving; -1: this system does not let a process
 * trace its child. */
static long srp_steps(void (*function)(void *), void *argument)
{
    int status;
    long steps = 0;
    pid_t child = fork();
    if (child == 0) {
        if (ptrace(PTRACE_TRACEME, 0, NULL, NULL) != 0) _exit(1);
        raise(SIGSTOP);
        function(argument);
        raise(SIGUSR1);
        _exit(0);
    }
    if (child < 0 || waitpid(child, &status, 0) != child) return -1;
    if (!WIFSTOPPED(status)) return -1;
    for (;;) {
        if (ptrace(PTRACE_SINGLESTEP, child, NULL, NULL) != 0 ||
            waitpid(child, &status, 0) != child) {
            steps = -1;
            break;
        }
        if (!WIFSTOPPED(status) || WSTOPSIG(status) != SIGTRAP) break;
        steps++;
    }
    if (!WIFSTOPPED(status) || WSTOPSIG(status) != SIGUSR1) steps = -1; /* it died */
    if (WIFSTOPPED(status)) {
        kill(child, SIGKILL);
        waitpid(child, &status, 0);
    }
    return steps;
}

#endif
