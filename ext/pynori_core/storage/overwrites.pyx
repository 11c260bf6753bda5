"""Notices that another program has written over an open file, as `cp` does when it puts an older copy back.

Such a file keeps its inode, and often its size. But an older copy lacks what was written last. So a watched file
remembers the first bytes of a recent write as a *sample*, and reads them back. A sample is given up only after it was
found in place, so no later write can hide the loss.

The last write to the data file may lie behind the end of an older copy, or behind the place that a slow copy has
reached. So every write also raises a *write count* in the first page, which a copy replaces before any other page.
That misses a copy which was still current when it passed the first page, and which a checkpoint then overtakes.

The data file and the seals are read from the cache, which costs a microsecond. They are checked at every commit and
before every write. A journal is read from the disk, so its checks are spaced out to take a small share of the time.
Until the next check, the commits that it has lost are in memory, where the last checkpoint finds them. A check reads
the record of the check before, and the last but one, since the last may have been written after the loss. So it misses
only a copy that was both taken and put back within one pause.
"""

from libc.errno cimport EIDRM, ENODATA
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport Mutex, atomic_load64, atomic_store64, mutex_init, mutex_lock, mutex_unlock

cdef extern from * nogil:
    """
    #include <pthread.h>
    static inline int pyn_mutex_try(void *mutex) { return pthread_mutex_trylock((pthread_mutex_t *)mutex) == 0; }
    """
    bint mutex_try "pyn_mutex_try"(Mutex* mutex) noexcept

cdef enum:
    SAMPLE_BYTES = 128             # Pages, file headers, seals and records have a hash or a sequence number in these.
    WRITE_COUNT_OFFSET = 4096      # in the data file: the sector after the first header
    JOURNAL_CHECK_SPACING = 64     # The pause between two checks of a journal, in durations of its quickest read.
    JOURNAL_CHECK_PAUSE_US_MAX = 100000

cdef enum WatchKind:
    WATCH_NONE
    WATCH_DATA                     # several threads write the data file
    WATCH_SEALS                    # and the seals
    WATCH_JOURNAL                  # which only the journal step writes and checks

cdef struct Sample:
    bint is_taken
    uint64_t offset
    uint8_t content[SAMPLE_BYTES]

cdef struct Watch:
    WatchKind kind
    int descriptor                 # of the file, which owns it
    uint64_t is_overwritten        # atomic; it is never cleared
    Mutex mutex                    # of data and seals: held from the check before a write until its sample is taken
    uint64_t write_count           # of the data file; atomic, and set after the file has it
    Sample expected                # what the next check reads
    Sample latest                  # of the last write; it takes the place of `expected` after a check
    Sample previous                # of a journal: of the write before the last one
    uint64_t read_us_min           # of a journal: the quickest check so far, or 0
    uint64_t next_check_us         # of a journal


cdef int read_sample(Watch* watch, uint64_t offset, Sample* sample) noexcept nogil:
    """Read the bytes at the start of a sector. Return 0 or an errno value."""
    cdef uint8_t memory[SECTOR_SIZE * 2]
    cdef uint8_t* sector = memory + (SECTOR_SIZE - (<size_t>memory & (SECTOR_SIZE - 1)))
    cdef int result = read_descriptor(watch.descriptor, sector, SECTOR_SIZE, offset)
    sample.is_taken = result == 0
    sample.offset = offset
    if result == 0:
        memcpy(sample.content, sector, SAMPLE_BYTES)
    return result


cdef Sample sample_of_write(const iovec* vectors, int count, uint64_t offset) noexcept nogil:
    cdef Sample sample
    cdef size_t size = 0
    cdef size_t step
    cdef int index
    for index in range(count):
        step = min(vectors[index].iov_len, SAMPLE_BYTES - size)
        memcpy(sample.content + size, vectors[index].iov_base, step)
        size += step
    sample.is_taken = size == SAMPLE_BYTES
    sample.offset = offset
    return sample


cdef void watch_pages(Watch* watch, WatchKind kind) noexcept nogil:
    """Begin to watch the data file or the seals. Until the first write, the start of the file is the sample."""
    watch.kind = kind
    mutex_init(&watch.mutex)
    read_sample(watch, 0, &watch.latest)
    watch.expected = watch.latest
    if kind == WATCH_DATA:
        read_descriptor(watch.descriptor, &watch.write_count, sizeof(uint64_t), WRITE_COUNT_OFFSET)


