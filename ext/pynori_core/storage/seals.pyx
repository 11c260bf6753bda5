"""Reads and writes `seals.pynori`, which holds the *seal* (nonce and tag) of each page of an encrypted file.

A block holds the seals of many pages, and the journal can restore only the pages that changed. So a torn write must
not destroy a block. Each block therefore has two copies, which are written one after the other, like those of the
file header. The seals of newly written pages wait in memory until `seals_store`, and nobody reads those pages from
the file before that.

`seals_find` may be called on any thread. Only the thread that writes the data file may add and store seals.
"""

from libc.errno cimport ENODATA, ENOENT, ENOMEM
from libc.stdint cimport UINT64_MAX, uint8_t, uint64_t
from libc.stdlib cimport calloc, free, qsort, realloc
from libc.string cimport memcmp, memset

from pynori_core.base cimport (
    E_CORRUPT, OK, ErrorDetail, Mutex, error_set, hash64, max64, mutex_destroy, mutex_init, mutex_lock, mutex_unlock,
)

cdef enum:
    WAITING_SEALS_FIRST = 256

cdef struct WaitingSeal:
    uint64_t page
    uint64_t order                 # a page is written again after a failed checkpoint, and the last seal counts
    Seal seal

cdef struct Seals:
    DiskFile* file
    WaitingSeal* waiting
    uint64_t waiting_count
    uint64_t waiting_capacity
    bint synced                    # since opening: a process that was killed may have left a copy in the cache only
    Mutex mutex                    # guards all below, and reads and writes of the file
    uint64_t block                 # the one in `copies`; UINT64_MAX: none
    int newer                      # the copy that counts; it is all zeros when neither is whole
    bint damaged                   # a copy is neither whole nor unwritten
    SealBlock copies[2]


cdef int seals_open(Disk* disk, int flags, Seals** opened, ErrorDetail* error) noexcept nogil:
    cdef Seals* seals = <Seals*>calloc(1, sizeof(Seals))
    cdef int result = ENOMEM if seals == NULL else disk.open(disk, SEALS_NAME, flags, &seals.file)
    if result != 0:
        free(seals)
        if result == ENOENT:
            error_set(error, E_CORRUPT, "%s is missing: no page can be decrypted without it", SEALS_NAME)
            return E_CORRUPT
        return disk_error(error, result, b"open", SEALS_NAME, 0)
    mutex_init(&seals.mutex)
    seals.block = UINT64_MAX
    opened[0] = seals
    return OK


cdef void seals_close(Seals* seals) noexcept nogil:
    if seals != NULL:
        seals.file.disk.close(seals.file)
        mutex_destroy(&seals.mutex)
        free(seals.waiting)
        free(seals)


