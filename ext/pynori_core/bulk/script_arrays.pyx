"""The methods of arrays that take no function, for simple scripts. `slice` and `indexOf` also serve ASCII strings.

As in script_values.pyx, a function *gives up* wherever its result might differ from that of the script engine, which
then runs the script for this document instead.
"""

from libc.math cimport floor, isnan
from libc.string cimport memcmp, memmove


cdef Value array_new(Run* run) noexcept nogil:
    return value_of(run, Span(<const uint8_t*>b"[]", 2))


cdef void item_append(Run* run, Value array, Value item) noexcept nogil:
    cdef Member* member
    if run.given_up:
        return
    member = member_add(run, opened(run, array), Span(NULL, 0), Span(NULL, 0))
    if member != NULL:
        member.value = item


cdef void items_append(Run* run, Value array, Container* items, size_t start, size_t end) noexcept nogil:
    cdef size_t index
    for index in range(start, end):
        item_append(run, array, member_value(run, &items.members[index]))
    run.work += items.count


cdef Container* movable_items(Run* run, Value array) noexcept nogil:
    """Return an array's items for reordering. Give up if a number is spelled unusually, as spellings do not move."""
    cdef Container* items
    cdef Member* member
    cdef size_t index
    if array.kind != ARRAY:
        give_up(run)
        return NULL
    items = opened(run, array)
    for index in range(items.count):
        member = &items.members[index]
        if member.text.size and member_value(run, member).kind == NUMBER:
            run.given_up |= not spells(spelling(run, member.value), <const char*>member.text.data, member.text.size)
    return items


cdef Value item_remove(Run* run, Container* items, size_t position) noexcept nogil:
    """Return the removed item."""
    cdef Member* member = items.members + position
    cdef Value item = member_value(run, member)
    items.count -= 1
    memmove(member, member + 1, (items.count - position) * sizeof(Member))
    return item


cdef Value without_item(Run* run, Value array, Value position) noexcept nogil:
    cdef Container* items = movable_items(run, array)
    if run.given_up or position.kind != NUMBER or not 0 <= position.number < items.count:
        return give_up(run)
    item_remove(run, items, <size_t>position.number)
    return array


cdef Value end_remove(Run* run, Value array, bint is_first) noexcept nogil:
    """Remove the first or the last item, and return it."""
    cdef Container* items = movable_items(run, array)
    if run.given_up or items.count == 0:
        return scalar(UNDEFINED, 0)
    return item_remove(run, items, 0 if is_first else items.count - 1)


cdef Value with_first_item(Run* run, Value array, Value item) noexcept nogil:
    cdef Container* items = movable_items(run, array)
    cdef Member added
    item_append(run, array, item)
    if run.given_up:
        return array
    added = items.members[items.count - 1]
    memmove(items.members + 1, items.members, (items.count - 1) * sizeof(Member))
    items.members[0] = added
    return array


cdef Value concatenated(Run* run, Value array, Value more) noexcept nogil:
    cdef Value made = array_new(run)
    cdef Container* items
    if array.kind != ARRAY:
        return give_up(run)
    items = opened(run, array)
    items_append(run, made, items, 0, items.count)
    if more.kind == ARRAY:
        items = opened(run, more)
        items_append(run, made, items, 0, items.count)
    else:
        item_append(run, made, more)
    return made


cdef Value items_join(Run* run, Value array, Value separator) noexcept nogil:
    """Return the result of `join`. Give up unless the separator is a string and the items are scalars."""
    cdef Container* items
    cdef uint8_t* text = NULL
    cdef Output joined_items
    cdef Value item
    cdef size_t index
    cdef size_t size
    if array.kind != ARRAY or separator.kind != STRING:
        return give_up(run)
    items = opened(run, array)
    output_init(&joined_items, LOOP_WORK_MAX)
    for index in range(items.count):
        item = member_value(run, &items.members[index])
        run.given_up |= is_date(item) or joined_items.failure != OK
        run.work += 1 + separator.text.size + item.text.size
        if not may_go_on(run):
            break
        if index:
            span_write(&joined_items, separator.text)
        if item.kind > NULL_VALUE:
            span_write(&joined_items, spelling(run, item))
    size = joined_items.size
    if joined_items.failure == OK and not run.given_up:
        text = <uint8_t*>take(run, size + 1)
    if text != NULL and size:
        memcpy(text, joined_items.data, size)
    output_release(&joined_items)
    return give_up(run) if text == NULL else string(text, size)


cdef size_t slice_bound(Run* run, Value bound, size_t default, size_t length) noexcept nogil:
    """Return the position that an argument of `slice` means. A negative one counts from the end."""
    if bound.kind == UNDEFINED:
        return default
    if bound.kind != NUMBER or bound.number != floor(bound.number):
        give_up(run)
        return default
    if bound.number < 0:
        return <size_t>max(bound.number + length, 0.0)
    return <size_t>min(bound.number, <double>length)


cdef Value sliced(Run* run, Value value, Value first, Value second) noexcept nogil:
    cdef size_t length, start, end
    cdef Value made
    if value.kind == ARRAY:
        length = opened(run, value).count
    elif value.kind == STRING and is_ascii(value.text):
        length = value.text.size
    else:
        return give_up(run)
    start = slice_bound(run, first, 0, length)
    end = slice_bound(run, second, length, length)
    end = max(start, end)
    if value.kind == STRING:
        return string(value.text.data + start, end - start)
    made = array_new(run)
    items_append(run, made, value.container, start, end)
    return made


cdef double index_of(Run* run, Value value, Value wanted) noexcept nogil:
    """Return the result of `indexOf`. Give up for NaN, which only `includes` finds."""
    cdef Container* items
    cdef size_t index
    if value.kind == wanted.kind == STRING and is_ascii(value.text) and is_ascii(wanted.text):
        return text_position(run, value.text, wanted.text)
    if value.kind != ARRAY or isnan(wanted.number):
        give_up(run)
        return -1
    items = opened(run, value)
    for index in range(items.count):
        if is_same(member_value(run, &items.members[index]), wanted):
            return index
        run.work += 1 + wanted.text.size
        if not may_go_on(run):
            break
    return -1


cdef double text_position(Run* run, Span text, Span wanted) noexcept nogil:
    cdef size_t offset = 0
    while offset + wanted.size <= text.size and may_go_on(run):
        if memcmp(text.data + offset, wanted.data, wanted.size) == 0:
            return offset
        run.work += wanted.size
        offset += 1
    return -1
