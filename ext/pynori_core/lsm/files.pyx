"""Run files: their names, their index and Bloom filter, and the search for one key.

A file is opened, and its index is read, when it is first needed. Both are kept until the file is freed. A lookup
tests the Bloom filter, finds the one block that can hold the key by a binary search of the index, and searches that
block. The index search compares *heads* (see `key_head`), and whole keys only where the heads are equal.
"""

from libc.errno cimport ENOENT
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.stdlib cimport calloc, free, strtoull
from libc.string cimport strlen, strncmp

from pynori_core.base cimport (
    E_BUSY, E_CORRUPT, E_NOT_FOUND, OK, ErrorDetail, atomic_load32, atomic_load_pointer, atomic_store_pointer,
    error_set, mutex_destroy, mutex_init, mutex_lock, mutex_unlock,
)
from pynori_core.storage cimport DISK_NAME_MAX, DISK_READ_ONLY, Disk, disk_error

cdef extern from "<stdlib.h>" nogil:
    int posix_memalign(void** memory, size_t alignment, size_t size) noexcept

cdef enum:
    FILTER_LINE_BYTES = 64         # a key sets one bit in each word of one cache line
    READ_AHEAD_BLOCKS = 64         # a pass asks for twice as many each time it has read so many
    FILTER_LINE_KEYS = 42          # 12 bits for a key: one absent key in 250 passes


cdef void file_name(uint64_t number, char* name) noexcept nogil:
    snprintf(name, DISK_NAME_MAX, "run.%016llx", <unsigned long long>number)


cdef uint64_t file_number(const char* name) noexcept nogil:
    """Return the number in the name of a run file, or 0 for any other name."""
    cdef char* end = NULL
    cdef uint64_t number
    if strncmp(name, b"run.", 4) != 0 or strlen(name) != 20:
        return 0
    number = strtoull(name + 4, &end, 16)
    return number if end[0] == 0 else 0


cdef void file_remove(Lsm* lsm, uint64_t number) noexcept nogil:
    """Delete a run file. A failure is ignored, because the next opening removes leftover files."""
    cdef char name[DISK_NAME_MAX]
    file_name(number, name)
    if not atomic_load32(&lsm.keeps_files):
        lsm.env.disk.unlink(lsm.env.disk, name)


cdef RunFile* file_new(const FileRecord* record, Key first, Key last) noexcept nogil:
    cdef RunFile* file = <RunFile*>calloc(1, sizeof(RunFile) + first.size + last.size)
    if file != NULL:
        file.references, file.record = 1, record[0]
        file.first = key_copy(<uint8_t*>(file + 1), first)
        file.last = key_copy(<uint8_t*>(file + 1) + first.size, last)
        mutex_init(&file.mutex)
    return file


cdef void file_free(Lsm* lsm, RunFile* file) noexcept nogil:
    cdef uint32_t number
    if file.index != NULL:
        for number in range(file.record.blocks):
            if atomic_load_pointer(<void**>file.index.cached + number) != NULL:
                mutex_lock(&lsm.cache_mutex)
                if file.index.cached[number] != NULL:
                    cache_remove(lsm, file.index.cached[number])
                mutex_unlock(&lsm.cache_mutex)
        charge(&lsm.counters.index_bytes, -<int64_t>file.index.memory_bytes)
        index_free(file.index)
    if not file.listed:
        file_remove(lsm, file.record.number)
    mutex_destroy(&file.mutex)
    free(file)


cdef inline uint64_t stored_share(const RunFile* file, uint64_t plain_bytes) noexcept nogil:
    """Estimate the space on disk that `plain_bytes` of uncompressed entries take in this file."""
    return <uint64_t>(<double>plain_bytes * file.record.size_bytes / file.record.plain_bytes)


# The filter.

cdef inline size_t filter_line(uint64_t hash, uint32_t lines) noexcept nogil:
    """Return the index of the first word of the filter's cache line for this hash."""
    return ((hash >> 32) * lines >> 32) * 8


cdef inline uint64_t filter_bit(uint64_t hash, int word) noexcept nogil:
    return <uint64_t>1 << (hash * 0x9E3779B97F4A7C15ULL >> (16 + 6 * word) & 63)


cdef inline bint filter_passes(const RunFile* file, uint64_t hash) noexcept nogil:
    cdef const uint64_t* line = file.index.filter + filter_line(hash, file.record.filter_lines)
    cdef int word
    for word in range(8):
        if not line[word] & filter_bit(hash, word):
            return False
    return True


# The index.

cdef inline Key index_key(const FileIndex* index, uint32_t number) noexcept nogil:
    return Key(index.keys + index.key_offsets[number], index.key_offsets[number + 1] - index.key_offsets[number])


cdef void index_free(FileIndex* index) noexcept nogil:
    if index.handle != NULL:
        index.handle.disk.close(index.handle)
    free(index.stored)
    free(index)


