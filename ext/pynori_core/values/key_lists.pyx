"""A list of keys that is sorted in memory: the entries of a build, the rows of a page, or the operands of a test.

The sort is a radix sort, from the most significant bits down. It works on the *head* of each key, eight bytes that are
stored in the list's item, and so seldom waits for the memory of the keys. Keys whose heads are all equal get new ones,
from the first byte in which they differ.
"""

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport free, qsort
from libc.string cimport memcpy, memset

from pynori_core.base cimport OK, Output, leading_zeros64, load64_be, output_append, output_init, output_release
from pynori_core.documents cimport Text
from pynori_core.trees cimport prefetch

cdef extern from "pynori_system.h" nogil:
    enum: HUGE_PAGE_BYTES "PYN_HUGE_PAGE_BYTES"
    void memory_prepare "pyn_memory_prepare"(void* memory, size_t size, int populate) noexcept

cdef extern from "<stdlib.h>" nogil:
    int posix_memalign(void** memory, size_t alignment, size_t size) noexcept

cdef enum:
    RADIX_BITS = 8
    RADIX = 256
    RADIX_LEVELS_MAX = 16              # of recursion, each with up to 4 KB of the stack. Comparisons sort what is left.
    INSERTION_SORT_COUNT_MAX = 32      # For so few keys, the counters of a level cost more than they save.
    PREFETCH_DISTANCE = 16             # in keys. Those of a sorted list are scattered over its memory.


cdef void key_list_init(KeyList* list) noexcept nogil:
    output_init(&list.items, 0)
    output_init(&list.keys, 0)


cdef void key_list_release(KeyList* list) noexcept nogil:
    output_release(&list.items)
    output_release(&list.keys)


