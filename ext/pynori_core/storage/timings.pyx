"""How long the journals and checkpoints of this process have waited for their disks, as histograms.

A large record takes long on any disk, so it is counted apart from the small ones that show a disk's latency.
"""

from libc.stdint cimport uint64_t
from posix.time cimport CLOCK_MONOTONIC, clock_gettime, timespec

from pynori_core.base cimport atomic_add64, atomic_load64

cdef enum Timed:
    TIMED_SYNC = 0
    TIMED_LARGE_SYNC = 1
    TIMED_CHECKPOINT = 2
    TIMED_KINDS = 3

cdef enum:
    TIMED_LARGE_BYTES = 1048576
    TIMED_FIRST_US = 125           # the bound of the first bucket; each further one is twice as high
    TIMED_BUCKETS = 18             # the last has no bound

cdef uint64_t timed_counts[TIMED_KINDS][TIMED_BUCKETS]     # atomic
cdef uint64_t timed_sums_us[TIMED_KINDS]                   # atomic

DISK_TIME_BOUNDS_MS = tuple([(TIMED_FIRST_US << bucket) / 1000.0 for bucket in range(TIMED_BUCKETS - 1)])


def disk_times():
    """For small syncs, large syncs and checkpoints: the count of each bucket, and the sum in milliseconds."""
    cdef int kind, bucket
    found = []
    for kind in range(TIMED_KINDS):
        counts = [atomic_load64(&timed_counts[kind][bucket]) for bucket in range(TIMED_BUCKETS)]
        found.append((counts, atomic_load64(&timed_sums_us[kind]) / 1000.0))
    return found


cdef inline uint64_t timing_now_us() noexcept nogil:
    cdef timespec now
    clock_gettime(CLOCK_MONOTONIC, &now)
    return <uint64_t>now.tv_sec * 1000000 + <uint64_t>now.tv_nsec // 1000


cdef void timing_add(Timed kind, uint64_t began_us) noexcept nogil:
    cdef uint64_t taken_us = timing_now_us() - began_us
    cdef int bucket = 0
    while bucket < TIMED_BUCKETS - 1 and taken_us > (<uint64_t>TIMED_FIRST_US << bucket):
        bucket += 1
    atomic_add64(&timed_counts[<int>kind][bucket], 1)
    atomic_add64(&timed_sums_us[<int>kind], taken_us)
