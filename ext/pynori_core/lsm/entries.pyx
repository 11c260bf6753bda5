"""Keys, entries and batches. An entry has the same bytes in a batch, the journal, the memory table and a block.

An entry is a varint with the size of the key, the key, a varint with the size of the value and the entry's kind in
its two low bits, eight bytes of expiry time if the kind is ENTRY_EXPIRING, and the value. `Key` is used for any
borrowed span of bytes.

A batch is a sequence of entries. The functions that add to it return no error. The batch keeps its first failure,
which `lsm_write` reports.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy

from pynori_core.base cimport (
    E_INVALID, E_NO_MEMORY, E_TOO_LARGE, ErrorDetail, Output, error_set, likely, load64, load64_be, output_clear,
    output_init, output_release, output_reserve, store32_be, store64,
)

cdef enum EntryKind:               # the first four are part of the format
    ENTRY_PUT = 0
    ENTRY_EXPIRING = 1
    ENTRY_DELETE = 2
    ENTRY_RANGE = 3                # deletes from its key up to its value; in batches, never in a block
    ENTRY_COVERED = 4              # what a merge reports for an entry that a range has deleted

cdef enum:
    STORE_SIZE = 4
    ENTRY_OVERHEAD_MAX = 18        # two varints and the expiry

cdef enum:                         # in `entries.failure`, beside E_NO_MEMORY and E_TOO_LARGE
    BAD_STORE = -1
    BAD_KEY = -2
    BAD_VALUE = -3

cdef struct Key:
    const uint8_t* data
    size_t size

cdef struct Entry:
    Key key
    Key value
    Key whole                      # its encoded bytes
    uint64_t expires
    int kind

cdef Key NO_KEY = Key(<const uint8_t*>b"", 0)      # below every key


cdef int no_memory(ErrorDetail* error) noexcept nogil:
    error_set(error, E_NO_MEMORY, "no memory for the stores")
    return E_NO_MEMORY


# Keys.

cdef inline int key_compare(Key a, Key b) noexcept nogil:
    """Compare bytewise. Keys are short and differ early, so this is faster than a call of memcmp."""
    cdef size_t shorter = min(a.size, b.size)
    cdef size_t i = 0
    while i + 8 <= shorter:
        if load64(a.data + i) != load64(b.data + i):
            return -1 if load64_be(a.data + i) < load64_be(b.data + i) else 1
        i += 8
    while i < shorter:
        if a.data[i] != b.data[i]:
            return <int>a.data[i] - <int>b.data[i]
        i += 1
    return (a.size > b.size) - (a.size < b.size)


cdef inline Key key_max(Key a, Key b) noexcept nogil:
    return a if key_compare(a, b) > 0 else b


cdef size_t key_shared(Key a, Key b) noexcept nogil:
    cdef size_t i = 0
    while i < a.size and i < b.size and a.data[i] == b.data[i]:
        i += 1
    return i


cdef inline uint64_t key_head(Key key, size_t skip) noexcept nogil:
    """Return the key's eight bytes after `skip` as a number, which orders keys that share the skipped bytes."""
    cdef uint64_t head = 0
    cdef size_t i
    if likely(skip + 8 <= key.size):
        return load64_be(key.data + skip)
    for i in range(skip, key.size):
        head |= <uint64_t>key.data[i] << (56 - 8 * (i - skip))
    return head


cdef inline Key key_write(uint8_t* target, uint32_t store, const void* key, size_t size) noexcept nogil:
    store32_be(target, store)
    if size:
        memcpy(target + STORE_SIZE, key, size)
    return Key(target, STORE_SIZE + size)


cdef inline Key key_copy(uint8_t* target, Key key) noexcept nogil:
    memcpy(target, key.data, key.size)
    return Key(target, key.size)


cdef inline Key output_key(const Output* output) noexcept nogil:
    return Key(output.data, output.size) if output.size else NO_KEY


# Entries.

cdef inline uint8_t* varint_write(uint8_t* target, size_t number) noexcept nogil:
    while number >= 128:
        target[0] = <uint8_t>(number | 128)
        target += 1
        number >>= 7
    target[0] = <uint8_t>number
    return target + 1


cdef inline const uint8_t* varint_read(const uint8_t* source, size_t* number) noexcept nogil:
    cdef size_t found = source[0] & 127
    cdef int shift = 7
    while source[0] >= 128:
        source += 1
        found |= <size_t>(source[0] & 127) << shift
        shift += 7
    number[0] = found
    return source + 1


cdef inline bint varint_within(const uint8_t* source, const uint8_t* end) noexcept nogil:
    cdef int i
    for i in range(min(5, end - source)):
        if source[i] < 128:
            return True
    return False


cdef inline Key entry_key(const uint8_t* source) noexcept nogil:
    cdef Key key
    key.data = varint_read(source, &key.size)
    return key


cdef inline void entry_read(const uint8_t* source, Entry* entry) noexcept nogil:
    """Decode an entry without checks. It must come from this module, or have passed `entry_check`."""
    cdef size_t tagged = 0
    cdef const uint8_t* position
    entry.key = entry_key(source)
    position = varint_read(entry.key.data + entry.key.size, &tagged)
    entry.kind = tagged & 3
    entry.expires = 0
    if entry.kind == ENTRY_EXPIRING:
        entry.expires = load64(position)
        position += 8
    entry.value = Key(position, tagged >> 2)
    entry.whole = Key(source, position + entry.value.size - source)


