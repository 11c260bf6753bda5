"""Read the clocks and format ticks, without the GIL and without the C library's calendar.

A *tick* is 100 ns, and a timestamp counts ticks since 0001-01-01 UTC. Its text form is `2026-11-20T21:17:16.2673140Z`.
Dates are computed in *eras* of 400 years (146,097 days), with years that begin in March so that the leap day comes
last. `timestamp_parse` validates its input by formatting the result again and comparing the two strings.
"""

from libc.stdint cimport uint32_t
from libc.string cimport memcmp
from posix.time cimport CLOCK_MONOTONIC, CLOCK_REALTIME, clock_gettime, timespec

from pynori_core.base cimport atomic_load64, atomic_store64

cdef enum:
    TICKS_PER_SECOND = 10000000
    SECONDS_PER_DAY = 86400

cdef extern from *:
    """
    #define PYN_UNIX_EPOCH_TICKS 621355968000000000ULL
    """
    const uint64_t UNIX_EPOCH_TICKS "PYN_UNIX_EPOCH_TICKS"

cdef uint64_t held_ticks = 0           # what the wall clock shows while it is held; atomic. 0: it runs


cdef uint64_t timestamp_now() noexcept nogil:
    cdef timespec now
    cdef uint64_t held = atomic_load64(&held_ticks)
    if held != 0:
        return held
    clock_gettime(CLOCK_REALTIME, &now)
    return UNIX_EPOCH_TICKS + <uint64_t>now.tv_sec * TICKS_PER_SECOND + <uint64_t>now.tv_nsec // 100


cdef uint64_t monotonic_ns() noexcept nogil:
    cdef timespec now
    clock_gettime(CLOCK_MONOTONIC, &now)
    return <uint64_t>now.tv_sec * 1000000000 + <uint64_t>now.tv_nsec


cdef inline void put_digits(char* text, uint32_t number, int digits) noexcept nogil:
    while digits > 0:
        digits -= 1
        text[digits] = <char>(c'0' + number % 10)
        number //= 10


cdef void timestamp_format(uint64_t ticks, char* text) noexcept nogil:
    cdef uint64_t seconds = ticks // TICKS_PER_SECOND
    cdef uint32_t fraction = <uint32_t>(ticks % TICKS_PER_SECOND)
    cdef uint32_t second = <uint32_t>(seconds % SECONDS_PER_DAY)
    # Years that begin in March have the leap day last: 306 days lie between 0000-03-01 and 0001-01-01.
    cdef uint64_t days = seconds // SECONDS_PER_DAY + 306
    cdef uint64_t era = days // 146097
    cdef uint32_t day_of_era = <uint32_t>(days % 146097)
    cdef uint32_t year_of_era = (day_of_era - day_of_era // 1460 + day_of_era // 36524 - day_of_era // 146096) // 365
    cdef uint32_t day_of_year = day_of_era - (365 * year_of_era + year_of_era // 4 - year_of_era // 100)
    cdef uint32_t month_index = (5 * day_of_year + 2) // 153
    cdef uint32_t day = day_of_year - (153 * month_index + 2) // 5 + 1
    cdef uint32_t month = month_index + 3 if month_index < 10 else month_index - 9
    cdef uint64_t year = era * 400 + year_of_era + (1 if month <= 2 else 0)
    put_digits(text, <uint32_t>year, 4)
    text[4] = c'-'
    put_digits(text + 5, month, 2)
    text[7] = c'-'
    put_digits(text + 8, day, 2)
    text[10] = c'T'
    put_digits(text + 11, second // 3600, 2)
    text[13] = c':'
    put_digits(text + 14, second // 60 % 60, 2)
    text[16] = c':'
    put_digits(text + 17, second % 60, 2)
    text[19] = c'.'
    put_digits(text + 20, fraction, 7)
    text[27] = c'Z'


cdef inline int64_t read_digits(const uint8_t* text, int count) noexcept nogil:
    cdef int64_t number = 0
    cdef int index
    for index in range(count):
        number = number * 10 + (text[index] & 15)
    return number


cdef int64_t timestamp_parse(const uint8_t* text, size_t size) noexcept nogil:
    cdef char written[TIMESTAMP_TEXT_SIZE]
    cdef int64_t year, month, days, ticks
    if not TIMESTAMP_TEXT_SIZE - 1 <= size <= TIMESTAMP_TEXT_SIZE:
        return -1
    month = read_digits(text + 5, 2)
    year = read_digits(text, 4) - (month <= 2)     # which begins in March
    days = year * 365 + year // 4 - year // 100 + year // 400 + (153 * ((month + 9) % 12) + 2) // 5 \
        + read_digits(text + 8, 2) - 307
    ticks = (((days * 24 + read_digits(text + 11, 2)) * 60 + read_digits(text + 14, 2)) * 60
             + read_digits(text + 17, 2)) * TICKS_PER_SECOND + read_digits(text + 20, 7)
    timestamp_format(ticks, written)
    return ticks if ticks >= 0 and memcmp(text, written, size) == 0 else -1


def format_ticks(uint64_t ticks) -> str:
    """Ticks as text on the wire."""
    cdef char text[TIMESTAMP_TEXT_SIZE]
    timestamp_format(ticks, text)
    return text[:TIMESTAMP_TEXT_SIZE].decode("ascii")


def now_ticks() -> int:
    """The wall clock."""
    return timestamp_now()


def hold_clock(uint64_t ticks):
    """Freeze the engine's wall clock at this timestamp, for simulations. 0 lets it run again."""
    atomic_store64(&held_ticks, ticks)
