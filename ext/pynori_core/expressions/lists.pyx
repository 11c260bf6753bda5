"""The functions of sequences that take no lambda (Distinct, Take, Union, Contains and so on), and dictionaries.

The *terms* of a value are its items, with nested arrays flattened and missing values left out. A single value is its
own only term. An `ItemSet` is the hash set behind the set operations. A dictionary is a list of key and value pairs
that is searched linearly; a *lookup* is a dictionary whose items are groups. All results are allocated in the
evaluation's arena.
"""

from libc.stdint cimport INT64_MAX, int64_t, uint8_t, uint64_t
from libc.string cimport memcpy, memset

from pynori_core.base cimport OK, arena_take
from pynori_core.encoding cimport (
    FIELD_ARRAY, FIELD_INTEGER, FIELD_MISSING, FIELD_OBJECT, FIELD_STRING, BlittableValue, blittable_get,
)

cdef enum:
    TERMS_DEPTH_MAX = 32           # arrays within arrays that are laid flat


cdef bint equals_any(Work* work, const FieldValue* items, const FieldValue* right, uint32_t flags) noexcept nogil:
    cdef size_t index
    for index in range(items.size):
        if value_order(work, &list_items(items)[index], right, flags) == 0:
            return True
    return False


# A list that grows while terms are put into it.
cdef struct Terms:
    FieldValue* items
    size_t count
    size_t capacity
    bint keeps_missing


cdef int add_terms(Work* work, const FieldValue* value, Terms* terms, int depth) noexcept nogil:
    cdef Walk walk
    cdef FieldValue item
    cdef FieldValue* grown
    cdef size_t index
    cdef int code
    value = contents_of(value)
    if (value.kind == FIELD_ARRAY or value.kind == VALUE_LIST) and depth < TERMS_DEPTH_MAX:
        code = walk_open(work, value, &walk)
        if code == OK:
            code = count_steps(work, walk.count)
        for index in range(walk.count):
            if code == OK:
                code = walk_item(work, &walk, index, &item)
            if code == OK:
                code = add_terms(work, &item, terms, depth + 1)
        return code
    if value.kind == FIELD_MISSING and not terms.keeps_missing:
        return OK
    if terms.count == terms.capacity:
        terms.capacity = 2 * terms.capacity
        grown = take_values(work, terms.capacity)
        if grown == NULL:
            return work_no_memory(work)
        memcpy(grown, terms.items, terms.count * sizeof(FieldValue))
        terms.items = grown
    terms.items[terms.count] = value[0]
    terms.count += 1
    return OK


cdef int terms_of(Work* work, const FieldValue* value, FieldValue* out) noexcept nogil:
    return flattened(work, value, False, out)


cdef int flattened(Work* work, const FieldValue* value, bint keeps_missing, FieldValue* out) noexcept nogil:
    cdef Terms terms
    cdef int code
    terms.keeps_missing = keeps_missing
    terms.count = 0
    terms.capacity = 8 if value.kind == FIELD_ARRAY or value.kind == VALUE_LIST else 1
    terms.items = take_values(work, terms.capacity)
    if terms.items == NULL:
        return work_no_memory(work)
    code = add_terms(work, value, &terms, 0)
    set_list(out, VALUE_LIST, terms.items, terms.count)
    return code


cdef int list_of(Work* work, const FieldValue* source, FieldValue* out) noexcept nogil:
    """Copy the items of a sequence into a new list, which the caller may change."""
    cdef Walk walk
    cdef FieldValue* items
    cdef size_t index
    cdef int code = walk_open(work, source, &walk)
    if code == OK:
        code = count_steps(work, walk.count)
    if code != OK:
        return code
    items = take_values(work, walk.count)
    if items == NULL:
        return work_no_memory(work)
    for index in range(walk.count):
        code = walk_item(work, &walk, index, &items[index])
        if code != OK:
            return code
    set_list(out, VALUE_LIST, items, walk.count)
    return OK


# A set of items by their hash: open addressing over positions in an array.
cdef struct ItemSet:
    uint32_t* slots                # position + 1; 0: free
    uint64_t mask


cdef int set_open(Work* work, size_t items_max, ItemSet* known) noexcept nogil:
    cdef size_t slots = 16
    while slots < items_max * 2:
        slots *= 2
    known.mask = slots - 1
    known.slots = <uint32_t*>arena_take(&work.arena, slots * sizeof(uint32_t), 8)
    if known.slots == NULL:
        return work_no_memory(work)
    memset(known.slots, 0, slots * sizeof(uint32_t))
    return OK


