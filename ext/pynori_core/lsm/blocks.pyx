"""Reading the blocks of run files, and the block cache.

On disk a block is wrapped in an *envelope*: the payload, which may be compressed and encrypted, is followed by a
seal (if it is encrypted) and a trailer with a checksum. In memory a Block counts its references. Each block of a
file has a *slot* in the file's index, which points to the cached copy or is NULL.

The cache evicts by the clock algorithm, and uses the memory that memory tables and indexes leave free. Once it is
full it admits only some of the blocks that are read, so that a scan or evenly spread reads do not flush it. Blocks
are first cached in compressed form, so that more of them fit. A later hit replaces a block by its uncompressed
("plain") form if the block is hot or the cache has room to spare.
"""

from libc.errno cimport EAGAIN, ENODATA
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcpy

from pynori_core.base cimport (
    E_BUSY, E_CORRUPT, OK, ErrorDetail, atomic_add32, atomic_add64, atomic_load64, atomic_load_pointer,
    atomic_store_pointer, error_set, hash64, load16, lz4_decompress, mutex_lock, mutex_unlock,
)
from pynori_core.storage cimport (
    KEY_RUNS, DiskFile, Seal, budget_share, cipher_seal, cipher_unseal, disk_error, disk_read_cached,
)

cdef enum:
    BLOCK_BYTES = 4096             # before compression; only a block of a single entry has more
    ENVELOPE_BYTES_MAX = 52        # Seal and BlockTrailer
    ADMITTED_SHARE = 16            # a full cache takes one in so many blocks
    HOT_SHARE = 16                 # a block is hot if it is read again within this part of the cache's size in reads
    EVICTIONS_MAX = 64             # by one call, which may be on an event loop
    READ_UNCACHED = 256            # beside LsmFlag: the block is not put into the cache

cdef packed struct BlockTrailer:
    uint32_t plain_size            # if it exceeds the payload's size, the payload is compressed
    uint64_t hash

cdef packed struct BlockPlace:     # seeds the hash, and is authenticated with the payload
    uint64_t number
    uint64_t offset
    uint64_t plain_size


cdef inline uint64_t envelope_hash(Lsm* lsm, const BlockPlace* place, const uint8_t* data, size_t size) noexcept nogil:
    return hash64(data, size, hash64(place, sizeof(BlockPlace), lsm.env.pager.hash_seed))


cdef size_t envelope_close(Lsm* lsm, BlockPlace place, uint8_t* data, size_t size) noexcept nogil:
    """Encrypts a payload that has ENVELOPE_BYTES_MAX of room behind it, and appends the trailer. Returns the size."""
    if lsm.env.pager.cipher != NULL:
        cipher_seal(lsm.env.pager.cipher, KEY_RUNS, data, size, &place, sizeof(place), <Seal*>(data + size))
        size += sizeof(Seal)
    (<BlockTrailer*>(data + size))[0] = BlockTrailer(<uint32_t>place.plain_size, envelope_hash(lsm, &place, data, size))
    return size + sizeof(BlockTrailer)


cdef int file_damaged(const DiskFile* handle, uint64_t offset, const char* what, ErrorDetail* error) noexcept nogil:
    error_set(error, E_CORRUPT, "%s is damaged: the block at offset %llu %s", handle.name, <unsigned long long>offset,
              what)
    error.offset = offset
    return E_CORRUPT


cdef int envelope_read(Lsm* lsm, DiskFile* handle, BlockPlace* place, uint8_t* data, size_t* size, int flags,
                       ErrorDetail* error) noexcept nogil:
    """Reads `size` bytes and leaves the payload there, with its size in `size`, and sets `place.plain_size`."""
    cdef size_t seal_size = 0 if lsm.env.pager.cipher == NULL else sizeof(Seal)
    cdef const BlockTrailer* trailer
    cdef int result
    if flags & LSM_NO_WAIT:
        result = disk_read_cached(handle, data, size[0], place.offset)
        if result == EAGAIN:
            return E_BUSY
    else:
        result = handle.disk.read(handle, data, size[0], place.offset)
    if result == ENODATA or size[0] <= seal_size + sizeof(BlockTrailer):
        return file_damaged(handle, place.offset, b"is cut short", error)
    if result != 0:
        return disk_error(error, result, b"read", handle.name, place.offset)
    size[0] -= sizeof(BlockTrailer)
    trailer = <const BlockTrailer*>(data + size[0])
    place.plain_size = trailer.plain_size
    if trailer.hash != envelope_hash(lsm, place, data, size[0]):
        return file_damaged(handle, place.offset, b"has a wrong checksum", error)
    size[0] -= seal_size
    if seal_size and not cipher_unseal(lsm.env.pager.cipher, KEY_RUNS, data, size[0], place, sizeof(BlockPlace),
                                       <const Seal*>(data + size[0])):
        return file_damaged(handle, place.offset, b"fails authentication", error)
    return OK


