"""The services of `pynori_system.h` that several modules use."""

cdef extern from "pynori_system.h" nogil:
    ctypedef struct Wake "pyn_wake":   # by which a thread wakes an event loop
        int reader                     # a descriptor that is readable from `wake_up` until `wake_clear`; -1: not open
        int writer

    Wake wake_open "pyn_wake_open"() noexcept
    void wake_close "pyn_wake_close"(Wake wake) noexcept       # does nothing if it is not open
    void wake_up "pyn_wake_up"(Wake wake) noexcept
    void wake_clear "pyn_wake_clear"(Wake wake) noexcept
    void wake_wait "pyn_wake_wait"(Wake wake) noexcept

    long disk_waits "pyn_disk_waits"() noexcept                # grows when this thread reads from the disk
