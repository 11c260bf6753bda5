"""The hash that maps a key to its shard. Clients compute it too, so it is part of the published protocol."""

from libc.stdint cimport uint8_t, uint32_t, uint64_t


cdef extern from "pynori_shard.h":
    uint64_t pyn_xxh64(const uint8_t* data, size_t size) noexcept nogil
    uint32_t pyn_shard_of(const uint8_t* key, size_t size, uint32_t count) noexcept nogil


def xxh64(bytes data not None):
    """XXH64 with the seed 0."""
    return pyn_xxh64(data, len(data))


def shard_of(bytes key not None, int shard_count):
    """The shard of a key, from 0 to shard_count - 1. Raises: ValueError."""
    if shard_count < 1:
        raise ValueError(f"the number of shards must be at least 1, got {shard_count}")
    return pyn_shard_of(key, len(key), shard_count)
