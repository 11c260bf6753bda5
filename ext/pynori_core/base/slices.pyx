"""Asks the Linux scheduler to give a thread a short time slice.

`use_short_slices` sets the length for the process. Each writer and journal thread that starts afterwards applies it
to itself with `slice_shorten`. A thread with a special scheduling policy or priority is left alone. `slices.pxd`
gives the reason.
"""

from libc.stdint cimport uint32_t, uint64_t

cdef extern from *:
    """
    #include <sched.h>
    #include <sys/resource.h>
    #include <sys/syscall.h>
    #include <unistd.h>

    static void pyn_set_slice(uint64_t slice_ns) {
        enum { RESET_ON_FORK = 1 };
        struct {  /* sched_attr of sched_setattr(2), which most C libraries lack */
            uint32_t size, policy; uint64_t flags; int32_t nice; uint32_t priority; uint64_t runtime, deadline, period;
        } own = {0};
        /* An operator's policy or raised priority stays: the flag would take it from the threads that follow. */
        if (syscall(SYS_sched_getattr, 0, &own, sizeof own, 0) || own.policy != SCHED_OTHER || own.nice < 0) return;
        /* Nobody waits for a thread that stands back, such as the journal of an index. It would displace its writer. */
        if (own.nice > getpriority(PRIO_PROCESS, (id_t)getpid())) return;
        own.flags = RESET_ON_FORK;
        own.runtime = slice_ns;
        syscall(SYS_sched_setattr, 0, &own, 0);
    }
    """
    void set_slice "pyn_set_slice"(uint64_t slice_ns) noexcept nogil

cdef uint32_t short_slice_us = 0   # 0: threads keep theirs; atomic


def use_short_slices(uint32_t slice_us):
    """Give the calling thread this slice, and the writers and journals that start from now on."""
    atomic_store32(&short_slice_us, slice_us)
    slice_shorten()


cdef void slice_shorten() noexcept nogil:
    cdef uint64_t slice_us = atomic_load32(&short_slice_us)
    if slice_us:
        set_slice(slice_us * 1000)
