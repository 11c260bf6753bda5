"""The result of a put, get or delete, and the shard of a key."""

cdef extern from "pynori_shard.h":
    uint32_t pyn_shard_of(const uint8_t* key, size_t size, uint32_t count) noexcept nogil


def shard_of(bytes key not None, uint32_t count):
    """The shard of a key, from 0 to count - 1."""
    if not count:
        raise ValueError("count must be at least 1")
    return pyn_shard_of(bytes_of(key), len(key), count)


@cython.final
@cython.auto_pickle(False)
@cython.no_gc
@cython.freelist(64)
cdef class Result:
    """found: the key exists, was stored, or was deleted. term, index: its version. ttl_ms: left; 0 means for ever."""

    cdef readonly bint found
    cdef readonly bytes value
    cdef readonly uint64_t term, index, ttl_ms

    def __repr__(self):
        return f"Result{(self.found, self.value, self.term, self.index, self.ttl_ms)}"


def result_of(bytes outcome not None):
    """From status (0: found), term and index, which the time to live and the value follow if the outcome has them."""
    cdef Result result = Result.__new__(Result)
    cdef const uint8_t* at = bytes_of(outcome)
    result.found = at[0] == 0
    result.value = outcome[25:]
    if len(outcome) >= 17:
        result.term, result.index = load64(at + 1), load64(at + 9)
    if len(outcome) >= 25:
        result.ttl_ms = load64(at + 17)
    return result
