"""Long work on Python's objects that does not hold up the other threads."""

from libc.stdint cimport uint8_t

cdef enum:
    COPY_NOGIL_BYTES = 1048576         # so many are copied, or walked, without the GIL: fresh memory is slow
    GIL_KEPT_STEPS = 64                # of a loop between two offers

cdef bytes copied_bytes(const uint8_t* data, size_t size)
# Hands the GIL to a thread that has asked for it. Raises what a handler of a signal raises.
cdef int gil_offer() except -1


# For each step of a loop that keeps the GIL, counted from 0.
cdef inline int let_others_run(size_t step) except -1:
    return gil_offer() if step % GIL_KEPT_STEPS == GIL_KEPT_STEPS - 1 else 0
