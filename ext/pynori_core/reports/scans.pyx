"""`Scan`, which advances through a collection in short steps. Between two steps, no thread reads the snapshot."""

cimport cython
from libc.stdint cimport UINT64_MAX, int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy

from pynori_core.base cimport OK, thread_join, thread_start
from pynori_core.documents cimport DocumentSnapshot, identifier_random, snapshot_exception, snapshot_view, text_of

cdef enum:
    READERS_MAX = 8                    # More would mostly wait for the fold.
    FIRST_RANGE_ETAGS = 1024
    RANGE_ETAGS_MAX = 1073741824


@cython.final
cdef class Scan:
    cdef DocumentSnapshot snapshot
    cdef str collection
    cdef Compiled compiled
    cdef Reader readers[READERS_MAX]
    cdef Groups folded
    cdef uint64_t next_etag
    cdef uint64_t range_etags          # the width of the next ranges

    def __cinit__(self, DocumentSnapshot snapshot not None, str collection not None, plan):
        cdef uint8_t random[16]
        cdef uint32_t index
        self.snapshot = snapshot
        self.collection = collection
        self.next_etag = 1
        self.range_etags = FIRST_RANGE_ETAGS
        self.compiled = Compiled()
        self.compiled.compile(plan)
        cdef Program* program = &self.compiled.program
        if identifier_random(random):
            memcpy(&program.seed, random, sizeof(uint64_t))
        groups_init(&self.folded, program)
        for index in range(<uint32_t>READERS_MAX):
            reader_init(&self.readers[index], program, text_of(collection))
        constants_evaluate(&self.readers[0].evaluator, program.where)
        constants_evaluate(&self.readers[0].evaluator, program.keys)
        for index in range(program.input_count):
            constants_evaluate(&self.readers[0].evaluator, program.inputs[index].node)

    def __dealloc__(self):
        cdef int index
        groups_release(&self.folded)
        for index in range(READERS_MAX):
            reader_release(&self.readers[index])

    @property
    def has_ended(self):
        return self.next_etag == UINT64_MAX

    @property
    def is_inexact(self):
        return self.folded.is_inexact

    @property
    def group_count(self):
        return self.folded.by_key.count

    @property
    def distinct_count(self):
        return self.folded.distinct.count

    @property
    def size_bytes(self):
        return groups_size(&self.folded)

    def step(self, int thread_count):
        cdef int count = max(1, min(thread_count, <int>READERS_MAX))
        cdef double cpu_ms
        cdef int index
        if self.has_ended:
            return [], 0.0
        self.snapshot.enter()
        try:
            with nogil:
                cpu_ms = self.read_ranges(count)
            for index in range(count):
                if self.readers[index].code != OK:
                    raise snapshot_exception(&self.readers[index].view, self.readers[index].code)
        finally:
            self.snapshot.leave()
        return self.fold_ranges(count), cpu_ms

    cdef double read_ranges(self, int count) noexcept nogil:
        """Read the next ranges at the same time, and return the CPU time of the other threads."""
        cdef Reader* reader
        cdef double cpu_ms = 0
        cdef int index
        for index in range(count):
            reader = &self.readers[index]
            snapshot_view(&self.snapshot.snapshot, &reader.view)
            reader.after_etag = self.next_etag - 1 + index * self.range_etags
            reader.last_etag = reader.after_etag + self.range_etags
            reader.has_thread = index > 0 and thread_start(&reader.thread, reader_main, reader) == 0
        for index in range(count):
            reader = &self.readers[index]
            if reader.has_thread:
                thread_join(&reader.thread)
                cpu_ms += reader.cpu_ms
            else:
                range_read(reader)
        return cpu_ms

    cdef list fold_ranges(self, int count):
        """Fold the ranges up to the first that was cut short, and return the ids of their undecided documents."""
        cdef Reader* reader
        cdef list ids = []
        cdef int64_t step_count_max = 0
        cdef bint has_memory
        cdef int index
        for index in range(count):
            reader = &self.readers[index]
            with nogil:
                has_memory = rows_fold(&self.folded, &reader.rows)
            if not has_memory or reader.undecided_ids.failure != OK:
                raise MemoryError()
            if reader.undecided_ids.size:
                ids += reader.undecided_ids.data[:reader.undecided_ids.size - 1].decode().split("\0")
            self.next_etag = reader.next_etag
            if reader.next_etag <= reader.last_etag:
                self.range_etags = (reader.next_etag - reader.after_etag) // 2
                return ids
            step_count_max = max(step_count_max, reader.step_count)
        if step_count_max < RANGE_STEPS_MAX // 4 and self.range_etags < RANGE_ETAGS_MAX:
            self.range_etags *= 2
        return ids

    def groups(self, size_t start, uint32_t count):
        cdef const HashTable* table = &self.folded.by_key
        cdef size_t end = min(start + count, table.count)
        cdef size_t number
        return [group_tuple(&self.folded, table.entries[number]) for number in range(start, end)]

    def distinct_values(self, size_t start, uint32_t count):
        cdef const HashTable* table = &self.folded.distinct
        cdef size_t end = min(start + count, table.count)
        cdef size_t number
        return [distinct_tuple(table.entries[number]) for number in range(start, end)]
