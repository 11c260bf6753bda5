"""Reads the spellings that Python's libraries accept for times, durations and bytes, for `rules.pyx`.

A parser may accept more than a library does, since no class can read such a value as a different one.
"""

from libc.math cimport fabs, llround
from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memcpy, strchr

from pynori_core.conditions cimport is_digit
from pynori_core.documents cimport TIMESTAMP_TEXT_SIZE, Text, timestamp_parse

cdef enum:
    MICROSECONDS_PER_SECOND = 1000000
    SECONDS_PER_DAY = 86400
    TICKS_PER_MICROSECOND = 10
    DATE_TEXT_SIZE = 10
    WHOLE_DIGITS_MAX = 18              # A longer number may not fit 64 bits.

cdef double DURATION_SECONDS_MAX = 9e12  # The microseconds of a longer duration do not fit 64 bits.
cdef double EPOCH_SECONDS_MAX = 2e10     # pydantic takes a larger number for milliseconds.
cdef double TIMESTAMP_SECONDS_MAX = 3e11  # beyond the year 9999, and far from an overflow of ticks
cdef int64_t UNIX_EPOCH_TICKS = 621355968000000000
cdef const char* BASE64_DIGITS = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"


# ---- the parts of a text. Each function that takes one advances `rest` past it.

cdef inline uint8_t character_take(Text* rest) noexcept nogil:
    """Return the next character, or 0 at the end."""
    if rest.size == 0:
        return 0
    cdef uint8_t character = rest.data[0]
    rest.data += 1
    rest.size -= 1
    return character


cdef bint one_of_take(Text* rest, const char* characters) noexcept nogil:
    if rest.size == 0 or rest.data[0] == 0 or strchr(characters, rest.data[0]) == NULL:
        return False
    character_take(rest)
    return True


cdef int64_t whole_take(Text* rest, int digits_max) noexcept nogil:
    """Return the number that the next digits spell, or -1 if there is none."""
    cdef int64_t number = 0
    cdef int count = 0
    while count < digits_max and rest.size and is_digit(rest.data[0]):
        number = number * 10 + character_take(rest) - c'0'
        count += 1
    return number if count else -1


cdef double fraction_take(Text* rest, int digits_max) noexcept nogil:
    """Return the value of a point and its digits, of which only the first ones count, or 0 if there is no point."""
    cdef double fraction = 0
    cdef double scale = 1
    if not one_of_take(rest, b".,"):
        return 0
    while rest.size and is_digit(rest.data[0]):
        scale = scale / 10 if digits_max > 0 else 0
        fraction += (character_take(rest) - c'0') * scale
        digits_max -= 1
    return fraction


cdef bint units_add(int64_t* microseconds, int64_t whole, double fraction, int64_t unit_seconds) noexcept nogil:
    """Add a number of units to a duration. Return False if the number or the unit is missing, or the sum too large."""
    cdef double seconds = <double>microseconds[0] / MICROSECONDS_PER_SECOND + (whole + fraction) * unit_seconds
    if whole < 0 or unit_seconds == 0 or seconds > DURATION_SECONDS_MAX:
        return False
    microseconds[0] += whole * unit_seconds * MICROSECONDS_PER_SECOND
    microseconds[0] += llround(fraction * unit_seconds * MICROSECONDS_PER_SECOND)
    return True


cdef bint clock_take(Text* rest, int64_t* microseconds) noexcept nogil:
    """Add "HH:MM" or "HH:MM:SS.ffffff" to a duration. Digits beyond microseconds are dropped, as in a timestamp."""
    if not (units_add(microseconds, whole_take(rest, WHOLE_DIGITS_MAX), 0, 3600) and one_of_take(rest, b":")):
        return False
    if not units_add(microseconds, whole_take(rest, 2), 0, 60):
        return False
    if not one_of_take(rest, b":"):
        return True
    cdef int64_t seconds = whole_take(rest, 2)
    return units_add(microseconds, seconds, fraction_take(rest, 6), 1)


# ---- times of day and durations

cdef bint seconds_convert(double seconds, int64_t* microseconds) noexcept nogil:
    """Convert a number, which pydantic reads as a duration, or as a time of day in UTC."""
    if not fabs(seconds) <= DURATION_SECONDS_MAX:
        return False
    microseconds[0] = llround(seconds * MICROSECONDS_PER_SECOND)
    return True


cdef bint time_of_day_convert(Text text, int64_t* microseconds, bint* has_zone) noexcept nogil:
    """Find the time since midnight, less the offset of its zone. As in Python, it does not wrap to another day."""
    microseconds[0] = 0
    if not clock_take(&text, microseconds):
        return False
    has_zone[0] = text.size > 0
    if text.size == 0 or one_of_take(&text, b"Zz"):
        return text.size == 0
    cdef uint8_t sign = character_take(&text)
    cdef int64_t hours = whole_take(&text, 2)
    one_of_take(&text, b":")
    cdef int64_t minutes = whole_take(&text, 2) if text.size else 0
    cdef int64_t offset = (hours * 60 + minutes) * 60 * MICROSECONDS_PER_SECOND
    microseconds[0] += offset if sign == c'-' else -offset
    return sign in b"+-" and hours >= 0 and minutes >= 0 and text.size == 0


