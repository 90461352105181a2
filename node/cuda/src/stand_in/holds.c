/* A driver that does not let go of the process that loads it: the process closes its socket, and when it is killed its end is not told to its
   parent for as long as another process traces it: 10 s more. */
#define _GNU_SOURCE
#include <signal.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/wait.h>
#include <unistd.h>

__attribute__((constructor)) static void hold(void) {
    pid_t held = getpid();
    int ready[2];
    char word = 0;
    if (pipe(ready) != 0) _exit(1);
    prctl(PR_SET_PTRACER, PR_SET_PTRACER_ANY); /* Not every system asks for it. */
    close(0);
    if (fork() == 0) {
        siginfo_t end;
        word = ptrace(PTRACE_SEIZE, held, 0, 0) == 0;
        if (write(ready[1], &word, 1) != 1 || !word) _exit(1);
        waitid(P_PID, held, &end, WEXITED | WNOWAIT);
        sleep(10);
        _exit(0);
    }
    close(ready[1]);
    if (read(ready[0], &word, 1) != 1 || !word) _exit(1);
}
