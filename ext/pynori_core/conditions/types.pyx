"""Tests whether a document certainly fits the class through which it is read or edited.

`pynori/documents/edits.py` describes the types. They accept only the forms that a class itself writes. Whether it can
read any other is for the class to say.
"""

from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memcmp

from pynori_core.base cimport OK
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_FALSE, BLITTABLE_INTEGER, BLITTABLE_NULL, BLITTABLE_OBJECT, BLITTABLE_STRING,
    BLITTABLE_TRUE, BlittableValue, blittable_count, blittable_is_number, blittable_property, blittable_string,
)

cdef enum:
    DATE_TEXT_SIZE = 10
    SECONDS_TEXT_SIZE = 19             # of a timestamp up to its seconds
    UUID_TEXT_SIZE = 36


cdef bint type_fits(Evaluation* evaluation, BlittableValue wanted, BlittableValue value) noexcept nogil:
    cdef BlittableValue name = element_of(&wanted, 0)
    cdef BlittableValue argument = element_of(&wanted, 1)
    if not may_go_on(evaluation, 1):
        return False
    if wanted.type != BLITTABLE_ARRAY:
        return simple_type_fits(evaluation, wanted, &value)
    if is_word(name, b"optional"):
        return value.type == BLITTABLE_NULL or type_fits(evaluation, argument, value)
    if is_word(name, b"where"):
        return type_fits(evaluation, argument, value) and value_fulfils(evaluation, element_of(&wanted, 2), value)
    if is_word(name, b"choice"):
        return value.type in (BLITTABLE_STRING, BLITTABLE_INTEGER) \
            and is_among(evaluation, scalar_of(evaluation, value), &argument)
    if is_word(name, b"list"):
        return value.type == BLITTABLE_ARRAY and items_fit(evaluation, argument, &value)
    if value.type != BLITTABLE_OBJECT or names_a_class(evaluation, &value):
        return False
    if is_word(name, b"dict"):
        return items_fit(evaluation, argument, &value)
    return is_word(name, b"class") and fields_fit(evaluation, &argument, &value)


cdef bint value_fulfils(Evaluation* evaluation, BlittableValue condition, BlittableValue value) noexcept nogil:
    cdef BlittableValue document = evaluation.document
    evaluation.document = value
    cdef bint holds = condition_holds(evaluation, condition)
    evaluation.document = document
    return holds and not evaluation.is_undecided


cdef bint simple_type_fits(Evaluation* evaluation, BlittableValue name, const BlittableValue* value) noexcept nogil:
    if is_word(name, b"any"):
        return True
    if value.type == BLITTABLE_STRING:
        return is_word(name, b"str") or string_fits(name, value)
    if value.type == BLITTABLE_FALSE or value.type == BLITTABLE_TRUE:
        return is_word(name, b"bool")
    if is_word(name, b"int"):
        return value.type == BLITTABLE_INTEGER
    return is_word(name, b"number") and blittable_is_number(value) \
        and scalar_of(evaluation, value[0]).kind != SCALAR_UNDECIDED


cdef bint string_fits(BlittableValue name, const BlittableValue* string) noexcept nogil:
    if is_word(name, b"date"):
        return is_date(string)
    if is_word(name, b"uuid"):
        return is_uuid(string)
    return is_word(name, b"datetime") and is_datetime(string)


cdef bint is_date(const BlittableValue* string) noexcept nogil:
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    blittable_string(string, &text, &size)
    return size == DATE_TEXT_SIZE and exact_ticks(string) >= 0


cdef bint is_datetime(const BlittableValue* string) noexcept nogil:
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    blittable_string(string, &text, &size)
    if size < SECONDS_TEXT_SIZE or text[DATE_TEXT_SIZE] != c'T':
        return False
    cdef bint has_short_zone = text[size - 3] in b"+-" or text[size - 5] in b"+-"
    return text[SECONDS_TEXT_SIZE - 3] == c':' and not has_short_zone and exact_ticks(string) >= 0


cdef bint is_uuid(const BlittableValue* string) noexcept nogil:
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    cdef int index
    blittable_string(string, &text, &size)
    if size != UUID_TEXT_SIZE:
        return False
    for index in range(UUID_TEXT_SIZE):
        if index in (8, 13, 18, 23):
            if text[index] != c'-':
                return False
        elif not (is_digit(text[index]) or c'a' <= text[index] <= c'f'):
            return False
    return True


cdef bint items_fit(Evaluation* evaluation, BlittableValue wanted, const BlittableValue* container) noexcept nogil:
    """Test the items of a list, or the values of an object."""
    cdef BlittableValue item
    cdef const uint8_t* name
    cdef size_t name_size
    cdef uint32_t index
    for index in range(blittable_count(container)):
        if blittable_property(container, index, &name, &name_size, &item) != OK:
            item = element_of(container, index)
        if not type_fits(evaluation, wanted, item):
            return False
    return True


cdef bint fields_fit(Evaluation* evaluation, const BlittableValue* fields, const BlittableValue* value) noexcept nogil:
    cdef BlittableValue field, member
    cdef uint32_t index
    for index in range(blittable_count(fields)):
        field = element_of(fields, index)
        member = member_named(evaluation, value, element_of(&field, 0))
        if member.type == 0 and element_of(&field, 2).type == BLITTABLE_TRUE:
            continue
        if member.type == 0 or not type_fits(evaluation, element_of(&field, 1), member):
            return False
    return True


cdef bint names_a_class(Evaluation* evaluation, const BlittableValue* value) noexcept nogil:
    """Return whether the name of a property ends with `@class`, which changes how the object is read."""
    cdef BlittableValue member
    cdef const uint8_t* name
    cdef size_t size
    cdef uint32_t index = 0
    while may_go_on(evaluation, 1) and blittable_property(value, index, &name, &size, &member) == OK:
        if size >= 6 and not memcmp(name + size - 6, b"@class", 6):
            return True
        index += 1
    return False
