"""Brings the pages of documents into memory, in threads that never take the GIL: the disk gets many reads at once.

A fetch keeps nothing, and reports no errors: the read that follows it on the event loop meets them.
Threads are started while all others are busy, and end when they are idle.
"""

from cpython.ref cimport Py_DECREF, Py_INCREF
from libc.stdint cimport uint64_t

from pynori_core.base cimport (
    Condition, Mutex, Thread, condition_broadcast, condition_destroy, condition_init, condition_wait_ms, hash64,
    mutex_destroy, mutex_init, mutex_lock, mutex_unlock, slice_shorten, thread_join, thread_start,
)
from pynori_core.documents cimport (
    INDEX_ID, Hint, IncludePath, IncludeSet, hints_find, include_add, include_collect, include_parse, include_set_init,
    include_set_release, monotonic_ns, snapshot_find,
)
from pynori_core.storage cimport PAGE_SIZE, txn_prefetch
from pynori_core.trees cimport IndexEntry, table_find

cdef extern from *:
    """
    #include <sys/eventfd.h>
    #include <sys/mman.h>
    #include <sys/resource.h>
    #include <unistd.h>
    static long pyn_disk_waits(void) {
        struct rusage usage;
        return getrusage(RUSAGE_THREAD, &usage) == 0 ? usage.ru_majflt + usage.ru_inblock : 0;
    }
    static int pyn_is_resident(const void *address) {
        unsigned char state = 0;
        uintptr_t start = (uintptr_t)address & ~((uintptr_t)getpagesize() - 1);
        return mincore((void *)start, 1, &state) == 0 && (state & 1);
    }
    """
    long disk_waits "pyn_disk_waits"() noexcept nogil      # grows when this thread reads from the disk
    bint is_resident "pyn_is_resident"(const void* address) noexcept nogil
    int eventfd(unsigned int count, int flags) noexcept nogil
    int eventfd_write(int descriptor, uint64_t count) noexcept nogil
    int eventfd_read(int descriptor, uint64_t* count) noexcept nogil
    int close_descriptor "close"(int descriptor) noexcept nogil
    enum:
        EFD_NONBLOCK, EFD_CLOEXEC

cdef enum:
    FETCH_THREADS_MAX = 64             # of one database: the queue depth that it may give the disk
    FETCH_IDLE_MS = 2000
    TOUCH_STEP_BYTES = 4096
    LOOKUP_BYTES = 512                 # counted for each id, found or not
    TOUCHED_BYTES_MAX = 4194304        # of one fetch; a larger response is streamed

cdef struct Fetch:
    Fetch* next
    void* future                       # a reference
    IncludeSet ids
    Output paths                       # of includes, each behind its size
    uint64_t waited_ns                 # its duration, if it has needed the disk

cdef struct FetchThread:
    Thread thread
    Condition woken
    void* owner                        # Fetcher
    FetchThread* next_idle
    Fetch* fetch                       # given to it while it was idle
    bint is_running
    bint is_joinable


