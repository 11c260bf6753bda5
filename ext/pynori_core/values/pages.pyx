"""Keeps the first matches of a find in their order, in memory that depends only on the size of the page.

Matches whose order only the application's class knows are *unsortable*. All of them are kept, and come first.
"""

from libc.stdint cimport uint64_t
from libc.string cimport memset

from pynori_core.base cimport OK, Output, output_clear, output_init, output_release, output_reserve
from pynori_core.documents cimport Text

cdef enum:
    PAGE_SLACK = 32                    # matches beyond twice the page, after which it is trimmed
    SEEN_SLOTS_MIN = 64

cdef uint64_t HASH_FACTOR = <uint64_t>0x9E3779B97F4A7C15


cdef void page_init(Page* page) noexcept nogil:
    key_list_init(&page.sorted)
    key_list_init(&page.unsortable)
    output_init(&page.last, 0)


cdef void page_release(Page* page) noexcept nogil:
    key_list_release(&page.sorted)
    key_list_release(&page.unsortable)
    output_release(&page.last)


cdef inline bint is_after_page(const Page* page, Text key) noexcept nogil:
    return page.take == 0 or (page.last.size != 0 and keys_compare(key, output_text(&page.last)) > 0)


cdef int page_add(Page* page, Text key, size_t id_size, int flags) noexcept nogil:
    cdef const Keyed* last
    if is_after_page(page, key):
        return OK
    key_list_add(&page.sorted, key, 0, id_size, flags)
    if key_list_count(&page.sorted) // 2 < page.take + PAGE_SLACK:
        return page.sorted.items.failure or page.sorted.keys.failure
    cdef int code = key_list_keep_first(&page.sorted, page.take)
    if code == OK:
        last = key_list_at(&page.sorted, page.take - 1)
        output_clear(&page.last)
        key_append(&page.last, Text(page.sorted.keys.data + <size_t>last.key, last.key_size), False)
    return code or page.last.failure


cdef int page_finish(Page* page) noexcept nogil:
    cdef int code = key_list_sort(&page.sorted) or key_list_sort(&page.unsortable)
    page.sorted.items.size = min(key_list_count(&page.sorted), page.take) * sizeof(Keyed)
    return code


cdef void page_keep_flagged(Page* page, int flags) noexcept nogil:
    """Drop the sorted matches of a finished page that have other flags."""
    cdef size_t count = 0
    cdef size_t position
    for position in range(key_list_count(&page.sorted)):
        if key_list_at(&page.sorted, position).flags == flags:
            key_list_at(&page.sorted, count)[0] = key_list_at(&page.sorted, position)[0]
            count += 1
    page.sorted.items.size = count * sizeof(Keyed)


cdef inline const Keyed* page_row(const Page* page, size_t position) noexcept nogil:
    cdef size_t unsortable_count = key_list_count(&page.unsortable)
    if position < unsortable_count:
        return key_list_at(&page.unsortable, position)
    return key_list_at(&page.sorted, position - unsortable_count)


# ---- the rows that a find has met, for those to which several entries lead

cdef bint slots_insert(Output* slots, uint64_t etag) noexcept nogil:
    """Return False if the etag is already there. The number of slots is a power of two, and one is free."""
    cdef uint64_t* etags = <uint64_t*>slots.data
    cdef size_t mask = slots.size // sizeof(uint64_t) - 1
    cdef size_t position = (etag * HASH_FACTOR >> 32) & mask
    while etags[position] != 0 and etags[position] != etag:
        position = (position + 1) & mask
    if etags[position] == etag:
        return False
    etags[position] = etag
    return True


cdef int seen_add(Finder* finder, uint64_t etag, bint* is_new) noexcept nogil:
    cdef size_t slot_count = finder.seen.size // sizeof(uint64_t)
    cdef size_t position
    cdef Output grown
    if 2 * finder.seen_count >= slot_count:
        output_init(&grown, 0)
        if not output_reserve(&grown, max(2 * slot_count, <size_t>SEEN_SLOTS_MIN) * sizeof(uint64_t)):
            return grown.failure
        grown.size = max(2 * slot_count, <size_t>SEEN_SLOTS_MIN) * sizeof(uint64_t)
        memset(grown.data, 0, grown.size)
        for position in range(slot_count):
            if (<uint64_t*>finder.seen.data)[position]:
                slots_insert(&grown, (<uint64_t*>finder.seen.data)[position])
        output_release(&finder.seen)
        finder.seen = grown
    is_new[0] = slots_insert(&finder.seen, etag)
    finder.seen_count += is_new[0]
    return OK
