"""Converts the numbers of a blittable (binary) document to doubles, and compares two values for equality as JSON.

The functions that navigate a document are inline, in blittable.pxd. An object or array with offset 0 is empty.

Objects are equal regardless of the order of their properties. A number can be stored as an integer, a decimal, a double
or its original text. To compare numbers exactly across these forms, each is reduced to its sign, significant digits and
exponent, so 1, 1.0 and 10e-1 are equal.
"""

from libc.string cimport memcmp

from pynori_core.base cimport E_NO_MEMORY

cdef extern from "pynori_number.h":
    double decimal_double "pyn_decimal_double"(int64_t mantissa, int scale) noexcept nogil
    double text_double "pyn_text_double"(const uint8_t* text, size_t size, int* failed) noexcept nogil


cdef int blittable_double(const BlittableValue* value, double* out) noexcept nogil:
    cdef const uint8_t* text
    cdef size_t size
    cdef int64_t mantissa
    cdef int scale
    cdef int failed = 0
    if value.type == BLITTABLE_INTEGER:
        out[0] = <double>value.integer
    elif value.type == BLITTABLE_DECIMAL:
        blittable_decimal(value, &mantissa, &scale)
        out[0] = decimal_double(mantissa, scale)
    elif value.type == BLITTABLE_DOUBLE:
        memcpy(out, value.base + value.offset, 8)
    elif value.type == BLITTABLE_NUMBER_TEXT:
        blittable_string(value, &text, &size)
        out[0] = text_double(text, size, &failed)
        return E_NO_MEMORY if failed else OK
    else:
        return E_INVALID
    return OK


# A number taken apart: its digits without leading and trailing zeros, times a power of ten.
cdef struct Digits:
    uint8_t small[40]           # text of a number that is not stored as text
    const uint8_t* first        # first digit that is not 0; NULL for zero
    const uint8_t* end          # behind the last digit that is not 0; a point may lie between
    int64_t exponent            # of ten, of the first digit
    bint negative


cdef int64_t exponent_of(const uint8_t* here, const uint8_t* end) noexcept nogil:
    """Parse the exponent that follows an "e". Digits are ignored once the value has reached 2^56."""
    cdef int64_t value = 0
    cdef bint negative = here[0] == c'-'
    if here[0] == c'-' or here[0] == c'+':
        here += 1
    while here < end:
        if value < <int64_t>1 << 56:
            value = value * 10 + (here[0] - c'0')
        here += 1
    return -value if negative else value


# Reduce a number of any stored form to its sign, significant digits and decimal exponent.
cdef void take_apart(const BlittableValue* number, Digits* digits) noexcept nogil:
    cdef const uint8_t* here = digits.small
    cdef const uint8_t* end
    cdef size_t size = 0
    cdef int64_t before_point = 0
    cdef bint after_point = False
    cdef int64_t mantissa = 0
    cdef int scale = 1
    cdef double value
    if number.type == BLITTABLE_NUMBER_TEXT:
        blittable_string(number, &here, &size)
    elif number.type == BLITTABLE_INTEGER:
        size = put_integer(number.integer, digits.small)
    elif number.type == BLITTABLE_DECIMAL:
        blittable_decimal(number, &mantissa, &scale)
        size = put_decimal(mantissa, scale, digits.small)
    else:
        memcpy(&value, number.base + number.offset, 8)
        size = put_double(value, digits.small)
    end = here + size
    digits.negative = here[0] == c'-'
    digits.first = NULL
    digits.end = NULL
    digits.exponent = 0
    here += digits.negative
    while here < end and (here[0] | 0x20) != c'e':
        if here[0] == c'.':
            after_point = True
        else:
            if not after_point:
                before_point += 1
            if here[0] != c'0':
                if digits.first == NULL:
                    digits.first = here
                digits.end = here + 1
            # The exponent counts digits between the first one that is not 0 and the point.
            if digits.first == NULL:
                if after_point:
                    digits.exponent -= 1
                else:
                    before_point -= 1
        here += 1
    digits.exponent += before_point
    if here < end:
        digits.exponent += exponent_of(here + 1, end)


cdef bint equal_numbers(const BlittableValue* left, const BlittableValue* right) noexcept nogil:
    cdef Digits one
    cdef Digits two
    cdef const uint8_t* here
    cdef const uint8_t* there
    if left.type == BLITTABLE_INTEGER and right.type == BLITTABLE_INTEGER:
        return left.integer == right.integer
    take_apart(left, &one)
    take_apart(right, &two)
    if one.first == NULL or two.first == NULL:
        return one.first == two.first
    if one.negative != two.negative or one.exponent != two.exponent:
        return False
    here = one.first
    there = two.first
    while here < one.end and there < two.end:
        here += here[0] == c'.'
        there += there[0] == c'.'
        if here[0] != there[0]:
            return False
        here += 1
        there += 1
    return here == one.end and there == two.end


cdef bint equal_objects(const BlittableValue* left, const BlittableValue* right) noexcept nogil:
    cdef BlittableTable table
    cdef BlittableTable other
    cdef BlittableValue one
    cdef BlittableValue two
    cdef const uint8_t* name
    cdef size_t size = 0
    cdef uint32_t i
    cdef int64_t found
    if left.offset == 0 or right.offset == 0:
        return left.offset == right.offset
    blittable_open(left, &table)
    blittable_open(right, &other)
    if table.count != other.count:
        return False
    for i in range(table.count):
        name = blittable_name(&table, i, &size)
        found = blittable_find(right, &other, name, size)
        if found < 0:
            return False
        blittable_slot(left, &table, i, &one)
        blittable_slot(right, &other, <uint32_t>found, &two)
        if not blittable_equal(&one, &two):
            return False
    return True


cdef bint equal_arrays(const BlittableValue* left, const BlittableValue* right) noexcept nogil:
    cdef BlittableTable table
    cdef BlittableTable other
    cdef BlittableValue one
    cdef BlittableValue two
    cdef uint32_t i
    if left.offset == 0 or right.offset == 0:
        return left.offset == right.offset
    blittable_open(left, &table)
    blittable_open(right, &other)
    if table.count != other.count:
        return False
    for i in range(table.count):
        blittable_slot(left, &table, i, &one)
        blittable_slot(right, &other, i, &two)
        if not blittable_equal(&one, &two):
            return False
    return True


cdef bint blittable_equal(const BlittableValue* left, const BlittableValue* right) noexcept nogil:
    cdef const uint8_t* text
    cdef const uint8_t* other
    cdef size_t size = 0
    cdef size_t other_size = 0
    if blittable_is_number(left) and blittable_is_number(right):
        return equal_numbers(left, right)
    if left.type != right.type:
        return False
    if left.type == BLITTABLE_OBJECT:
        return equal_objects(left, right)
    if left.type == BLITTABLE_ARRAY:
        return equal_arrays(left, right)
    if left.type == BLITTABLE_STRING:
        blittable_string(left, &text, &size)
        blittable_string(right, &other, &other_size)
        return size == other_size and memcmp(text, other, size) == 0
    return True