cdef int64_t seconds_of_unit(uint8_t letter, bint is_in_time) noexcept nogil:
    """Return 0 for an unknown letter. A year and a month have the lengths that pydantic gives them."""
    if letter in b"Ss":
        return 1
    if letter in b"Mm":
        return 60 if is_in_time else 30 * SECONDS_PER_DAY
    if letter in b"Hh":
        return 3600
    if letter in b"Dd":
        return SECONDS_PER_DAY
    if letter in b"Ww":
        return 7 * SECONDS_PER_DAY
    return 365 * SECONDS_PER_DAY if letter in b"Yy" else 0


cdef bint iso_duration_convert(Text text, int64_t* microseconds) noexcept nogil:
    """Read what follows the "P" of a duration in ISO 8601."""
    cdef bint is_in_time = False
    cdef int64_t whole
    cdef double fraction
    while True:
        is_in_time |= one_of_take(&text, b"Tt")
        if text.size == 0:
            return True
        whole = whole_take(&text, WHOLE_DIGITS_MAX)
        fraction = fraction_take(&text, WHOLE_DIGITS_MAX)
        if not units_add(microseconds, whole, fraction, seconds_of_unit(character_take(&text), is_in_time)):
            return False


cdef bint clock_duration_convert(Text text, int64_t* microseconds) noexcept nogil:
    """Read a duration such as "1:30:00", "2d" or "2 days, 1:30:00"."""
    cdef Text rest = text
    cdef int64_t days = whole_take(&rest, WHOLE_DIGITS_MAX)
    one_of_take(&rest, b" ")
    if not one_of_take(&rest, b"Dd"):
        return clock_take(&text, microseconds) and text.size == 0
    while one_of_take(&rest, b"AYSays, "):
        pass
    if not units_add(microseconds, days, 0, SECONDS_PER_DAY):
        return False
    return rest.size == 0 or (clock_take(&rest, microseconds) and rest.size == 0)


cdef bint duration_convert(Text text, int64_t* microseconds) noexcept nogil:
    cdef bint is_negative = not one_of_take(&text, b"+") and one_of_take(&text, b"-")
    cdef bint is_valid
    microseconds[0] = 0
    if one_of_take(&text, b"Pp"):
        is_valid = iso_duration_convert(text, microseconds)
    else:
        is_valid = clock_duration_convert(text, microseconds)
    if is_negative:
        microseconds[0] = -microseconds[0]
    return is_valid


# ---- bytes

cdef size_t base64_normalize(uint8_t* text, size_t size) noexcept nogil:
    """Rewrite Base64 in the standard alphabet, without padding and with its unused bits zero. Return its new size."""
    cdef const char* last_digit
    cdef int unused_bit_count
    cdef size_t offset
    while size and text[size - 1] == c'=':
        size -= 1
    for offset in range(size):
        if text[offset] in b"-_":
            text[offset] = c'+' if text[offset] == c'-' else c'/'
    if size % 4 > 1 and text[size - 1]:
        last_digit = strchr(BASE64_DIGITS, text[size - 1])
        unused_bit_count = <int>(size * 6 % 8)
        if last_digit != NULL:
            text[size - 1] = BASE64_DIGITS[(last_digit - BASE64_DIGITS) >> unused_bit_count << unused_bit_count]
    return size


# ---- timestamps that are not in the usual form of ISO 8601. A negative result means that the value is not one.

cdef int64_t epoch_ticks(double number) noexcept nogil:
    cdef double seconds = number if fabs(number) <= EPOCH_SECONDS_MAX else number / 1000
    cdef int64_t microseconds = 0
    if not fabs(seconds) <= TIMESTAMP_SECONDS_MAX or not seconds_convert(seconds, &microseconds):
        return -1
    return UNIX_EPOCH_TICKS + microseconds * TICKS_PER_MICROSECOND


cdef int64_t lax_ticks(Text text, bint* has_zone) noexcept nogil:
    """Read a date, any one character, and a time of day."""
    cdef uint8_t midnight[TIMESTAMP_TEXT_SIZE]
    cdef int64_t microseconds = 0
    if text.size <= DATE_TEXT_SIZE + 1:
        return -1
    memcpy(midnight, b"0000-00-00T00:00:00.0000000Z", TIMESTAMP_TEXT_SIZE)
    memcpy(midnight, text.data, DATE_TEXT_SIZE)
    cdef int64_t ticks = timestamp_parse(midnight, TIMESTAMP_TEXT_SIZE)
    cdef Text time_of_day = Text(text.data + DATE_TEXT_SIZE + 1, text.size - DATE_TEXT_SIZE - 1)
    if ticks < 0 or not time_of_day_convert(time_of_day, &microseconds, has_zone):
        return -1
    if fabs(microseconds) > TIMESTAMP_SECONDS_MAX * MICROSECONDS_PER_SECOND:
        return -1
    return ticks + microseconds * TICKS_PER_MICROSECOND
