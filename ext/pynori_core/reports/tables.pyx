"""Hash tables whose entries are in an arena. A function that adds returns False or NULL if there is no memory."""

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free, realloc
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport Arena, arena_take

cdef enum:
    BUCKETS_MIN = 64

cdef struct Entry:                     # Its value and then its key follow it.
    uint64_t last_etag                 # of the last document that has reached the group
    uint32_t number
    uint32_t key_size

cdef struct Bucket:
    uint64_t hash
    Entry* entry

cdef struct HashTable:
    Bucket* buckets                    # at most half of them are used
    Entry** entries                    # by their numbers
    size_t bucket_count
    size_t count
    size_t key_offset                  # within an entry


cdef void table_release(HashTable* table) noexcept nogil:
    free(table.buckets)
    free(table.entries)


cdef bint table_grow(HashTable* table) noexcept nogil:
    cdef size_t count = max(<size_t>BUCKETS_MIN, 2 * table.bucket_count)
    cdef size_t index, position
    cdef Entry** entries = <Entry**>realloc(table.entries, count // 2 * sizeof(Entry*))
    if entries == NULL:
        return False
    table.entries = entries
    cdef Bucket* buckets = <Bucket*>calloc(count, sizeof(Bucket))
    if buckets == NULL:
        return False
    for index in range(table.bucket_count):
        if table.buckets[index].entry != NULL:
            position = table.buckets[index].hash & (count - 1)
            while buckets[position].entry != NULL:
                position = (position + 1) & (count - 1)
            buckets[position] = table.buckets[index]
    free(table.buckets)
    table.buckets = buckets
    table.bucket_count = count
    return True


cdef inline Bucket* bucket_for(const HashTable* table, const uint8_t* key, size_t size, uint64_t hash) noexcept nogil:
    """Return the bucket of a key, or the empty one that it would get. The table must have buckets."""
    cdef size_t position = hash & (table.bucket_count - 1)
    cdef Entry* entry
    while table.buckets[position].entry != NULL:
        entry = table.buckets[position].entry
        if table.buckets[position].hash == hash and entry.key_size == size \
                and not memcmp(<uint8_t*>entry + table.key_offset, key, size):
            break
        position = (position + 1) & (table.bucket_count - 1)
    return &table.buckets[position]


cdef Entry* entry_for(HashTable* table, Arena* arena, const uint8_t* key, size_t size, uint64_t hash) noexcept nogil:
    """Find the entry of a key, or add one."""
    if 2 * table.count == table.bucket_count and not table_grow(table):
        return NULL
    cdef Bucket* bucket = bucket_for(table, key, size, hash)
    if bucket.entry != NULL:
        return bucket.entry
    cdef Entry* entry = <Entry*>arena_take(arena, table.key_offset + size, 8)
    if entry == NULL:
        return NULL
    memset(entry, 0, table.key_offset)
    memcpy(<uint8_t*>entry + table.key_offset, key, size)
    entry.number = <uint32_t>table.count
    entry.key_size = <uint32_t>size
    bucket[0] = Bucket(hash, entry)
    table.entries[table.count] = entry
    table.count += 1
    return entry
