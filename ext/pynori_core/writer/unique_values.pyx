"""Reads the value that a document has under a unique rule, as bytes that are equal exactly if the values are.

A rule is an object of the binary document that `pynori/documents/unique_rules.py` encodes. Numbers are equal if they
are the same number, so 1 equals 1.0. A document has no value if one of the rule's fields is missing or null.
Documents with equal values have equal keys in the index of the rule, but not the reverse.
"""

from libc.stdint cimport int64_t, uint8_t, uint32_t
from libc.string cimport memset

from pynori_core.base cimport Output, output_append, output_byte, output_clear, output_reserve
from pynori_core.conditions cimport element_of, iso_ticks, member_of
from pynori_core.documents cimport identifier_key
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_NULL, BLITTABLE_OBJECT, BLITTABLE_STRING, BLITTABLE_TRUE, BlittableValue,
    blittable_count, blittable_get, blittable_is_number, blittable_string,
)
from pynori_core.values cimport digits_append

cdef enum Holding:                     # what a document has in the fields of a rule
    HOLDS_NOTHING
    HOLDS_VALUE
    HOLDS_CONTAINER                    # a list or an object, which no rule compares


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


# ---- values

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
        digits_append(output, value)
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