cdef bint index_lay_out(const RunFile* file, FileIndex* index, size_t size) noexcept nogil:
    """Point the fields of `index` into its stored bytes. Return False if these are no valid index of the file."""
    cdef uint64_t blocks = file.record.blocks
    cdef uint64_t filter_bytes = <uint64_t>file.record.filter_lines * FILTER_LINE_BYTES
    cdef uint32_t i
    if filter_bytes + 8 * (blocks + 1) > size:
        return False
    index.filter = <const uint64_t*>index.stored
    index.offsets = <const uint32_t*>(index.stored + filter_bytes)
    index.key_offsets = index.offsets + blocks + 1
    index.keys = <const uint8_t*>(index.key_offsets + blocks + 1)
    if index.offsets[blocks] != file.record.index_offset \
            or index.keys + index.key_offsets[blocks] != index.stored + size:
        return False
    for i in range(blocks):
        if index.offsets[i] >= index.offsets[i + 1] or index.key_offsets[i] >= index.key_offsets[i + 1]:
            return False
    index.skip = key_shared(file.first, file.last)
    for i in range(blocks):
        index.heads[i] = key_head(index_key(index, i), index.skip)
    return True


cdef int index_read(Lsm* lsm, const RunFile* file, FileIndex* index, ErrorDetail* error) noexcept nogil:
    cdef Disk* disk = lsm.env.disk
    cdef BlockPlace place = BlockPlace(file.record.number, file.record.index_offset, 0)
    cdef size_t size = file.record.size_bytes - file.record.index_offset
    cdef char name[DISK_NAME_MAX]
    cdef int result
    file_name(file.record.number, name)
    result = disk.open(disk, name, DISK_READ_ONLY, &index.handle)
    if result == ENOENT:
        error_set(error, E_CORRUPT, "%s is missing", name)
        return E_CORRUPT
    if result != 0:
        return disk_error(error, result, b"open", name, 0)
    if posix_memalign(<void**>&index.stored, FILTER_LINE_BYTES, size) != 0:
        return no_memory(error)
    index.memory_bytes += size
    result = envelope_read(lsm, index.handle, &place, index.stored, &size, 0, error)
    if result == OK and not index_lay_out(file, index, size):
        return file_damaged(index.handle, place.offset, b"is malformed", error)
    return result


cdef int file_load(Lsm* lsm, RunFile* file, ErrorDetail* error) noexcept nogil:
    cdef size_t size_bytes = sizeof(FileIndex) + <size_t>file.record.blocks * (8 + sizeof(Block*))
    cdef FileIndex* index = <FileIndex*>calloc(1, size_bytes)
    cdef int result
    if index == NULL:
        return no_memory(error)
    index.memory_bytes = size_bytes
    index.heads = <uint64_t*>(index + 1)
    index.cached = <Block**>(index.heads + file.record.blocks)
    result = index_read(lsm, file, index, error)
    if result != OK:
        index_free(index)
        return result
    charge(&lsm.counters.index_bytes, index.memory_bytes)
    atomic_store_pointer(<void**>&file.index, index)
    return OK


cdef inline int file_prepare(Lsm* lsm, RunFile* file, int flags, ErrorDetail* error) noexcept nogil:
    cdef int result = OK
    if atomic_load_pointer(<void**>&file.index) != NULL:
        return OK
    if flags & LSM_NO_WAIT:
        return E_BUSY
    mutex_lock(&file.mutex)
    if file.index == NULL:
        result = file_load(lsm, file, error)
    mutex_unlock(&file.mutex)
    return result


cdef void file_read_ahead(const RunFile* file, int64_t number, int64_t blocks) noexcept nogil:
    """Prefetch `blocks` blocks from `number` on, or before it if negative. The system does not read ahead here."""
    cdef uint32_t start = file.index.offsets[max(number + min(blocks, 0), 0)]
    cdef uint32_t end = file.index.offsets[min(number + max(blocks, 1), <int64_t>file.record.blocks)]
    file.index.handle.disk.prefetch(file.index.handle, start, end - start)


cdef uint32_t file_search(const RunFile* file, Key key) noexcept nogil:
    """The block that would hold the key. The index is loaded."""
    cdef const FileIndex* index = file.index
    cdef uint32_t low = 0
    cdef uint32_t count = file.record.blocks
    cdef uint32_t half
    cdef uint64_t head = key_head(key, index.skip)
    if key_compare(key, file.first) <= 0:
        return 0
    if key_compare(key, file.last) >= 0:
        return count - 1
    while count > 1:
        half = count // 2
        prefetch(index.heads + low + half // 2)
        prefetch(index.heads + low + half + half // 2)
        if index.heads[low + half] == head:
            low += half if key_compare(index_key(index, low + half), key) <= 0 else 0
        else:
            low += half if index.heads[low + half] < head else 0
        count -= half
    return low


cdef int file_get(Lsm* lsm, RunFile* file, Key key, uint64_t hash, int flags, Block** block, Entry* entry,
                  ErrorDetail* error) noexcept nogil:
    """After OK the caller releases the block, which holds the entry."""
    cdef int result = file_prepare(lsm, file, flags, error)
    cdef uint32_t index
    if result != OK:
        return result
    if not filter_passes(file, hash):
        return E_NOT_FOUND
    result = block_get(lsm, file, file_search(file, key), flags, block, error)
    if result != OK:
        return result
    index = block_search(block[0], key)
    if index < block[0].count:
        entry_read(block_entry(block[0], index), entry)
        if key_compare(entry.key, key) == 0:
            return OK
    block_release(block[0])
    block[0] = NULL
    return E_NOT_FOUND
