"""The fast path of the state machine of keys: puts without a condition or a TTL, and gets of such keys.

It serves groups whose state is a `KeyState`, and leaves everything else to `pynori.keyvalue.machine`.

A stored value begins with its version (the term and index of the entry that wrote it) and its expiry time. Its name
in the store is the key behind one byte, which is `k` plus the state's `side`. A put with an idempotency key is also
remembered under that key, in the current *generation* of such records. If the current or the previous generation has
it already, the put may be a repetition, and is left to Python.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy

from pynori_core.base cimport E_NOT_FOUND, OK, hash64, load16, load64, min64, store32_be, store64

cdef enum:
    PUT_HEAD_SIZE = 14              # operation, whether there is a condition, sizes of both keys, time to live
    VALUE_HEAD_SIZE = 24            # term, index, when it expires
    NAME_SIZE_MAX = 1536            # a key and an idempotency key
    REMEMBERED_HEAD_SIZE = 8        # prefix, generation, operation, size of the key
    DIGEST_MARK = 0xFF              # before the digest of the value, which precedes the remembered outcome


@cython.auto_pickle(False)
@cython.no_gc
cdef class KeyState:
    """What the fast path needs of a shard's state. A generation of idempotency keys ends after a stamp or an index."""

    cdef public uint8_t side
    cdef public uint32_t generation
    cdef public uint64_t generation_stamp_max, generation_index_max


cdef int key_put(Files files, Group group, uint64_t index, bytes entry) except -1:
    """Apply the entry if it is a plain put, and return True. Return False if Python must apply it."""
    cdef const uint8_t* head = bytes_of(entry)
    cdef const uint8_t* command = head + ENTRY_HEAD_SIZE
    cdef uint8_t name[REMEMBERED_HEAD_SIZE + NAME_SIZE_MAX]
    cdef uint8_t record[1 + VALUE_HEAD_SIZE]
    cdef uint8_t digest[9]
    cdef size_t size = len(entry) - ENTRY_HEAD_SIZE, key_size, name_size
    if not isinstance(group.state, KeyState) or head[24] != COMMAND_ENTRY or size < PUT_HEAD_SIZE:
        return False
    cdef KeyState state = <KeyState>group.state
    key_size = load16(command + 2)
    name_size = key_size + load16(command + 4)
    if command[0] != 1 or command[1] or load64(command + 6) or name_size > min64(size - PUT_HEAD_SIZE, NAME_SIZE_MAX):
        return False
    record[0] = 0
    memcpy(record + 1, head, 8)
    store64(record + 9, index)
    store64(record + 17, 0)
    memcpy(name + REMEMBERED_HEAD_SIZE, command + PUT_HEAD_SIZE, name_size)
    if name_size > key_size:
        if load64(head + 8) > state.generation_stamp_max or index > state.generation_index_max:
            return False
        name[0], name[5], name[6], name[7] = c'i', command[0], key_size >> 8, key_size & 255
        store32_be(name + 1, state.generation - 1)
        if state.generation > 1 and files.find(group, name, REMEMBERED_HEAD_SIZE + name_size) != E_NOT_FOUND:
            return False
        store32_be(name + 1, state.generation)
        if files.find(group, name, REMEMBERED_HEAD_SIZE + name_size) != E_NOT_FOUND:
            return False
        digest[0] = DIGEST_MARK
        store64(digest + 1, hash64(command + PUT_HEAD_SIZE + name_size, size - PUT_HEAD_SIZE - name_size, 0))
        files.put(group.store, name, REMEMBERED_HEAD_SIZE + name_size, digest, sizeof(digest), record, 17)
    name[REMEMBERED_HEAD_SIZE - 1] = c'k' + state.side
    files.put(
        group.store, name + REMEMBERED_HEAD_SIZE - 1, 1 + key_size, record + 1, VALUE_HEAD_SIZE,
        command + PUT_HEAD_SIZE + name_size, size - PUT_HEAD_SIZE - name_size,
    )
    return True


cdef bytes key_get(Files files, Group group, bytes query):
    """Return the encoded outcome of a plain get, or None if Python must answer the query."""
    cdef uint8_t name[NAME_SIZE_MAX]
    cdef const uint8_t* record
    cdef int code
    if not isinstance(group.state, KeyState) or bytes_of(query)[0] != c'g' or len(query) > NAME_SIZE_MAX:
        return None
    memcpy(name, bytes_of(query), len(query))
    name[0] = c'k' + (<KeyState>group.state).side
    code = files.find(group, name, len(query))
    if code == E_NOT_FOUND:
        return b"\1"
    record = files.found.data
    if code != OK or files.found.size < VALUE_HEAD_SIZE or not load64(record + 8) or load64(record + 16):
        return None
    outcome = PyBytes_FromStringAndSize(NULL, 1 + files.found.size)
    bytes_of(outcome)[0] = 0
    memcpy(bytes_of(outcome) + 1, record, files.found.size)
    return outcome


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
    """Decode an outcome: a status byte (0: found), then optionally term and index, time to live, and value."""
    cdef Result result = Result.__new__(Result)
    cdef const uint8_t* at = bytes_of(outcome)
    result.found = at[0] == 0
    result.value = outcome[25:]
    if len(outcome) >= 17:
        result.term, result.index = load64(at + 1), load64(at + 9)
    if len(outcome) >= 25:
        result.ttl_ms = load64(at + 17)
    return result
