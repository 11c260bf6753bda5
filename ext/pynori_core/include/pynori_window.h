/* What storage/window.pyx needs of the system: memory that stays in this process, and the handler of its faults. */
#ifndef PYNORI_WINDOW_H
#define PYNORI_WINDOW_H

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>

#include "pynori_guard.h"
#include "pynori_system.h"

/* Puts zeros in the place of a whole mapping, in one step. That takes no further mapping, and no memory until a write. */
static inline int pyn_memory_blank(void *memory, size_t size, int access) {
    if (mmap(memory, size, access, MAP_FIXED | MAP_PRIVATE | MAP_ANONYMOUS | PYN_MAP_SPARSE, -1, 0) == MAP_FAILED) return 0;
    pyn_memory_conceal(memory, size);
    return 1;
}

static int (*pyn_fault_mend)(void *address);
static struct sigaction pyn_fault_previous;

static void pyn_fault_handle(int number, siginfo_t *info, void *context) {
    int saved = errno;
    int mended = pyn_may_be_protection_fault(info) && pyn_fault_mend(info->si_addr);
    errno = saved;
    if (mended) return;
    /* A handler that came between two of our installations raises the signal again, and must not get it back. */
    if (info->si_code >= 0 && pyn_fault_previous.sa_handler != SIG_DFL && pyn_fault_previous.sa_handler != SIG_IGN) {
        if (pyn_fault_previous.sa_flags & SA_SIGINFO) {
            pyn_fault_previous.sa_sigaction(number, info, context);
            return;
        }
        /* Without the address it mends nothing. A disabled faulthandler just returns, and the fault would repeat. */
        pyn_fault_previous.sa_handler(number);
    }
    signal(number, SIG_DFL);
    raise(number);
}

/* Makes ours the first handler, also when another one has taken its place. `mend` answers 0 for foreign addresses. */
static void pyn_fault_claim(int (*mend)(void *address)) {
    struct sigaction action;
    /* Where both handle one signal, the guard is installed first. Otherwise each could pass a fault on to the other. */
    if (PYN_PROTECTION_SIGNAL == SIGBUS) pthread_once(&pyn_guard_once, pyn_guard_install);
    sigaction(PYN_PROTECTION_SIGNAL, NULL, &action);
    if (action.sa_sigaction == pyn_fault_handle) return;
    pyn_fault_previous = action;
    pyn_fault_mend = mend;
    memset(&action, 0, sizeof action);
    action.sa_sigaction = pyn_fault_handle;
    action.sa_flags = SA_SIGINFO | SA_ONSTACK;
    sigfillset(&action.sa_mask);
    sigdelset(&action.sa_mask, SIGBUS);
    sigaction(PYN_PROTECTION_SIGNAL, &action, NULL);
}

#endif
