"""Prefetches documents from the disk in native threads, so that the event loop need not wait when it reads them.

A *fetch* looks up some documents and those that they include, and touches their pages, which brings them into
memory. It returns no data and reports no errors, because the read that follows on the event loop meets them anyway.
The threads never take the GIL, so the disk can get many reads at once.

A thread takes a *group* of fetches, asks the disk for all their rows, and only then waits, which saves context
switches. While the index of ids also needs the disk, groups shrink, because its reads happen one after another. A
thread is started when all others are busy, and ends when it has been idle for a while.
"""

from cpython.ref cimport Py_DECREF, Py_INCREF
from libc.stdint cimport uint64_t

from pynori_core.base cimport (
    Condition, Mutex, Thread, Wake, condition_broadcast, condition_destroy, condition_init, condition_wait_ms,
    disk_waits, hash64, mutex_destroy, mutex_init, mutex_lock, mutex_unlock, slice_shorten, thread_join, thread_start,
    wake_clear, wake_close, wake_open, wake_up,
)
from pynori_core.documents cimport (
    INDEX_ID, DocumentStore, Hint, IncludePath, IncludeSet, hints_find, include_add, include_collect, include_parse,
    include_set_init, include_set_release, monotonic_ns, snapshot_begin, snapshot_end, snapshot_find,
    store_enter_or_raise, store_leave,
)
from pynori_core.storage cimport PAGE_SIZE, SLOT_CHUNKS_MAX, txn_prefetch
from pynori_core.trees cimport IndexEntry, table_find

cdef extern from "pynori_system.h":
    long sleeps "pyn_sleeps"() noexcept nogil              # how often this thread has waited
    bint is_resident "pyn_is_resident"(const void* address) noexcept nogil

cdef enum:
    FETCH_THREADS_MAX = 64             # of one database: the queue depth that it may give the disk
    FETCH_GROUP_MAX = 8                # fetches that a thread takes at once
    FINISHED_MAX = 16                  # in one turn of the event loop, so that other requests come between
    FETCH_IDLE_MS = 2000
    TOUCH_STEP_BYTES = 4096
    LOOKUP_BYTES = 512                 # counted for each id, found or not
    TOUCHED_BYTES_MAX = 4194304        # of one fetch; a larger response is streamed

cdef void** no_slots[SLOT_CHUNKS_MAX]   # a directory of pages that stays empty

cdef struct Fetch:
    Fetch* next
    void* future                       # a reference
    IncludeSet ids
    Output paths                       # of includes, each behind its size
    uint32_t asked_count               # of the ids, whose rows the disk has been asked for

cdef struct Fetches:                   # a queue
    Fetch* first
    Fetch* last

cdef struct FetchThread:
    Thread thread
    Condition woken
    void* owner                        # Fetcher
    FetchThread* next_idle
    Fetch* fetch                       # the first of its group
    bint is_running
    bint is_joinable


