"""`Sieve`, which advances through a collection in short steps, and drops the matches that come after the page."""

cimport cython
from libc.stdint cimport UINT64_MAX, uint32_t, uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memset

from pynori_core.base cimport OK, Output, output_append, output_init, output_release, thread_join, thread_start
from pynori_core.documents cimport DocumentSnapshot, snapshot_exception, snapshot_view, text_of
from pynori_core.index cimport FIELD_EXACT, FIELD_TYPED, bound_replace

cdef enum:
    READERS_MAX = 8
    FIRST_RANGE_ETAGS = 1024
    RANGE_ETAGS_MAX = 1073741824


@cython.final
cdef class Sieve:
    cdef DocumentSnapshot snapshot
    cdef str collection
    cdef Condition condition
    cdef list programs                 # into which the readers point
    cdef Reader readers[READERS_MAX]
    cdef uint64_t next_etag
    cdef uint64_t range_etags          # the width of the next ranges
    cdef uint64_t* best_ranks          # a heap of the `depth` lowest; a match above its top comes after the page
    cdef uint32_t depth                # 0 if that top never changes
    cdef Output candidates
    cdef uint64_t omitted_count

    def __cinit__(self, DocumentSnapshot snapshot not None, str collection not None, fields, condition, depth, order):
        cdef Reader* reader
        cdef int index
        self.snapshot = snapshot
        self.collection = collection
        self.next_etag = 1
        self.range_etags = FIRST_RANGE_ETAGS
        output_init(&self.candidates, 0)
        self.condition = Condition(condition, [FIELD_TYPED | (FIELD_EXACT if exact else 0) for _, exact in fields])
        if order is not None and not 0 <= order[0] < len(fields):
            raise IndexError(f"there is no field {order[0]}")
        self.programs = []
        for index in range(READERS_MAX):
            reader = &self.readers[index]
            self.programs += reader_init(reader, self.condition, [path for path, _ in fields])
            reader.collection = text_of(collection)
            reader.order_field, reader.is_descending = order or (BY_ETAG, False)
        self.depth = depth or 0
        cdef size_t heap_size = max(self.depth, 1) * sizeof(uint64_t)
        self.best_ranks = <uint64_t*>malloc(heap_size)
        if self.best_ranks == NULL:
            raise MemoryError()
        memset(self.best_ranks, 0 if depth == 0 else 0xFF, heap_size)

    def __dealloc__(self):
        cdef int index
        free(self.best_ranks)
        output_release(&self.candidates)
        for index in range(READERS_MAX):
            reader_release(&self.readers[index])

    @property
    def has_ended(self):
        return self.next_etag == UINT64_MAX

    @property
    def size_bytes(self):
        return self.candidates.size

    def step(self, int thread_count):
        cdef int count = max(1, min(thread_count, <int>READERS_MAX))
        cdef double cpu_ms
        cdef int index
        if self.has_ended:
            return 0.0
        self.snapshot.enter()
        try:
            with nogil:
                cpu_ms = self.read_ranges(count)
            for index in range(count):
                if self.readers[index].code != OK:
                    raise snapshot_exception(&self.readers[index].view, self.readers[index].code)
                if self.readers[index].candidates.failure != OK:
                    raise MemoryError()
        finally:
            self.snapshot.leave()
        with nogil:
            self.collect_ranges(count)
        if self.candidates.failure != OK:
            raise MemoryError()
        return cpu_ms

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

    cdef void collect_ranges(self, int count) noexcept nogil:
        """Take the candidates of the ranges up to the first that was cut short. The later ones are read again."""
        cdef Reader* reader
        cdef uint64_t read_bytes_max = 0
        cdef int index, later
        for index in range(count):
            reader = &self.readers[index]
            self.collect(<const Candidate*>reader.candidates.data, reader.candidates.size // sizeof(Candidate))
            self.next_etag = reader.next_etag
            if reader.next_etag <= reader.last_etag:
                self.range_etags = (reader.next_etag - reader.after_etag) // 2
                for later in range(index + 1, count):
                    reader_forget_kinds(&self.readers[later])
                return
            read_bytes_max = max(read_bytes_max, reader.read_bytes)
        if read_bytes_max < RANGE_SIZE_BYTES_MAX // 4 and self.range_etags < RANGE_ETAGS_MAX:
            self.range_etags *= 2

    cdef void collect(self, const Candidate* candidates, size_t count) noexcept nogil:
        cdef uint64_t rank
        cdef size_t index
        for index in range(count):
            rank = candidates[index].rank
            if self.depth and KEPT < rank < self.best_ranks[0]:
                bound_replace(self.best_ranks, self.depth, rank)
        for index in range(count):
            if candidates[index].rank > self.best_ranks[0]:
                self.omitted_count += 1
            else:
                output_append(&self.candidates, &candidates[index], sizeof(Candidate))

    def finish(self):
        cdef const Candidate* candidates = <const Candidate*>self.candidates.data
        cdef size_t count = self.candidates.size // sizeof(Candidate)
        cdef bytearray buffer = bytearray(count * sizeof(uint64_t))
        cdef uint64_t* etags = <uint64_t*><char*>buffer
        cdef size_t kept_count = 0
        cdef size_t index
        with nogil:
            for index in range(count):
                if candidates[index].rank <= self.best_ranks[0]:
                    etags[kept_count] = candidates[index].etag
                    kept_count += 1
        return memoryview(buffer).cast("Q")[:kept_count], self.omitted_count + count - kept_count
