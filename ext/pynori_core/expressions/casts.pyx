"""Casts between the kinds of values, which includes parsing numbers, dates and time spans from strings.

`value_cast` passes null and missing through, and fails the evaluation for a value that it cannot convert. `try_cast`
yields missing instead. Parsing does not depend on the locale.
"""

from libc.math cimport INFINITY, NAN, fabs, isnan
from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memcpy

from pynori_core.base cimport OK, error_clear
from pynori_core.encoding cimport FIELD_INTEGER, FIELD_STRING, FIELD_TRUE

cdef extern from *:
    """
    #include <locale.h>
    /* strtod in the C locale, whichever one the program has set. */
    static double pyn_plain_strtod(const char *text, char **end) {
        locale_t plain = newlocale(LC_ALL_MASK, "C", (locale_t)0), before = uselocale(plain);
        double value = strtod(text, end);
        uselocale(before);
        if (plain) freelocale(plain);
        return value;
    }
    """
    double strtod "pyn_plain_strtod"(const char* text, char** end) noexcept nogil


cdef int value_cast(Work* work, int type, const FieldValue* value, FieldValue* out) noexcept nogil:
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    cdef int code
    if is_nothing(value):
        out[0] = value[0]
        return OK
    if type <= CAST_INTEGER:
        return cast_number(work, type, value, out)
    if type == CAST_BOOL:
        return cast_bool(work, value, out)
    if type == CAST_STRING:
        code = value_text(work, value, &text, &size)
        set_text(out, text, size)
        return code
    if type == CAST_SPAN or type == CAST_TIME_OF_DAY:
        return cast_span(work, type == CAST_TIME_OF_DAY, value, out)
    if type == CAST_CHARACTER:
        return cast_character(work, value, out)
    if type == CAST_WEEKDAY:
        code = cast_number(work, CAST_INTEGER, value, out)
        if code == OK:
            set_weekday(out, out.integer)
        return code
    return cast_date(work, type, value, out)


cdef int try_cast(Work* work, const FieldValue* value, const FieldValue* type, FieldValue* out) noexcept nogil:
    """Missing for what cannot be cast, and for a text with a fraction where an integer is asked for."""
    if type.kind != FIELD_INTEGER or not CAST_DOUBLE <= type.integer <= CAST_CHARACTER:
        return work_fail_kind(work, b"expected a type, got %s", type)
    if type.integer == CAST_INTEGER and value.kind == FIELD_STRING:
        if not number_of_text(value.text, value.size, out) or out.kind != FIELD_INTEGER:
            set_missing(out)
    elif value_cast(work, <int>type.integer, value, out) != OK:
        error_clear(&work.error)
        set_missing(out)
    return OK


# ---- numbers