@cython.final
cdef class Fetcher:
    """Prefetches for one store. It belongs to one event loop, which calls `finish` when `descriptor` is readable."""

    cdef DocumentStore store           # entered once for each fetch under way
    cdef Wake wake_loop
    cdef public double waited_ms       # the sum of the fetches that have needed the disk
    cdef Mutex lock                    # guards the rest
    cdef Fetches waiting               # for a thread
    cdef Fetches done
    cdef uint64_t waited_ns            # not yet in waited_ms
    cdef int group_size
    cdef FetchThread* idle             # the one that has worked last comes first
    cdef bint is_closing
    cdef FetchThread threads[FETCH_THREADS_MAX]

    def __cinit__(self, DocumentStore store not None):
        cdef int index
        self.store, self.group_size = store, 1
        mutex_init(&self.lock)
        for index in range(FETCH_THREADS_MAX):
            condition_init(&self.threads[index].woken)
            self.threads[index].owner = <void*>self
        self.wake_loop = wake_open()
        if self.wake_loop.reader < 0:
            raise OSError("cannot create a descriptor to wake the event loop")

    def __dealloc__(self):
        cdef int index
        threads_end(self)
        wake_close(self.wake_loop)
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
        """Fetch these documents, and those that they name at the paths. The future then gets None.

        Returns whether `start` is due.
        """
        cdef bint is_first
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
        is_first = self.waiting.first == NULL
        fetches_add(&self.waiting, fetch)
        mutex_unlock(&self.lock)
        return is_first

    def start(self):
        """Give the fetches that have begun to threads."""
        mutex_lock(&self.lock)
        while self.waiting.first != NULL and group_assign(self):
            pass
        mutex_unlock(&self.lock)

    @property
    def descriptor(self):
        return self.wake_loop.reader

    def finish(self):
        """Resolve the futures of some fetches that have ended. Returns whether there were any."""
        cdef list futures = []
        cdef Fetch* fetch
        cdef Fetch* next
        mutex_lock(&self.lock)
        fetch = fetches_take(&self.done, FINISHED_MAX)
        if self.done.first == NULL:
            wake_clear(self.wake_loop)
        self.waited_ms += self.waited_ns / 1e6
        self.waited_ns = 0
        mutex_unlock(&self.lock)
        while fetch != NULL:
            futures.append(<object>fetch.future)
            Py_DECREF(<object>fetch.future)
            store_leave(self.store)
            next = fetch.next
            fetch_destroy(fetch)
            fetch = next
        for future in futures:
            if not future.done():
                future.set_result(None)
        return bool(futures)

    def close(self):
        """End the threads, and the fetches that wait for one. Blocks. `finish` is still due."""
        with nogil:
            threads_end(self)


cdef void threads_end(Fetcher fetcher) noexcept nogil:
    cdef int index
    mutex_lock(&fetcher.lock)
    fetcher.is_closing = True
    while fetcher.waiting.first != NULL:
        group_assign(fetcher)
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


cdef void fetches_add(Fetches* fetches, Fetch* fetch) noexcept nogil:
    if fetches.first == NULL:
        fetches.first = fetch
    else:
        fetches.last.next = fetch
    fetches.last, fetch.next = fetch, NULL


cdef Fetch* fetches_take(Fetches* fetches, int count_max) noexcept nogil:
    """Detach up to `count_max` fetches from the queue, and return them as a list, or NULL if it is empty."""
    cdef Fetch* first = fetches.first
    cdef Fetch* last = first
    if first == NULL:
        return NULL
    while count_max > 1 and last.next != NULL:
        last, count_max = last.next, count_max - 1
    fetches.first, last.next = last.next, NULL
    return first


cdef bint group_assign(Fetcher fetcher) noexcept nogil:
    """Give some waiting fetches to an idle or new thread, with the lock held. Return False if all are busy."""
    cdef FetchThread* thread = fetcher.idle
    cdef int index
    if thread != NULL and not fetcher.is_closing:
        fetcher.idle, thread.fetch = thread.next_idle, fetches_take(&fetcher.waiting, fetcher.group_size)
        condition_broadcast(&thread.woken)
        return True
    for index in range(FETCH_THREADS_MAX):
        thread = &fetcher.threads[index]
        if fetcher.is_closing or not thread.is_running:
            if fetcher.is_closing or not thread_begin(thread):
                fetch_end(fetcher, fetches_take(&fetcher.waiting, 1))      # the event loop reads it itself
            else:
                thread.fetch = fetches_take(&fetcher.waiting, fetcher.group_size)
            return True
    return False


cdef bint thread_begin(FetchThread* thread) noexcept nogil:
    if thread.is_joinable:
        thread_join(&thread.thread)    # it has given up the lock for the last time
    thread.is_running = thread.is_joinable = thread_start(&thread.thread, fetch_main, thread) == 0
    return thread.is_running


cdef void fetch_end(Fetcher fetcher, Fetch* fetch) noexcept nogil:
    """Queue a finished fetch for the event loop, and wake that. The caller holds the lock."""
    if fetcher.done.first == NULL:
        wake_up(fetcher.wake_loop)
    fetches_add(&fetcher.done, fetch)


