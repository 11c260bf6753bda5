"""A list of keys that is sorted in memory: the entries of a build, the rows of a page, or the operands of a test."""

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport qsort
from libc.string cimport memcpy

from pynori_core.base cimport OK, load64_be, output_append, output_init, output_release
from pynori_core.documents cimport Text


cdef void key_list_init(KeyList* list) noexcept nogil:
    output_init(&list.items, 0)
    output_init(&list.keys, 0)


cdef void key_list_release(KeyList* list) noexcept nogil:
    output_release(&list.items)
    output_release(&list.keys)


cdef inline Keyed* key_list_at(const KeyList* list, size_t position) noexcept nogil:
    return <Keyed*>list.items.data + position


cdef inline Text text_of_key(const Keyed* keyed) noexcept nogil:
    return Text(keyed.key, keyed.key_size)


cdef void key_list_add(KeyList* list, Text key, uint64_t etag, size_t id_size, int flags) noexcept nogil:
    cdef Keyed keyed = Keyed(0, <const uint8_t*>list.keys.size, etag, <uint32_t>key.size, <uint16_t>id_size,
                             <uint16_t>flags)
    output_append(&list.keys, key.data, key.size)
    output_append(&list.items, &keyed, sizeof(Keyed))


cdef int keyed_compare(const void* first_item, const void* second_item) noexcept nogil:
    cdef const Keyed* first = <const Keyed*>first_item
    cdef const Keyed* second = <const Keyed*>second_item
    if first.head != second.head:
        return -1 if first.head < second.head else 1
    return keys_compare(text_of_key(first), text_of_key(second))


cdef int key_list_sort(KeyList* list) noexcept nogil:
    """Sort a list. Its keys can be read afterwards, and nothing more may be added."""
    cdef size_t count = key_list_count(list)
    cdef size_t shared_size = list.keys.size
    cdef uint64_t head
    cdef Keyed* keyed
    cdef size_t position, size
    if list.items.failure != OK or list.keys.failure != OK:
        return list.items.failure or list.keys.failure
    for position in range(count):
        keyed = key_list_at(list, position)
        keyed.key = list.keys.data + <size_t>keyed.key
        size = 0
        while size < min(shared_size, keyed.key_size) and keyed.key[size] == list.keys.data[size]:
            size += 1
        shared_size = size
    for position in range(count):
        keyed = key_list_at(list, position)
        head = 0
        memcpy(&head, keyed.key + shared_size, min(sizeof(head), keyed.key_size - shared_size))
        keyed.head = load64_be(<const uint8_t*>&head)
    if count > 1:
        qsort(list.items.data, count, sizeof(Keyed), keyed_compare)
    return OK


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
