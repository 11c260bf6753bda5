"""Read columns into arrays, keep them, and let the oldest go when there are too many."""

cimport cython

from pynori_core.base cimport OK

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
    LOOKS_SHARE = 128                      # so many times fewer looks than entries cost as much as reading all

# Arrays of all caches, the one that was used longest ago first. Changed with the interpreter's lock alone.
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

    cdef ColumnArray array(self, IndexTrees* trees, uint32_t field, uint64_t looks):
        cdef ColumnArray found
        if not cache_follows(self, trees):
            return None
        found = cache_find(self, field)
        if found is None and cache_is_due(self, field, looks * LOOKS_SHARE, trees.state.next_entry):
            found = read(trees, field)
            cache_keep(self, trees, field, found)
        return found

    cdef void clear(self):
        cdef ColumnArray each
        for each in self.arrays.values():
            forget(each)
        self.arrays = {}
        self.looks = {}


cdef bint cache_follows(ColumnCache cache, const IndexTrees* trees) except -1:
    """Whether the cache is of this commit now. It leaves older snapshots behind."""
    if trees.txn.id > cache.txn_id:
        cache.clear()
        cache.txn_id = trees.txn.id
    return trees.txn.id == cache.txn_id


cdef ColumnArray cache_find(ColumnCache cache, name):
    cdef ColumnArray found = cache.arrays.get(name)
    if found is not None and id(found) in KNOWN:
        KNOWN.move_to_end(id(found))
    return found


cdef bint cache_is_due(ColumnCache cache, name, uint64_t looks, uint64_t looks_max) except -1:
    """Count looks without an array. When they are enough the count begins anew, so that only one caller makes it."""
    looks += <uint64_t>cache.looks.pop(name, 0)
    if len(cache.looks) >= COUNTED_NAMES_MAX:
        cache.looks.clear()
    if looks < looks_max:
        cache.looks[name] = looks
    return looks >= looks_max


cdef ColumnArray array_make(uint64_t count):
    """At least so many zeros, in whole pages. None: no memory, or too large."""
    cdef ColumnArray made = ColumnArray.__new__(ColumnArray)
    made.count = (count + PAGE_VALUES - 1) // PAGE_VALUES * PAGE_VALUES
    if made.count * 8 <= arrays_bytes_max() // 2:
        made.values = <uint64_t*>memory_take(made.count * 8, False)
    return made if made.values != NULL else None


cdef ColumnArray read(IndexTrees* trees, uint32_t field):
    """None: no array, or damaged, which the tree itself will tell."""
    cdef ColumnArray made = array_make(trees.state.next_entry)
    cdef int code
    if made is None:
        return None
    with nogil:
        code = column_load(trees, field, made.values, trees.state.next_entry)
    return made if code == OK else None


cdef void cache_keep(ColumnCache cache, const IndexTrees* trees, name, ColumnArray array):
    """Keep an array, if there is one and its commit is still that of the cache."""
    global known_bytes
    cdef ColumnArray oldest = cache.arrays.get(name)
    if array is None or cache.txn_id != trees.txn.id:
        return
    if oldest is not None:
        forget(oldest)             # another thread has made it, too
    array.cache, array.name = cache, name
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
