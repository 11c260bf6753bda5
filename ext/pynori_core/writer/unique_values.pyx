"""Reads the value that a document has under a unique rule, as bytes that are equal exactly if the values are.

A rule is an object of the binary document that `pynori/documents/unique_rules.py` encodes. Numbers are equal if they
are the same number, so 1 equals 1.0. A document has no value if one of the rule's fields is missing or null.
The hash of these bytes is stored, so they are part of the format (`pynori/documents/TABLES.md`).
"""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset, strlen

from pynori_core.base cimport OK, Output, output_append, output_byte, output_clear, output_reserve
from pynori_core.documents cimport TIMESTAMP_TEXT_SIZE, identifier_key, timestamp_parse
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_NULL, BLITTABLE_OBJECT, BLITTABLE_STRING, BLITTABLE_TRUE, BlittableValue, blittable_at,
    blittable_count, blittable_get, blittable_is_number, blittable_root, blittable_string, json_write,
)

cdef enum Holding:                     # what a document has in the fields of a rule
    HOLDS_NOTHING
    HOLDS_VALUE
    HOLDS_CONTAINER                    # a list or an object, which no rule compares

cdef enum:
    TICKS_PER_MINUTE = 600000000
    EXPONENT_MAX = 1000000000          # digits that would take an exponent beyond it are not read


cdef inline BlittableValue member_of(const BlittableValue* container, const char* name) noexcept nogil:
    """Return a property of an object. A missing one has the type 0."""
    cdef BlittableValue member
    memset(&member, 0, sizeof(BlittableValue))
    blittable_get(container, name, strlen(name), &member)
    return member


cdef inline BlittableValue element_of(const BlittableValue* array, size_t index) noexcept nogil:
    cdef BlittableValue element
    memset(&element, 0, sizeof(BlittableValue))
    blittable_at(array, index, &element)
    return element


cdef inline BlittableValue root_of(const uint8_t* document, size_t size) noexcept nogil:
    """Return the root of a binary document. That of no bytes has the type 0."""
    cdef BlittableValue root
    memset(&root, 0, sizeof(BlittableValue))
    blittable_root(document, size, &root)
    return root


cdef BlittableValue value_at(const BlittableValue* document, const BlittableValue* path) noexcept nogil:
    """Follow an array of property names, up to the first list. The result has the type 0 if they lead nowhere."""
    cdef BlittableValue value = document[0]
    cdef BlittableValue container, step
    cdef const uint8_t* name = NULL
    cdef size_t name_size = 0
    cdef uint32_t index
    for index in range(blittable_count(path)):
        if value.type == BLITTABLE_ARRAY:
            break
        container = value
        step = element_of(path, index)
        blittable_string(&step, &name, &name_size)
        memset(&value, 0, sizeof(BlittableValue))
        blittable_get(&container, <const char*>name, name_size, &value)
    return value


# ---- timestamps

cdef inline bint is_digit(uint8_t character) noexcept nogil:
    return c'0' <= character <= c'9'


cdef int digit_pair(const uint8_t* text) noexcept nogil:
    return (text[0] - c'0') * 10 + text[1] - c'0' if is_digit(text[0]) and is_digit(text[1]) else -1


cdef bint zone_read(const uint8_t* text, size_t size, int* offset_minutes) noexcept nogil:
    """Read "Z", "+02", "+0200" or "+02:00". Return False for anything else."""
    cdef int hours, minutes
    offset_minutes[0] = 0
    if size == 1:
        return text[0] == c'Z'
    if text[0] not in b"+-" or not (size == 3 or size == 5 or (size == 6 and text[3] == c':')):
        return False
    hours = digit_pair(text + 1)
    minutes = 0 if size == 3 else digit_pair(text + size - 2)
    offset_minutes[0] = (hours * 60 + minutes) * (-1 if text[0] == c'-' else 1)
    return 0 <= hours < 24 and 0 <= minutes < 60


cdef int64_t iso_ticks(const BlittableValue* value, bint* has_zone) noexcept nogil:
    """Return the ticks in UTC of an ISO 8601 date or timestamp, or a negative number for any other value.

    Digits beyond microseconds are dropped, as in Python.
    """
    cdef uint8_t full[TIMESTAMP_TEXT_SIZE]
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    cdef size_t end = 10
    cdef int offset_minutes = 0
    cdef int64_t ticks
    blittable_string(value, &text, &size)
    if value.type != BLITTABLE_STRING or not (size == 10 or (size >= 16 and text[10] in b"T ")):
        return -1
    if size > 10:
        end = 19 if size >= 19 and text[16] == c':' else 16
    if end == 19 and end < size and text[end] == c'.':
        end += 1
        while end < size and is_digit(text[end]):
            end += 1
    memcpy(full, b"0000-00-00T00:00:00.0000000Z", TIMESTAMP_TEXT_SIZE)
    memcpy(full, text, min(end, <size_t>TIMESTAMP_TEXT_SIZE - 2))
    full[10] = c'T'
    ticks = timestamp_parse(full, TIMESTAMP_TEXT_SIZE)
    has_zone[0] = end < size
    if ticks < 0 or (has_zone[0] and not zone_read(text + end, size - end, &offset_minutes)):
        return -1
    return ticks - <int64_t>offset_minutes * TICKS_PER_MINUTE


