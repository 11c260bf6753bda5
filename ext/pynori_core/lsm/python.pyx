"""The Python interface of the log-structured stores: batches, snapshots, scans, exports and ingests.

These classes wrap the `lsm_*` functions and turn their error codes into exceptions. A read is first tried with the
GIL held and LSM_NO_WAIT, which is cheapest when the data is in memory. If it needs the disk, it is repeated without
the GIL, or raises Busy if the caller has passed `wait=False`.
"""

cimport cython
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.base cimport (
    E_BUSY, E_CLOSED, E_NOT_FOUND, OK, ErrorDetail, Output, atomic_add32, atomic_load32,
    atomic_load_pointer, atomic_store_pointer, compare_swap32, copied_bytes, error_clear, error_set, fence, mutex_lock,
    mutex_unlock, output_init, output_release, raise_error, sleep_us,
)
from pynori_core.storage cimport Env, Environment
from pynori_core.base import CorruptError

cdef enum:
    USERS_POLL_US = 100            # the pause between two checks of whether other calls have ended

KEY_SIZE_MAX = <int>LSM_KEY_SIZE_MAX
VALUE_SIZE_MAX = <int>LSM_VALUE_SIZE_MAX
DURATION_BOUNDS_MS = tuple([DURATION_BOUNDS[index] for index in range(DURATION_BUCKETS - 1)])


cdef int raise_unless_ok(int code, ErrorDetail* error) except -1:
    if code == E_BUSY:
        error_set(error, E_BUSY, "the read has to wait for the disk")
    return OK if code == OK else raise_error(error)


cdef int raise_closed(const char* what) except -1:
    cdef ErrorDetail error
    error_clear(&error)
    error_set(&error, E_CLOSED, "%s", what)
    return raise_error(&error)


cdef bytes output_take(Output* output):
    try:
        return copied_bytes(output_key(output).data, output.size)
    finally:
        output_release(output)


@cython.final
cdef class Batch:
    """Changes that `Stores.write` applies together, in order. An invalid argument is reported only by that call."""

    def __cinit__(self):
        lsm_batch_init(&self.batch)

    def __dealloc__(self):
        lsm_batch_release(&self.batch)

    def __len__(self):
        return self.batch.count

    def put(self, uint32_t store, bytes key not None, bytes value not None, uint64_t expires=0):
        lsm_batch_put(&self.batch, store, <char*>key, len(key), <char*>value, len(value), expires)

    def delete(self, uint32_t store, bytes key not None):
        lsm_batch_delete(&self.batch, store, <char*>key, len(key))

    def delete_range(self, uint32_t store, bytes start not None=b"", bytes end not None=b""):
        lsm_batch_delete_range(&self.batch, store, <char*>start, len(start), <char*>end, len(end))

    def set_clock(self, uint32_t store, uint64_t clock):
        lsm_batch_set_clock(&self.batch, store, clock)

    def drop(self, uint32_t store):
        lsm_batch_drop(&self.batch, store)

    def clear(self):
        lsm_batch_clear(&self.batch)


@cython.no_gc_clear
cdef class StoresHandle:
    """The base of objects that keep their stores open until they are closed. Calls on one run one at a time."""
    cdef Stores owner
    cdef void* held                # the native snapshot, cursor or ingest; NULL once closed
    cdef uint32_t in_use

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.close()

    cdef void lock(self) noexcept:
        while not compare_swap32(&self.in_use, False, True):
            with nogil:
                sleep_us(USERS_POLL_US)

    cdef void* enter(self) except NULL:
        """Lock the handle and return its native object, or raise if it is closed. Call `leave` afterwards."""
        self.lock()
        if self.held == NULL:
            self.leave()
            raise_closed(b"the snapshot, scan or ingest is closed")
        return self.held

    cdef void leave(self) noexcept:
        atomic_add32(&self.in_use, <uint32_t>-1)

    cdef void* take(self) noexcept:
        """Mark the handle as closed, and return its native object for the caller to close."""
        cdef void* held
        self.lock()
        held, self.held = self.held, NULL
        self.leave()
        return held


@cython.final
@cython.no_gc_clear
cdef class Snapshot(StoresHandle):
    """All stores as they were at one moment."""

    def __dealloc__(self):
        lsm_snapshot_close(<LsmSnapshot*>self.held)

    def close(self):
        lsm_snapshot_close(<LsmSnapshot*>self.take())


@cython.no_gc_clear
cdef class CursorHandle(StoresHandle):
    """The base of iterators that own a cursor."""
    cdef bint ended

    def __dealloc__(self):
        lsm_cursor_close(<LsmCursor*>self.held)

    def close(self):
        lsm_cursor_close(<LsmCursor*>self.take())

    def __iter__(self):
        return self