# A block is its entries, the u16 offset of each, and their u16 count.

cdef inline const uint8_t* block_entry(const Block* block, uint32_t index) noexcept nogil:
    cdef const uint8_t* data = <const uint8_t*>(block + 1)
    return data + load16(data + block.size - 2 * (block.count + 1 - index))


cdef uint32_t block_search(const Block* block, Key key) noexcept nogil:
    """The number of entries below `key`."""
    cdef uint32_t low = 0
    cdef uint32_t high = block.count
    cdef uint32_t middle
    while low < high:
        middle = (low + high) // 2
        if key_compare(entry_key(block_entry(block, middle)), key) < 0:
            low = middle + 1
        else:
            high = middle
    return low


cdef bint block_is_sound(Block* block) noexcept nogil:
    cdef const uint8_t* position = <const uint8_t*>(block + 1)
    cdef const uint8_t* end
    cdef uint32_t index
    cdef Entry entry
    block.count = load16(position + block.size - 2) if block.size >= 2 else 0
    if block.count == 0 or 2 * (block.count + 1) > block.size:
        return False
    end = position + block.size - 2 * (block.count + 1)
    for index in range(block.count):
        position = block_entry(block, index)
        if position >= end or not entry_check(position, end, &entry):
            return False
    return True


cdef inline size_t block_memory(size_t size) noexcept nogil:
    """Round a block's memory up to 128 bytes, so that the allocator can reuse what an eviction frees."""
    return (sizeof(Block) + size + 127) & ~<size_t>127


cdef inline void block_release(Block* block) noexcept nogil:
    if block != NULL and unreference(&block.references):
        free(block)


cdef int block_unpack(const DiskFile* handle, const BlockPlace* place, const uint8_t* payload, size_t size,
                      Block** made, ErrorDetail* error) noexcept nogil:
    cdef Block* block
    cdef int result = OK
    if not size <= place.plain_size <= 2 * LSM_VALUE_SIZE_MAX:
        return file_damaged(handle, place.offset, b"is malformed", error)
    block = <Block*>malloc(block_memory(place.plain_size))
    if block == NULL:
        return no_memory(error)
    block.references, block.size, block.plain_size = 1, <uint32_t>place.plain_size, 0
    if size == block.size:
        memcpy(block + 1, payload, size)
    else:
        result = lz4_decompress(payload, <int>size, <uint8_t*>(block + 1), <int>block.size)
    if result != OK or not block_is_sound(block):
        free(block)
        return file_damaged(handle, place.offset, b"is malformed", error)
    made[0] = block
    return OK


# The cache.

cdef inline uint64_t cache_reads(Lsm* lsm) noexcept nogil:
    return atomic_load64(&lsm.counters.cache_hits) + atomic_load64(&lsm.counters.cache_misses)


cdef inline bint cache_is_full(Lsm* lsm, uint64_t more_bytes) noexcept nogil:
    cdef uint64_t held = held_bytes(lsm)
    return held + more_bytes > min(lsm.options.memory_bytes, budget_share(held))


cdef void cache_remove(Lsm* lsm, Block* block) noexcept nogil:
    """With the cache's mutex."""
    atomic_store_pointer(<void**>block.slot, NULL)
    block.previous.next, block.next.previous = block.next, block.previous
    if lsm.hand == block:
        lsm.hand = NULL if block.next == block else block.next
    charge(&lsm.counters.cache_bytes, -<int64_t>block_memory(block.size))
    block_release(block)


cdef void cache_shrink(Lsm* lsm, uint64_t more_bytes) noexcept nogil:
    """With the cache's mutex."""
    for _attempt in range(EVICTIONS_MAX):
        if lsm.hand == NULL or not cache_is_full(lsm, more_bytes):
            return
        if lsm.hand.used:
            lsm.hand.used = False
            lsm.hand = lsm.hand.next
        else:
            cache_remove(lsm, lsm.hand)


cdef void cache_trim(Lsm* lsm) noexcept nogil:
    if atomic_load64(&lsm.counters.cache_bytes) and cache_is_full(lsm, 0):
        mutex_lock(&lsm.cache_mutex)
        cache_shrink(lsm, 0)
        mutex_unlock(&lsm.cache_mutex)


