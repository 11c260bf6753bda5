"""The mathematical functions of expressions: minimum, maximum, absolute value, rounding, and those of libm.

CALL_ROUND rounds a tie to the even neighbour, and CALL_ROUND_AWAY away from zero. Both round decimals exactly.
"""

from libc.math cimport (
    acos, asin, atan2, cbrt, ceil, cos, cosh, exp, fabs, floor, log, log2, log10, nearbyint, pow, round as round_away,
    sin, sinh, sqrt, tan, tanh,
)
from libc.stdint cimport int64_t

from pynori_core.base cimport OK
from pynori_core.encoding cimport FIELD_INTEGER


cdef int call_number(Work* work, int function, const FieldValue* arguments, size_t count,
                     FieldValue* out) noexcept nogil:
    cdef double second = 0
    cdef int order
    if not is_number(&arguments[0]) and arguments[0].kind != VALUE_SPAN:
        return work_fail_kind(work, b"expected a number, got %s", &arguments[0])
    if count > 1:
        if not is_number(&arguments[1]):
            return work_fail_kind(work, b"expected a number, got %s", &arguments[1])
        second = value_number(&arguments[1])
    if function == CALL_LEAST or function == CALL_GREATEST:
        order = value_order(work, &arguments[0], &arguments[1], 0)
        out[0] = arguments[0] if (order <= 0) == (function == CALL_LEAST) else arguments[1]
    elif function == CALL_ABS:
        if value_number(&arguments[0]) < 0:
            return value_negate(work, &arguments[0], out)
        out[0] = arguments[0]
    elif function <= CALL_CEILING or function == CALL_ROUND_AWAY:
        set_rounded(out, function, &arguments[0], second)
    else:
        set_double(out, real_function(function, value_number(&arguments[0]), second))
    return OK


cdef void set_rounded(FieldValue* out, int function, const FieldValue* value, double places) noexcept nogil:
    cdef double number = value_number(value)
    cdef double scale = pow(10, places)
    if value.kind == FIELD_INTEGER or (value.kind == VALUE_DECIMAL and places >= value.size):
        out[0] = value[0]
    elif function == CALL_FLOOR or function == CALL_CEILING:
        set_double(out, floor(number) if function == CALL_FLOOR else ceil(number))
    elif value.kind == VALUE_DECIMAL and places >= 0:
        set_decimal(out, rounded_quotient(value.integer, POWERS_OF_TEN[<int>value.size - <int>places],
                                          function == CALL_ROUND), <int>places)
    elif fabs(number * scale) < 4503599627370496.0:
        set_double(out, (nearbyint(number * scale) if function == CALL_ROUND else round_away(number * scale)) / scale)
    else:
        set_double(out, number)    # it has no digits to round there, and scaling would lose precision


cdef int64_t rounded_quotient(int64_t number, int64_t divisor, bint to_even) noexcept nogil:
    cdef int64_t quotient = number // divisor
    cdef int64_t twice_rest = 2 * <int64_t>magnitude(number % divisor)
    if twice_rest > divisor or (twice_rest == divisor and (quotient & 1 or not to_even)):
        quotient += -1 if number < 0 else 1
    return quotient


cdef double real_function(int function, double x, double y) noexcept nogil:
    if function == CALL_POWER:
        return pow(x, y)
    if function == CALL_SQUARE_ROOT:
        return sqrt(x)
    if function == CALL_LOG:
        return log(x)
    if function == CALL_LOG10:
        return log10(x)
    if function == CALL_EXP:
        return exp(x)
    if function == CALL_SIN:
        return sin(x)
    if function == CALL_COS:
        return cos(x)
    if function == CALL_TAN:
        return tan(x)
    if function == CALL_ASIN:
        return asin(x)
    if function == CALL_ACOS:
        return acos(x)
    if function == CALL_LOG2:
        return log2(x)
    if function == CALL_CUBE_ROOT:
        return cbrt(x)
    if function == CALL_SINH:
        return sinh(x)
    if function == CALL_COSH:
        return cosh(x)
    if function == CALL_TANH:
        return tanh(x)
    return atan2(x, y)
