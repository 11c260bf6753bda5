"""Keeps the k lowest of many numbers, in a max-heap of fixed size.

The root is the worst item that is kept, so it is the one that a better item replaces. An item has a key and a *tag*,
which identifies its owner. Items are ordered by key, then by the columns in `later`, then by tag. A caller that
wants the highest numbers negates them.
"""

from libc.stddef cimport size_t

cdef struct Best:
    Ranked* items
    size_t count
    size_t capacity                    # at least 1
    const double** later               # columns, indexed by tag, that decide between equal keys
    size_t later_count


cdef inline bint best_before(const Best* best, Ranked one, Ranked other) noexcept nogil:
    cdef size_t index
    if one.key != other.key:
        return one.key < other.key
    for index in range(best.later_count):
        if best.later[index][one.tag] != best.later[index][other.tag]:
            return best.later[index][one.tag] < best.later[index][other.tag]
    return one.tag < other.tag


cdef inline bint best_wants(const Best* best, Ranked item) noexcept nogil:
    return best.count < best.capacity or best_before(best, item, best.items[0])


cdef void best_add(Best* best, Ranked item) noexcept nogil:
    """Take an item that `best_wants`."""
    cdef size_t index = best.count
    if best.count == best.capacity:
        best_replace_root(best, best.count, item)
        return
    best.count += 1
    while index and best_before(best, best.items[(index - 1) // 2], item):
        best.items[index] = best.items[(index - 1) // 2]
        index = (index - 1) // 2
    best.items[index] = item


cdef void best_sort(Best* best) noexcept nogil:
    """Turn the heap into an ascending array."""
    cdef size_t count = best.count
    cdef Ranked last
    while count > 1:
        count -= 1
        last = best.items[count]
        best.items[count] = best.items[0]
        best_replace_root(best, count, last)


cdef void best_replace_root(Best* best, size_t count, Ranked item) noexcept nogil:
    cdef size_t index = 0, child = 1
    while child < count:
        if child + 1 < count:
            child += best_before(best, best.items[child], best.items[child + 1])
        if not best_before(best, item, best.items[child]):
            break
        best.items[index] = best.items[child]
        index = child
        child = 2 * index + 1
    best.items[index] = item
