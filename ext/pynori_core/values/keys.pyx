"""Encodes values as keys, whose bytes sort as Python sorts the values: None, numbers, strings, and then times.
All lists and objects share one key, which comes last.

No key is the beginning of another, so keys can be joined, and inverted for a descending order. Values that Python finds
equal have the same key, such as 1, 1.0 and True.

The key of a long string, or of a number that a float cannot tell from its neighbours, is *shortened*. Shortened keys
that begin alike are in no order among themselves.
"""

from libc.math cimport fabs, isfinite
from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memchr, memcpy

from pynori_core.base cimport OK, Output, hash64, output_append, output_byte, output_reserve
from pynori_core.conditions cimport exact_ticks, is_date, is_datetime, is_digit, is_uuid, iso_ticks
from pynori_core.documents cimport Text, identifier_key
from pynori_core.encoding cimport (
    BLITTABLE_DECIMAL, BLITTABLE_FALSE, BLITTABLE_INTEGER, BLITTABLE_NULL, BLITTABLE_NUMBER_TEXT, BLITTABLE_OBJECT,
    BLITTABLE_STRING, BLITTABLE_TRUE, BlittableValue, blittable_decimal, blittable_double, blittable_is_number,
    blittable_string, json_write,
)
from pynori_core.trees cimport byteswap64

cdef enum Tag:                         # the first byte of a key; part of the format
    TAG_NULL = 0x10
    TAG_NUMBER = 0x20
    TAG_STRING = 0x30
    TAG_TIME = 0x40
    TAG_CONTAINER = 0x50

cdef enum:
    STRING_END = 0x00                  # Each byte of a string is stored plus one, and UTF-8 has none above 0xF4.
    STRING_SHORTENED = 0xFF
    EXPONENT_MAX = 1000000000          # digits that would take an exponent beyond it are not read
    FLOAT_DIGITS_MAX = 320             # of a finite float before its point, with room to spare

cdef double EXACT_INTEGER_MAX = 9007199254740992.0  # A float holds every integer below it.
cdef int64_t EXACT_DIGITS_MAX = 1000000000000000     # Different decimals with fewer digits are different floats.
cdef uint64_t SIGN_BIT = <uint64_t>1 << 63


cdef inline void big_endian_append(Output* output, uint64_t number) noexcept nogil:
    number = byteswap64(number)
    output_append(output, &number, sizeof(number))


cdef inline void size_append(Output* output, size_t size) noexcept nogil:
    output_byte(output, <uint8_t>(size >> 8))
    output_byte(output, <uint8_t>size)


cdef void bytes_invert(Output* output, size_t start) noexcept nogil:
    cdef size_t offset
    for offset in range(start, output.size):
        output.data[offset] = ~output.data[offset]


cdef void key_append(Output* output, Text key, bint is_descending) noexcept nogil:
    cdef size_t start = output.size
    if key.size:
        output_append(output, key.data, key.size)
    if is_descending:
        bytes_invert(output, start)


cdef inline void id_append(Output* output, Text id_key) noexcept nogil:
    """A shorter id comes first, so generated ids are in the order of their numbers."""
    size_append(output, id_key.size)
    output_append(output, id_key.data, id_key.size)


cdef inline Text text_of_string(const BlittableValue* string) noexcept nogil:
    cdef Text text = Text(NULL, 0)
    blittable_string(string, &text.data, &text.size)
    return text


# ---- numbers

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


cdef void digits_normalize(Output* output, size_t start) noexcept nogil:
    """Replace the number from `start` on by its digits without zeros at either end, its exponent and its sign.

    Nothing is left of zero.
    """
    cdef size_t read = start
    cdef size_t written = start
    cdef int64_t exponent = 0
    cdef bint is_fraction = False
    cdef bint is_negative = False
    cdef uint8_t character
    if output.failure != OK:
        return
    while read < output.size and output.data[read] not in b"eE":
        character = output.data[read]
        read += 1
        if character == c'.':
            is_fraction = True
        elif character == c'-':
            is_negative = True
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


