"""The buckets of a sharded database: each id has one, and each shard holds a fixed set of them.

The bucket of an id is RavenDB's: XXH64 of its key, modulo BUCKET_COUNT. If the key has a "$" after its first
character, only what follows the last one counts. A set of buckets is a bitmap of BUCKET_COUNT bits.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t

cdef enum:
    BUCKET_COUNT = 1048576

cdef uint32_t key_bucket(const uint8_t* key, size_t key_size) noexcept nogil

# The bits of a set of buckets, which live as long as `bitmap`; NULL for None. Raises ValueError for a wrong size.
cdef const uint8_t* bucket_bits(bytes bitmap) except? NULL

# The size of the part of a prefix such as "orders/$users/1$/" that precedes the generated number; 0: all of it does.
cdef size_t prefix_head_size(const uint8_t* prefix, size_t size) noexcept nogil


cdef inline bint has_bucket(const uint8_t* buckets, uint32_t bucket) noexcept nogil:
    return buckets[bucket >> 3] & (1 << (bucket & 7))


cdef inline bint is_foreign(const uint8_t* buckets, const uint8_t* key, size_t key_size) noexcept nogil:
    """Whether another shard holds the key. `buckets` is NULL in a database that is not sharded."""
    return buckets != NULL and not has_bucket(buckets, key_bucket(key, key_size))
