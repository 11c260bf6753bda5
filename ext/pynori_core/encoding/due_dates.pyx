"""Validates the dates in the @expires, @refresh and @archive-at properties of a document's metadata.

A valid date is `2026-12-31`, optionally followed by a T or a space and `23:59`. Seconds, a fraction, and a Z or an
offset may follow the time. The check is written by hand, because the C library's parser accepts some strings that are
invalid here and rejects some that are valid.
"""

from libc.string cimport memcmp, strlen

from pynori_core.base cimport OK


cdef extern from *:
    """
    static const char *const pyn_due_dates[] = {"@expires", "@refresh", "@archive-at"};
    enum { PYN_DUE_DATES = sizeof pyn_due_dates / sizeof pyn_due_dates[0] };
    """
    const char* const* DUE_DATES "pyn_due_dates"
    const int DUE_DATES_COUNT "PYN_DUE_DATES"


cdef bint due_date_name(const uint8_t* name, size_t size) noexcept nogil:
    cdef int index
    for index in range(DUE_DATES_COUNT):
        if size == strlen(DUE_DATES[index]) and memcmp(name, DUE_DATES[index], size) == 0:
            return True
    return False


cdef bint has_digits(const uint8_t* text, const char* form) noexcept nogil:
    """Return whether a text matches a template such as "00:00", in which each 0 stands for any digit."""
    cdef size_t index
    for index in range(strlen(form)):
        if (not c'0' <= text[index] <= c'9') if form[index] == c'0' else text[index] != <uint8_t>form[index]:
            return False
    return True


cdef inline int two_digits(const uint8_t* text) noexcept nogil:
    return (text[0] - c'0') * 10 + text[1] - c'0'


cdef bint is_moment(const uint8_t* text, size_t size) noexcept nogil:
    cdef const uint8_t* here = text + 16
    cdef const uint8_t* end = text + size
    cdef const uint8_t* minutes = end - 2
    cdef int year, month, days
    if size < 10 or not has_digits(text, "0000-00-00"):
        return False
    year = two_digits(text) * 100 + two_digits(text + 2)
    month = two_digits(text + 5)
    days = 31 - (month == 4 or month == 6 or month == 9 or month == 11)
    if month == 2:
        days = 29 if year % 4 == 0 and (year % 100 != 0 or year % 400 == 0) else 28
    if year == 0 or not 1 <= month <= 12 or not 1 <= two_digits(text + 8) <= days:
        return False
    if size == 10:
        return True
    if size < 16 or not (has_digits(text + 10, "T00:00") or has_digits(text + 10, " 00:00")) \
            or two_digits(text + 11) > 23 or two_digits(text + 14) > 59:
        return False
    if end - here >= 3 and has_digits(here, ":00") and two_digits(here + 1) <= 59:
        here += 3
        if here < end and here[0] == c'.':
            here += 1
            while here < end and c'0' <= here[0] <= c'9':
                here += 1
    if here == end:
        return True
    if here[0] == c'Z':
        return here + 1 == end
    return (here[0] == c'+' or here[0] == c'-') \
        and (end - here == 6 and has_digits(here + 1, "00:00") or end - here == 5 and has_digits(here + 1, "0000")) \
        and two_digits(here + 1) <= 14 and two_digits(minutes) <= 59


# Return whether the finished document has an invalid date. If so, `text` and `size` point to it.
cdef bint due_date_wrong(const Builder* builder, const uint8_t** text, size_t* size) noexcept nogil:
    cdef BlittableValue root
    cdef BlittableValue metadata
    cdef BlittableValue date
    cdef int index
    if not builder.dated:
        return False
    blittable_root(builder.data, builder.size, &root)
    if blittable_get(&root, "@metadata", 9, &metadata) != OK:
        return False
    for index in range(DUE_DATES_COUNT):
        if blittable_get(&metadata, DUE_DATES[index], strlen(DUE_DATES[index]), &date) != OK:
            continue
        if date.type == BLITTABLE_STRING:
            blittable_string(&date, text, size)
            if size[0] and not is_moment(text[0], size[0]):
                return True
    return False
