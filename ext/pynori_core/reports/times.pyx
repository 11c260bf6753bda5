"""Reads timestamps, as `pynori/queries/reports/values.py` does."""

from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memset

from pynori_core.conditions cimport is_digit

cdef enum TimePart:
    YEAR
    MONTH
    DAY
    HOUR
    MINUTE
    SECOND
    TIME_PARTS

cdef enum:
    TICKS_PER_SECOND = 10000000
    OFFSET_MINUTES_MAX = 840

cdef struct Timestamp:
    int parts[6]                       # by TimePart, as they are written
    int64_t ticks                      # in UTC, from an arbitrary start
    bint is_strict                     # It is a date, or has a "T" and seconds. Only those compare as points in time.


cdef inline int pair_at(const uint8_t* text) noexcept nogil:
    """Return the value of two digits, or a number that is too great for any part."""
    return (text[0] - c'0') * 10 + text[1] - c'0' if is_digit(text[0]) and is_digit(text[1]) else 10000


cdef inline int month_days(int year, int month) noexcept nogil:
    if month == 2:
        return 28 + (year % 4 == 0 and (year % 100 != 0 or year % 400 == 0))
    return 30 if month in (4, 6, 9, 11) else 31


cdef bint timestamp_read(const uint8_t* text, size_t size, Timestamp* time) noexcept nogil:
    if size < 10 or text[4] != c'-' or text[7] != c'-':
        return False
    cdef int year = pair_at(text) * 100 + pair_at(text + 2)
    cdef int month = pair_at(text + 5)
    cdef int day = pair_at(text + 8)
    if not (1 <= year <= 9999 and 1 <= month <= 12 and 1 <= day <= month_days(year, month)):
        return False
    memset(time, 0, sizeof(Timestamp))
    time.parts[<int>YEAR] = year
    time.parts[<int>MONTH] = month
    time.parts[<int>DAY] = day
    year -= month <= 2                 # Years are counted from March, so that the leap day is their last.
    day += year * 365 + year // 4 - year // 100 + year // 400 + (153 * ((month + 9) % 12) + 2) // 5
    time.ticks = <int64_t>day * 86400 * TICKS_PER_SECOND
    time.is_strict = size == 10
    return size == 10 or clock_read(text, size, time)


cdef bint clock_read(const uint8_t* text, size_t size, Timestamp* time) noexcept nogil:
    if size < 16 or text[10] not in b"T " or text[13] != c':':
        return False
    cdef size_t end = 19 if size >= 19 and text[16] == c':' else 16
    cdef int hour = pair_at(text + 11)
    cdef int minute = pair_at(text + 14)
    cdef int second = pair_at(text + 17) if end == 19 else 0
    cdef int digit_ticks = TICKS_PER_SECOND
    if hour > 23 or minute > 59 or second > 59:
        return False
    time.parts[<int>HOUR] = hour
    time.parts[<int>MINUTE] = minute
    time.parts[<int>SECOND] = second
    time.ticks += <int64_t>((hour * 60 + minute) * 60 + second) * TICKS_PER_SECOND
    time.is_strict = end == 19 and text[10] == c'T'
    if end == 19 and size > 20 and text[19] == c'.' and is_digit(text[20]):
        end += 1
        while end < size and is_digit(text[end]):
            digit_ticks //= 10
            time.ticks += (text[end] - c'0') * digit_ticks
            end += 1
    return end == size or zone_read(text + end, size - end, time)


cdef bint zone_read(const uint8_t* text, size_t size, Timestamp* time) noexcept nogil:
    if size != 6:
        return size == 1 and text[0] == c'Z'
    cdef int64_t minutes = pair_at(text + 1) * 60 + pair_at(text + 4)
    time.ticks += (minutes if text[0] == c'-' else -minutes) * 60 * TICKS_PER_SECOND
    return text[0] in b"+-" and text[3] == c':' and pair_at(text + 4) < 60 and minutes <= OFFSET_MINUTES_MAX
