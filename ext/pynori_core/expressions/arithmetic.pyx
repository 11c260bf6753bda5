"""The arithmetic and bitwise operators, for numbers, dates, time spans and strings.

`value_arithmetic` chooses by the kinds of its operands. An integer result that overflows becomes a double. A decimal
operand makes the result a decimal if 18 digits hold it. `+` with a string concatenates, unless the operands spell a
time and a time span. Otherwise a null or missing operand makes the result null or missing. Times are counted in
ticks of 100 nanoseconds.
"""

from libc.math cimport fabs, fmod
from libc.stdint cimport INT64_MIN, int64_t, uint64_t
from libc.stdio cimport snprintf

from pynori_core.base cimport OK
from pynori_core.encoding cimport FIELD_DOUBLE, FIELD_INTEGER, FIELD_NULL, FIELD_STRING, FIELD_TRUE

cdef const char* OPERATOR_SYMBOLS[11]
OPERATOR_SYMBOLS[:] = [b"", b"+", b"-", b"*", b"/", b"%", b"&", b"|", b"^", b"<<", b">>"]


cdef int value_arithmetic(Work* work, int operation, const FieldValue* left, const FieldValue* right,
                          FieldValue* out) noexcept nogil:
    cdef Writing joined
    if is_number(left) and is_number(right) and operation <= ARITHMETIC_MODULO:
        return number_arithmetic(work, operation, left, right, out)
    if operation == ARITHMETIC_ADD and (left.kind == FIELD_STRING or right.kind == FIELD_STRING) and (
            not adds_times(left, right)):
        joined = writing_open(work)
        write_value(&joined, left)
        write_value(&joined, right)
        return writing_close(&joined, out)
    if is_nothing(left) or is_nothing(right):
        if left.kind == FIELD_NULL or right.kind == FIELD_NULL:
            set_null(out)
        else:
            set_missing(out)
        return OK
    if operation > ARITHMETIC_MODULO:
        return bit_arithmetic(work, operation, left, right, out)
    if left.kind == VALUE_WEEKDAY or right.kind == VALUE_WEEKDAY:
        return weekday_arithmetic(work, operation, left[0], right[0], out)
    return time_arithmetic(work, operation, left, right, out)


cdef int value_negate(Work* work, const FieldValue* value, FieldValue* out) noexcept nogil:
    cdef FieldValue zero
    cdef int64_t ticks = 0
    if is_nothing(value):
        out[0] = value[0]
        return OK
    if value_span(value, &ticks):
        return span_arithmetic(work, ARITHMETIC_SUBTRACT, 0, ticks, out)
    if value.kind == FIELD_DOUBLE:
        set_double(out, -value.number)
        return OK
    if not is_number(value):
        return work_fail_kind(work, b"%s cannot be negated", value)
    set_integer(&zero, 0)
    return number_arithmetic(work, ARITHMETIC_SUBTRACT, &zero, value, out)


cdef int no_such_arithmetic(Work* work, int operation, const FieldValue* left, const FieldValue* right) noexcept nogil:
    cdef char text[160]
    snprintf(text, sizeof(text), b"%s and %s cannot be combined by '%s'", kind_name(left.kind), kind_name(right.kind),
             OPERATOR_SYMBOLS[operation])
    return work_fail(work, text)


# ---- numbers

cdef int divide_by_zero(Work* work) noexcept nogil:
    return work_fail(work, b"Attempted to divide by zero")


