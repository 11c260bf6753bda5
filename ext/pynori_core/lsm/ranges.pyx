"""Range deletions, kept as a binary search tree of boundaries.

A *boundary* is a key and a position. It says that the keys from it up to the next boundary were deleted by the write
at that position, or are not deleted if the position is 0. A *cover* is such a stretch between two neighbouring
boundaries. In a run the position is only 1 or 0, because its ranges apply to older runs alone.

A boundary never changes once a reader can reach it. A memory table adds a range by copying a path of its treap, so a
snapshot is a root and needs no lock. A run has a balanced tree, built from its sorted list of ranges.
"""

from libc.stdint cimport SIZE_MAX, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free, qsort

from pynori_core.base cimport Arena, Output, arena_take, atomic_add32, hash64, load32, output_append, store32

cdef struct Boundary:
    Boundary* left
    Boundary* right
    Key key
    uint64_t position              # of the deletion; 0: these keys are not deleted
    uint64_t priority

cdef struct Cover:                 # the stretch between two boundaries
    Key start
    Key end                        # empty: there is none
    uint64_t position

cdef struct Interval:
    Key start
    Key end

cdef struct Ranges:                # of a run
    uint32_t references
    Key encoded                    # for each boundary in order: u32 size, key
    size_t count                   # of boundaries: starts and ends in turn
    Boundary* boundaries
    Boundary* root

cdef struct Treap:                 # a change in progress
    Arena* arena
    bint failed


cdef Cover cover_find(const Boundary* node, Key key) noexcept nogil:
    cdef Cover cover = Cover(NO_KEY, NO_KEY, 0)
    while node != NULL:
        if key_compare(node.key, key) <= 0:
            cover.start, cover.position = node.key, node.position
            node = node.right
        else:
            cover.end = node.key
            node = node.left
    return cover


# The treap of a memory table.

cdef Boundary* treap_node(Treap* treap, Boundary content) noexcept nogil:
    cdef Boundary* node = <Boundary*>arena_take(treap.arena, sizeof(Boundary), 8)
    if node == NULL:
        treap.failed = True
    else:
        node[0] = content
    return node


cdef Boundary* treap_side(Treap* treap, Boundary* node, Key key, int side) noexcept nogil:
    """The boundaries below the key (side -1) or above it (1). The edge that faces the key is a copy."""
    cdef Boundary* root = NULL
    cdef Boundary** link = &root
    while node != NULL and not treap.failed:
        if key_compare(node.key, key) * side <= 0:
            node = node.left if side < 0 else node.right
            continue
        link[0] = treap_node(treap, node[0])
        if link[0] != NULL:
            link = &link[0].right if side < 0 else &link[0].left
            node = link[0]
            link[0] = NULL
    return root


cdef Boundary* treap_join(Boundary* low, Boundary* high) noexcept nogil:
    """Join two treaps. This changes the two edges that face each other, so these must be private copies."""
    if low == NULL or high == NULL:
        return high if low == NULL else low
    if low.priority > high.priority:
        low.right = treap_join(low.right, high)
        return low
    high.left = treap_join(low, high.left)
    return high


cdef Boundary* treap_delete(Arena* arena, Boundary* root, Interval keys, uint64_t position) noexcept nogil:
    """Return the root of a new tree in which `keys` are deleted too, or NULL without memory. Keys are not copied."""
    cdef Treap treap = Treap(arena, False)
    cdef Boundary* low = treap_side(&treap, root, keys.start, -1)
    cdef Boundary* high = treap_side(&treap, root, keys.end, 1)
    cdef Boundary* start = treap_node(&treap, Boundary(NULL, NULL, keys.start, position, hash64(&position, 8, 1)))
    cdef Boundary* end = treap_node(
        &treap, Boundary(NULL, NULL, keys.end, cover_find(root, keys.end).position, hash64(&position, 8, 2)))
    return NULL if treap.failed else treap_join(treap_join(low, start), treap_join(end, high))