cdef int64_t set_find(Work* work, ItemSet* known, const FieldValue* items, const FieldValue* wanted,
                      uint64_t* place) noexcept nogil:
    """Position of an equal item or -1; `place` is then where a new one goes."""
    cdef uint64_t slot = value_hash(wanted) & known.mask
    cdef uint32_t number
    while True:
        number = known.slots[slot]
        if number == 0:
            place[0] = slot
            return -1
        if work.steps_left:
            work.steps_left -= 1
        if value_order(work, &items[number - 1], wanted, 0) == 0:
            return number - 1
        slot = (slot + 1) & known.mask


cdef int distinct_items(Work* work, FieldValue* items, size_t count, size_t* kept) noexcept nogil:
    cdef ItemSet known
    cdef FieldValue item
    cdef uint64_t place = 0
    cdef size_t index
    cdef int code = set_open(work, count, &known)
    kept[0] = 0
    if code != OK:
        return code
    for index in range(count):
        if not work.steps_left:
            return count_steps(work, 1)
        item = items[index]
        if set_find(work, &known, items, &item, &place) < 0:
            items[kept[0]] = item
            kept[0] += 1
            known.slots[place] = <uint32_t>kept[0]
    return OK


cdef int combine(Work* work, int function, FieldValue* left, FieldValue* right, FieldValue* out) noexcept nogil:
    """Intersect and Except: the left items, each once, that are or are not in the right ones."""
    cdef ItemSet known
    cdef FieldValue* items = list_items(left)
    cdef FieldValue* others = list_items(right)
    cdef uint64_t place = 0
    cdef size_t index
    cdef size_t kept = 0
    cdef size_t count = 0
    cdef int code = set_open(work, right.size, &known)
    if code != OK:
        return code
    for index in range(right.size):
        if not work.steps_left:
            return count_steps(work, 1)
        if set_find(work, &known, others, &others[index], &place) < 0:
            known.slots[place] = <uint32_t>(index + 1)
    for index in range(left.size):
        if not work.steps_left:
            return count_steps(work, 1)
        if (set_find(work, &known, others, &items[index], &place) >= 0) == (function == CALL_INTERSECT):
            items[kept] = items[index]
            kept += 1
    code = distinct_items(work, items, kept, &count)
    set_list(out, VALUE_LIST, items, count)
    return code