cdef bint has_write_count(Watch* watch) noexcept nogil:
    """Whether the data file has the count of its last write. A write at the same time may make this False."""
    cdef uint64_t expected = atomic_load64(&watch.write_count)
    cdef uint64_t present = 0
    cdef int result = read_descriptor(watch.descriptor, &present, sizeof(present), WRITE_COUNT_OFFSET)
    return present == expected or result not in (0, ENODATA)


cdef int raise_write_count(Watch* watch) noexcept nogil:
    """Write a whole sector, since a part of one that a power cut has left unreadable could not be written."""
    cdef uint64_t raised = watch.write_count + 1
    cdef uint8_t sector[SECTOR_SIZE]
    cdef iovec vector
    cdef int result
    memset(sector, 0, SECTOR_SIZE)
    memcpy(sector, &raised, sizeof(raised))
    vector.iov_base = sector
    vector.iov_len = SECTOR_SIZE
    result = write_descriptor(watch.descriptor, &vector, 1, WRITE_COUNT_OFFSET)
    if result == 0:
        atomic_store64(&watch.write_count, raised)
    return result


cdef void check_sample(Watch* watch, Sample* sample) noexcept nogil:
    """Read a sample back, and give it up for the latest if it is in place.

    An error of the disk proves nothing, and is met by the writes.
    """
    cdef Sample present
    cdef int result
    if not sample.is_taken:
        return
    result = read_sample(watch, sample.offset, &present)
    if result == 0 and memcmp(present.content, sample.content, SAMPLE_BYTES) == 0:
        sample[0] = watch.latest
    elif result == 0 or result == ENODATA:
        atomic_store64(&watch.is_overwritten, 1)


cdef void check_pages(Watch* watch) noexcept nogil:
    """Check the data file or the seals. The mutex is held."""
    if watch.kind == WATCH_DATA and not has_write_count(watch):
        atomic_store64(&watch.is_overwritten, 1)
    check_sample(watch, &watch.expected)


cdef int write_pages(Watch* watch, iovec* vectors, int count, uint64_t offset) noexcept nogil:
    """Write to the data file or the seals. Return EIDRM, and write nothing, if the file was overwritten."""
    cdef int result = 0
    mutex_lock(&watch.mutex)
    check_pages(watch)
    if atomic_load64(&watch.is_overwritten):
        result = EIDRM
    elif watch.kind == WATCH_DATA:
        result = raise_write_count(watch)
    if result == 0:
        watch.latest = sample_of_write(vectors, count, offset)
        result = write_descriptor(watch.descriptor, vectors, count, offset)
        watch.latest.is_taken &= result == 0
        watch.expected = watch.latest
    mutex_unlock(&watch.mutex)
    return result


cdef int write_journal(Watch* watch, iovec* vectors, int count, uint64_t offset) noexcept nogil:
    """Write to a journal. Writes move forward, except in a restored copy, whose samples they then replace."""
    cdef int result
    watch.previous = watch.latest
    watch.previous.is_taken &= offset > watch.previous.offset
    watch.latest = sample_of_write(vectors, count, offset)
    result = write_descriptor(watch.descriptor, vectors, count, offset)
    watch.latest.is_taken &= result == 0
    if not watch.expected.is_taken or offset <= watch.expected.offset:
        watch.expected = watch.latest
    return result


cdef void check_journal_if_due(Watch* watch) noexcept nogil:
    cdef uint64_t began_us = timing_now_us()
    cdef uint64_t read_us, pause_us
    if began_us < watch.next_check_us or not watch.expected.is_taken:
        return
    if watch.previous.offset != watch.expected.offset:
        check_sample(watch, &watch.previous)
    check_sample(watch, &watch.expected)
    read_us = timing_now_us() - began_us + 1
    if watch.read_us_min == 0 or read_us < watch.read_us_min:
        watch.read_us_min = read_us
    pause_us = min(JOURNAL_CHECK_SPACING * watch.read_us_min, <uint64_t>JOURNAL_CHECK_PAUSE_US_MAX)
    watch.next_check_us = began_us + pause_us


cdef bint is_overwritten(Watch* watch) noexcept nogil:
    """Check a watched file, for the journal step. It waits for a write only if the write count is not as expected."""
    if watch.kind == WATCH_JOURNAL:
        check_journal_if_due(watch)
    elif watch.kind != WATCH_NONE and mutex_try(&watch.mutex):
        check_pages(watch)
        mutex_unlock(&watch.mutex)
    elif watch.kind == WATCH_DATA and not has_write_count(watch):
        mutex_lock(&watch.mutex)
        check_pages(watch)
        mutex_unlock(&watch.mutex)
    return atomic_load64(&watch.is_overwritten) != 0
