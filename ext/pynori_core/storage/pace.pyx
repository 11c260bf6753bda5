"""Says whether long writes leave room on the disk for the commits of other databases.

A commit waits for everything that the disk has been given before it. So while the disk is shared, checkpoints, placed
pages and new journals sync in small steps, and a large record takes no second processor. That takes longer, and a
database that is alone does not pay for it.
"""

from libc.stdint cimport uint64_t

from pynori_core.base cimport atomic_load64, atomic_store64, now_ms

cdef enum:
    SHARED_STEP_BYTES = 524288     # written between two syncs

cdef uint64_t shared_until_ms = 0  # atomic


def share_disk(uint64_t time_ms):
    """Let all environments of this process write in small steps, from now on for so long."""
    atomic_store64(&shared_until_ms, now_ms() + time_ms)


cdef bint disk_is_shared() noexcept nogil:
    return now_ms() < atomic_load64(&shared_until_ms)
