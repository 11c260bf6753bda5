"""Caches columns of an index as arrays in memory, for fields that queries often sort or filter by.

A *column* holds the first 8 bytes of a field's term for each entry. Reading one value, called a *look*, needs a tree
lookup on disk but only an index into an array. The cache counts the looks at each field, and loads the whole column
once they have cost about as much as loading does. A column's array is valid for one commit and never changes.

Other modules, such as sums.pyx, keep arrays here under names of type bytes. Those outlive a commit: the cache records
which entries the recent commits changed, so that the owner can update its array. All caches of the process share one
memory limit, and the least recently used array is evicted first.
"""

cimport cython

from pynori_core.base cimport OK, load64

from collections import OrderedDict

from pynori_core.storage import page_budget

cdef extern from "pynori_memory.h" nogil:
    void* memory_take "pyn_memory_take"(size_t size, int populate) noexcept
    void memory_give "pyn_memory_give"(void* memory, size_t size) noexcept

cdef enum:
    COLUMN_ARRAYS_BYTES_MAX = 268435456    # of all stores of the process
    BUDGET_SHARE = 4                       # and at most this part of what its pages may take
    ARRAYS_MAX = 8192                      # each is a mapping, and a process has only so many
    PAGE_VALUES = 512
    COUNTED_NAMES_MAX = 8192               # of one cache
    NOTED_COMMITS_MAX = 256                # whose changed entries a cache knows
    LOOKS_SHARE = 128                      # one look costs as much as loading this many entries of a column

# The arrays of all caches, least recently used first. Only the GIL protects it.
cdef object KNOWN = OrderedDict()
cdef uint64_t known_bytes = 0


cdef uint64_t arrays_bytes_max() except? 0:
    return min(page_budget() // BUDGET_SHARE or COLUMN_ARRAYS_BYTES_MAX, COLUMN_ARRAYS_BYTES_MAX)


@cython.final
cdef class ColumnArray:
    """One column of one commit."""

    def __dealloc__(self):
        if self.values != NULL:
            memory_give(self.values, self.count * 8)


@cython.final
cdef class ColumnCache:

    def __cinit__(self):
        self.arrays = {}
        self.looks = {}
        self.columns = []
        self.changed = {}

    cdef ColumnArray array(self, IndexTrees* trees, uint32_t field, uint64_t looks):
        cdef ColumnArray found
        if not cache_follows(self, trees):
            return None
        found = cache_find(self, field)
        if found is None and cache_is_due(self, field, looks * LOOKS_SHARE, trees.state.next_entry):
            found = read(trees, field)
            cache_keep(self, trees, field, found)
            self.columns.append(field)
        return found

    cdef void clear(self):
        cdef ColumnArray each
        for each in self.arrays.values():
            forget(each)
        self.arrays = {}
        self.looks = {}


# Advance the cache to the commit of `trees` if that is newer. Return False if the caller reads an older commit.
cdef bint cache_follows(ColumnCache cache, const IndexTrees* trees) except -1:
    if trees.txn.id > cache.txn_id:
        cache.txn_id = trees.txn.id
        while cache.columns:
            if (column := cache.arrays.pop(cache.columns.pop(), None)) is not None:
                forget(column)
        cache.looks.clear()
    return trees.txn.id == cache.txn_id


cdef int cache_note(ColumnCache cache, uint64_t txn_id, const uint64_t* ids, size_t count) except -1:
    """Record the entries that a commit is about to change. `ids` is NULL if there are too many to list."""
    cache.changed.pop(txn_id, None)            # of a transaction that was aborted
    if ids != NULL and cache.arrays:
        cache.changed[txn_id] = (<const char*>ids)[:count * 8]
    if len(cache.changed) > NOTED_COMMITS_MAX:
        del cache.changed[next(iter(cache.changed))]
    return 0


cdef bint cache_changes(ColumnCache cache, uint64_t txn_id, IdList* ids) except -1:
    cdef bytes noted
    cdef Py_ssize_t offset
    while txn_id < cache.txn_id:
        txn_id += 1
        noted = cache.changed.get(txn_id)
        if noted is None:
            return False
        for offset in range(0, len(noted), 8):
            ids_add(ids, load64(<const char*>noted + offset))
    return ids_finish(ids) == OK


cdef ColumnArray cache_find(ColumnCache cache, name):
    cdef ColumnArray found = cache.arrays.get(name)
    if found is not None and id(found) in KNOWN:
        KNOWN.move_to_end(id(found))
    return found


# Add `looks` to the count for a name, and return whether it has reached `looks_max`, so that an array pays off.
cdef bint cache_is_due(ColumnCache cache, name, uint64_t looks, uint64_t looks_max) except -1:
    looks += <uint64_t>cache.looks.pop(name, 0)
    if len(cache.looks) >= COUNTED_NAMES_MAX:
        cache.looks.clear()
    if looks < looks_max:
        cache.looks[name] = looks
    return looks >= looks_max


cdef ColumnArray array_make(uint64_t count):
    cdef ColumnArray made = ColumnArray.__new__(ColumnArray)
    made.count = (count + PAGE_VALUES - 1) // PAGE_VALUES * PAGE_VALUES
    if made.count * 8 <= arrays_bytes_max() // 2:
        made.values = <uint64_t*>memory_take(made.count * 8, False)
    return made if made.values != NULL else None


cdef ColumnArray read(IndexTrees* trees, uint32_t field):
    """Load a column into an array. Return None if there is no room, or on damage, which a normal read will report."""
    cdef ColumnArray made = array_make(trees.state.next_entry)
    cdef int code
    if made is None:
        return None
    with nogil:
        code = column_load(trees, field, made.values, trees.state.next_entry)
    return made if code == OK else None


cdef void cache_keep(ColumnCache cache, const IndexTrees* trees, name, ColumnArray array):
    global known_bytes
    cdef ColumnArray oldest = cache.arrays.get(name)
    if array is None or cache.txn_id != trees.txn.id:
        return
    if oldest is not None:
        forget(oldest)             # another thread has made it, too
    array.cache, array.name, array.txn_id = cache, name, cache.txn_id
    cache.arrays[name] = array
    KNOWN[id(array)] = array
    known_bytes += array.count * 8
    while known_bytes > arrays_bytes_max() or len(KNOWN) > ARRAYS_MAX:
        oldest = next(iter(KNOWN.values()))
        (<ColumnCache>oldest.cache).arrays.pop(oldest.name, None)
        forget(oldest)


cdef void forget(ColumnArray array):
    global known_bytes
    if KNOWN.pop(id(array), None) is not None:
        known_bytes -= array.count * 8
    array.cache = None
