"""Writes entries in key order to new run files. A file is synced when it is finished, and removed if it is not.

A file consists of data blocks followed by one index block, which holds the Bloom filter, the offset of each block
and a separator key for each block. The caller adds entries with `builder_add`, and calls `builder_end_file` when
`builder_is_full` and after the last entry. `builder_files` then lists the finished files.

A few of the entries that can expire are recorded as *samples*, from which workers.pyx later estimates how much of
the file has expired.
"""

from libc.errno cimport EEXIST
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from pynori_core.base cimport (
    OK, ErrorDetail, Output, atomic_add32, atomic_add64, hash64, load32_be, lz4_compress, output_append, output_clear,
    output_init, output_release, output_reserve,
)
from pynori_core.storage cimport (
    DISK_CREATE, DISK_NAME_MAX, DISK_SYNC_DATA, Disk, DiskFile, disk_error, disk_is_shared, disk_write,
)

cdef enum:
    WRITE_STEP_BYTES = 262144
    SYNC_STEP_BYTES = 4194304      # a commit waits behind what one sync gives to the disk
    FILE_BYTES_MAX = 268435456     # offsets have 32 bits
    FILE_ENTRIES_MAX = 4194304     # the builder keeps a hash of each
    FILE_INDEX_BYTES_MAX = 16777216    # of keys, which may be long
    FILES_PER_STORAGE = 128        # a merge frees its inputs file by file, and each has a descriptor
    BLOCK_ENTRIES_MAX = 512        # more do not fit BLOCK_BYTES
    SAVED_SHARE_MIN = 8            # a block is stored compressed if that saves this part of it,
    COMPRESSION_REST = 7           # and after one that is not, so many are not tried

cdef enum Buffer:
    BUFFER_BLOCK = 0               # its entries
    BUFFER_FILE = 1                # bytes that are not written yet
    BUFFER_HASHES = 2
    BUFFER_OFFSETS = 3
    BUFFER_KEY_OFFSETS = 4
    BUFFER_KEYS = 5
    BUFFER_LAST = 6                # the last key of the block before
    BUFFER_FINISHED = 7            # RunFile*, with a reference each
    BUFFERS = 8

cdef struct Builder:
    Lsm* lsm
    uint64_t* counter              # of bytes written
    uint64_t file_bytes            # a file is full at this size
    DiskFile* handle               # NULL between files
    FileRecord record              # size_bytes: what is written
    uint64_t synced_bytes
    uint64_t expiring              # entries of the file
    uint32_t rest
    uint32_t count                 # entries of the block
    uint16_t offsets[BLOCK_ENTRIES_MAX + 1]
    Output buffers[BUFFERS]


