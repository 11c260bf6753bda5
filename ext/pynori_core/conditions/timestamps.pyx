"""Reads ISO 8601 strings as Python does."""

from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memcpy

from pynori_core.documents cimport TIMESTAMP_TEXT_SIZE, timestamp_parse
from pynori_core.encoding cimport BLITTABLE_STRING, BlittableValue, blittable_string

cdef enum:
    TICKS_PER_MINUTE = 600000000


cdef int digit_pair(const uint8_t* text) noexcept nogil:
    return (text[0] - c'0') * 10 + text[1] - c'0' if is_digit(text[0]) and is_digit(text[1]) else -1


cdef bint zone_read(const uint8_t* text, size_t size, int* offset_minutes) noexcept nogil:
    """Read "Z", "+02", "+0200" or "+02:00". Return False for anything else."""
    cdef int hours, minutes
    offset_minutes[0] = 0
    if size == 1:
        return text[0] == c'Z'
    if text[0] not in b"+-" or not (size == 3 or size == 5 or (size == 6 and text[3] == c':')):
        return False
    hours = digit_pair(text + 1)
    minutes = 0 if size == 3 else digit_pair(text + size - 2)
    offset_minutes[0] = (hours * 60 + minutes) * (-1 if text[0] == c'-' else 1)
    return 0 <= hours < 24 and 0 <= minutes < 60


cdef int64_t iso_ticks(const BlittableValue* value, bint* has_zone) noexcept nogil:
    """Return the ticks in UTC of an ISO 8601 date or timestamp, or a negative number for any other value.

    Digits beyond microseconds are dropped, as in Python.
    """
    cdef uint8_t full[TIMESTAMP_TEXT_SIZE]
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    cdef size_t end = 10
    cdef int offset_minutes = 0
    cdef int64_t ticks
    blittable_string(value, &text, &size)
    if value.type != BLITTABLE_STRING or not (size == 10 or (size >= 16 and text[10] in b"T ")):
        return -1
    if size > 10:
        end = 19 if size >= 19 and text[16] == c':' else 16
    if end == 19 and end < size and text[end] == c'.':
        end += 1
        while end < size and is_digit(text[end]):
            end += 1
    memcpy(full, b"0000-00-00T00:00:00.0000000Z", TIMESTAMP_TEXT_SIZE)
    memcpy(full, text, min(end, <size_t>TIMESTAMP_TEXT_SIZE - 2))
    full[10] = c'T'
    ticks = timestamp_parse(full, TIMESTAMP_TEXT_SIZE)
    has_zone[0] = end < size
    if ticks < 0 or (has_zone[0] and not zone_read(text + end, size - end, &offset_minutes)):
        return -1
    return ticks - <int64_t>offset_minutes * TICKS_PER_MINUTE


cdef int64_t exact_ticks(const BlittableValue* value) noexcept nogil:
    """As `iso_ticks`, but refuse the fractions of a second on which Python's libraries disagree."""
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    cdef size_t end = 20
    cdef bint has_zone
    cdef int64_t ticks = iso_ticks(value, &has_zone)
    blittable_string(value, &text, &size)
    if ticks < 0 or size < end or text[end - 1] != c'.':
        return ticks
    while end < size and is_digit(text[end]):
        if end >= 29 or (end >= 26 and text[end] != c'0'):
            return -1
        end += 1
    return ticks if end > 20 else -1


cdef int written_part(const BlittableValue* value, int64_t position) noexcept nogil:
    """Return the year, month, day or hour of a timestamp in its own zone, for the positions 0 to 3, or else -1."""
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    if not 0 <= position <= 3 or exact_ticks(value) < 0:
        return -1
    blittable_string(value, &text, &size)
    if position == 0:
        return digit_pair(text) * 100 + digit_pair(text + 2)
    cdef size_t offset = 2 + 3 * position
    return digit_pair(text + offset) if offset < size else 0