# The ranges of a run.

cdef void intervals_collect(Output* intervals, const Boundary* root, Key floor) noexcept nogil:
    """Appends the deleted stretches from `floor` on."""
    cdef Cover cover = cover_find(root, floor)
    cdef Interval interval
    while cover.end.size:
        if cover.position:
            interval = Interval(key_max(cover.start, floor), cover.end)
            output_append(intervals, &interval, sizeof(Interval))
        cover = cover_find(root, cover.end)


cdef int intervals_compare(const void* a, const void* b) noexcept nogil:
    return key_compare((<const Interval*>a).start, (<const Interval*>b).start)


cdef void sized_append(Output* output, Key key) noexcept nogil:
    cdef uint8_t size[4]
    store32(size, <uint32_t>key.size)
    output_append(output, size, 4)
    output_append(output, key.data, key.size)


cdef bint sized_take(Key* rest, Key* key) noexcept nogil:
    """Reads what `sized_append` wrote from the front of `rest`; False: it is cut short."""
    if rest.size < 4 or load32(rest.data) > rest.size - 4:
        return False
    key[0] = Key(rest.data + 4, load32(rest.data))
    rest[0] = Key(key.data + key.size, rest.size - 4 - key.size)
    return True


cdef void intervals_encode(Interval* intervals, size_t count, Output* encoded) noexcept nogil:
    """Sort the intervals, and encode their union in the form that `ranges_make` takes."""
    cdef size_t i = 0
    cdef Key end
    if count:
        qsort(intervals, count, sizeof(Interval), intervals_compare)
    while i < count:
        sized_append(encoded, intervals[i].start)
        end = intervals[i].end
        while i < count and key_compare(intervals[i].start, end) <= 0:
            end = key_max(end, intervals[i].end)
            i += 1
        sized_append(encoded, end)


cdef Boundary* ranges_balance(Boundary* boundaries, size_t count) noexcept nogil:
    cdef size_t middle = count // 2
    if count == 0:
        return NULL
    boundaries[middle].left = ranges_balance(boundaries, middle)
    boundaries[middle].right = ranges_balance(boundaries + middle + 1, count - middle - 1)
    return boundaries + middle


cdef size_t ranges_count(Key encoded) noexcept nogil:
    """Count the encoded boundaries. Return SIZE_MAX unless they ascend and come in pairs."""
    cdef Key before = NO_KEY
    cdef Key key = NO_KEY
    cdef size_t count = 0
    while encoded.size:
        if not sized_take(&encoded, &key) or key_compare(before, key) >= 0:
            return SIZE_MAX
        before = key
        count += 1
    return SIZE_MAX if count % 2 else count


cdef Ranges* ranges_make(Key encoded) noexcept nogil:
    """Build the ranges of a run from a copy of bytes that `ranges_count` accepts. NULL: no memory."""
    cdef size_t count = ranges_count(encoded)
    cdef Ranges* ranges = <Ranges*>calloc(1, sizeof(Ranges) + count * sizeof(Boundary) + encoded.size)
    cdef size_t i
    if ranges == NULL:
        return NULL
    ranges.references, ranges.count, ranges.boundaries = 1, count, <Boundary*>(ranges + 1)
    ranges.encoded = encoded = key_copy(<uint8_t*>(ranges.boundaries + count), encoded)
    for i in range(count):
        sized_take(&encoded, &ranges.boundaries[i].key)
        ranges.boundaries[i].position = 1 - i % 2
    ranges.root = ranges_balance(ranges.boundaries, count)
    return ranges


cdef inline bint unreference(uint32_t* references) noexcept nogil:
    """Drop one reference, and return whether it was the last."""
    return atomic_add32(references, <uint32_t>-1) == 0


cdef void ranges_release(Ranges* ranges) noexcept nogil:
    if ranges != NULL and unreference(&ranges.references):
        free(ranges)
