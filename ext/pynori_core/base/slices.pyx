"""Asks the Linux scheduler to give a thread a short time slice.

`use_short_slices` sets the length for the process. Each writer and journal thread that starts afterwards applies it
to itself with `slice_shorten`. A thread with a special scheduling policy or priority is left alone. `slices.pxd`
gives the reason.
"""

from libc.stdint cimport uint32_t, uint64_t

cdef extern from "pynori_system.h":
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
