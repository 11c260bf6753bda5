"""A stable radix sort of byte strings, which puts the keys of a batch into the order of a tree.

Each item has a *cache*: 8 bytes of its key as a big-endian integer, so that most steps do not read the key itself.
`depth` is the offset in the key at which the bytes after the cache begin. Items are distributed by the highest 8 bits
in which their caches differ. When all caches of a part are equal, they are refilled with the next 8 bytes.

Items that are already in order, such as ascending ids, are not moved. A caller that passes a nonzero `depth` to
`sort_bytes` has filled the caches itself.
"""

from libc.stdlib cimport free, malloc
from libc.string cimport memcpy, memset

from pynori_core.base cimport E_NO_MEMORY, OK, compare_bytes, leading_zeros64, load64_be
from pynori_core.trees cimport prefetch

cdef enum:
    SORT_FEW = 20                  # sorted by insertion
    SORT_BUCKETS = 256


cdef int sort_bytes(SortItem* items, size_t count, uint32_t depth) noexcept nogil:
    cdef SortItem* spare
    if count < 2:
        return OK
    spare = <SortItem*>malloc(count * sizeof(SortItem))
    if spare == NULL:
        return E_NO_MEMORY
    if depth or caches_refill(items, count, 0):
        sort_deep(items, spare, count, depth or 8)
    free(spare)
    return OK


cdef uint64_t sort_cache(const uint8_t* data, uint32_t size, uint32_t depth) noexcept nogil:
    cdef uint64_t value = 0
    cdef uint32_t index
    if depth + 8 <= size:
        return load64_be(data + depth)
    if size >= 8 and depth < size:
        return load64_be(data + size - 8) << (8 * (depth + 8 - size))
    for index in range(depth, size):
        value |= <uint64_t>data[index] << (56 - 8 * (index - depth))
    return value


cdef void sort_few(SortItem* items, size_t count, uint32_t depth) noexcept nogil:
    """Insertion sort by the caches, and then by the bytes of the keys from `depth` on."""
    cdef SortItem moved
    cdef size_t index, place
    for index in range(1, count):
        moved = items[index]
        place = index
        while place > 0 and item_less(&moved, &items[place - 1], depth):
            items[place] = items[place - 1]
            place -= 1
        items[place] = moved


cdef inline bint item_less(const SortItem* left, const SortItem* right, uint32_t depth) noexcept nogil:
    if left.cache != right.cache:
        return left.cache < right.cache
    if left.size <= depth or right.size <= depth:
        return left.size < right.size
    return compare_bytes(left.data + depth, left.size - depth, right.data + depth, right.size - depth) < 0


cdef void sort_deep(SortItem* items, SortItem* spare, size_t count, uint32_t depth) noexcept nogil:
    """Sort by the caches, and then by the bytes after them.

    A part with more than half of the items is handled by the loop instead of recursion, to keep the stack small.
    """
    cdef SortItem* large
    cdef size_t index, start, large_count
    cdef uint64_t differing
    cdef bint ascending
    cdef int shift
    while count > SORT_FEW:
        differing, ascending = 0, True
        for index in range(1, count):
            differing |= items[index].cache ^ items[index - 1].cache
            ascending &= items[index].cache >= items[index - 1].cache
        if differing == 0:
            if not caches_refill(items, count, depth):
                return
            depth += 8
            continue
        shift = 0 if ascending else max(0, 56 - leading_zeros64(differing))
        if not ascending:
            distribute(items, spare, count, shift)
        large, large_count, start = items, 0, 0
        for index in range(1, count + 1):
            if index < count and (items[index].cache ^ items[start].cache) >> shift == 0:
                continue
            if index - start > count // 2:
                large, large_count = items + start, index - start
            elif index - start > 1:
                sort_deep(items + start, spare, index - start, depth)
            start = index
        items, count = large, large_count
    sort_few(items, count, depth)


cdef void distribute(SortItem* items, SortItem* spare, size_t count, int shift) noexcept nogil:
    """Order the items by the 8 bits of their caches from `shift` on."""
    cdef uint32_t starts[SORT_BUCKETS]
    cdef uint32_t* start
    cdef uint32_t total = 0
    cdef size_t index
    memset(starts, 0, sizeof(starts))
    for index in range(count):
        starts[<uint8_t>(items[index].cache >> shift)] += 1
    for index in range(SORT_BUCKETS):
        starts[index], total = total, total + starts[index]
    for index in range(count):
        start = &starts[<uint8_t>(items[index].cache >> shift)]
        spare[start[0]] = items[index]
        start[0] += 1
    memcpy(items, spare, count * sizeof(SortItem))


cdef bint caches_refill(SortItem* items, size_t count, uint32_t depth) noexcept nogil:
    """Load the next 8 bytes of each key into its cache. Return False if all keys are equal.

    When all keys have ended, the caches get the sizes, because a key may end in zero bytes."""
    cdef size_t index
    cdef bint more = False
    for index in range(count):
        if index + SORT_FEW < count:
            prefetch(items[index + SORT_FEW].data)
        more |= items[index].size > depth
        items[index].cache = sort_cache(items[index].data, items[index].size, depth)
    for index in range(0 if more else count):
        more |= items[index].size != items[0].size
        items[index].cache = items[index].size
    return more
