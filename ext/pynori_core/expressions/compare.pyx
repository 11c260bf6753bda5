"""Equality, order and hashing of values.

`value_order` returns a negative number, 0, a positive number, or INCOMPARABLE. Values are comparable within one
*class* (see `order_class`): 0 is null and missing, 1 booleans, 2 numbers, time spans and weekdays, 3 dates, 4
strings, 5 sequences and 6 everything else. Documents store times as strings, so a string that spells a time is
compared as that time, with a time or with another such string.

`value_sort_order` never fails: it orders incomparable values by their class.
"""

from libc.math cimport fabs, isnan
from libc.stdint cimport int64_t
from libc.string cimport memcpy

from pynori_core.base cimport OK, compare_bytes
from pynori_core.encoding cimport (
    BLITTABLE_OBJECT, FIELD_ARRAY, FIELD_DOUBLE, FIELD_MISSING, FIELD_NULL, FIELD_STRING, FIELD_TRUE, blittable_equal,
)

cdef enum:
    COLLECTION_DEPTH_MAX = 32          # values within values that are compared


cdef inline int order_of(bint less, bint more) noexcept nogil:
    return -1 if less else 1 if more else 0


cdef int number_order(const FieldValue* left, const FieldValue* right) noexcept nogil:
    cdef int64_t left_mantissa = 0
    cdef int64_t right_mantissa = 0
    cdef int left_scale = 0
    cdef int right_scale = 0
    cdef double left_number
    cdef double right_number
    if left.kind != FIELD_DOUBLE and right.kind != FIELD_DOUBLE and (
            left.kind != VALUE_DECIMAL and right.kind != VALUE_DECIMAL):
        return order_of(left.integer < right.integer, left.integer > right.integer)
    if left.kind == VALUE_DECIMAL or right.kind == VALUE_DECIMAL:
        if as_decimal(left, &left_mantissa, &left_scale) and as_decimal(right, &right_mantissa, &right_scale):
            return decimal_order(left_mantissa, left_scale, right_mantissa, right_scale)
    left_number = value_number(left)
    right_number = value_number(right)
    if isnan(left_number) or isnan(right_number):
        return INCOMPARABLE
    if left_number == right_number and left.kind != right.kind and fabs(left_number) < 9.2e18:
        # Beyond 2^53 several integers have the same nearest double; as integers they differ.
        if left.kind == FIELD_DOUBLE and right.kind != VALUE_DECIMAL:
            left_mantissa = <int64_t>left_number
            return order_of(left_mantissa < right.integer, left_mantissa > right.integer)
        if right.kind == FIELD_DOUBLE and left.kind != VALUE_DECIMAL:
            right_mantissa = <int64_t>right_number
            return order_of(left.integer < right_mantissa, left.integer > right_mantissa)
    return order_of(left_number < right_number, left_number > right_number)


cdef int folded_order(const FieldValue* left, const FieldValue* right) noexcept nogil:
    cdef size_t left_at = 0
    cdef size_t right_at = 0
    cdef unsigned int a
    cdef unsigned int b
    while left_at < left.size and right_at < right.size:
        a = lower_character(next_character(left.text, left.size, &left_at))
        b = lower_character(next_character(right.text, right.size, &right_at))
        if a != b:
            return order_of(a < b, a > b)
    return order_of(right_at < right.size, left_at < left.size)


cdef inline uint32_t order_class(const FieldValue* value) noexcept nogil:
    """Return the value's class, as listed at the top of this file."""
    if value.kind <= FIELD_NULL:
        return 0
    if value.kind <= FIELD_TRUE:
        return 1
    if is_number(value) or value.kind == VALUE_SPAN or value.kind == VALUE_WEEKDAY:
        return 2
    if value.kind == VALUE_DATE:
        return 3
    if value.kind == FIELD_STRING:
        return 4
    if value.kind == FIELD_ARRAY or contents_of(value).kind == VALUE_LIST:
        return 5
    return 6