cdef void builder_init(Builder* builder, Lsm* lsm, const View* view, uint64_t* counter) noexcept nogil:
    cdef int i
    memset(builder, 0, sizeof(Builder))
    builder.lsm, builder.counter = lsm, counter
    builder.file_bytes = min(max(view_bytes(view) // FILES_PER_STORAGE, lsm.options.flush_bytes // 4),
                             <uint64_t>FILE_BYTES_MAX)
    for i in range(BUFFERS):
        output_init(&builder.buffers[i], 0)


cdef inline RunFile** builder_files(const Builder* builder) noexcept nogil:
    return <RunFile**>builder.buffers[<int>BUFFER_FINISHED].data


cdef inline size_t builder_count(const Builder* builder) noexcept nogil:
    return builder.buffers[<int>BUFFER_FINISHED].size // sizeof(RunFile*)


cdef void builder_release(Builder* builder) noexcept nogil:
    cdef size_t i
    if builder.handle != NULL:
        builder.handle.disk.close(builder.handle)
        file_remove(builder.lsm, builder.record.number)
    for i in range(builder_count(builder)):
        file_release(builder.lsm, builder_files(builder)[i])
    for i in range(BUFFERS):
        output_release(&builder.buffers[i])


cdef inline uint64_t builder_offset(const Builder* builder) noexcept nogil:
    return builder.record.size_bytes + builder.buffers[<int>BUFFER_FILE].size


cdef inline bint builder_is_full(const Builder* builder) noexcept nogil:
    return builder.handle != NULL and (
        builder_offset(builder) >= builder.file_bytes or builder.record.entries >= FILE_ENTRIES_MAX
        or builder.buffers[<int>BUFFER_KEYS].size >= FILE_INDEX_BYTES_MAX)


cdef int builder_begin_file(Builder* builder, ErrorDetail* error) noexcept nogil:
    cdef Disk* disk = builder.lsm.env.disk
    cdef char name[DISK_NAME_MAX]
    cdef int result = EEXIST
    cdef int i
    memset(&builder.record, 0, sizeof(FileRecord))
    builder.synced_bytes = builder.expiring = 0
    for i in range(BUFFER_FINISHED):
        output_clear(&builder.buffers[i])
    while result == EEXIST:        # left by a crash, and not removable
        builder.record.number = atomic_add64(&builder.lsm.next_number, 1)
        file_name(builder.record.number, name)
        result = disk.open(disk, name, DISK_CREATE, &builder.handle)
    if result != 0:
        builder.handle = NULL
        return disk_error(error, result, b"create", name, 0)
    return OK


cdef int builder_write(Builder* builder, bint last, ErrorDetail* error) noexcept nogil:
    cdef Output* buffer = &builder.buffers[<int>BUFFER_FILE]
    cdef int result = disk_write(builder.handle, buffer.data, buffer.size, builder.record.size_bytes)
    if result != 0:
        return disk_error(error, result, b"write", builder.handle.name, builder.record.size_bytes)
    atomic_add64(builder.counter, buffer.size)
    builder.record.size_bytes += buffer.size
    output_clear(buffer)
    if last or builder.record.size_bytes - builder.synced_bytes >= SYNC_STEP_BYTES or disk_is_shared():
        result = builder.handle.disk.sync(builder.handle, DISK_SYNC_DATA)
        if result != 0:
            return disk_error(error, result, b"sync", builder.handle.name, builder.synced_bytes)
        builder.synced_bytes = builder.record.size_bytes
    return OK


cdef void builder_note_offsets(Builder* builder) noexcept nogil:
    cdef uint32_t offset = <uint32_t>builder_offset(builder)
    output_append(&builder.buffers[<int>BUFFER_OFFSETS], &offset, 4)
    offset = <uint32_t>builder.buffers[<int>BUFFER_KEYS].size
    output_append(&builder.buffers[<int>BUFFER_KEY_OFFSETS], &offset, 4)


cdef void builder_index_block(Builder* builder) noexcept nogil:
    """Index the current block under its shortest separator key. A file's first block gets its whole first key."""
    cdef const uint8_t* entries = builder.buffers[<int>BUFFER_BLOCK].data
    cdef Output* last = &builder.buffers[<int>BUFFER_LAST]
    cdef Key key = entry_key(entries)
    builder_note_offsets(builder)
    output_append(&builder.buffers[<int>BUFFER_KEYS], key.data,
                  key_shared(output_key(last), key) + 1 if builder.record.blocks else key.size)
    key = entry_key(entries + builder.offsets[builder.count - 1])
    last.size = 0
    output_append(last, key.data, key.size)
    builder.record.blocks += 1


cdef int builder_end_block(Builder* builder, ErrorDetail* error) noexcept nogil:
    cdef Output* block = &builder.buffers[<int>BUFFER_BLOCK]
    cdef Output* buffer = &builder.buffers[<int>BUFFER_FILE]
    cdef uint8_t* target
    cdef size_t size = 0
    if block.failure:
        return no_memory(error)
    builder_index_block(builder)
    builder.offsets[builder.count] = <uint16_t>builder.count
    output_append(block, builder.offsets, 2 * (builder.count + 1))
    if block.failure or not output_reserve(buffer, block.size + ENVELOPE_BYTES_MAX):
        return no_memory(error)
    target = buffer.data + buffer.size
    if builder.rest:
        builder.rest -= 1
    else:
        size = lz4_compress(block.data, <int>block.size, target, <int>(block.size - block.size // SAVED_SHARE_MIN))
        builder.rest = 0 if size or block.size > BLOCK_BYTES else COMPRESSION_REST
    if size == 0:
        size = block.size
        memcpy(target, block.data, size)
    buffer.size += envelope_close(builder.lsm, BlockPlace(builder.record.number, builder_offset(builder), block.size),
                                  target, size)
    builder.count = 0
    output_clear(block)
    return builder_write(builder, False, error) if buffer.size >= WRITE_STEP_BYTES else OK


cdef void builder_sample(Builder* builder, const Entry* entry) noexcept nogil:
    """Update the file's samples by reservoir sampling over its expiring entries, weighted by their size."""
    cdef uint64_t draw
    cdef int i
    builder.expiring += 1
    builder.record.expiring_bytes += entry.whole.size
    draw = hash64(&builder.expiring, 8, builder.record.number)
    for i in range(EXPIRY_SAMPLES):
        draw = draw * 6364136223846793005ULL + 1
        if <double>(draw >> 32) * builder.record.expiring_bytes < <double>entry.whole.size * 4294967296.0:
            builder.record.samples[i] = ExpirySample(load32_be(entry.key.data), entry.expires)


cdef int builder_add(Builder* builder, const Entry* entry, ErrorDetail* error) noexcept nogil:
    cdef Output* block = &builder.buffers[<int>BUFFER_BLOCK]
    cdef uint64_t hash = key_hash(entry.key)
    cdef int result = OK
    if builder.handle == NULL:
        result = builder_begin_file(builder, error)
    elif block.size + entry.whole.size + 2 * (builder.count + 2) > BLOCK_BYTES:
        result = builder_end_block(builder, error)
    if result != OK:
        return result
    builder.offsets[builder.count] = <uint16_t>block.size
    builder.count += 1
    output_append(block, entry.whole.data, entry.whole.size)
    output_append(&builder.buffers[<int>BUFFER_HASHES], &hash, 8)
    builder.record.entries += 1
    builder.record.deletions += entry.kind == ENTRY_DELETE
    builder.record.plain_bytes += entry.whole.size
    if entry.expires:
        builder_sample(builder, entry)
    return no_memory(error) if block.failure else OK


cdef bint builder_append_index(Builder* builder) noexcept nogil:
    """Write the index block to the file buffer, which must be empty to align the filter. False: no memory."""
    cdef Output* buffer = &builder.buffers[<int>BUFFER_FILE]
    cdef const uint64_t* hashes = <const uint64_t*>builder.buffers[<int>BUFFER_HASHES].data
    cdef uint32_t lines = builder.record.entries // FILTER_LINE_KEYS + 1
    cdef uint64_t* line
    cdef uint32_t i
    cdef int word
    builder_note_offsets(builder)
    output_reserve(buffer, lines * FILTER_LINE_BYTES)
    for i in range(BUFFERS):
        if builder.buffers[i].failure:
            return False
    builder.record.filter_lines, builder.record.index_offset = lines, builder.record.size_bytes
    buffer.size = lines * FILTER_LINE_BYTES
    memset(buffer.data, 0, buffer.size)
    for i in range(builder.record.entries):
        line = <uint64_t*>buffer.data + filter_line(hashes[i], lines)
        for word in range(8):
            line[word] |= filter_bit(hashes[i], word)
    for i in range(BUFFER_OFFSETS, BUFFER_LAST):
        output_append(buffer, builder.buffers[i].data, builder.buffers[i].size)
    if not output_reserve(buffer, ENVELOPE_BYTES_MAX):
        return False
    buffer.size = envelope_close(
        builder.lsm, BlockPlace(builder.record.number, builder.record.index_offset, buffer.size), buffer.data,
        buffer.size)
    return True


cdef int builder_keep(Builder* builder, RunFile* file, ErrorDetail* error) noexcept nogil:
    """Add a finished file to the builder's output, with a reference of its own."""
    cdef Output* finished = &builder.buffers[<int>BUFFER_FINISHED]
    output_append(finished, &file, sizeof(RunFile*))
    if finished.failure:
        return no_memory(error)
    atomic_add32(&file.references, 1)
    return OK


cdef int builder_end_file(Builder* builder, ErrorDetail* error) noexcept nogil:
    """Finish the current file, if any, and load its index now, so that readers who must not wait can use it."""
    cdef RunFile* file
    cdef Key first
    cdef int result
    if builder.handle == NULL:
        return OK
    result = builder_end_block(builder, error)
    if result == OK and builder.buffers[<int>BUFFER_FILE].size:
        result = builder_write(builder, False, error)
    if result == OK:
        result = builder_write(builder, True, error) if builder_append_index(builder) else no_memory(error)
    if result != OK:
        return result
    first = Key(builder.buffers[<int>BUFFER_KEYS].data, (<uint32_t*>builder.buffers[<int>BUFFER_KEY_OFFSETS].data)[1])
    file = file_new(&builder.record, first, output_key(&builder.buffers[<int>BUFFER_LAST]))
    if file == NULL:
        return no_memory(error)
    builder.handle.disk.close(builder.handle)
    builder.handle = NULL
    result = file_prepare(builder.lsm, file, 0, error) or builder_keep(builder, file, error)
    file_release(builder.lsm, file)
    return result