cdef int call_sequence(Work* work, int function, const FieldValue* arguments, size_t count,
                       FieldValue* out) noexcept nogil:
    cdef FieldValue left
    cdef FieldValue right
    cdef FieldValue swapped
    cdef FieldValue* items
    cdef size_t kept = 0
    cdef size_t index
    cdef int64_t number = 0
    cdef int code = list_of(work, &arguments[0], &left)
    if code != OK:
        return code
    items = list_items(&left)
    if function == CALL_TAKE or function == CALL_SKIP or function == CALL_ELEMENT_AT:
        if arguments[1].kind != FIELD_INTEGER:
            return work_fail_kind(work, b"a number of items must be an integer, got %s", &arguments[1])
        number = arguments[1].integer
        if function == CALL_ELEMENT_AT:
            if 0 <= number < <int64_t>left.size:
                out[0] = items[number]
            else:
                set_missing(out)
            return OK
        kept = 0 if number < 0 else <size_t>number if <size_t>number < left.size else left.size
        if function == CALL_TAKE:
            set_list(out, VALUE_LIST, items, kept)
        else:
            set_list(out, VALUE_LIST, items + kept, left.size - kept)
        return OK
    if CALL_CONCAT <= function <= CALL_EXCEPT:
        code = list_of(work, &arguments[1], &right)
        if code != OK:
            return code
        if function >= CALL_INTERSECT:
            return combine(work, function, &left, &right, out)
        items = take_values(work, left.size + right.size)
        if items == NULL:
            return work_no_memory(work)
        memcpy(items, list_items(&left), left.size * sizeof(FieldValue))
        memcpy(items + left.size, list_items(&right), right.size * sizeof(FieldValue))
        left.size += right.size
    if function == CALL_REVERSE:
        for index in range(left.size // 2):
            swapped = items[index]
            items[index] = items[left.size - 1 - index]
            items[left.size - 1 - index] = swapped
    if function == CALL_DISTINCT or function == CALL_UNION:
        code = distinct_items(work, items, left.size, &kept)
        left.size = kept
    set_list(out, VALUE_LIST, items, left.size)
    return code


cdef int call_membership(Work* work, int function, uint32_t flags, const FieldValue* arguments, size_t count,
                         FieldValue* out) noexcept nogil:
    """Test whether any (`in`) or all (`all_in`) of the later arguments are among the terms of the first."""
    cdef FieldValue values
    cdef FieldValue candidates
    cdef size_t index
    cdef size_t inner
    cdef bint wanted = function == CALL_IN
    cdef int code = terms_of(work, &arguments[0], &values)
    for index in range(1, count):
        if code == OK:
            code = terms_of(work, &arguments[index], &candidates)
        if code == OK:
            code = count_steps(work, candidates.size)
        if code != OK:
            return code
        for inner in range(candidates.size):
            if equals_any(work, &values, &list_items(&candidates)[inner], flags) == wanted:
                set_bool(out, wanted)
                return OK
    set_bool(out, not wanted)
    return code


cdef int sequence_find(Work* work, int function, uint32_t flags, const FieldValue* arguments,
                       FieldValue* out) noexcept nogil:
    """IndexOf, LastIndexOf and Contains."""
    cdef Walk walk
    cdef FieldValue item
    cdef size_t index
    cdef int64_t found = -1
    cdef int code = walk_open(work, &arguments[0], &walk)
    if code == OK:
        code = count_steps(work, walk.count)
    if code != OK:
        return code
    for index in range(walk.count):
        code = walk_item(work, &walk, index, &item)
        if code != OK:
            return code
        if value_order(work, &item, &arguments[1], flags) == 0:
            found = <int64_t>index
            if function != CALL_LAST_INDEX_OF:
                break
    if function == CALL_CONTAINS:
        set_bool(out, found >= 0)
    else:
        set_integer(out, found)
    return OK


cdef int integer_range(Work* work, const FieldValue* first, const FieldValue* count, FieldValue* out) noexcept nogil:
    cdef FieldValue* items
    cdef int64_t index
    cdef int code
    if is_nothing(first) or is_nothing(count):
        set_missing(out)
        return OK
    if first.kind != FIELD_INTEGER or count.kind != FIELD_INTEGER or count.integer < 0 or (
            first.integer > INT64_MAX - count.integer):
        return work_fail(work, b"a range requires an integer and a non-negative count")
    code = count_steps(work, <size_t>count.integer)
    if code != OK:
        return code
    items = take_values(work, <size_t>count.integer)
    if items == NULL:
        return work_no_memory(work)
    for index in range(count.integer):
        set_integer(&items[index], first.integer + index)
    set_list(out, VALUE_LIST, items, <size_t>count.integer)
    return OK


# ---- what a recursion has reached

cdef struct Visited:               # all zero at first
    FieldValue* items
    FieldValue* identities         # of a document its id, of another object its address, else the item
    size_t count
    size_t capacity
    ItemSet known                  # of the identities


cdef int visit_all(Work* work, Visited* visited, const FieldValue* found) noexcept nogil:
    """Add a value, or each item of a sequence, unless it is null or has been visited already."""
    cdef FieldValue flat
    cdef FieldValue identity
    cdef const FieldValue* item
    cdef uint64_t place = 0
    cdef size_t index
    cdef int code = terms_of(work, found, &flat)
    if code == OK and visited.count + flat.size >= visited.capacity:
        code = visited_grow(work, visited, 2 * (visited.count + flat.size) + 8)
    if code != OK:
        return code
    for index in range(flat.size):
        if not work.steps_left:
            return count_steps(work, 1)
        item = &list_items(&flat)[index]
        identity = item[0]
        if item.kind == FIELD_OBJECT and item.size:
            set_text(&identity, item.text, item.size)
        elif item.kind == FIELD_OBJECT:
            set_integer(&identity, <int64_t><size_t>(item.blittable.base + item.blittable.offset))
        if not is_nothing(item) and set_find(work, &visited.known, visited.identities, &identity, &place) < 0:
            visited.items[visited.count] = item[0]
            visited.identities[visited.count] = identity
            visited.count += 1
            visited.known.slots[place] = <uint32_t>visited.count
    return OK


cdef int visited_grow(Work* work, Visited* visited, size_t capacity) noexcept nogil:
    cdef FieldValue* items = take_values(work, 2 * capacity)
    cdef uint64_t place = 0
    cdef size_t index
    cdef int code = work_no_memory(work) if items == NULL else set_open(work, capacity, &visited.known)
    if code != OK:
        return code
    for index in range(visited.count):
        items[index] = visited.items[index]
        items[capacity + index] = visited.identities[index]
        if set_find(work, &visited.known, visited.identities, &visited.identities[index], &place) < 0:
            visited.known.slots[place] = <uint32_t>(index + 1)
    visited.items = items
    visited.identities = items + capacity
    visited.capacity = capacity
    return OK


# ---- dictionaries

cdef int pair_of(Work* work, const FieldValue* key_and_value, FieldValue* out) noexcept nogil:
    cdef FieldValue* pair = take_values(work, 2)
    if pair == NULL:
        return work_no_memory(work)
    memcpy(pair, key_and_value, 2 * sizeof(FieldValue))
    set_list(out, VALUE_ENTRY, pair, 2)
    return OK


cdef int dictionary_of(Work* work, const FieldValue* pairs, FieldValue* out) noexcept nogil:
    cdef FieldValue made
    cdef FieldValue keys
    cdef size_t different = 0
    cdef size_t index
    cdef int code = list_of(work, pairs, &made)
    if code != OK:
        return code
    for index in range(made.size):
        if list_items(&made)[index].kind != VALUE_ENTRY or is_nothing(list_items(&list_items(&made)[index])):
            return work_fail(work, b"an item of a dictionary has no key")
    code = dictionary_side(work, &made, 0, &keys)
    if code == OK:
        code = distinct_items(work, list_items(&keys), keys.size, &different)
    if code == OK and different != made.size:
        return work_fail(work, b"an item with the same key has already been added to the dictionary")
    set_list(out, VALUE_DICTIONARY, list_items(&made), made.size)
    return code


cdef int lookup_of(Work* work, const FieldValue* groups, FieldValue* out) noexcept nogil:
    """Turn a list of groups into a dictionary. This works because a group has the same layout as an entry."""
    cdef size_t index
    cdef int code = list_of(work, groups, out)
    if code != OK:
        return code
    for index in range(out.size):
        if list_items(out)[index].kind != VALUE_GROUP:
            return work_fail_kind(work, b"expected a group, got %s", &list_items(out)[index])
    out.kind = VALUE_DICTIONARY
    return OK


cdef inline bint is_lookup(const FieldValue* value) noexcept nogil:
    return value.kind == VALUE_DICTIONARY and value.size != 0 and list_items(value).kind == VALUE_GROUP


cdef int dictionary_side(Work* work, const FieldValue* dictionary, size_t side, FieldValue* out) noexcept nogil:
    """The keys (side 0) or the values (1)."""
    cdef size_t index
    cdef int code = list_of(work, dictionary, out)
    if code == OK:
        for index in range(out.size):
            list_items(out)[index] = list_items(&list_items(out)[index])[side]
    return code


cdef int look_up(Work* work, const FieldValue* source, const FieldValue* key, FieldValue* out) noexcept nogil:
    """The value under a key of a dictionary or an object; missing when there is no such key.

    A document holds every key as a text, so a key of another kind is also found by its text.
    """
    cdef BlittableValue found
    cdef FieldValue name = key[0]
    cdef const FieldValue* pair
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    cdef size_t index
    cdef int code = OK
    if 0 < order_class(key) < 4:
        code = value_text(work, key, &text, &size)
        set_text(&name, text, size)
    if code == OK and source.kind == VALUE_DICTIONARY:
        code = count_steps(work, source.size)
    if code != OK:
        return code
    if source.kind == VALUE_DICTIONARY:
        for index in range(source.size):
            pair = list_items(&list_items(source)[index])
            if value_order(work, pair, &name if pair.kind == FIELD_STRING else <FieldValue*>key, 0) == 0:
                out[0] = pair[1]
                if is_nothing(out):
                    set_null(out)
                return OK
    elif source.kind == FIELD_OBJECT:
        if name.kind == FIELD_STRING and (
                blittable_get(&source.blittable, <const char*>name.text, name.size, &found) == OK):
            set_blittable(out, &found)
            return OK
    elif not is_nothing(source):
        return work_fail_kind(work, b"%s has no keys", source)
    set_missing(out)
    return OK
