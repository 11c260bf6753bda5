"""Parses the key of a group of an automatic map-reduce index, which is a JSON array, without the GIL.

Only *plain* values are handled: null, booleans, strings without escapes, and short numbers without an exponent. For
any other key `key_read` returns False, and the group is left to Python.
"""

from libc.stddef cimport size_t
from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memchr, memcmp

from pynori_core.encoding cimport FIELD_FALSE, FIELD_NULL, FIELD_STRING, FIELD_TRUE, FieldValue
from pynori_core.expressions cimport set_double, set_integer

cdef extern from "pynori_number.h":
    double decimal_double "pyn_decimal_double"(int64_t mantissa, int scale) noexcept nogil

cdef enum:
    KEY_DIGITS_MAX = 18


cdef bint key_read(const uint8_t* key, size_t size, ResultField* fields, size_t count) noexcept nogil:
    """Parse a key into `fields`. Return False unless it has exactly `count` values, all of them plain."""
    cdef const uint8_t* end = key + size - 1
    cdef size_t index
    for index in range(count):
        if end - key < 2 or key[0] != (c',' if index else c'['):
            return False
        key = key_value_read(key + 1, end, &fields[index].value)
        if key == NULL:
            return False
    return key == end


cdef const uint8_t* key_value_read(const uint8_t* here, const uint8_t* end, FieldValue* value) noexcept nogil:
    """Returns where the value ends, or NULL."""
    value.blittable.type = 0
    if here[0] == c'"':
        end = <const uint8_t*>memchr(here + 1, c'"', end - here - 1)
        if end == NULL or memchr(here, c'\\', end - here) != NULL:
            return NULL
        value.kind, value.text, value.size = FIELD_STRING, here + 1, end - here - 1
        return end + 1
    if end - here >= 4 and (memcmp(here, b"null", 4) == 0 or memcmp(here, b"true", 4) == 0):
        value.kind = FIELD_NULL if here[0] == c'n' else FIELD_TRUE
        return here + 4
    if end - here >= 5 and memcmp(here, b"false", 5) == 0:
        value.kind = FIELD_FALSE
        return here + 5
    return key_number_read(here, end, value)


cdef const uint8_t* key_number_read(const uint8_t* here, const uint8_t* end, FieldValue* value) noexcept nogil:
    cdef int sign = -1 if here[0] == c'-' else 1
    cdef int64_t mantissa = 0
    cdef int digits = 0
    cdef int point = 0                 # digits before it
    here += sign < 0
    while here < end and digits < KEY_DIGITS_MAX and (c'0' <= here[0] <= c'9' or here[0] == c'.'):
        if here[0] == c'.':
            point = digits
        else:
            mantissa = mantissa * 10 + (here[0] - c'0')
            digits += 1
        here += 1
    if point:
        set_double(value, sign * decimal_double(mantissa, digits - point))
    else:
        set_integer(value, sign * mantissa)
    return here if digits else NULL