@cython.final
cdef class Fetcher:
    """Of one store. Belongs to one event loop, which calls `finish` when `descriptor` is readable."""

    cdef DocumentStore store           # entered once for each fetch under way
    cdef readonly int descriptor
    cdef public double waited_ms       # the sum of the fetches that have needed the disk
    cdef Mutex lock                    # guards the rest
    cdef Fetch* first                  # of those that wait for a thread
    cdef Fetch* last
    cdef Fetch* done
    cdef FetchThread* idle             # the one that has worked last comes first
    cdef bint is_closing
    cdef FetchThread threads[FETCH_THREADS_MAX]

    def __cinit__(self, DocumentStore store not None):
        cdef int index
        self.store = store
        mutex_init(&self.lock)
        for index in range(FETCH_THREADS_MAX):
            condition_init(&self.threads[index].woken)
            self.threads[index].owner = <void*>self
        self.descriptor = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC)
        if self.descriptor < 0:
            raise OSError("cannot create a descriptor to wake the event loop")

    def __dealloc__(self):
        cdef int index
        threads_end(self)
        if self.descriptor >= 0:
            close_descriptor(self.descriptor)
        for index in range(FETCH_THREADS_MAX):
            condition_destroy(&self.threads[index].woken)
        mutex_destroy(&self.lock)

    def are_resident(self, list ids not None):
        """Whether all these documents have been read before, and still are in memory. Never waits for the disk."""
        cdef uint8_t key[ID_KEY_SIZE_MAX]
        cdef Snapshot snapshot
        cdef Hint hint
        cdef bytes id
        store_enter_or_raise(self.store)
        try:
            if snapshot_begin(self.store, &snapshot) != OK:
                return False
            for each in ids:
                id = (<str?>each).encode(errors="replace")
                if len(id) > ID_SIZE_MAX:
                    continue
                if not hints_find(snapshot.hints, hash64(key, identifier_key(id, len(id), key), 0), &hint):
                    return False
                if hint.page >= snapshot.txn.map_pages or not is_resident(
                        snapshot.txn.map_base + hint.page * PAGE_SIZE + hint.offset):
                    return False
            return True
        finally:
            snapshot_end(&snapshot)
            store_leave(self.store)

    def begin(self, list ids not None, list includes not None, future not None):
        """Fetch these documents, and those that they name at the paths. The future then gets None."""
        cdef Fetch* fetch = <Fetch*>calloc(1, sizeof(Fetch))
        cdef bytes text
        cdef uint32_t size
        if fetch == NULL:
            raise MemoryError
        include_set_init(&fetch.ids)
        output_init(&fetch.paths, 0)
        try:
            for each in ids:
                text = (<str?>each).encode(errors="replace")
                include_add(&fetch.ids, text, len(text), True)
            for each in includes:
                text = (<str?>each).encode(errors="replace")
                size = <uint32_t>len(text)
                output_append(&fetch.paths, &size, sizeof(size))
                output_append(&fetch.paths, <const char*>text, size)
            store_enter_or_raise(self.store)
        except BaseException:
            fetch_destroy(fetch)
            raise
        Py_INCREF(future)
        fetch.future = <void*>future
        mutex_lock(&self.lock)
        fetch_assign(self, fetch)
        mutex_unlock(&self.lock)

    def finish(self):
        """Resolve the futures of the fetches that have ended."""
        cdef uint64_t count
        cdef list futures = []
        cdef Fetch* fetch
        cdef Fetch* next
        eventfd_read(self.descriptor, &count)
        mutex_lock(&self.lock)
        fetch, self.done = self.done, NULL
        mutex_unlock(&self.lock)
        while fetch != NULL:
            self.waited_ms += fetch.waited_ns / 1e6
            futures.append(<object>fetch.future)
            Py_DECREF(<object>fetch.future)
            store_leave(self.store)
            next = fetch.next
            fetch_destroy(fetch)
            fetch = next
        for future in reversed(futures):
            if not future.done():
                future.set_result(None)

    def close(self):
        """End the threads, once they have done what waits. Blocks. `finish` is still due."""
        with nogil:
            threads_end(self)


cdef void threads_end(Fetcher fetcher) noexcept nogil:
    cdef int index
    mutex_lock(&fetcher.lock)
    fetcher.is_closing = True
    for index in range(FETCH_THREADS_MAX):
        condition_broadcast(&fetcher.threads[index].woken)
    mutex_unlock(&fetcher.lock)
    for index in range(FETCH_THREADS_MAX):
        if fetcher.threads[index].is_joinable:
            thread_join(&fetcher.threads[index].thread)
            fetcher.threads[index].is_joinable = False


cdef void fetch_destroy(Fetch* fetch) noexcept nogil:
    include_set_release(&fetch.ids)
    output_release(&fetch.paths)
    free(fetch)


cdef void fetch_assign(Fetcher fetcher, Fetch* fetch) noexcept nogil:
    """To an idle thread, a new one, or the queue. The lock is held."""
    cdef FetchThread* thread = fetcher.idle
    cdef int index
    if fetcher.is_closing:
        fetch_end(fetcher, fetch)
        return
    if thread != NULL:
        fetcher.idle, thread.fetch = thread.next_idle, fetch
        condition_broadcast(&thread.woken)
        return
    for index in range(FETCH_THREADS_MAX):
        thread = &fetcher.threads[index]
        if not thread.is_running:
            if thread.is_joinable:
                thread_join(&thread.thread)  # it has given up the lock for the last time
            thread.fetch = fetch
            thread.is_running = thread.is_joinable = thread_start(&thread.thread, fetch_main, thread) == 0
            if not thread.is_running:
                fetch_end(fetcher, fetch)    # the event loop reads it itself
            return
    if fetcher.first == NULL:
        fetcher.first = fetch
    else:
        fetcher.last.next = fetch
    fetcher.last = fetch