cdef bint has_expired(const BlittableValue* document, uint64_t now) noexcept nogil:
    """Return whether the `@expires` of a document has come. `now` is 0 while expiration is disabled."""
    cdef BlittableValue metadata, expires
    cdef bint has_zone
    if now == 0:
        return False
    metadata = member_of(document, b"@metadata")
    expires = member_of(&metadata, b"@expires")
    return 0 <= iso_ticks(&expires, &has_zone) <= <int64_t>now


# ---- values

cdef int64_t exponent_read(const uint8_t* text, const uint8_t* end) noexcept nogil:
    cdef int64_t exponent = 0
    cdef bint is_negative = False
    while text < end and exponent < EXPONENT_MAX:
        if is_digit(text[0]):
            exponent = exponent * 10 + text[0] - c'0'
        elif text[0] == c'-':
            is_negative = True
        text += 1
    return -exponent if is_negative else exponent


cdef void number_append(Output* output, const BlittableValue* number) noexcept nogil:
    """Append the digits without zeros at either end, the exponent and the sign. For zero, append nothing."""
    cdef size_t start = output.size
    cdef size_t read = start
    cdef size_t written = start
    cdef int64_t exponent = 0
    cdef bint is_fraction = False
    cdef bint is_negative
    cdef uint8_t character
    json_write(output, number)
    if output.failure != OK:
        return
    is_negative = output.data[start] == c'-'
    while read < output.size and output.data[read] not in b"eE":
        character = output.data[read]
        read += 1
        if character == c'.':
            is_fraction = True
        elif is_digit(character):
            exponent -= is_fraction
            if character != c'0' or written > start:
                output.data[written] = character
                written += 1
    exponent += exponent_read(output.data + read, output.data + output.size)
    while written > start and output.data[written - 1] == c'0':
        written -= 1
        exponent += 1
    output.size = written
    if written > start:
        output_append(output, &exponent, sizeof(int64_t))
        output_byte(output, <uint8_t>is_negative)


cdef void string_append(Output* output, const BlittableValue* string, bint ignores_case) noexcept nogil:
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    blittable_string(string, &text, &size)
    if not ignores_case:
        output_append(output, text, size)
    elif output_reserve(output, 2 * size + 8):  # lower case may take half as many bytes again
        output.size += identifier_key(text, size, output.data + output.size)


cdef void scalar_append(Output* output, const BlittableValue* value, bint ignores_case, bint is_time) noexcept nogil:
    """Append a letter for the kind of a value, its content, and the size of both."""
    cdef size_t start = output.size
    cdef bint has_zone = False
    cdef int64_t ticks = iso_ticks(value, &has_zone) if is_time else -1
    cdef uint32_t size
    if ticks >= 0 and has_zone:
        output_byte(output, c'd')
        output_append(output, &ticks, sizeof(int64_t))
    elif value.type == BLITTABLE_STRING:
        output_byte(output, c's')
        string_append(output, value, ignores_case)
    elif blittable_is_number(value):
        output_byte(output, c'n')
        number_append(output, value)
    else:
        output_byte(output, c't' if value.type == BLITTABLE_TRUE else c'f')
    size = <uint32_t>(output.size - start)
    output_append(output, &size, sizeof(uint32_t))


cdef Holding unique_value_read(const BlittableValue* rule, const BlittableValue* document,
                               Output* output) noexcept nogil:
    """Fill `output` with the value of a document. The caller checks `output.failure`."""
    cdef BlittableValue paths = member_of(rule, b"Paths")
    cdef BlittableValue are_times = member_of(rule, b"AreTimes")
    cdef bint ignores_case = member_of(rule, b"IgnoresCase").type == BLITTABLE_TRUE
    cdef BlittableValue path, value
    cdef uint32_t index
    output_clear(output)
    for index in range(blittable_count(&paths)):
        path = element_of(&paths, index)
        value = value_at(document, &path)
        if value.type <= BLITTABLE_NULL:
            return HOLDS_NOTHING
        if value.type >= BLITTABLE_OBJECT:
            return HOLDS_CONTAINER
        scalar_append(output, &value, ignores_case, element_of(&are_times, index).type == BLITTABLE_TRUE)
    return HOLDS_VALUE if output.size else HOLDS_NOTHING
