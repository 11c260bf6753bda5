"""Counts the open resources of the process by kind, such as files and buffers, so that tests can find leaks.

Only the debug build counts. `handles.pxd` lists the kinds.
"""

from libc.stdint cimport uint64_t

cdef uint64_t counters[HANDLE_KINDS]


cdef void handle_change(HandleKind kind, int64_t change) noexcept nogil:
    atomic_add64(&counters[<int>kind], <uint64_t>change)


cdef int64_t handle_count(HandleKind kind) noexcept nogil:
    return <int64_t>atomic_load64(&counters[<int>kind])
