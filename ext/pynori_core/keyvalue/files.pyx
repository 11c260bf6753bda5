"""Reads and writes the Raft logs and the state of all groups of a node, through one shared write batch.

`Files` is the base class of `Frames` and `Engine`. Changes collect in the batch until `settle` writes it, which
makes them readable but not yet durable. A group's *progress* (applied index, times and size of its log) is added to
the batch then, if `touch` has marked the group as dirty.

If the disk is backed by `pynori_core.lsm`, it is written and read without Python objects. Any other disk is called
through its Python methods.

Invariant: a batch that holds the changes of an entry also holds its group's applied index.
"""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy

from pynori_core.base cimport (
    E_BUSY, E_NOT_FOUND, OK, ErrorDetail, Output, error_clear, load64, output_append, output_clear, output_init,
    output_release, raise_error, store64, store64_be,
)
from pynori_core.lsm cimport LSM_NO_WAIT, Batch, LsmSnapshot, lsm_batch_reserve, lsm_get

from pynori_core.base import CorruptError, InvariantError


@cython.auto_pickle(False)
cdef class Files:
    cdef object control                     # a `pynori.keyvalue.callbacks.Callbacks`
    cdef object disk, call_soon, time, flush_soon
    cdef Batch batch                        # None, as `syncs` is, unless the disk is the engine's
    cdef Syncs syncs
    cdef LsmSnapshot* present               # NULL
    cdef Output found                       # the value that `find` has found
    cdef list dirty                         # groups whose progress is to be stored
    cdef bint is_scheduled, has_batch
    cdef bint is_refused                    # the disk has refused the batch
    cdef public int64_t wall_offset         # the time of day less the event loop's, in milliseconds; 0: not known
    cdef readonly uint64_t unsynced_bytes

    def __cinit__(self):
        self.dirty = []
        output_init(&self.found, 0)

    def __dealloc__(self):
        output_release(&self.found)

    cpdef int require(self, Group group, bint holds, str rule) except -1:
        """Halt the group until the node is restarted, and raise InvariantError, unless a rule of Raft holds."""
        if holds:
            return 0
        error = InvariantError(
            f"shard {group.shard} has broken the rule that {rule} (term {group.term}, log after {group.before} up to"
            f" {group.last}, committed {group.commit}, applied {group.applied})"
        )
        self.control.halt(group, error)
        raise error

    cdef inline int check(self, Group group, bint holds, str rule) except -1:
        """As `require`, for the steady path, where a rule that holds must cost no call."""
        return 0 if holds else self.require(group, holds, rule)

    cdef int put(
        self, uint32_t store, const uint8_t* key, size_t key_size, const uint8_t* head, size_t head_size,
        const uint8_t* rest, size_t rest_size,
    ) except -1:
        """Add a put to the batch. Its value is `head` followed by `rest`."""
        cdef uint8_t* value
        self.has_batch = True
        if self.batch is None:
            self.disk.batch.put(store, key[:key_size], head[:head_size] + rest[:rest_size])
            return 0
        value = lsm_batch_reserve(&self.batch.batch, store, key, key_size, head_size + rest_size, 0)
        if value != NULL:  # else the batch has failed, which its write will say
            memcpy(value, head, head_size)
            memcpy(value + head_size, rest, rest_size)
        return 0

    cdef int find(self, Group group, const uint8_t* key, size_t key_size) except -1:
        """Read a key of a group's state into `found`. Returns OK, E_NOT_FOUND, or E_BUSY if that needs the device."""
        cdef ErrorDetail error
        cdef int code
        if group.is_dirty or self.is_refused:
            self.settle()
        output_clear(&self.found)
        if self.syncs is None or self.syncs.lsm == NULL:
            value = self.disk.get(group.store, key[:key_size])
            if value is None:
                return E_NOT_FOUND
            output_append(&self.found, bytes_of(value), len(value))
            return OK if not self.found.failure else E_BUSY
        error_clear(&error)
        code = lsm_get(
            self.syncs.lsm, self.present, group.store, key, key_size, 0, LSM_NO_WAIT, &self.found, NULL, &error
        )
        return code if code in (OK, E_NOT_FOUND, E_BUSY) else raise_error(&error)

    cpdef uint64_t shard_time(self, Group group) except? 0:
        return <int64_t>(<double>self.time() * 1000) + group.clock_offset

    cdef int schedule(self) except -1:
        if not self.is_scheduled:
            self.is_scheduled = True
            self.call_soon(self.flush_soon)
        return 0

    cpdef int settle(self) except -1:
        """Make the batch visible to reads."""
        cdef Group group
        cdef uint8_t key[3]
        cdef uint8_t at[40]
        cdef int64_t now, shard_time, wall_time
        if self.dirty:
            now = <int64_t>(<double>self.time() * 1000)
            for group in self.dirty:
                group.is_dirty = False
                key[0], key[1], key[2] = c'p', group.shard >> 8, group.shard & 255
                store64(at, group.applied)
                store64(at + 8, group.stamp)
                shard_time = now + group.clock_offset
                if group.stored_wall_offset:  # the outage is not counted yet, and must outlast another restart
                    wall_time = shard_time + group.stored_wall_offset
                else:
                    wall_time = now + self.wall_offset if self.wall_offset else 0
                store64(at + 16, shard_time)
                store64(at + 24, wall_time)
                store64(at + 32, group.log_bytes)
                self.put(0, key, 3, at, 40, at, 0)
            del self.dirty[:]
        if self.has_batch:
            self.is_refused = True
            self.disk.write()
            self.has_batch = self.is_refused = False
        return 0

    cpdef int touch(self, Group group) except -1:
        """Schedule a write of the batch, together with the progress of `group` unless that is None."""
        self.has_batch = True
        if group is not None and not group.is_dirty:
            group.is_dirty = True
            self.dirty.append(group)
        return self.schedule()

    cpdef bytes entry(self, Group group, uint64_t index):
        """An entry of the log: before < index <= last."""
        cdef uint64_t behind = group.last - index
        self.check(group, group.before < index <= group.last, "only entries within the log are read")
        if behind < <uint64_t>len(group.tail):
            return group.tail[len(group.tail) - 1 - behind]
        self.settle()
        found = self.disk.get(group.log_store, log_key(index))
        if found is None or len(found) < ENTRY_HEAD_SIZE:
            raise CorruptError(f"the log of shard {group.shard} lacks entry {index}")
        return found

    def annotate(self, Group group not None, bytes key not None, bytes value not None):
        """Store something beside an entry in the log. It counts towards the size of the log."""
        self.put(group.log_store, bytes_of(key), len(key), bytes_of(value), len(value), bytes_of(value), 0)
        group.log_bytes += len(value)

    cpdef int64_t term_at(self, Group group, uint64_t index) except -2:
        """The term of an entry; -1 if the log does not know it."""
        if index > group.last or index < group.before:
            return -1
        if index >= group.term_start:
            return group.last_term
        if index == group.before:
            return group.before_term
        return load64(bytes_of(self.entry(group, index)))

    cdef int extend(self, Group group, bytes entry) except -1:
        cdef uint64_t term = load64(bytes_of(entry))
        cdef uint8_t key[8]
        self.check(group, group.last_term <= term <= group.term, "the terms in a log rise up to the current one")
        store64_be(key, group.last + 1)
        self.put(group.log_store, key, 8, bytes_of(entry), len(entry), key, 0)
        group.tail.append(entry)
        group.last += 1
        group.log_bytes += len(entry)
        self.unsynced_bytes += len(entry)
        if term != group.last_term:
            group.last_term, group.term_start = term, group.last
        return 0