cdef inline uint64_t seals_offset(uint64_t block, int copy) noexcept nogil:
    return ((block // SEAL_BLOCKS_APART * 2 + copy) * SEAL_BLOCKS_APART + block % SEAL_BLOCKS_APART) * SECTOR_SIZE


cdef int seals_grow(Seals* seals, uint64_t pages) noexcept nogil:
    """Real blocks for the seals of so many pages, so that a checkpoint needs none. Returns 0 or an errno value."""
    cdef uint64_t wanted = seals_offset(pages // SEAL_BLOCK_PAGES, 1) + SECTOR_SIZE
    cdef uint64_t size_bytes = 0
    cdef int result = seals.file.disk.size(seals.file, &size_bytes)
    return result if result != 0 or size_bytes >= wanted else seals.file.disk.allocate(seals.file, wanted)


cdef inline uint64_t seals_hash(const SealBlock* copy, uint64_t block) noexcept nogil:
    return hash64(<const uint8_t*>copy + 8, SECTOR_SIZE - 8, block)


cdef int seals_read(Seals* seals, uint64_t block, ErrorDetail* error) noexcept nogil:
    """Both copies of a block, with the mutex held. One that cannot be read is no error when the other is whole."""
    cdef SealBlock* copy
    cdef int failed = 0
    cdef int i, result
    if seals.block == block:
        return OK
    seals.block = UINT64_MAX
    seals.damaged = False
    for i in range(2):
        copy = &seals.copies[i]
        result = seals.file.disk.read(seals.file, copy, SECTOR_SIZE, seals_offset(block, i))
        if result != 0 or copy.hash != seals_hash(copy, block):
            failed = result or failed
            seals.damaged |= result != 0 or memcmp(copy, ZEROS, SECTOR_SIZE) != 0
            memset(copy, 0, SECTOR_SIZE)
    seals.newer = seals.copies[1].sequence > seals.copies[0].sequence
    if failed != 0 and seals.copies[seals.newer].sequence == 0:
        if failed == ENODATA:
            error_set(error, E_CORRUPT, "%s is truncated before block %llu", SEALS_NAME, <unsigned long long>block)
            return E_CORRUPT
        return disk_error(error, failed, b"read", SEALS_NAME, seals_offset(block, 0))
    seals.block = block
    return OK


cdef int seals_find(Seals* seals, uint64_t page, Seal* found, ErrorDetail* error) noexcept nogil:
    """Copy a page's seal to `found`. It is all zeros if the page has none."""
    mutex_lock(&seals.mutex)
    cdef int result = seals_read(seals, page // SEAL_BLOCK_PAGES, error)
    found[0] = seals.copies[seals.newer].seals[page % SEAL_BLOCK_PAGES]
    mutex_unlock(&seals.mutex)
    return result


cdef bint seals_are_whole(Seals* seals, uint64_t block) noexcept nogil:
    cdef ErrorDetail ignored
    memset(&ignored, 0, sizeof(ignored))
    mutex_lock(&seals.mutex)
    cdef bint whole = seals_read(seals, block, &ignored) == OK and not seals.damaged
    mutex_unlock(&seals.mutex)
    return whole


cdef Seal* seals_add(Seals* seals, uint64_t page) noexcept nogil:
    """The place for a page's new seal; NULL: no memory."""
    cdef uint64_t capacity = max64(WAITING_SEALS_FIRST, 2 * seals.waiting_capacity)
    cdef WaitingSeal* entry
    if seals.waiting_count == seals.waiting_capacity:
        entry = <WaitingSeal*>realloc(seals.waiting, capacity * sizeof(WaitingSeal))
        if entry == NULL:
            return NULL
        seals.waiting, seals.waiting_capacity = entry, capacity
    entry = &seals.waiting[seals.waiting_count]
    entry.page, entry.order = page, seals.waiting_count
    seals.waiting_count += 1
    return &entry.seal


cdef int seals_store(Seals* seals, ErrorDetail* error) noexcept nogil:
    """Makes the waiting seals durable in both copies. Nothing more may be written after a failure."""
    cdef uint64_t index
    cdef int result = OK
    cdef int _copy
    if seals.waiting_count == 0:
        return OK
    qsort(seals.waiting, seals.waiting_count, sizeof(WaitingSeal), seals_compare)
    if not seals.synced:
        result = seals_sync(seals, error)
    for _copy in range(2):
        index = 0
        while result == OK and index < seals.waiting_count:
            mutex_lock(&seals.mutex)
            result = seals_store_block(seals, &index, error)
            mutex_unlock(&seals.mutex)
        if result == OK:
            result = seals_sync(seals, error)
    free(seals.waiting)
    seals.waiting = NULL
    seals.waiting_count = seals.waiting_capacity = 0
    return result


cdef int seals_compare(const void* a, const void* b) noexcept nogil:
    return compare_words(a, b) or compare_words(&(<const WaitingSeal*>a).order, &(<const WaitingSeal*>b).order)


cdef int seals_sync(Seals* seals, ErrorDetail* error) noexcept nogil:
    cdef int result = seals.file.disk.sync(seals.file, DISK_SYNC_DATA)
    seals.synced = result == 0
    return OK if result == 0 else disk_error(error, result, b"sync", SEALS_NAME, 0)


cdef int seals_store_block(Seals* seals, uint64_t* index, ErrorDetail* error) noexcept nogil:
    """Write the waiting seals of one block, from `index` on, over the block's older copy. Advance `index`."""
    cdef uint64_t block = seals.waiting[index[0]].page // SEAL_BLOCK_PAGES
    cdef int result = seals_read(seals, block, error)
    cdef SealBlock* copy = &seals.copies[seals.newer]
    cdef uint64_t offset = seals_offset(block, 1 - seals.newer)
    if result != OK:
        return result
    seals.block = UINT64_MAX
    while index[0] < seals.waiting_count and seals.waiting[index[0]].page // SEAL_BLOCK_PAGES == block:
        copy.seals[seals.waiting[index[0]].page % SEAL_BLOCK_PAGES] = seals.waiting[index[0]].seal
        index[0] += 1
    copy.sequence += 1
    copy.hash = seals_hash(copy, block)
    result = disk_write(seals.file, copy, SECTOR_SIZE, offset)
    return OK if result == 0 else disk_error(error, result, b"write", SEALS_NAME, offset)