cdef inline bint entry_check(const uint8_t* source, const uint8_t* end, Entry* entry) noexcept nogil:
    """Reads an entry from outside; False unless it ends at or before `end`."""
    cdef size_t size = 0
    cdef const uint8_t* position
    if not varint_within(source, end):
        return False
    position = varint_read(source, &size)
    if not STORE_SIZE <= size <= min(<size_t>(end - position), <size_t>STORE_SIZE + LSM_KEY_SIZE_MAX) \
            or not varint_within(position + size, end):
        return False
    position = varint_read(position + size, &size)
    if (size >> 2) + (8 if size & 3 == ENTRY_EXPIRING else 0) > <size_t>(end - position):
        return False
    entry_read(source, entry)
    return True


cdef uint8_t* entry_append(Output* output, uint32_t store, const void* key, size_t key_size, int kind,
                           size_t value_size, uint64_t expires) noexcept nogil:
    """Append an entry, and return where the caller must write its value, or NULL if the output has failed."""
    cdef uint8_t* position
    if not output_reserve(output, ENTRY_OVERHEAD_MAX + STORE_SIZE + key_size + value_size):
        return NULL
    position = varint_write(output.data + output.size, STORE_SIZE + key_size)
    position += key_write(position, store, key, key_size).size
    position = varint_write(position, value_size << 2 | kind)
    if kind == ENTRY_EXPIRING:
        store64(position, expires)
        position += 8
    output.size = position + value_size - output.data
    return position


# Batches.

cdef void lsm_batch_init(LsmBatch* batch) noexcept nogil:
    output_init(&batch.entries, LSM_BATCH_BYTES_MAX)
    batch.count = 0


cdef void lsm_batch_clear(LsmBatch* batch) noexcept nogil:
    output_clear(&batch.entries)
    batch.count = 0


cdef void lsm_batch_release(LsmBatch* batch) noexcept nogil:
    output_release(&batch.entries)
    lsm_batch_init(batch)


cdef inline int argument_failure(uint32_t store, size_t key_size, size_t key_size_min) noexcept nogil:
    if store > LSM_STORE_MAX:
        return BAD_STORE
    return 0 if key_size_min <= key_size <= LSM_KEY_SIZE_MAX else BAD_KEY


cdef int refuse_argument(int failure, ErrorDetail* error) noexcept nogil:
    if failure == BAD_STORE:
        error_set(error, E_INVALID, "a store's number must be at most %d", <int>LSM_STORE_MAX)
    elif failure == BAD_KEY:
        error_set(error, E_INVALID, "a key must have 1 to %d bytes", <int>LSM_KEY_SIZE_MAX)
    elif failure == BAD_VALUE:
        error_set(error, E_TOO_LARGE, "a value must have at most %d bytes", <int>LSM_VALUE_SIZE_MAX)
    elif failure == E_TOO_LARGE:
        error_set(error, E_TOO_LARGE, "a batch must have at most %d bytes", <int>LSM_BATCH_BYTES_MAX)
    else:
        return no_memory(error)
    return E_INVALID if failure in (BAD_STORE, BAD_KEY) else E_TOO_LARGE


cdef uint8_t* batch_add(LsmBatch* batch, int failure, uint32_t store, const void* key, size_t key_size, int kind,
                        size_t value_size, uint64_t expires) noexcept nogil:
    batch.entries.failure = batch.entries.failure or failure or (BAD_VALUE if value_size > LSM_VALUE_SIZE_MAX else 0)
    batch.count += 1
    return entry_append(&batch.entries, store, key, key_size, kind, value_size, expires)


cdef uint8_t* lsm_batch_reserve(LsmBatch* batch, uint32_t store, const void* key, size_t key_size, size_t value_size,
                                uint64_t expires) noexcept nogil:
    return batch_add(batch, argument_failure(store, key_size, 1), store, key, key_size,
                     ENTRY_EXPIRING if expires else ENTRY_PUT, value_size, expires)


cdef void lsm_batch_put(LsmBatch* batch, uint32_t store, const void* key, size_t key_size, const void* value,
                        size_t value_size, uint64_t expires) noexcept nogil:
    cdef uint8_t* target = lsm_batch_reserve(batch, store, key, key_size, value_size, expires)
    if target != NULL and value_size:
        memcpy(target, value, value_size)


cdef void lsm_batch_delete(LsmBatch* batch, uint32_t store, const void* key, size_t key_size) noexcept nogil:
    batch_add(batch, argument_failure(store, key_size, 1), store, key, key_size, ENTRY_DELETE, 0, 0)


cdef void batch_add_range(LsmBatch* batch, uint32_t store, const void* start, size_t start_size, const void* end,
                          size_t end_size) noexcept nogil:
    cdef int failure = argument_failure(store, max(start_size, end_size), 0)
    cdef uint8_t* target = batch_add(batch, failure, store, start, start_size, ENTRY_RANGE, STORE_SIZE + end_size, 0)
    if target != NULL:
        key_write(target, store + (end_size == 0), end, end_size)


cdef void lsm_batch_delete_range(LsmBatch* batch, uint32_t store, const void* start, size_t start_size,
                                 const void* end, size_t end_size) noexcept nogil:
    cdef uint8_t lowest = 0        # the lowest user key, so that the store's clock is not deleted
    batch_add_range(batch, store, start if start_size else &lowest, start_size or 1, end, end_size)


cdef void lsm_batch_drop(LsmBatch* batch, uint32_t store) noexcept nogil:
    batch_add_range(batch, store, NULL, 0, NULL, 0)


cdef void lsm_batch_set_clock(LsmBatch* batch, uint32_t store, uint64_t clock) noexcept nogil:
    cdef uint8_t* target = batch_add(batch, argument_failure(store, 0, 0), store, NULL, 0, ENTRY_PUT, 8, 0)
    if target != NULL:
        store64(target, clock)