cdef void hash_in_place(Output* output, size_t start) noexcept nogil:
    """Replace the bytes from `start` on by their hash."""
    if output.failure != OK:
        return
    cdef uint64_t hash = hash64(output.data + start, output.size - start, 0)
    output.size = start
    output_append(output, &hash, sizeof(hash))


cdef bint is_spelt_as_integer(const BlittableValue* number) noexcept nogil:
    cdef Text text = Text(NULL, 0)
    if number.type not in (BLITTABLE_NUMBER_TEXT, BLITTABLE_STRING):
        return number.type == BLITTABLE_INTEGER
    blittable_string(number, &text.data, &text.size)
    return not (memchr(text.data, c'.', text.size) or memchr(text.data, c'e', text.size)
                or memchr(text.data, c'E', text.size))


cdef void digits_append(Output* output, const BlittableValue* number, double rounded, uint8_t reading) noexcept nogil:
    """Append what tells a number from others that round to the same float. It may be spelt in a string.

    As in Python, 1e30 is a float, and differs from the integer with thirty zeros.
    """
    cdef char digits[FLOAT_DIGITS_MAX]
    cdef size_t start = output.size
    cdef bint is_large = fabs(rounded) >= EXACT_INTEGER_MAX
    cdef bint is_float = reading == READ_FLOAT or (
        is_large and reading != READ_DECIMAL and not is_spelt_as_integer(number))
    if (is_float and isfinite(rounded)) or number.type in (BLITTABLE_FALSE, BLITTABLE_TRUE):
        output_append(output, digits, snprintf(digits, sizeof(digits), b"%.0f", rounded))
    elif number.type == BLITTABLE_STRING:
        key_append(output, text_of_string(number), False)
    else:
        json_write(output, number)
    digits_normalize(output, start)


cdef void magnitude_append(Output* output, const BlittableValue* number, double rounded, bint is_float) noexcept nogil:
    """Append all digits of a large number, which order it among those that round to the same float."""
    cdef char digits[FLOAT_DIGITS_MAX]
    cdef size_t start = output.size
    cdef uint64_t size = 0
    output_append(output, &size, sizeof(size))
    if is_spelt_as_integer(number) and not is_float:
        json_write(output, number)
    elif isfinite(rounded):
        output_append(output, digits, snprintf(digits, sizeof(digits), b"%.0f", rounded))
    if output.failure != OK:
        return
    size = byteswap64(output.size - start)
    memcpy(output.data + start, &size, sizeof(size))
    if rounded < 0:
        bytes_invert(output, start)


cdef int number_encode(Output* output, const BlittableValue* number, uint8_t reading, KeyForm form) noexcept nogil:
    cdef double rounded = number.type == BLITTABLE_TRUE
    if blittable_is_number(number) and blittable_double(number, &rounded) != OK:
        return IS_IRREGULAR
    return rounded_encode(output, number, rounded, reading, form)


cdef int rounded_encode(Output* output, const BlittableValue* number, double rounded, uint8_t reading,
                        KeyForm form) noexcept nogil:
    cdef uint64_t bits
    if rounded == 0:
        rounded = 0                    # without the sign
    memcpy(&bits, &rounded, sizeof(bits))
    output_byte(output, TAG_NUMBER)
    big_endian_append(output, ~bits if rounded < 0 else bits | SIGN_BIT)
    if fabs(rounded) < EXACT_INTEGER_MAX:
        return 0
    cdef size_t start = output.size
    if form == FORM_SORT:
        magnitude_append(output, number, rounded, reading == READ_FLOAT)
    elif form == FORM_ENTRY:
        digits_append(output, number, rounded, reading)
        hash_in_place(output, start)
    return IS_SHORTENED


cdef bint is_short_decimal(const BlittableValue* number) noexcept nogil:
    cdef int64_t digits = number.integer
    cdef int scale
    if number.type == BLITTABLE_DECIMAL:
        blittable_decimal(number, &digits, &scale)
    elif number.type != BLITTABLE_INTEGER:
        return False
    return -EXACT_DIGITS_MAX < digits < EXACT_DIGITS_MAX


# ---- strings and times