cdef bint list_equal(Work* work, const FieldValue* left, const FieldValue* right, uint32_t flags,
                     int depth) noexcept nogil:
    """Arrays and lists item by item; records and groups by their values in order."""
    cdef Walk left_walk
    cdef Walk right_walk
    cdef FieldValue left_item
    cdef FieldValue right_item
    cdef size_t index
    if depth >= COLLECTION_DEPTH_MAX or work.steps_left == 0:
        return False
    work.steps_left -= 1
    left, right = contents_of(left), contents_of(right)
    if left.blittable.type >= BLITTABLE_OBJECT and right.blittable.type >= BLITTABLE_OBJECT:
        return blittable_equal(&left.blittable, &right.blittable)
    if order_class(left) == 5:
        if walk_open(work, left, &left_walk) != OK or walk_open(work, right, &right_walk) != OK:
            return False
        if left_walk.count != right_walk.count:
            return False
        for index in range(left_walk.count):
            if walk_item(work, &left_walk, index, &left_item) != OK or (
                    walk_item(work, &right_walk, index, &right_item) != OK):
                return False
            if not deep_equal(work, &left_item, &right_item, flags, depth + 1):
                return False
        return True
    if left.kind != right.kind or left.size != right.size or (
            left.kind not in (VALUE_RECORD, VALUE_ENTRY, VALUE_GROUP, VALUE_DICTIONARY)):
        return False
    if left.kind == VALUE_RECORD and left.number != right.number:
        return False
    for index in range(left.size):
        if not deep_equal(work, &list_items(left)[index], &list_items(right)[index], flags, depth + 1):
            return False
    return True


cdef bint deep_equal(Work* work, const FieldValue* left, const FieldValue* right, uint32_t flags,
                     int depth) noexcept nogil:
    if order_class(left) >= 5 and order_class(left) == order_class(right):
        return list_equal(work, left, right, flags, depth)
    return value_order(work, left, right, flags) == 0


cdef inline bint time_of_text(const FieldValue* text, FieldValue* out) noexcept nogil:
    """The day, moment or time span that a text spells in full."""
    cdef int64_t ticks = 0
    cdef bint utc = False
    if not may_spell_time(text):
        return False
    if (text.size == DAY_TEXT_SIZE or text.size >= MOMENT_TEXT_MIN) and value_date(text, &ticks, &utc):
        set_ticks(out, VALUE_DATE, ticks, utc)
    elif value_span(text, &ticks):
        set_ticks(out, VALUE_SPAN, ticks, False)
    else:
        return False
    return True


cdef bint text_beside(const FieldValue* text, const FieldValue* other, FieldValue* out) noexcept nogil:
    """Parse `text` as the kind of `other` (a date, weekday or time span), into an integer to compare with it."""
    cdef int64_t number = 0
    cdef bint utc = False
    cdef bint found
    if other.kind == VALUE_DATE:
        found = value_date(text, &number, &utc)
    elif other.kind == VALUE_WEEKDAY:
        found = value_weekday(text, &number)
    else:
        found = order_class(other) == 2 and value_span(text, &number)
    set_integer(out, number)
    return found


cdef int time_order(const FieldValue* left, const FieldValue* right) noexcept nogil:
    """The order of two times of one kind, of which one at least is a text; else INCOMPARABLE."""
    cdef FieldValue left_time = left[0]
    cdef FieldValue right_time = right[0]
    cdef bint found
    if right.kind != FIELD_STRING:
        found = text_beside(left, right, &left_time)
    elif left.kind != FIELD_STRING:
        found = text_beside(right, left, &right_time)
    else:
        found = time_of_text(left, &left_time) and time_of_text(right, &right_time)
        found = found and left_time.kind == right_time.kind
    return number_order(&left_time, &right_time) if found else INCOMPARABLE