@cython.final
@cython.no_gc_clear
cdef class Scan(CursorHandle):
    """Yields (key, value, expires), and closes itself at the end. After Busy the next step may be tried again."""
    cdef int flags

    def __next__(self):
        cdef ErrorDetail error
        cdef LsmCursor* cursor
        cdef LsmItem item
        cdef int code
        if self.ended:
            raise StopIteration
        cursor = <LsmCursor*>self.enter()
        try:
            error_clear(&error)
            item.key_size = item.value_size = item.expires = 0
            code = lsm_cursor_next(cursor, LSM_NO_WAIT, &item, &error)
            if code == E_BUSY and not self.flags & LSM_NO_WAIT:
                with nogil:
                    code = lsm_cursor_next(cursor, 0, &item, &error)
            if code != E_NOT_FOUND:
                raise_unless_ok(code, &error)
                return item.key[:item.key_size], copied_bytes(item.value, item.value_size), item.expires
        finally:
            self.leave()
        self.ended = True
        self.close()
        raise StopIteration


@cython.final
@cython.no_gc_clear
cdef class Export(CursorHandle):
    """Yields the chunks of one store, and closes itself at the end."""
    cdef size_t chunk_bytes

    def __next__(self):
        cdef ErrorDetail error
        cdef LsmCursor* cursor
        cdef Output chunk
        cdef int code
        if self.ended:
            raise StopIteration
        cursor = <LsmCursor*>self.enter()
        with nogil:
            error_clear(&error)
            output_init(&chunk, 0)
            code = lsm_export_next(cursor, self.chunk_bytes, &chunk, &error)
        self.ended = cursor.exported
        self.leave()
        if self.ended:
            self.close()
        made = output_take(&chunk)
        raise_unless_ok(code, &error)
        return made


@cython.final
@cython.no_gc_clear
cdef class Ingest(StoresHandle):
    """Takes the chunks of an export in order. The store is replaced by `finish`, and not at all without it."""

    def __dealloc__(self):
        lsm_ingest_close(<LsmIngest*>self.held)

    def close(self):
        cdef LsmIngest* ingest = <LsmIngest*>self.take()
        with nogil:
            lsm_ingest_close(ingest)

    def add(self, bytes chunk not None):
        cdef const char* data = chunk
        cdef size_t size = len(chunk)
        cdef LsmIngest* ingest = <LsmIngest*>self.enter()
        cdef ErrorDetail error
        cdef int code
        with nogil:
            error_clear(&error)
            code = lsm_ingest_add(ingest, data, size, &error)
        self.leave()
        raise_unless_ok(code, &error)

    def finish(self):
        cdef LsmIngest* ingest = <LsmIngest*>self.enter()
        cdef ErrorDetail error
        cdef int code
        with nogil:
            error_clear(&error)
            code = lsm_ingest_finish(ingest, &error)
        self.leave()
        raise_unless_ok(code, &error)
        self.close()


cdef int read_begin(Stores stores, Snapshot given, LsmSnapshot* snapshot) except -1:
    """Fill in the snapshot for one read: that of `given`, or else the present state. Call `read_end` afterwards.

    The read gets a reference of its own, so that another thread may close `given` meanwhile.
    """
    cdef LsmSnapshot* held = NULL
    cdef Lsm* lsm = stores.enter()
    try:
        if given is not None:
            if given.owner is not stores:
                raise ValueError("the snapshot belongs to other stores")
            held = <LsmSnapshot*>given.enter()
    except BaseException:
        stores.leave()
        raise
    snapshot_take(lsm, held, snapshot)
    if given is not None:
        given.leave()
    return 0


cdef void read_end(Stores stores, LsmSnapshot* snapshot) noexcept:
    view_release(snapshot.lsm, snapshot.view)
    stores.leave()


