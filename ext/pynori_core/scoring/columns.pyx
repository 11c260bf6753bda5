"""Adds, scales and sorts by columns, which hold the scores, distances or random keys of a query's matches.

A *column* is a buffer with one double for each index entry in a list of ids, in the order of that list.
`order_by_columns` sorts the matches by one or more columns and returns one page of them. It uses a heap (`best.pyx`)
if the page ends early in the order, and a merge sort of all matches otherwise.
"""

from cpython.buffer cimport PyBuffer_IsContiguous
from cpython.bytearray cimport PyByteArray_AS_STRING
from cpython.memoryview cimport PyMemoryView_GET_BUFFER
from libc.math cimport floor, isfinite
from libc.stdint cimport uint64_t
from libc.stdlib cimport malloc
from libc.string cimport strcmp

from pynori_core.base cimport let_others_run
from pynori_core.index cimport (
    IdList, Matches, ids_add, ids_find, ids_init, ids_of, ids_release, ids_reserve, ordered_take,
)

cdef enum:
    UNLOCKED_FROM = 4096               # Fewer entries are sorted in less time than it takes to get the GIL back.
    HEAP_ONE_IN = 8                    # for a page that ends later, merging all entries is faster than a heap


def add_column(memoryview total not None, memoryview part not None, memoryview factors=None):
    cdef size_t index, count = len(total)
    cdef double* out = doubles_of(total, count, True)
    cdef const double* values = doubles_of(part, count, False)
    cdef const double* times = doubles_of(factors, count, False)
    for index in range(count):
        out[index] += values[index] * times[index] if times != NULL else values[index]


def add_where(memoryview total not None, ids, Matches found not None, double weight, memoryview factors=None):
    cdef const uint64_t* entries = NULL
    cdef size_t count = 0, index = 0, at
    ids_of(ids, &entries, &count)
    cdef double* out = doubles_of(total, count, True)
    cdef const double* times = doubles_of(factors, count, False)
    if isinstance(ids, Matches) and found.count <= count:  # both ascend, so the cost follows the smaller one
        for at in range(found.count):
            let_others_run(at)
            if index < count and entries[index] < found.ids[at]:
                index += ids_find(entries + index, count - index, found.ids[at])
            if index < count and entries[index] == found.ids[at]:
                out[index] += weight * times[index] if times != NULL else weight
                index += 1
        return
    for index in range(count):
        let_others_run(index)
        at = ids_find(found.ids, found.count, entries[index])
        if at < found.count and found.ids[at] == entries[index]:
            out[index] += weight * times[index] if times != NULL else weight


def scale_column(memoryview column not None, double factor, double missing, double step=0):
    cdef size_t index, count = len(column)
    cdef double* values = doubles_of(column, count, True)
    for index in range(count):
        if not isfinite(values[index]):
            values[index] = missing
        elif step > 0:
            values[index] = floor(values[index] * factor / step) * step
        else:
            values[index] *= factor


def fill_randomly(memoryview column not None, uint64_t seed):
    cdef size_t count = len(column)
    random_fill(doubles_of(column, count, True), count, seed)


cdef void random_fill(double* values, size_t count, uint64_t seed) noexcept nogil:
    cdef size_t index
    cdef uint64_t mixed
    for index in range(count):         # SplitMix64
        seed += 0x9E3779B97F4A7C15ULL
        mixed = (seed ^ (seed >> 30)) * 0xBF58476D1CE4E5B9ULL
        mixed = (mixed ^ (mixed >> 27)) * 0x94D049BB133111EBULL
        values[index] = <double>((mixed ^ (mixed >> 31)) >> 11)


def order_by_columns(Matches matches not None, tuple columns not None, size_t skip, size_t take,
                     memoryview scores=None):
    cdef size_t index, count = matches.count
    cdef size_t end = skip + min(take, count - skip) if skip < count else 0
    cdef bytearray pointers = bytearray(len(columns) * sizeof(double*))
    cdef size_t capacity = end if end <= count // HEAP_ONE_IN else 2 * count
    cdef bytearray items = bytearray(capacity * sizeof(Ranked))
    cdef const double** keys = <const double**>PyByteArray_AS_STRING(pointers)
    cdef Best best = Best(<Ranked*>PyByteArray_AS_STRING(items), 0, capacity, keys + 1, len(columns) - 1)
    cdef const double* all_scores = doubles_of(scores, count, False)
    cdef double* page_scores = NULL
    cdef IdList page
    if not columns:
        raise ValueError("an order needs a column")
    for index in range(<size_t>len(columns)):
        keys[index] = doubles_of(<memoryview?>columns[index], count, False)
    ids_init(&page)
    if end > skip:
        if count < UNLOCKED_FROM:
            order_select(&best, keys[0], count)
        else:
            with nogil:
                order_select(&best, keys[0], count)
        if not ids_reserve(&page, end - skip):
            raise MemoryError()
        for index in range(skip, end):
            ids_add(&page, matches.ids[best.items[index].tag])
    if end > skip and all_scores != NULL:
        page_scores = <double*>malloc((end - skip) * sizeof(double))
        if page_scores == NULL:
            ids_release(&page)
            raise MemoryError()
        for index in range(skip, end):
            page_scores[index - skip] = all_scores[best.items[index].tag]
    return ordered_take(&page, page_scores, -1)


cdef void order_select(Best* best, const double* keys, size_t count) noexcept nogil:
    cdef size_t index
    cdef Ranked item
    if best.capacity > count:
        order_all(best, keys, count)
        return
    for index in range(count):
        item.key, item.tag = keys[index], index
        if best_wants(best, item):
            best_add(best, item)
    best_sort(best)


cdef void order_all(Best* best, const double* keys, size_t count) noexcept nogil:
    """A merge sort between the two halves of the items; `best.items` ends as the sorted half."""
    cdef Ranked* source = best.items
    cdef Ranked* target = source + count
    cdef size_t index, left, right, middle, end, width = 1
    cdef size_t from_right
    for index in range(count):
        source[index].key, source[index].tag = keys[index], index
    while width < count:
        end = 0
        while end < count:
            left = end
            middle, end = min(left + width, count), min(left + 2 * width, count)
            right = middle
            for index in range(left, end):
                from_right = left == middle or (right < end and best_before(best, source[right], source[left]))
                target[index] = source[left + from_right * (right - left)]  # a branch would be mispredicted
                right += from_right
                left += 1 - from_right
        source, target = target, source
        width *= 2
    best.items = source


cdef double* doubles_of(memoryview column, size_t count, bint writes) except? NULL:
    """The numbers of a column of `count` entries; NULL for None."""
    cdef Py_buffer* view
    if column is None:
        return NULL
    view = PyMemoryView_GET_BUFFER(column)
    if column.nbytes != count * sizeof(double) or strcmp(view.format, b"d") or not PyBuffer_IsContiguous(view, c'C'):
        raise ValueError("a column has one double for each entry")
    if writes and view.readonly:
        raise ValueError("the column is read-only")
    return <double*>view.buf
