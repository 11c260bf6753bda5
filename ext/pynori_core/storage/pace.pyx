"""Decides whether long writes are split into small steps, so that commits get their turn at the disk.

A commit waits for everything that was sent to the disk before it. The disk counts as *shared* between databases for
the time given to `share_disk`. While it is, checkpoints, directly written pages (`placing.pyx`) and new journals
sync in small steps, and a large record is not encoded on a second processor. That takes longer, so a database that
is alone does not do it.

Checkpoints and the journal records of indexes also take small steps during a *stream*, that is, while small commits
from any database follow each other closely.
"""

from libc.stdint cimport uint64_t

from pynori_core.base cimport atomic_load64, atomic_store64, now_ms

cdef enum:
    SHARED_STEP_BYTES = 524288     # written between two syncs
    SMALL_RECORD_BYTES = 1048576   # a larger commit takes long by itself, and gains little from small steps
    STREAM_GAP_MS = 50             # a stream of small commits has ended after so long without one

cdef uint64_t shared_until_ms = 0  # atomic
cdef uint64_t stream_until_ms = 0  # atomic


def share_disk(uint64_t time_ms):
    """Let all environments of this process write in small steps, from now on for so long."""
    atomic_store64(&shared_until_ms, now_ms() + time_ms)


cdef bint disk_is_shared() noexcept nogil:
    return now_ms() < atomic_load64(&shared_until_ms)


cdef void note_commit(uint64_t record_bytes) noexcept nogil:
    """Note a commit to a real disk that a client may have waited for."""
    if record_bytes < SMALL_RECORD_BYTES:
        atomic_store64(&stream_until_ms, now_ms() + STREAM_GAP_MS)


cdef bint takes_small_steps(const Disk* disk) noexcept nogil:
    """Whether a long write that no request waits for has to leave room for commits."""
    return disk_is_shared() or (is_real_disk(disk) and now_ms() < atomic_load64(&stream_until_ms))


cdef inline bint is_real_disk(const Disk* disk) noexcept nogil:
    """Whether writes reach a device. The calls that a simulated disk gets must not depend on the time."""
    return disk.write == file_write and disk.lasting