cdef void key_list_expect(KeyList* list, size_t keys_size_bytes) noexcept nogil:
    """Make room in huge pages for so many bytes of keys like those that a list has, which must not be empty.

    A large list is read at random. In ordinary pages, most of that time goes into the translation of addresses.
    """
    cdef size_t key_size = list.keys.size // key_list_count(list)
    move_to_huge_pages(&list.items, keys_size_bytes // key_size * sizeof(Keyed))
    move_to_huge_pages(&list.keys, keys_size_bytes)


cdef void move_to_huge_pages(Output* output, size_t capacity) noexcept nogil:
    """Give an output more capacity, if there is memory for it. Only the pages that are written take up any."""
    cdef void* memory
    if capacity <= output.capacity or posix_memalign(&memory, HUGE_PAGE_BYTES, capacity) != 0:
        return
    memory_prepare(memory, capacity, False)
    memcpy(memory, output.data, output.size)
    free(output.data)
    output.data = <uint8_t*>memory
    output.capacity = capacity


cdef inline Keyed* key_list_at(const KeyList* list, size_t position) noexcept nogil:
    return <Keyed*>list.items.data + position


cdef inline Text text_of_key(const Keyed* keyed) noexcept nogil:
    return Text(keyed.key, keyed.key_size)


cdef void key_list_add(KeyList* list, Text key, uint64_t etag, size_t id_size, int flags) noexcept nogil:
    cdef Keyed keyed = Keyed(0, <const uint8_t*>list.keys.size, etag, <uint32_t>key.size, <uint16_t>id_size,
                             <uint16_t>flags)
    output_append(&list.keys, key.data, key.size)
    output_append(&list.items, &keyed, sizeof(Keyed))


cdef inline int keyed_compare(const void* first_item, const void* second_item) noexcept nogil:
    cdef const Keyed* first = <const Keyed*>first_item
    cdef const Keyed* second = <const Keyed*>second_item
    if first.head != second.head:
        return -1 if first.head < second.head else 1
    return keys_compare(text_of_key(first), text_of_key(second))


cdef int key_list_sort(KeyList* list) noexcept nogil:
    """Sort a list. Its keys can be read afterwards, and nothing more may be added."""
    cdef size_t count = key_list_count(list)
    cdef Keyed* keyed
    cdef size_t position
    if list.items.failure != OK or list.keys.failure != OK:
        return list.items.failure or list.keys.failure
    for position in range(count):
        keyed = key_list_at(list, position)
        keyed.key = list.keys.data + <size_t>keyed.key
    radix_sort(key_list_at(list, 0), count, 0, RADIX_LEVELS_MAX)
    return OK


cdef void radix_sort(Keyed* items, size_t count, size_t shared_size, int levels_left) noexcept nogil:
    """Sort keys that begin with the same `shared_size` bytes. Their heads follow those bytes, or are all equal."""
    cdef size_t ends[RADIX]
    cdef size_t start = 0
    cdef uint64_t differing_bits
    cdef int digit
    if count < 2:
        return
    differing_bits = heads_differing_bits(items, count)
    if differing_bits == 0:
        shared_size = shared_size_of(items, count, shared_size)
        heads_load(items, count, shared_size)
        differing_bits = heads_differing_bits(items, count)
    if count <= INSERTION_SORT_COUNT_MAX:
        insertion_sort(items, count)
        return
    if differing_bits == 0 or levels_left == 0:
        qsort(items, count, sizeof(Keyed), keyed_compare)
        return
    distribute(items, count, max(64 - RADIX_BITS - leading_zeros64(differing_bits), 0), ends)
    for digit in range(RADIX):
        if ends[digit] > start + 1:
            radix_sort(items + start, ends[digit] - start, shared_size, levels_left - 1)
        start = ends[digit]


cdef uint64_t heads_differing_bits(const Keyed* items, size_t count) noexcept nogil:
    cdef uint64_t bits = 0
    cdef size_t position
    for position in range(1, count):
        bits |= items[position].head ^ items[0].head
    return bits


cdef size_t shared_size_of(const Keyed* items, size_t count, size_t known_size) noexcept nogil:
    """Return the size of the beginning that all keys share, which is at least `known_size`."""
    cdef size_t shared_size = items[0].key_size
    cdef size_t position, size
    for position in range(1, count):
        if position + PREFETCH_DISTANCE < count:
            prefetch(items[position + PREFETCH_DISTANCE].key + known_size)
        shared_size = min(shared_size, items[position].key_size)
        size = known_size
        while size < shared_size and items[position].key[size] == items[0].key[size]:
            size += 1
        shared_size = size
    return shared_size


cdef void heads_load(Keyed* items, size_t count, size_t offset) noexcept nogil:
    """Give each key the head that begins at an offset. A key that ends earlier is padded with zeros."""
    cdef uint64_t padded
    cdef size_t position
    cdef Keyed* keyed
    for position in range(count):
        keyed = items + position
        if keyed.key_size >= offset + sizeof(padded):
            keyed.head = load64_be(keyed.key + offset)
        else:
            padded = 0
            memcpy(&padded, keyed.key + offset, keyed.key_size - offset)
            keyed.head = load64_be(<const uint8_t*>&padded)


cdef inline size_t digit_of(const Keyed* keyed, int shift) noexcept nogil:
    return (keyed.head >> shift) & (RADIX - 1)


cdef void distribute(Keyed* items, size_t count, int shift, size_t* ends) noexcept nogil:
    """Order keys in place by one digit of their heads, and fill `ends` with the position after those of each digit."""
    cdef size_t unplaced[RADIX]        # for each digit, the first position that may still hold a key with another one
    cdef size_t position, home
    cdef int digit
    cdef Keyed moved
    memset(ends, 0, RADIX * sizeof(size_t))
    for position in range(count):
        ends[digit_of(items + position, shift)] += 1
    position = 0
    for digit in range(RADIX):
        unplaced[digit] = position
        position += ends[digit]
        ends[digit] = position
    for digit in range(RADIX):
        while unplaced[digit] < ends[digit]:
            # A swap puts one key in its place. The key that comes back waits for the next sweep, so that the processor
            # can overlap the swaps.
            for position in range(unplaced[digit], ends[digit]):
                moved = items[position]
                home = digit_of(&moved, shift)
                items[position] = items[unplaced[home]]
                items[unplaced[home]] = moved
                unplaced[home] += 1


cdef void insertion_sort(Keyed* items, size_t count) noexcept nogil:
    cdef size_t sorted_count, position
    cdef Keyed moved
    for sorted_count in range(1, count):
        moved = items[sorted_count]
        position = sorted_count
        while position > 0 and keyed_compare(&moved, items + position - 1) < 0:
            items[position] = items[position - 1]
            position -= 1
        items[position] = moved


cdef int key_list_keep_first(KeyList* list, size_t count) noexcept nogil:
    """Keep only the first keys of a list in their order. More may be added afterwards."""
    cdef KeyList kept
    cdef const Keyed* keyed
    cdef size_t position
    cdef int code = key_list_sort(list)
    if code != OK:
        return code
    key_list_init(&kept)
    for position in range(min(count, key_list_count(list))):
        keyed = key_list_at(list, position)
        key_list_add(&kept, text_of_key(keyed), keyed.etag, keyed.id_size, keyed.flags)
    key_list_release(list)
    list[0] = kept
    return kept.items.failure or kept.keys.failure