cdef void* fetch_main(void* argument) noexcept nogil:
    fetch_serve(<Fetcher>(<FetchThread*>argument).owner, <FetchThread*>argument)
    return NULL


cdef void fetch_serve(Fetcher fetcher, FetchThread* thread) noexcept nogil:
    cdef FetchThread** link
    slice_shorten()
    mutex_lock(&fetcher.lock)
    while thread.fetch != NULL:
        group_run(fetcher, thread.fetch)
        thread.fetch = fetches_take(&fetcher.waiting, fetcher.group_size)
        if thread.fetch != NULL:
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


cdef void group_run(Fetcher fetcher, Fetch* first) noexcept nogil:
    """Carry out a group of fetches, and adapt the size of groups. Called and left with the lock held."""
    cdef Fetch* fetch = first
    cdef uint64_t began_ns
    cdef long waits, slept
    cdef long lookups = 0
    mutex_unlock(&fetcher.lock)
    began_ns, waits, slept = monotonic_ns(), disk_waits(), sleeps()
    while fetch != NULL:
        fetch_ask(fetcher, fetch)
        lookups += fetch.asked_count
        fetch = fetch.next
    slept = sleeps() - slept
    while True:
        fetch, first = first, first.next
        fetch_run(fetcher, fetch)
        if first == NULL:
            break
        mutex_lock(&fetcher.lock)
        fetch_end(fetcher, fetch)
        mutex_unlock(&fetcher.lock)
    waits = disk_waits() - waits
    mutex_lock(&fetcher.lock)
    fetcher.waited_ns += monotonic_ns() - began_ns if waits else 0
    if 4 * slept > lookups:
        fetcher.group_size = (fetcher.group_size + 1) // 2
    elif fetcher.group_size < FETCH_GROUP_MAX:
        fetcher.group_size += 1
    fetch_end(fetcher, fetch)


cdef int sparse_begin(Fetcher fetcher, Snapshot* snapshot) noexcept nogil:
    """A snapshot that reads no page but those that it needs (`page_ask` of storage/txn.pyx)."""
    cdef int code = snapshot_begin(fetcher.store, snapshot)
    if code == OK:
        snapshot.txn.slots = no_slots
    return code


cdef void fetch_ask(Fetcher fetcher, Fetch* fetch) noexcept nogil:
    """Have the disk read the rows of the ids so far, without waiting."""
    cdef IncludeSet* ids = &fetch.ids
    cdef Snapshot snapshot
    cdef IndexEntry entry
    if sparse_begin(fetcher, &snapshot) != OK:
        return
    while fetch.asked_count < min(ids.count, <uint32_t>(TOUCHED_BYTES_MAX // PAGE_SIZE)):
        if table_find(&snapshot.tables.items, INDEX_ID, ids.keys.data + ids.entries[fetch.asked_count].key_offset,
                      ids.entries[fetch.asked_count].key_size, &entry) == OK and entry.page < snapshot.txn.map_pages:
            txn_prefetch(&snapshot.txn, entry.page, 1)
        error_clear(&snapshot.txn.error)
        fetch.asked_count += 1
    snapshot_end(&snapshot)


cdef void fetch_run(Fetcher fetcher, Fetch* fetch) noexcept nogil:
    cdef IncludeSet* ids = &fetch.ids
    cdef size_t touched_bytes = 0
    cdef uint32_t index = 0
    cdef Snapshot snapshot
    cdef Item item
    cdef Span key
    if sparse_begin(fetcher, &snapshot) != OK:
        return
    while index < ids.count and touched_bytes < TOUCHED_BYTES_MAX:
        if index == fetch.asked_count:     # the first of those that are included
            fetch_ask(fetcher, fetch)
        key = Span(ids.keys.data + ids.entries[index].key_offset, ids.entries[index].key_size)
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