cdef int cast_number(Work* work, int type, const FieldValue* value, FieldValue* out) noexcept nogil:
    cdef FieldValue read
    cdef int64_t mantissa = 0
    cdef int scale = 0
    cdef int code
    if type == CAST_DOUBLE and value.kind == FIELD_STRING and named_double(value, out):
        return OK
    if not is_number(value):
        code = number_of(work, value, &read)
        if code != OK:
            return code
        value = &read
    if type == CAST_DECIMAL and to_decimal(value, &mantissa, &scale):
        set_decimal(out, mantissa, scale)
    elif type != CAST_INTEGER:
        set_double(out, value_number(value))
    elif value.kind == FIELD_INTEGER:
        set_integer(out, value.integer)
    elif value.kind == VALUE_DECIMAL:
        set_integer(out, value.integer // POWERS_OF_TEN[value.size])
    elif isnan(value.number) or fabs(value.number) >= 9.2e18:
        return work_fail(work, b"the number does not fit an integer")
    else:
        set_integer(out, <int64_t>value.number)
    return OK


cdef bint named_double(const FieldValue* text, FieldValue* out) noexcept nogil:
    """Parse "NaN", "Infinity" or "-Infinity", the strings by which documents hold doubles that JSON lacks."""
    if is_word(text, b"nan", 3):
        set_double(out, NAN)
    elif is_word(text, b"infinity", 8) or is_word(text, b"-infinity", 9):
        set_double(out, INFINITY if text.size == 8 else -INFINITY)
    else:
        return False
    return True


cdef int number_of(Work* work, const FieldValue* value, FieldValue* out) noexcept nogil:
    """The number that a boolean, a character, a weekday or a text stands for."""
    cdef int64_t number = 0
    cdef size_t at = 0
    if value.kind <= FIELD_TRUE:
        set_integer(out, value.kind == FIELD_TRUE)
    elif is_character(value):
        set_integer(out, next_character(value.text, value.size, &at))
    elif value_weekday(value, &number):
        set_integer(out, number)
    elif value.kind != FIELD_STRING:
        return work_fail_kind(work, b"%s cannot be cast to a number", value)
    elif not number_of_text(value.text, value.size, out):
        return work_fail(work, b"the string is not a number")
    return OK


cdef bint number_of_text(const uint8_t* given, size_t size, FieldValue* out) noexcept nogil:
    """Parse a number, as an integer or a decimal if all digits fit, else as a double. Outer spaces are ignored."""
    cdef char text[NUMBER_TEXT_MAX + 1]
    cdef char* end = NULL
    cdef int64_t mantissa = 0
    cdef int scale = -1            # no point so far
    cdef bint exact = True
    cdef size_t index
    while size and given[0] <= c' ':
        given += 1
        size -= 1
    while size and given[size - 1] <= c' ':
        size -= 1
    if size == 0 or size > NUMBER_TEXT_MAX:
        return False
    memcpy(text, given, size)
    text[size] = 0
    for index in range(size):
        if c'0' <= text[index] <= c'9':
            exact = exact and not multiply_overflow(mantissa, 10, &mantissa) and not add_overflow(
                mantissa, c'0' - text[index] if text[0] == c'-' else text[index] - c'0', &mantissa)
            scale += scale >= 0
        elif text[index] == c'.':
            scale = 0
        elif text[index] in b"eE":
            exact = False
        elif text[index] not in b"+-":
            return False           # strtod reads more than C# does: names of infinities, hexadecimal
    set_double(out, strtod(text, &end))
    if exact and scale < 0:
        set_integer(out, mantissa)
    elif exact and scale <= 18 and -DECIMAL_LIMIT < mantissa < DECIMAL_LIMIT:
        set_decimal(out, mantissa, scale)
    return end == &text[size]


cdef int cast_bool(Work* work, const FieldValue* value, FieldValue* out) noexcept nogil:
    if value.kind <= FIELD_TRUE:
        out[0] = value[0]
    elif is_number(value):
        set_bool(out, value_number(value) != 0)
    elif value.kind == FIELD_STRING and (is_word(value, b"true", 4) or is_word(value, b"false", 5)):
        set_bool(out, value.size == 4)
    else:
        return work_fail_kind(work, b"%s cannot be cast to a boolean", value)
    return OK


cdef bint is_word(const FieldValue* text, const char* word, size_t size) noexcept nogil:
    """Return whether the text equals the lower-case `word`, ignoring the case of ASCII letters."""
    cdef size_t index = 0
    while text.size == size and index < size and lower_character(text.text[index]) == <uint8_t>word[index]:
        index += 1
    return index == size


cdef int cast_character(Work* work, const FieldValue* value, FieldValue* out) noexcept nogil:
    cdef uint8_t encoded[4]
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    cdef size_t at = 0
    cdef int code
    if value.kind == FIELD_STRING:
        text = value.text
        size = value.size
    elif value.kind == FIELD_INTEGER and (0 <= value.integer < 0xD800 or 0xE000 <= value.integer <= 0x10FFFF):
        code = take_text(work, encoded, put_character(<unsigned int>value.integer, encoded), &text, &size)
        if code != OK:
            return code
    if size:
        take_character(text, size, &at, out)
    return OK if size and at == size else work_fail(work, b"the value is not one character")


# ---- times

cdef int cast_date(Work* work, int type, const FieldValue* value, FieldValue* out) noexcept nogil:
    cdef Moment moment
    if not value_moment(value, &moment) and not invariant_moment(value, &moment):
        return work_fail_kind(work, b"%s cannot be cast to a date", value)
    if type == CAST_OFFSET_DATE:
        moment.zone = ZONE_OFFSET
    elif type == CAST_DAY:
        moment = local_moment(moment.clock - moment.clock % TICKS_PER_DAY)
        moment.zone = ZONE_DAY
    else:
        set_ticks(out, VALUE_DATE, moment.clock - moment.offset, moment.zone == ZONE_UTC or moment.zone == ZONE_OFFSET)
        return OK
    return set_moment(work, out, &moment)


cdef bint invariant_moment(const FieldValue* value, Moment* moment) noexcept nogil:
    """Parse a date as ToString() writes it: MM/dd/yyyy, optionally followed by a time and an offset."""
    cdef uint8_t iso[SPAN_TEXT_MAX]
    cdef size_t size = DAY_TEXT_SIZE
    cdef size_t index
    if value.kind != FIELD_STRING or not DAY_TEXT_SIZE <= value.size <= SPAN_TEXT_MAX or (
            value.text[2] != c'/' or value.text[5] != c'/'):
        return False
    memcpy(iso, value.text + 6, 4)
    memcpy(&iso[5], value.text, 5)
    iso[4] = iso[7] = c'-'
    for index in range(<size_t>DAY_TEXT_SIZE, value.size):
        if value.text[index] != c' ' or index == DAY_TEXT_SIZE:
            iso[size] = <uint8_t>c'T' if value.text[index] == c' ' else value.text[index]
            size += 1
    return moment_parse(iso, size, moment)


cdef int cast_span(Work* work, bint of_day, const FieldValue* value, FieldValue* out) noexcept nogil:
    cdef Moment moment
    cdef int64_t ticks = 0
    if value.kind == VALUE_SPAN:
        ticks = value.integer
    elif of_day and value_moment(value, &moment):
        ticks = moment.clock % TICKS_PER_DAY
    elif value.kind != FIELD_STRING or not span_parse(value.text, value.size, &ticks):
        return work_fail_kind(work, b"%s cannot be cast to a TimeSpan", value)
    if of_day and not 0 <= ticks < TICKS_PER_DAY:
        return work_fail(work, b"the duration is not a time of day")
    set_ticks(out, VALUE_SPAN, ticks, of_day)
    return OK
