"""Lists, sets, dictionaries and string builders that helper methods change in place.

A VALUE_MUTABLE points to a Mutable in the arena, so all its copies are one collection. Functions that only read see its
contents as a plain list, dictionary or string. Memory that a reader may still look at is never given to another use.

The items of a set or dictionary stay in the order of their insertion. A parallel array holds their keys, in lower
case if case is ignored, and an `ItemSet` (see lists.pyx) maps a key to its position. *Helper methods* are the
routines of routines.pyx.
"""

from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.string cimport memcpy, memmove, memset

from pynori_core.base cimport OK, arena_take
from pynori_core.encoding cimport FIELD_INTEGER, FIELD_STRING

cdef enum MutableKind:
    MUTABLE_LIST = 0
    MUTABLE_SET = 1
    MUTABLE_DICTIONARY = 2
    MUTABLE_TEXT = 3

cdef struct Mutable:
    FieldValue contents            # must come first, because `contents_of` reads it by a cast
    int64_t kind                   # MutableKind
    size_t capacity                # in items, of a text in bytes
    bint ignores_case              # these three: of a set or a dictionary
    FieldValue* keys               # of each item
    ItemSet known                  # of the keys


cdef inline Mutable* mutable_of(const FieldValue* value) noexcept nogil:
    return <Mutable*>value.text if value.kind == VALUE_MUTABLE else NULL


cdef inline bint has_keys(const Mutable* mutable) noexcept nogil:
    return mutable != NULL and (mutable.kind == MUTABLE_SET or mutable.kind == MUTABLE_DICTIONARY)


cdef int call_mutable(Work* work, int function, uint32_t flags, const FieldValue* arguments,
                      FieldValue* out) noexcept nogil:
    """The functions from CALL_MUTABLE on. Their arguments are the collections themselves, not their contents."""
    cdef Mutable* mutable = mutable_of(arguments)
    cdef bint added = False
    cdef int code
    if function == CALL_MUTABLE:
        return mutable_make(work, arguments, flags & COMPARE_IGNORE_CASE, out)
    if function == CALL_MUTABLE_KIND:
        set_missing(out)
        if mutable != NULL:
            set_integer(out, mutable.kind)
        return OK
    out[0] = arguments[0]
    if function == CALL_SET_ITEM:
        return set_item(work, arguments)
    if mutable == NULL:
        return not_mutable(work, arguments)
    if function == CALL_REFILL:
        return mutable_refill(work, mutable, contents_of(&arguments[1])[0])
    if function == CALL_REMOVE or function == CALL_REMOVE_AT:
        return mutable_remove(work, mutable, &arguments[1], function == CALL_REMOVE_AT, out)
    code = mutable_add(work, mutable, &arguments[1], &added)
    if mutable.kind != MUTABLE_TEXT:
        set_bool(out, added)
    return code


cdef int not_mutable(Work* work, const FieldValue* value) noexcept nogil:
    return work_fail_kind(work, b"only a collection that a helper method has created can be modified, got %s", value)


cdef int mutable_make(Work* work, const FieldValue* arguments, bint ignores_case, FieldValue* out) noexcept nogil:
    cdef Mutable* made = <Mutable*>arena_take(&work.arena, sizeof(Mutable), 8)
    if arguments[1].kind != FIELD_INTEGER or not MUTABLE_LIST <= arguments[1].integer <= MUTABLE_TEXT:
        return work_fail_kind(work, b"expected a kind of collection, got %s", &arguments[1])
    if made == NULL:
        return work_no_memory(work)
    memset(made, 0, sizeof(Mutable))
    made.kind = arguments[1].integer
    made.ignores_case = ignores_case
    set_list(out, VALUE_MUTABLE, &made.contents, 1)
    if arguments[0].kind == FIELD_INTEGER:     # a capacity
        return mutable_refill(work, made, made.contents)
    return mutable_refill(work, made, contents_of(arguments)[0])


