"""Keeps a *stamp* in the first page of the data file, by which any older copy of the file differs from it.

The stamp moves on when the file is opened for writing, with every commit, and after every write to the file. No record
and no page is written unless the last stamp is still there. A copy replaces the first page before any other, so it is
noticed before the engine can mix its own pages with those of the copy.

The stamp has two slots. Step n writes n into slot n % 2, and *then* reads both slots back. The step has not touched the
other slot, so it cannot hide a foreign write, whenever that comes. The first step takes a random number, so the stamp
means nothing after the file is closed, and is never synced for its own sake.

An error of the disk proves nothing about the file, and is left for the other writes to meet.
"""

from libc.errno cimport ENODATA
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, memset

cdef enum:
    FILE_STAMP_OFFSET = 4096       # the sector after the first header, so that a torn write cannot damage that

cdef struct FileStamp:             # Its owner lets one thread at a time use it.
    bint is_written                # by this opening
    uint64_t step                  # the number of the last one
    uint64_t slots[2]              # what the file must have
    uint32_t writes_running        # to other pages of the file


cdef int write_stamp_bytes(int descriptor, void* content, size_t size, uint64_t offset) noexcept nogil:
    cdef iovec vector
    vector.iov_base = content
    vector.iov_len = size
    return write_descriptor(descriptor, &vector, 1, FILE_STAMP_OFFSET + offset)


cdef void stamp_begin(FileStamp* stamp, int descriptor) noexcept nogil:
    """Write a whole sector, since a part of one that a power cut has left unreadable could not be written."""
    cdef uint8_t sector[SECTOR_SIZE]
    if random_bytes(&stamp.step, sizeof(stamp.step)) != 0:
        stamp.step = timing_now_us()
    stamp.slots[0] = stamp.step
    stamp.slots[1] = stamp.step
    memset(sector, 0, SECTOR_SIZE)
    memcpy(sector, stamp.slots, sizeof(stamp.slots))
    stamp.is_written = write_stamp_bytes(descriptor, sector, SECTOR_SIZE, 0) == 0


cdef void stamp_advance(FileStamp* stamp, int descriptor) noexcept nogil:
    """Write the next step. The caller must ask `stamp_is_intact` before it takes another.

    While pages are being written, this write would wait for them in the kernel. It is left to the end of theirs.
    """
    cdef uint64_t step = stamp.step + 1
    cdef uint64_t slot = step % 2
    if stamp.writes_running != 0:
        return
    if not stamp.is_written:
        stamp_begin(stamp, descriptor)
    elif write_stamp_bytes(descriptor, &step, sizeof(step), slot * sizeof(step)) == 0:
        stamp.step = step
        stamp.slots[slot] = step


cdef bint stamp_is_intact(const FileStamp* stamp, int descriptor) noexcept nogil:
    cdef uint64_t present[2]
    cdef int result
    if not stamp.is_written:
        return True
    result = read_descriptor(descriptor, present, sizeof(present), FILE_STAMP_OFFSET)
    if result != 0:
        return result != ENODATA
    return memcmp(present, stamp.slots, sizeof(present)) == 0
