"""Computes the bucket of an id, which decides the shard that holds the document.

The bucket is the XXH64 hash of the id's key (the lower-cased id) modulo BUCKET_COUNT, as in RavenDB. If the key has a
"$" after its first character, only the part after the last "$" is hashed. So "orders/1$users/1" is in the same bucket
as "users/1". A set of buckets is a bitmap with one bit for each bucket.
"""

from libc.stdint cimport uint64_t
from libc.string cimport memchr

cdef extern from "pynori_shard.h":
    uint64_t pyn_xxh64(const uint8_t* data, size_t size) noexcept nogil


cdef uint32_t key_bucket(const uint8_t* key, size_t key_size) noexcept nogil:
    cdef size_t start = key_size
    while start > 1 and key[start - 1] != c'$':
        start -= 1
    if start <= 1:
        start = 0
    return <uint32_t>(pyn_xxh64(key + start, key_size - start) % BUCKET_COUNT)


cdef const uint8_t* bucket_bits(bytes bitmap) except? NULL:
    if bitmap is None:
        return NULL
    if len(bitmap) != BUCKET_COUNT // 8:
        raise ValueError("a set of buckets must have one bit for each bucket")
    return <const uint8_t*>bitmap


cdef size_t prefix_head_size(const uint8_t* prefix, size_t size) noexcept nogil:
    cdef const uint8_t* first
    if size < 5 or prefix[size - 2] != c'$':
        return 0
    first = <const uint8_t*>memchr(prefix + 1, c'$', size - 3)
    return 0 if first == NULL else <size_t>(first - prefix)


def id_bucket(str id not None) -> int:
    """Return the bucket of an id. An invalid id gets a bucket too, and a lookup there simply finds nothing."""
    cdef uint8_t key[ID_KEY_SIZE_MAX + 8]
    cdef bytes text = id.encode("utf-8", "replace")
    if len(text) > ID_SIZE_MAX:
        return 0
    return key_bucket(key, identifier_key(text, len(text), key))