cdef int mutable_refill(Work* work, Mutable* mutable, FieldValue source) noexcept nogil:
    """Replace the contents."""
    cdef FieldValue item
    cdef Walk walk
    cdef bint added = False
    cdef size_t index
    cdef int code
    mutable.capacity = 0
    if mutable.kind == MUTABLE_TEXT:
        set_text(&mutable.contents, <const uint8_t*>b"", 0)
        return mutable_add(work, mutable, &source, &added)
    set_list(&mutable.contents, VALUE_DICTIONARY if mutable.kind == MUTABLE_DICTIONARY else VALUE_LIST, NULL, 0)
    code = walk_open(work, &source, &walk) or mutable_grow(work, mutable, walk.count + 4)
    for index in range(walk.count):
        code = code or walk_item(work, &walk, index, &item) or mutable_add(work, mutable, &item, &added)
        if code == OK and not added and mutable.kind == MUTABLE_DICTIONARY:
            return work_fail(work, b"an item with the same key has already been added to the dictionary")
    return code


cdef int mutable_grow(Work* work, Mutable* mutable, size_t capacity) noexcept nogil:
    cdef FieldValue* items = take_values(work, capacity * (1 + has_keys(mutable)))
    cdef size_t count = mutable.contents.size
    if items == NULL:
        return work_no_memory(work)
    if count:
        memcpy(items, list_items(&mutable.contents), count * sizeof(FieldValue))
    mutable.contents.text = <const uint8_t*>items
    mutable.capacity = capacity
    if not has_keys(mutable):
        return OK
    if count:
        memcpy(items + capacity, mutable.keys, count * sizeof(FieldValue))
    mutable.keys = items + capacity
    return set_open(work, capacity, &mutable.known) or keys_enter(work, mutable)


cdef int keys_enter(Work* work, Mutable* mutable) noexcept nogil:
    """Put all keys into an empty set."""
    cdef uint64_t place = 0
    cdef size_t index
    for index in range(mutable.contents.size):
        if count_steps(work, 1) != OK:
            return count_steps(work, 1)
        if set_find(work, &mutable.known, mutable.keys, &mutable.keys[index], &place) < 0:
            mutable.known.slots[place] = <uint32_t>(index + 1)
    return OK