cdef void fetch_end(Fetcher fetcher, Fetch* fetch) noexcept nogil:
    """The lock is held."""
    fetch.next, fetcher.done = fetcher.done, fetch
    if fetch.next == NULL:
        eventfd_write(fetcher.descriptor, 1)


cdef void* fetch_main(void* argument) noexcept nogil:
    fetch_serve(<Fetcher>(<FetchThread*>argument).owner, <FetchThread*>argument)
    return NULL


cdef void fetch_serve(Fetcher fetcher, FetchThread* thread) noexcept nogil:
    cdef long waits = disk_waits()
    cdef long waits_before
    cdef uint64_t began_ns
    cdef Fetch* fetch
    cdef FetchThread** link
    slice_shorten()
    mutex_lock(&fetcher.lock)
    while thread.fetch != NULL:
        fetch = thread.fetch
        mutex_unlock(&fetcher.lock)
        began_ns = monotonic_ns()
        fetch_run(fetcher, fetch)
        waits_before, waits = waits, disk_waits()
        fetch.waited_ns = monotonic_ns() - began_ns if waits != waits_before else 0
        mutex_lock(&fetcher.lock)
        fetch_end(fetcher, fetch)
        thread.fetch = fetcher.first
        if fetcher.first != NULL:
            fetcher.first = fetcher.first.next
            continue
        thread.next_idle, fetcher.idle = fetcher.idle, thread
        while thread.fetch == NULL and not fetcher.is_closing:
            if not condition_wait_ms(&thread.woken, &fetcher.lock, FETCH_IDLE_MS):
                break
    link = &fetcher.idle
    while link[0] != thread:
        link = &link[0].next_idle
    link[0] = thread.next_idle
    thread.is_running = False
    mutex_unlock(&fetcher.lock)


cdef void fetch_run(Fetcher fetcher, Fetch* fetch) noexcept nogil:
    cdef IncludeSet* ids = &fetch.ids
    cdef size_t touched_bytes = 0
    cdef uint32_t index = 0
    cdef Snapshot snapshot
    cdef IndexEntry entry
    cdef Item item
    cdef Span key
    if snapshot_begin(fetcher.store, &snapshot) != OK:
        return
    while index < ids.count and touched_bytes < TOUCHED_BYTES_MAX:
        key = Span(ids.keys.data + ids.entries[index].key_offset, ids.entries[index].key_size)
        if table_find(&snapshot.tables.items, INDEX_ID, key.data, key.size, &entry) == OK \
                and entry.page < snapshot.txn.map_pages:
            txn_prefetch(&snapshot.txn, entry.page, 1)  # a fault of the map would read many pages around it
        if snapshot_find(&snapshot, key.data, key.size, &item) == OK:
            touch(item.body, item.body_size)
            touched_bytes += item.body_size
            if ids.entries[index].is_asked and fetch.paths.failure == OK:
                includes_add(ids, &item, Span(fetch.paths.data, fetch.paths.size))
        error_clear(&snapshot.txn.error)
        touched_bytes += LOOKUP_BYTES
        index += 1
    snapshot_end(&snapshot)


cdef void includes_add(IncludeSet* ids, const Item* item, Span paths) noexcept nogil:
    cdef IncludePath path
    cdef size_t offset = 0
    while offset < paths.size:
        if include_parse(paths.data + offset + 4, load32(paths.data + offset), &path) == OK:
            include_collect(ids, item.body, item.body_size, &path)
        offset += 4 + load32(paths.data + offset)


cdef void touch(const volatile uint8_t* data, size_t size) noexcept nogil:
    cdef size_t offset = 0
    cdef uint8_t seen = 0
    while offset < size + TOUCH_STEP_BYTES and size:
        seen |= data[min(offset, size - 1)]
        offset += TOUCH_STEP_BYTES
