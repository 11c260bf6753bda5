"""Turns the operands of a test into intervals of keys, and says whether a document has a value within them.

The end of an interval is the beginning of a key, and stands for all keys that begin with it. A shortened operand is
therefore always included: the documents that share its key are candidates, and the condition decides.
"""

from libc.stdint cimport int64_t, uint8_t, uint32_t
from libc.string cimport memcpy

from pynori_core.base cimport E_INVALID, E_NO_MEMORY, OK, Arena, Output, arena_take, output_clear
from pynori_core.conditions cimport element_of, is_word
from pynori_core.documents cimport Text
from pynori_core.encoding cimport BLITTABLE_STRING, BLITTABLE_TRUE, BlittableValue, blittable_count

cdef enum Placement:                   # of a document, in ascending order of certainty
    IS_OUTSIDE
    MAY_BE_WITHIN
    IS_WITHIN


cdef Text text_keep(Arena* arena, Text text) noexcept nogil:
    """Return a copy whose `data` is NULL if there is no memory."""
    cdef uint8_t* copy = <uint8_t*>arena_take(arena, text.size + 1, 1)
    if copy != NULL and text.size:
        memcpy(copy, text.data, text.size)
    return Text(copy, text.size)


cdef int intervals_bind(Test* test, const BlittableValue* description, Arena* arena, Output* work) noexcept nogil:
    """Fill in the intervals of a test that has its column."""
    cdef BlittableValue kind = element_of(description, 1)
    cdef BlittableValue operands = element_of(description, 2)
    test.intervals = <Interval*>arena_take(arena, (blittable_count(&operands) + 1) * sizeof(Interval), 8)
    test.list_rule = <ListRule>min(max(element_of(description, 3).integer, 0), <int64_t>ONLY_ITEMS)
    test.interval_count = 0
    test.has_points = False
    if test.intervals == NULL:
        return E_NO_MEMORY
    if is_word(kind, b"in"):
        return points_bind(test, &operands, False, arena, work)
    if is_word(kind, b"not") and not test.column.fans_out:
        return points_bind(test, &operands, True, arena, work)
    if is_word(kind, b"starts"):
        return prefix_bind(test, element_of(&operands, 0), arena, work)
    if is_word(kind, b"range"):
        return range_bind(test, &operands, arena, work)
    return E_INVALID


cdef int points_bind(Test* test, const BlittableValue* operands, bint takes_gaps, Arena* arena,
                     Output* work) noexcept nogil:
    """Make an interval of each operand, or with `takes_gaps` of all that lies between them."""
    cdef BlittableValue operand
    cdef KeyList points
    cdef uint32_t index
    cdef int all_flags = 0
    cdef int flags
    key_list_init(&points)
    for index in range(blittable_count(operands)):
        operand = element_of(operands, index)
        output_clear(work)
        flags = operand_encode(work, &operand, test.column)
        all_flags |= flags | (IS_IRREGULAR if work.failure != OK else 0)
        if not all_flags & IS_IRREGULAR:
            key_list_add(&points, output_text(work), 0, 0, flags)
    cdef int code = E_INVALID if all_flags & IS_IRREGULAR else key_list_sort(&points)
    code = code or intervals_fill(test, &points, takes_gaps, arena)
    test.has_points = not takes_gaps and not all_flags & IS_SHORTENED
    key_list_release(&points)
    return code


cdef int intervals_fill(Test* test, const KeyList* points, bint takes_gaps, Arena* arena) noexcept nogil:
    cdef Text previous = Text(NULL, 0)
    cdef bint includes_previous = True
    cdef bint is_shortened
    cdef size_t position
    cdef Text point
    for position in range(key_list_count(points)):
        if keys_compare(text_of_key(key_list_at(points, position)), previous) == 0:
            continue
        point = text_keep(arena, text_of_key(key_list_at(points, position)))
        if point.data == NULL:
            return E_NO_MEMORY
        is_shortened = key_list_at(points, position).flags & IS_SHORTENED != 0
        if takes_gaps:
            test.intervals[test.interval_count] = Interval(previous, point, includes_previous, is_shortened)
        else:
            test.intervals[test.interval_count] = Interval(point, point, True, True)
        test.interval_count += 1
        previous = point
        includes_previous = is_shortened
    if takes_gaps:
        test.intervals[test.interval_count] = Interval(previous, Text(NULL, 0), includes_previous, True)
        test.interval_count += 1
    return OK