@cython.final
@cython.no_gc_clear
cdef class Stores:
    """The log-structured stores of an environment; a context manager. Options that are 0 have their defaults.

    Raises: InvalidArgument for an option, Busy when they are open already, CorruptError, VersionError, DiskError.
    """

    def __cinit__(self, Environment env not None, *, uint64_t memory_bytes=0, uint64_t flush_bytes=0,
                  uint64_t runs_throttle=0, uint64_t runs_stall=0, uint64_t compaction_threads=0,
                  uint64_t compaction_bytes_per_s=0, uint64_t garbage_percent=0):
        cdef LsmOptions options = LsmOptions(memory_bytes, flush_bytes, runs_throttle, runs_stall, compaction_threads,
                                             compaction_bytes_per_s, garbage_percent)
        cdef Env* entered = env.enter()
        cdef ErrorDetail error
        cdef int code
        self.env = env
        with nogil:
            error_clear(&error)
            code = lsm_open(entered, &options, &self.lsm, &error)
        env.leave()
        raise_unless_ok(code, &error)

    def __dealloc__(self):
        cdef ErrorDetail error
        if self.lsm != NULL:
            with nogil:
                error_clear(&error)
                lsm_close(self.lsm, &error)

    def close(self):
        """Sync and close. A second call does nothing.

        Raises Busy, and stays open, while a snapshot, scan or ingest is open.
        """
        cdef Lsm* lsm = self.lsm
        cdef ErrorDetail error
        cdef int code
        if lsm == NULL:
            return
        atomic_store_pointer(<void**>&self.lsm, NULL)
        with nogil:
            fence()
            while atomic_load32(&self.users) != 0 and not lsm.env.forked:
                sleep_us(USERS_POLL_US)
            error_clear(&error)
            code = lsm_close(lsm, &error)
        if code == E_BUSY:
            atomic_store_pointer(<void**>&self.lsm, lsm)
        raise_unless_ok(code, &error)

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.close()

    cdef Lsm* enter(self) except NULL:
        """Count a call as running, so that `close` waits for it, and return the native stores. `leave` ends it."""
        cdef Lsm* lsm
        atomic_add32(&self.users, 1)
        fence()
        lsm = <Lsm*>atomic_load_pointer(<void**>&self.lsm)
        if lsm == NULL or lsm.env.forked:
            self.leave()
            raise_closed(b"the stores are closed" if lsm == NULL else b"the stores were opened before a fork")
        return lsm

    cdef void leave(self) noexcept:
        atomic_add32(&self.users, <uint32_t>-1)

    def write(self, Batch batch not None, *, bint sync=True, bint wait=True):
        """Apply a batch, and return its position. Without `wait` it is not throttled, and may raise Busy."""
        cdef Lsm* lsm = self.enter()
        # Take the batch's memory, so that no other thread can move it during the write.
        cdef LsmBatch own = batch.batch
        cdef uint64_t position = 0
        cdef ErrorDetail error
        cdef int code
        lsm_batch_init(&batch.batch)
        with nogil:
            error_clear(&error)
            code = lsm_write(lsm, &own, (LSM_SYNC if sync else 0) | (0 if wait else LSM_NO_WAIT), &position, &error)
        lsm_batch_release(&batch.batch)
        batch.batch = own
        self.leave()
        raise_unless_ok(code, &error)
        return position

    def sync(self):
        """Make all earlier writes durable."""
        stores_call(self, True, False)

    def flush(self):
        """Write the memory table to a run."""
        stores_call(self, False, False)

    def compact(self):
        """Flush, and merge all runs into one."""
        stores_call(self, False, True)

    def snapshot(self):
        cdef Snapshot made = Snapshot.__new__(Snapshot)
        made.owner, made.held = self, lsm_snapshot_open(self.enter())
        self.leave()
        if made.held == NULL:
            raise MemoryError()
        return made

    def get(self, uint32_t store, bytes key not None, *, uint64_t now=0, Snapshot snapshot=None, bint wait=True):
        """The value, or None. Without `wait` it raises Busy if it needs the disk."""
        cdef const char* data = key
        cdef size_t size = len(key)
        cdef LsmSnapshot own
        cdef ErrorDetail error
        cdef Output value
        cdef int code
        read_begin(self, snapshot, &own)
        error_clear(&error)
        output_init(&value, 0)
        code = lsm_get(own.lsm, &own, store, data, size, now, LSM_NO_WAIT, &value, NULL, &error)
        if code == E_BUSY and wait:
            with nogil:
                code = lsm_get(own.lsm, &own, store, data, size, now, 0, &value, NULL, &error)
        read_end(self, &own)
        if code == E_NOT_FOUND:
            return None
        raise_unless_ok(code, &error)
        return output_take(&value)

    def scan(self, uint32_t store, bytes start not None=b"", bytes end not None=b"", *, bint reverse=False,
             uint64_t now=0, Snapshot snapshot=None, bint wait=True):
        """Return an iterator over the keys in [start, end). An empty bound is open."""
        cdef Scan made = Scan.__new__(Scan)
        cdef LsmSnapshot own
        cdef ErrorDetail error
        cdef int code
        made.owner, made.flags = self, 0 if wait else LSM_NO_WAIT
        read_begin(self, snapshot, &own)
        error_clear(&error)
        code = lsm_cursor_open(own.lsm, &own, store, <char*>start, len(start), <char*>end, len(end), now,
                               LSM_REVERSE if reverse else 0, <LsmCursor**>&made.held, &error)
        read_end(self, &own)
        raise_unless_ok(code, &error)
        return made

    def stores(self, Snapshot snapshot=None):
        """Return the numbers of the stores that have a key or a clock, in ascending order."""
        cdef uint32_t store = <uint32_t>-1
        cdef LsmSnapshot own
        cdef ErrorDetail error
        cdef int code
        cdef list numbers = []
        read_begin(self, snapshot, &own)
        error_clear(&error)
        try:
            while True:
                with nogil:
                    code = lsm_next_store(own.lsm, &own, store + 1, &store, &error)
                if code == E_NOT_FOUND:
                    return numbers
                raise_unless_ok(code, &error)
                numbers.append(store)
        finally:
            read_end(self, &own)

    def size(self, uint32_t store):
        """About how many bytes of the run files belong to the store, garbage included."""
        cdef uint8_t bounds[2 * STORE_SIZE]
        cdef Interval keys = Interval(key_write(bounds, store, NULL, 0),
                                      key_write(bounds + STORE_SIZE, store + 1, NULL, 0))
        cdef uint64_t size_bytes
        cdef LsmSnapshot own
        read_begin(self, None, &own)
        with nogil:
            size_bytes = runs_bytes(own.lsm, own.view.runs, own.view.count, keys)
        read_end(self, &own)
        return size_bytes

    def export(self, uint32_t store, *, Snapshot snapshot=None, size_t chunk_bytes=1048576):
        cdef Export made = Export.__new__(Export)
        cdef LsmSnapshot own
        cdef ErrorDetail error
        cdef int code
        made.owner, made.chunk_bytes = self, chunk_bytes
        read_begin(self, snapshot, &own)
        error_clear(&error)
        code = lsm_export_open(own.lsm, &own, store, <LsmCursor**>&made.held, &error)
        read_end(self, &own)
        raise_unless_ok(code, &error)
        return made

    def ingest(self, uint32_t store):
        cdef Ingest made = Ingest.__new__(Ingest)
        cdef ErrorDetail error
        cdef int code
        made.owner = self
        error_clear(&error)
        code = lsm_ingest_open(self.enter(), store, <LsmIngest**>&made.held, &error)
        self.leave()
        raise_unless_ok(code, &error)
        return made

    def statistics(self):
        """Gauges, and counters since opening; docs/lsm.md lists them."""
        cdef LsmStatistics statistics
        lsm_statistics(self.enter(), &statistics)
        self.leave()
        gauges = <object>statistics
        gauges.update(gauges.pop("counters"))
        return gauges

    def durations(self):
        """Histograms of the flushes and merges since opening."""
        cdef Durations durations[WORK_SYNC * 2]
        cdef Lsm* lsm = self.enter()
        cdef int i
        mutex_lock(&lsm.mutex)
        # WORK_SYNC is the number of kinds of work before syncs. Each has a histogram for successes and one for errors.
        for i in range(WORK_SYNC * 2):
            durations[i] = lsm.durations[i // 2][i % 2]
        mutex_unlock(&lsm.mutex)
        self.leave()
        return [{"level": f"L{i // 2}", "result": "error" if i % 2 else "ok", "counts": durations[i].counts,
                 "sum_ms": durations[i].sum_us / 1000.0} for i in range(WORK_SYNC * 2)]

    def failure(self):
        """Why flushes, merges or syncs fail at present, or the damage that a merge has met; else None."""
        cdef Lsm* lsm = self.enter()
        cdef ErrorDetail found
        cdef int work
        mutex_lock(&lsm.mutex)
        found = lsm.damage
        for work in range(WORK_KINDS):
            if lsm.failures[work].code != OK:
                found = lsm.failures[work]
        mutex_unlock(&lsm.mutex)
        self.leave()
        return None if found.code == OK else found.text.decode("utf-8", "replace")


cdef int stores_call(Stores stores, bint sync, bint compact) except -1:
    """Sync the stores if `sync` is true. Otherwise flush them, and with `compact` merge all runs too."""
    cdef Lsm* lsm = stores.enter()
    cdef ErrorDetail error
    cdef int code
    with nogil:
        error_clear(&error)
        code = lsm_sync(lsm, &error) if sync else lsm_flush(lsm, compact, &error)
    stores.leave()
    return raise_unless_ok(code, &error)


def check(Environment env not None):
    """Check the stores of an environment, which nobody else may have open, and return a list of findings."""
    cdef Stores stores
    try:
        stores = Stores(env)
    except CorruptError as error:
        return [f"L1 violated: {error}"]
    with stores:
        return check_files(stores.lsm)