cdef int key_find(Work* work, Mutable* mutable, FieldValue* key, int64_t* position, uint64_t* place) noexcept nogil:
    """Find a key's position, or -1 and its free slot in `place`. If case is ignored, `key` is lowered in place."""
    cdef int code = count_steps(work, 1 + key.size // 64 if key.kind == FIELD_STRING else 1)
    if code == OK and mutable.ignores_case and key.kind == FIELD_STRING:
        code = text_case(work, key.text, key.size, False, key)
    position[0] = set_find(work, &mutable.known, mutable.keys, key, place) if code == OK else -1
    return code


cdef int mutable_look_up(Work* work, Mutable* mutable, FieldValue key, FieldValue* out) noexcept nogil:
    """Look up a key in a mutable set or dictionary, as `look_up` does. In a set, the result is the item itself."""
    cdef int64_t position = -1
    cdef uint64_t place = 0
    cdef int code = key_find(work, mutable, &key, &position, &place)
    set_missing(out)
    if position >= 0:
        out[0] = list_items(&mutable.contents)[position]
        if mutable.kind == MUTABLE_DICTIONARY:
            out[0] = list_items(out)[1]
        if is_nothing(out):
            set_null(out)
    return code


cdef int mutable_add(Work* work, Mutable* mutable, const FieldValue* item, bint* added) noexcept nogil:
    """Append to a list or a text. A set and a dictionary take an item, or a pair, whose key they lack."""
    cdef FieldValue key = item[0]
    cdef size_t count = mutable.contents.size
    cdef int64_t position = -1
    cdef uint64_t place = 0
    cdef int code
    if mutable.kind == MUTABLE_TEXT:
        return text_append(work, mutable, contents_of(item))
    if mutable.kind == MUTABLE_DICTIONARY:
        if item.kind != VALUE_ENTRY or is_nothing(list_items(item)):
            return work_fail(work, b"an item of a dictionary has no key")
        key = list_items(item)[0]
    code = count_steps(work, count + 1 if count == mutable.capacity else 1)
    if code == OK and count == mutable.capacity:
        code = mutable_grow(work, mutable, 2 * count + 4)
    if code == OK and has_keys(mutable):
        code = key_find(work, mutable, &key, &position, &place)
    added[0] = code == OK and position < 0
    if added[0]:
        if has_keys(mutable):
            mutable.keys[count] = key
            mutable.known.slots[place] = <uint32_t>(count + 1)
        list_items(&mutable.contents)[count] = item[0]
        mutable.contents.size += 1
    return code


cdef int text_append(Work* work, Mutable* mutable, const FieldValue* value) noexcept nogil:
    cdef Writing text = Writing(work, <uint8_t*>mutable.contents.text, mutable.contents.size, mutable.capacity, OK)
    write_typed(&text, value)
    mutable.capacity = text.capacity
    return writing_close(&text, &mutable.contents)


cdef int set_item(Work* work, const FieldValue* arguments) noexcept nogil:
    """`collection[key] = value`, also for an array that the evaluation has made."""
    cdef Mutable* mutable = mutable_of(arguments)
    cdef const FieldValue* items = contents_of(arguments)
    cdef FieldValue key = arguments[1]
    cdef FieldValue pair
    cdef int64_t position = -1
    cdef uint64_t place = 0
    cdef bint added = False
    cdef int code
    if mutable != NULL and mutable.kind == MUTABLE_DICTIONARY:
        code = key_find(work, mutable, &key, &position, &place) or pair_of(work, arguments + 1, &pair)
        if code != OK or position < 0:
            return code or mutable_add(work, mutable, &pair, &added)
        list_items(&pair)[0] = list_items(&list_items(items)[position])[0]     # a key keeps its first spelling
        list_items(items)[position] = pair
        return OK
    if items.kind != VALUE_LIST or has_keys(mutable):
        return not_mutable(work, arguments)
    if key.kind != FIELD_INTEGER or not 0 <= key.integer < <int64_t>items.size:
        return work_fail(work, b"the index is outside the bounds of the list")
    list_items(items)[key.integer] = arguments[2]
    return OK


cdef int mutable_remove(Work* work, Mutable* mutable, const FieldValue* given, bint by_position,
                        FieldValue* out) noexcept nogil:
    """Remove an item by value or by position, and set `out` to whether there was one."""
    cdef FieldValue sought[2]
    cdef FieldValue* items = list_items(&mutable.contents)
    cdef int64_t position = -1
    cdef uint64_t place = 0
    cdef size_t behind
    cdef int code = OK
    sought[0] = mutable.contents
    sought[1] = given[0]
    if mutable.kind == MUTABLE_TEXT:
        return not_mutable(work, &mutable.contents)
    if by_position:
        if given.kind != FIELD_INTEGER or not 0 <= given.integer < <int64_t>mutable.contents.size:
            return work_fail(work, b"the index is outside the bounds of the list")
        position = given.integer
    elif has_keys(mutable):
        code = key_find(work, mutable, &sought[1], &position, &place)
    else:
        code = sequence_find(work, CALL_INDEX_OF, 0, sought, out)
        position = out.integer
    set_bool(out, position >= 0)
    if code != OK or position < 0:
        return code
    mutable.contents.size -= 1
    behind = mutable.contents.size - <size_t>position
    memmove(items + position, items + position + 1, behind * sizeof(FieldValue))
    if not has_keys(mutable):
        return count_steps(work, behind // 8)
    memmove(mutable.keys + position, mutable.keys + position + 1, behind * sizeof(FieldValue))
    memset(mutable.known.slots, 0, (mutable.known.mask + 1) * sizeof(uint32_t))
    return count_steps(work, mutable.capacity // 16) or keys_enter(work, mutable)
