"""Notices that another program has written over an open file, as `cp` does when it puts an older copy back.

Such a file keeps its inode, and often its size, so only its content tells. The data file has a stamp for this purpose
(`file_stamp.pyx`). Journals and seals have no room for one, but an older copy lacks what was written last. So they
remember the first bytes of a recent write as a *sample*, and read them back. A sample is given up only after it was
found in place, so no later write can hide the loss.

The seals are read from the cache, at every commit and before every write. A journal is read from the disk, so its
checks are spaced out to take a small share of the time. Until the next check, the commits that it has lost are in
memory, where the last checkpoint finds them. A check reads the record of the check before, and the last but one, since
the last may have been written after the loss. So it misses only a copy that was both taken and put back within one
pause.

When the data file or the seals are found overwritten, an empty file is left in the folder as a *marker*. The
environment cannot be opened for writing again until a full check has removed it (`tools/check_overwritten.pyx`).
"""

import importlib
import os

from libc.errno cimport EIDRM, ENODATA
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcmp, memcpy

from pynori_core.base cimport Mutex, atomic_load64, atomic_store64, mutex_lock, mutex_unlock

cdef extern from * nogil:
    """
    #include <pthread.h>
    static inline int pyn_mutex_try(void *mutex) { return pthread_mutex_trylock((pthread_mutex_t *)mutex) == 0; }
    """
    bint mutex_try "pyn_mutex_try"(Mutex* mutex) noexcept

cdef enum:
    SAMPLE_BYTES = 128             # Blocks of seals and records have a hash or a sequence number in these.
    JOURNAL_CHECK_SPACING = 64     # The pause before a journal with new records is checked, in durations of a check.
    JOURNAL_CHECK_PAUSE_US_MAX = 100000

cdef const char* OVERWRITTEN_NAME = "overwritten"
OVERWRITTEN_MARKER = OVERWRITTEN_NAME.decode()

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
    int directory                  # descriptor of the environment's folder, which the disk owns
    uint64_t is_overwritten        # atomic; it is never cleared
    # Of the data file: guards `stamp`. Of the seals: held from the check before a write until its sample is taken.
    Mutex mutex
    FileStamp stamp                # of the data file, which has no samples
    Sample expected                # what the next check reads
    Sample latest                  # of the last write; it takes the place of `expected` after a check
    Sample previous                # of a journal: of the write before the last one
    uint64_t checked_us            # of a journal: when its last check began
    uint64_t check_duration_us     # and how long that took


cdef void note_overwrite(Watch* watch) noexcept nogil:
    """Leave the marker, durably, before anybody learns of the overwrite. An empty file needs no free block."""
    cdef int marker
    if watch.kind != WATCH_JOURNAL and not atomic_load64(&watch.is_overwritten):
        marker = openat(watch.directory, OVERWRITTEN_NAME, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0o600)
        if marker >= 0:
            close_descriptor(marker)
            sync_descriptor(watch.directory, True)
    atomic_store64(&watch.is_overwritten, 1)


def check_if_overwritten(directory, key=None):
    """Prepare a folder to be opened for writing: if it has the marker, check all its files and remove the marker.

    Raises CorruptError if the files are inconsistent, and Busy if they are in use.
    """
    if os.path.exists(os.path.join(os.fsdecode(directory), OVERWRITTEN_MARKER)):
        importlib.import_module("pynori_core.tools").accept_overwritten(directory, key)


# The data file.

cdef void check_stamp_locked(Watch* watch) noexcept nogil:
    if not stamp_is_intact(&watch.stamp, watch.descriptor):
        note_overwrite(watch)


cdef void move_stamp_locked(Watch* watch) noexcept nogil:
    if not atomic_load64(&watch.is_overwritten):
        stamp_advance(&watch.stamp, watch.descriptor)
        check_stamp_locked(watch)


cdef void check_stamp(Watch* watch) noexcept nogil:
    """Check the data file without changing it."""
    mutex_lock(&watch.mutex)
    check_stamp_locked(watch)
    mutex_unlock(&watch.mutex)


cdef void move_stamp(Watch* watch) noexcept nogil:
    """Check the data file, and make it differ from all copies that were taken so far."""
    mutex_lock(&watch.mutex)
    move_stamp_locked(watch)
    mutex_unlock(&watch.mutex)


cdef int write_data(Watch* watch, iovec* vectors, int count, uint64_t offset) noexcept nogil:
    """Write to the data file. Return EIDRM if it was overwritten meanwhile, or before, and then write nothing."""
    cdef int result = EIDRM
    mutex_lock(&watch.mutex)
    check_stamp_locked(watch)
    watch.stamp.writes_running += 1
    mutex_unlock(&watch.mutex)
    if not atomic_load64(&watch.is_overwritten):
        result = write_descriptor(watch.descriptor, vectors, count, offset)
    mutex_lock(&watch.mutex)
    watch.stamp.writes_running -= 1
    move_stamp_locked(watch)
    mutex_unlock(&watch.mutex)
    return EIDRM if atomic_load64(&watch.is_overwritten) else result


# Seals and journals.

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


cdef void watch_seals(Watch* watch) noexcept nogil:
    """Begin to watch the seals. Until the first write, the start of the file is the sample."""
    watch.kind = WATCH_SEALS
    read_sample(watch, 0, &watch.latest)
    watch.expected = watch.latest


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
        note_overwrite(watch)


cdef int write_seals(Watch* watch, iovec* vectors, int count, uint64_t offset) noexcept nogil:
    """Write to the seals. Return EIDRM, and write nothing, if they were overwritten."""
    cdef int result = EIDRM
    mutex_lock(&watch.mutex)
    check_sample(watch, &watch.expected)
    if not atomic_load64(&watch.is_overwritten):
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
    """Check a journal. One without new records can wait longest, since its sample shows a loss at any later time."""
    cdef uint64_t began_us = timing_now_us()
    cdef uint64_t pause_us = JOURNAL_CHECK_PAUSE_US_MAX
    if watch.latest.offset != watch.expected.offset:
        pause_us = min(pause_us, JOURNAL_CHECK_SPACING * watch.check_duration_us)
    if began_us < watch.checked_us + pause_us or not watch.expected.is_taken:
        return
    if watch.previous.offset != watch.expected.offset:
        check_sample(watch, &watch.previous)
    check_sample(watch, &watch.expected)
    watch.checked_us = began_us
    watch.check_duration_us = timing_now_us() - began_us


cdef void check_samples(Watch* watch) noexcept nogil:
    """Check a journal or the seals, for the journal step. Seals that are being written have just been checked."""
    if watch.kind == WATCH_JOURNAL:
        check_journal_if_due(watch)
    elif watch.kind == WATCH_SEALS and mutex_try(&watch.mutex):
        check_sample(watch, &watch.expected)
        mutex_unlock(&watch.mutex)