cdef int value_order(Work* work, const FieldValue* left, const FieldValue* right, uint32_t flags) noexcept nogil:
    cdef uint32_t left_class = order_class(left)
    cdef uint32_t right_class = order_class(right)
    cdef int order
    if left_class != right_class:
        return time_order(left, right) if left_class == 4 or right_class == 4 else INCOMPARABLE
    if left_class == 0:
        if flags & COMPARE_TERMS and (left.kind == FIELD_MISSING or right.kind == FIELD_MISSING):
            return INCOMPARABLE
        return 0
    if left_class == 1:
        return <int>left.kind - <int>right.kind
    if left_class == 2:
        return number_order(left, right)
    if left_class == 3:
        return order_of(left.integer < right.integer, left.integer > right.integer)
    if left_class == 4:
        if may_spell_time(right) and may_spell_time(left):
            order = time_order(left, right)
            if order != INCOMPARABLE:
                return order
        if flags & COMPARE_IGNORE_CASE:
            return folded_order(left, right)
        # memcmp may answer any number, INCOMPARABLE among them.
        order = compare_bytes(left.text, left.size, right.text, right.size)
        return order_of(order < 0, order > 0)
    return 0 if list_equal(work, left, right, flags, 0) else record_order(work, left, right, flags)


cdef enum:
    ORDERED_SHAPE = 1 << 30  # in the shape of a record; `pynori/expr/compile.py` sets it


cdef int record_order(Work* work, const FieldValue* left, const FieldValue* right, uint32_t flags) noexcept nogil:
    """Order unequal tuples or versions with plain members by the first that differs. Other records have no order."""
    cdef size_t index
    cdef int order
    if left.kind != VALUE_RECORD or right.kind != VALUE_RECORD or left.number != right.number or (
            left.size != right.size or not (<uint32_t>left.number & ORDERED_SHAPE)):
        return INCOMPARABLE
    for index in range(left.size):
        if order_class(&list_items(left)[index]) >= 5:
            break
        order = value_order(work, &list_items(left)[index], &list_items(right)[index], flags)
        if order != 0:
            return order
    return INCOMPARABLE


cdef int value_sort_order(Work* work, const FieldValue* left, const FieldValue* right) noexcept nogil:
    cdef int order = value_order(work, left, right, 0)
    cdef uint32_t left_class = order_class(left)
    cdef uint32_t right_class = order_class(right)
    if order != INCOMPARABLE:
        return order
    return order_of(left_class < right_class, left_class > right_class)


cdef inline uint64_t mix(uint64_t hash, uint64_t value) noexcept nogil:
    return (hash ^ value) * <uint64_t>0x9E3779B97F4A7C15


cdef uint64_t value_hash(const FieldValue* value) noexcept nogil:
    cdef uint64_t hash = mix(0, order_class(value))
    cdef double number
    cdef uint64_t bits
    cdef size_t index
    cdef FieldValue time
    if time_of_text(value, &time):
        return value_hash(&time)
    if value.kind == FIELD_STRING:
        for index in range(value.size):
            hash = (hash ^ value.text[index]) * <uint64_t>0x100000001B3
    elif order_class(value) == 2:
        number = value_number(value) + 0.0         # -0.0 equals 0.0
        memcpy(&bits, &number, 8)
        hash = mix(hash, bits ^ (bits >> 32))      # whole numbers differ in their high bits alone
    elif value.kind == VALUE_DATE:
        hash = mix(hash, <uint64_t>value.integer)
    elif value.kind == FIELD_TRUE:
        hash = mix(hash, 1)
    elif value.kind == VALUE_RECORD or value.kind == VALUE_ENTRY:
        # One level: what lies deeper is told apart by comparing.
        for index in range(value.size):
            if order_class(&list_items(value)[index]) < 5:
                hash = mix(hash, value_hash(&list_items(value)[index]))
    return hash ^ (hash >> 29)