cdef int string_encode(Output* output, Text text, const Column* column, KeyForm form) noexcept nogil:
    cdef size_t offset
    output_byte(output, TAG_STRING)
    cdef size_t start = output.size
    if column.reading not in (READ_FOLDED, READ_FOLDED_ID, READ_FOLDED_INSTANT):
        key_append(output, text, False)
    elif output_reserve(output, 2 * text.size + 8):  # lower case may take half as many bytes again
        output.size += identifier_key(text.data, text.size, output.data + output.size)
    if output.failure != OK:
        return 0
    cdef bint is_shortened = form != FORM_SORT and output.size - start > column.text_size_max
    cdef uint64_t hash = hash64(output.data + start, output.size - start, 0) if is_shortened else 0
    if is_shortened:
        output.size = start + column.text_size_max
    for offset in range(start, output.size):
        output.data[offset] += 1
    output_byte(output, STRING_SHORTENED if is_shortened else STRING_END)
    if is_shortened and form == FORM_ENTRY:
        output_append(output, &hash, sizeof(hash))
    return IS_SHORTENED if is_shortened else 0


cdef int time_encode(Output* output, int64_t ticks) noexcept nogil:
    output_byte(output, TAG_TIME)
    big_endian_append(output, <uint64_t>ticks ^ SIGN_BIT)
    return 0


cdef inline bint reads_times(const Column* column) noexcept nogil:
    return column.reading in (READ_DATE, READ_DATETIME, READ_TIME)


cdef int stored_string_encode(Output* output, const BlittableValue* string, const Column* column,
                              KeyForm form) noexcept nogil:
    cdef uint8_t reading = column.reading
    cdef bint has_zone = False
    cdef int64_t ticks
    if reads_times(column):
        if (reading == READ_DATE and not is_date(string)) or (reading == READ_DATETIME and not is_datetime(string)):
            return IS_IRREGULAR
        ticks = exact_ticks(string)
        return IS_IRREGULAR if ticks < 0 else time_encode(output, ticks)
    if reading in (READ_NUMBER, READ_FLOAT, READ_DECIMAL) or (reading == READ_UUID and not is_uuid(string)):
        return IS_IRREGULAR
    if reading in (READ_INSTANT, READ_FOLDED_INSTANT):
        ticks = iso_ticks(string, &has_zone)
        if ticks >= 0 and has_zone:
            return time_encode(output, ticks)
    return string_encode(output, text_of_string(string), column, form)


# ---- any value

cdef inline bint is_numeric(const BlittableValue* value) noexcept nogil:
    return blittable_is_number(value) or value.type in (BLITTABLE_FALSE, BLITTABLE_TRUE)


cdef int value_encode(Output* output, const BlittableValue* value, const Column* column, KeyForm form) noexcept nogil:
    """Append the ascending key of a stored value, and return its ValueFlags. An irregular value has no key."""
    if value.type == BLITTABLE_NULL or value.type >= BLITTABLE_OBJECT:
        output_byte(output, TAG_NULL if value.type == BLITTABLE_NULL else TAG_CONTAINER)
        return LACKS_SCALAR
    if value.type == BLITTABLE_STRING:
        return stored_string_encode(output, value, column, form)
    if reads_times(column) or column.reading == READ_UUID:
        return IS_IRREGULAR
    if column.reading == READ_DECIMAL and not is_short_decimal(value):
        return IS_IRREGULAR
    return number_encode(output, value, column.reading, form)


cdef int operand_encode(Output* output, const BlittableValue* operand, const Column* column) noexcept nogil:
    """As `value_encode`, for a value of a plan. There a time is given by its ticks."""
    if operand.type == BLITTABLE_NULL:
        return value_encode(output, operand, column, FORM_GROUP)
    if reads_times(column):
        return time_encode(output, operand.integer) if operand.type == BLITTABLE_INTEGER else IS_IRREGULAR
    if operand.type == BLITTABLE_STRING:
        return string_encode(output, text_of_string(operand), column, FORM_GROUP)
    return number_encode(output, operand, column.reading, FORM_GROUP) if is_numeric(operand) else IS_IRREGULAR