cdef void cache_put(Lsm* lsm, Block** slot, Block* block) noexcept nogil:
    """Cache the block if room can be made for it. The slot's previous block is evicted in any case."""
    cdef size_t size_bytes = block_memory(block.size)
    mutex_lock(&lsm.cache_mutex)
    if slot[0] != NULL:
        cache_remove(lsm, slot[0])
    cache_shrink(lsm, size_bytes)
    if not cache_is_full(lsm, size_bytes):
        block.references, block.slot, block.used, block.read_at = 2, slot, False, cache_reads(lsm)
        if lsm.hand == NULL:
            lsm.hand = block.previous = block.next = block
        else:
            block.previous, block.next = lsm.hand.previous, lsm.hand
            block.previous.next = block
            lsm.hand.previous = block
        atomic_store_pointer(<void**>slot, block)
        charge(&lsm.counters.cache_bytes, size_bytes)
    mutex_unlock(&lsm.cache_mutex)


cdef void cache_offer(Lsm* lsm, Block** slot, Block* plain, const uint8_t* payload, size_t size) noexcept nogil:
    """Count a cache miss, and cache the block that was read if it is admitted."""
    cdef Block* packed
    if (atomic_add64(&lsm.counters.cache_misses, 1) % ADMITTED_SHARE and cache_is_full(lsm, block_memory(size))) \
            or plain.size > lsm.options.memory_bytes // EVICTIONS_MAX:
        return
    if size == plain.size:
        cache_put(lsm, slot, plain)
        return
    packed = <Block*>malloc(block_memory(size))
    if packed != NULL:
        packed.references, packed.size, packed.plain_size = 1, <uint32_t>size, plain.size
        memcpy(packed + 1, payload, size)
        cache_put(lsm, slot, packed)
        block_release(packed)


cdef Block* cache_take(Lsm* lsm, Block** slot, bint* is_hot) noexcept nogil:
    cdef Block* block
    cdef uint64_t reads = cache_reads(lsm)
    mutex_lock(&lsm.cache_mutex)
    block = slot[0]
    if block != NULL:
        is_hot[0] = reads - block.read_at < atomic_load64(&lsm.counters.cache_bytes) // (BLOCK_BYTES * HOT_SHARE)
        block.used, block.read_at = True, reads
        atomic_add32(&block.references, 1)
    mutex_unlock(&lsm.cache_mutex)
    return block


# Reading. The file's index must be loaded, and the caller must release the returned block.

cdef int block_load(Lsm* lsm, const RunFile* file, uint32_t number, int flags, Block** block,
                    ErrorDetail* error) noexcept nogil:
    cdef uint8_t near[BLOCK_BYTES + ENVELOPE_BYTES_MAX]
    cdef const FileIndex* index = file.index
    cdef BlockPlace place = BlockPlace(file.record.number, index.offsets[number], 0)
    cdef size_t size = index.offsets[number + 1] - index.offsets[number]
    cdef uint8_t* stored = &near[0] if size <= sizeof(near) else <uint8_t*>malloc(size)
    cdef int result
    if stored == NULL:
        return no_memory(error)
    result = envelope_read(lsm, index.handle, &place, stored, &size, flags, error) \
        or block_unpack(index.handle, &place, stored, size, block, error)
    if result == OK and not flags & READ_UNCACHED:
        cache_offer(lsm, index.cached + number, block[0], stored, size)
    if stored != near:
        free(stored)
    return result


cdef int block_get(Lsm* lsm, const RunFile* file, uint32_t number, int flags, Block** block,
                   ErrorDetail* error) noexcept nogil:
    cdef Block** slot = file.index.cached + number
    cdef bint is_hot = False
    cdef Block* cached = NULL if atomic_load_pointer(<void**>slot) == NULL else cache_take(lsm, slot, &is_hot)
    cdef BlockPlace place
    cdef int result
    block[0] = NULL
    if cached == NULL:
        return block_load(lsm, file, number, flags, block, error)
    atomic_add64(&lsm.counters.cache_hits, not flags & READ_UNCACHED)
    if cached.plain_size == 0:
        block[0] = cached
        return OK
    place = BlockPlace(file.record.number, file.index.offsets[number], cached.plain_size)
    result = block_unpack(file.index.handle, &place, <const uint8_t*>(cached + 1), cached.size, block, error)
    block_release(cached)
    if result == OK and not flags & READ_UNCACHED and (is_hot or not cache_is_full(lsm, lsm.options.memory_bytes // 4)):
        cache_put(lsm, slot, block[0])
    return result