cdef int prefix_bind(Test* test, BlittableValue prefix, Arena* arena, Output* work) noexcept nogil:
    output_clear(work)
    cdef int flags = operand_encode(work, &prefix, test.column) if prefix.type == BLITTABLE_STRING else IS_IRREGULAR
    if flags & IS_IRREGULAR or work.failure != OK:
        return E_INVALID
    cdef Text key = text_keep(arena, output_text(work))
    if not flags & IS_SHORTENED:
        key.size -= 1                      # the byte that ends a string
    test.intervals[0] = Interval(key, key, True, True)
    test.interval_count = 1
    return E_NO_MEMORY if key.data == NULL else OK


cdef int range_bind(Test* test, const BlittableValue* operands, Arena* arena, Output* work) noexcept nogil:
    """An end that is null is open, up to the last value of the other end's kind."""
    cdef Text ends[2]
    cdef bint are_included[2]
    cdef BlittableValue operand
    cdef int side, flags
    for side in range(2):
        operand = element_of(operands, side)
        output_clear(work)
        flags = operand_encode(work, &operand, test.column)
        if flags & IS_IRREGULAR or work.failure != OK:
            return E_INVALID
        ends[side] = text_keep(arena, output_text(work))
        are_included[side] = flags != 0 or element_of(operands, 2 + side).type == BLITTABLE_TRUE
        if ends[side].data == NULL:
            return E_NO_MEMORY
    for side in range(2):
        if ends[side].data[0] == TAG_NULL:
            ends[side] = Text(ends[1 - side].data, 1)
    test.intervals[0] = Interval(ends[0], ends[1], are_included[0], are_included[1])
    test.interval_count = ends[0].data[0] == ends[1].data[0]  # Python orders no values of different kinds.
    return OK


cdef inline int compare_to_end(Text key, Text end) noexcept nogil:
    """Compare a key with the end of an interval. It is equal to an end with which it begins."""
    return keys_compare(Text(key.data, min(key.size, end.size)), end)


cdef const Interval* interval_around(const Test* test, Text key) noexcept nogil:
    """Return the interval that has a key, or NULL."""
    cdef const Interval* interval
    cdef size_t low = 0
    cdef size_t high = test.interval_count
    cdef size_t middle
    while low < high:
        middle = (low + high) // 2
        interval = &test.intervals[middle]
        if compare_to_end(key, interval.low) < (0 if interval.includes_low else 1):
            high = middle
        elif compare_to_end(key, interval.high) > (0 if interval.includes_high else -1):
            low = middle + 1
        else:
            return interval
    return NULL


cdef inline bint shares_end(Text key, Text end) noexcept nogil:
    """Return whether a shortened key says too little to tell on which side of an interval's end its value is."""
    return end.size > 1 and end.size + 1 >= key.size and compare_to_end(key, end) == 0


cdef Placement test_place(const Test* test, const BlittableValue* document, Text id, Output* work) noexcept nogil:
    cdef Placement placement = IS_OUTSIDE
    cdef const Interval* interval
    cdef size_t offset = 0
    cdef Text key
    output_clear(work)
    cdef ColumnValues values = column_read(work, test.column, document, id, FORM_GROUP, test.list_rule)
    if values.flags & IS_IRREGULAR:
        return MAY_BE_WITHIN
    for _ in range(values.count):
        key = value_key_at(work, offset)
        offset = value_after(work, offset)
        interval = interval_around(test, key)
        if interval == NULL:
            continue
        if not (values.flags & IS_SHORTENED and (shares_end(key, interval.low) or shares_end(key, interval.high))):
            return IS_WITHIN
        placement = MAY_BE_WITHIN
    return placement
