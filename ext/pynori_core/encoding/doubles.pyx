"""Writes doubles of ordinary size with integer arithmetic, which is many times faster than the C library.

The text is the same as that of `pyn_put_double`, which writes all other doubles: the value is rounded to 15, 16 or 17
digits, whichever is the first to read back as the same double, and trailing zeros are dropped.
"""

from libc.math cimport fabs
from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.string cimport memcpy

cdef extern from "pynori_number.h":
    ctypedef unsigned long long uint128_t "unsigned __int128"
    size_t put_integer "pyn_put_integer"(int64_t value, uint8_t* target) noexcept nogil
    size_t put_decimal "pyn_put_decimal"(int64_t mantissa, int scale, uint8_t* target) noexcept nogil
    size_t put_double "pyn_put_double"(double value, uint8_t* target) noexcept nogil

cdef enum:
    DOUBLE_FRACTION_BITS = 52
    DOUBLE_EXPONENT_BIAS = 1023
    DOUBLE_DIGITS_MIN = 15             # any decimal of so many digits survives as a double
    DOUBLE_DIGITS_MAX = 17             # any double survives as a decimal of so many digits

cdef uint64_t[11] TEN_TO_THE = [
    1, 10, 100, 1000, 10000, 100000, 1000000, 10000000, 100000000, 1000000000, 10000000000,
]


cdef size_t put_shortest_double(double value, uint8_t* target) noexcept nogil:
    """Write a finite double, always with a point or an exponent. Return its size, at most PYN_DOUBLE_TEXT_MAX."""
    cdef double magnitude = fabs(value)
    cdef uint64_t digits = 0
    cdef uint64_t bits
    cdef int places = 0
    cdef size_t size
    # Within these bounds no exponent is written, and the products of `shortest_decimal` fit into 128 bits.
    if magnitude != 0 and not 1e-5 <= magnitude < 1e15:
        return put_double(value, target)
    if magnitude != 0:
        digits = shortest_decimal(magnitude, &places)
    memcpy(&bits, &value, 8)
    target[0] = c'-'
    size = bits >> 63
    if places:
        return size + put_decimal(<int64_t>digits, places, target + size)
    size += put_integer(<int64_t>digits, target + size)
    memcpy(target + size, b".0", 2)
    return size + 2


cdef uint64_t shortest_decimal(double magnitude, int* places) noexcept nogil:
    """Return the digits of a double from 1e-5 to below 1e15. `places` gets how many of them follow the point.

    The double is `significand / 2**shift`. All comparisons are exact, since they are scaled by `2**shift * 10**places`.
    """
    cdef uint64_t bits
    memcpy(&bits, &magnitude, 8)
    cdef uint64_t leading_bit = <uint64_t>1 << DOUBLE_FRACTION_BITS
    cdef uint64_t significand = leading_bit | (bits & (leading_bit - 1))
    cdef int binary_exponent = <int>(bits >> DOUBLE_FRACTION_BITS) - DOUBLE_EXPONENT_BIAS
    cdef int shift = DOUBLE_FRACTION_BITS - binary_exponent
    cdef uint128_t last_digit = <uint128_t>1 << shift      # what a step in the last decimal digit is worth
    cdef uint128_t spacing                                 # the distance to the neighbouring doubles
    cdef uint128_t scaled, error
    cdef uint64_t digits = 0
    cdef int _digit_count
    # 1233 / 4096 is close to log10(2). The estimate gives either the wanted number of digits or one more.
    places[0] = DOUBLE_DIGITS_MIN - 1 - ((binary_exponent * 1233) >> 12)
    if significand * power_of_ten(places[0]) >> shift >= power_of_ten(DOUBLE_DIGITS_MIN):
        places[0] -= 1
    for _digit_count in range(DOUBLE_DIGITS_MIN, DOUBLE_DIGITS_MAX + 1):
        spacing = power_of_ten(places[0])
        scaled = significand * spacing
        digits = <uint64_t>(scaled >> shift)
        error = scaled & (last_digit - 1)
        if 2 * error + (digits & 1) > last_digit:          # round to the nearest, and a tie to the even digit
            digits += 1
            error = last_digit - error
        # Two cases need no care in this range. No such decimal is exactly halfway between two doubles, and the powers
        # of two, whose lower neighbour is closer, have at most 15 digits.
        if 2 * error < spacing:
            break
        places[0] += 1
    return drop_trailing_zeros(digits, places)


cdef inline uint128_t power_of_ten(int exponent) noexcept nogil:
    """Return 10 to a power from 0 to 30."""
    cdef uint128_t power = 1
    while exponent > 10:
        power *= TEN_TO_THE[10]
        exponent -= 10
    return power * TEN_TO_THE[exponent]


cdef inline uint64_t drop_trailing_zeros(uint64_t digits, int* places) noexcept nogil:
    """Remove the zeros at the end of the decimal places, four at a time while there are many."""
    while places[0] >= 4 and digits % 10000 == 0:
        digits //= 10000
        places[0] -= 4
    while places[0] >= 1 and digits % 10 == 0:
        digits //= 10
        places[0] -= 1
    return digits