cdef int integer_arithmetic(Work* work, int operation, int64_t left, int64_t right, FieldValue* out) noexcept nogil:
    cdef int64_t result = 0
    cdef bint overflow
    if operation >= ARITHMETIC_DIVIDE:
        if right == 0:
            return divide_by_zero(work)
        if right == -1:
            # The one quotient that does not fit is that of the smallest integer.
            if operation == ARITHMETIC_MODULO:
                set_integer(out, 0)
            elif left == INT64_MIN:
                set_double(out, -<double>left)
            else:
                set_integer(out, -left)
        else:
            set_integer(out, left // right if operation == ARITHMETIC_DIVIDE else left % right)
        return OK
    if operation == ARITHMETIC_ADD:
        overflow = add_overflow(left, right, &result)
    elif operation == ARITHMETIC_SUBTRACT:
        overflow = subtract_overflow(left, right, &result)
    else:
        overflow = multiply_overflow(left, right, &result)
    if overflow:
        return double_arithmetic(operation, <double>left, <double>right, out)
    set_integer(out, result)
    return OK


cdef int double_arithmetic(int operation, double left, double right, FieldValue* out) noexcept nogil:
    if operation == ARITHMETIC_ADD:
        set_double(out, left + right)
    elif operation == ARITHMETIC_SUBTRACT:
        set_double(out, left - right)
    elif operation == ARITHMETIC_MULTIPLY:
        set_double(out, left * right)
    elif operation == ARITHMETIC_DIVIDE:
        set_double(out, left / right)
    else:
        set_double(out, fmod(left, right))
    return OK


cdef int number_arithmetic(Work* work, int operation, const FieldValue* left, const FieldValue* right,
                           FieldValue* out) noexcept nogil:
    cdef int64_t left_mantissa = 0
    cdef int64_t right_mantissa = 0
    cdef int64_t mantissa = 0
    cdef int left_scale = 0
    cdef int right_scale = 0
    cdef int scale = 0
    if left.kind == FIELD_INTEGER and right.kind == FIELD_INTEGER:
        return integer_arithmetic(work, operation, left.integer, right.integer, out)
    if left.kind == VALUE_DECIMAL or right.kind == VALUE_DECIMAL:
        if operation >= ARITHMETIC_DIVIDE and value_number(right) == 0:
            return divide_by_zero(work)
        if to_decimal(left, &left_mantissa, &left_scale) and to_decimal(right, &right_mantissa, &right_scale):
            if decimal_compute(operation, left_mantissa, left_scale, right_mantissa, right_scale, &mantissa, &scale):
                set_decimal(out, mantissa, scale)
                return OK
    return double_arithmetic(operation, value_number(left), value_number(right), out)


cdef int bit_arithmetic(Work* work, int operation, const FieldValue* left, const FieldValue* right,
                        FieldValue* out) noexcept nogil:
    cdef bint booleans = left.kind <= FIELD_TRUE and right.kind <= FIELD_TRUE and operation <= ARITHMETIC_XOR
    cdef int64_t a
    cdef int64_t b
    if not booleans and (left.kind != FIELD_INTEGER or right.kind != FIELD_INTEGER):
        return no_such_arithmetic(work, operation, left, right)
    a = <int64_t>(left.kind == FIELD_TRUE) if booleans else left.integer
    b = <int64_t>(right.kind == FIELD_TRUE) if booleans else right.integer
    if operation == ARITHMETIC_SHIFT_LEFT:
        a = <int64_t>(<uint64_t>a << (b & 63))
    elif operation == ARITHMETIC_SHIFT_RIGHT:
        a >>= b & 63
    else:
        a = a & b if operation == ARITHMETIC_AND else a | b if operation == ARITHMETIC_OR else a ^ b
    if booleans:
        set_bool(out, a != 0)
    else:
        set_integer(out, a)
    return OK


# ---- times

cdef inline bint adds_times(const FieldValue* left, const FieldValue* right) noexcept nogil:
    """Whether `+` adds a time span, or null, to a time, and does not join texts."""
    cdef Moment moment
    cdef int64_t ticks = 0
    if left.kind == FIELD_STRING and not may_spell_time(left):
        return False
    if is_nothing(right):
        return value_span(left, &ticks) or (left.size >= MOMENT_TEXT_MIN and value_moment(left, &moment))
    return value_span(right, &ticks) and (is_nothing(left) or value_span(left, &ticks) or value_moment(left, &moment))


cdef int weekday_arithmetic(Work* work, int operation, FieldValue left, FieldValue right,
                            FieldValue* out) noexcept nogil:
    """Compute with weekdays as numbers. A weekday plus or minus an integer is a weekday again, if in range."""
    cdef bint moves = operation <= ARITHMETIC_SUBTRACT and right.kind == FIELD_INTEGER
    cdef int64_t number = 0
    cdef int code
    if value_weekday(&left, &number):
        set_integer(&left, number)
    if value_weekday(&right, &number):
        set_integer(&right, number)
    code = value_arithmetic(work, operation, &left, &right, out)
    if code == OK and moves and out.kind == FIELD_INTEGER:
        set_weekday(out, out.integer)
    return code


cdef int time_arithmetic(Work* work, int operation, const FieldValue* left, const FieldValue* right,
                         FieldValue* out) noexcept nogil:
    cdef Moment moment
    cdef Moment other
    cdef int64_t left_ticks = 0
    cdef int64_t right_ticks = 0
    cdef bint right_span = value_span(right, &right_ticks)
    if value_moment(left, &moment):
        if operation == ARITHMETIC_SUBTRACT and value_moment(right, &other):
            return span_arithmetic(work, operation, moment.clock - moment.offset, other.clock - other.offset, out)
        if right_span and operation <= ARITHMETIC_SUBTRACT:
            if not -TICKS_MAX <= right_ticks <= TICKS_MAX:
                return no_such_year(work)
            moment.clock += right_ticks if operation == ARITHMETIC_ADD else -right_ticks
            return set_moment(work, out, &moment)
    elif value_span(left, &left_ticks):
        if right_span and operation == ARITHMETIC_DIVIDE:
            return double_arithmetic(operation, <double>left_ticks, <double>right_ticks, out)
        if right_span and operation <= ARITHMETIC_SUBTRACT:
            if left.kind == VALUE_SPAN and left.size:
                return clock_arithmetic(operation, left_ticks, right_ticks, out)
            return span_arithmetic(work, operation, left_ticks, right_ticks, out)
        if is_number(right) and ARITHMETIC_MULTIPLY <= operation <= ARITHMETIC_DIVIDE:
            return span_scaled(work, operation, left_ticks, value_number(right), out)
    elif right_span and is_number(left) and operation == ARITHMETIC_MULTIPLY:
        return span_scaled(work, operation, right_ticks, value_number(left), out)
    return no_such_arithmetic(work, operation, left, right)


cdef int clock_arithmetic(int operation, int64_t time, int64_t ticks, FieldValue* out) noexcept nogil:
    """A time of day wraps around at midnight. A sum is a time of day again, a difference is a time span."""
    ticks %= TICKS_PER_DAY
    time += TICKS_PER_DAY + (ticks if operation == ARITHMETIC_ADD else -ticks)
    set_ticks(out, VALUE_SPAN, time % TICKS_PER_DAY, operation == ARITHMETIC_ADD)
    return OK


cdef int span_arithmetic(Work* work, int operation, int64_t left, int64_t right, FieldValue* out) noexcept nogil:
    """Add, subtract or multiply ticks."""
    integer_arithmetic(work, operation, left, right, out)
    if out.kind != FIELD_INTEGER:
        return work_fail(work, b"the duration is too long")
    set_ticks(out, VALUE_SPAN, out.integer, False)
    return OK


cdef int span_scaled(Work* work, int operation, int64_t ticks, double factor, FieldValue* out) noexcept nogil:
    double_arithmetic(operation, <double>ticks, factor, out)
    if not fabs(out.number) < 9.2e18:
        return work_fail(work, b"the duration is too long")
    set_ticks(out, VALUE_SPAN, <int64_t>out.number, False)
    return OK
