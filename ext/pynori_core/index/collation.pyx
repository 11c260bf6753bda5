"""Compares two terms (encoded values) under the collation of a sort key.

A collation is a set of flags. Without any, terms compare as bytes. BY_TEXT compares them as strings, whatever their
type. BY_DIGITS is a natural sort, in which runs of digits compare as numbers, so "a2" precedes "a10". BY_ID compares
lower-cased document ids. UNACCENTED replaces the letters of strings as `set_plain_letters` has said. A NULL pointer is
a missing value, which sorts first unless NULLS_HIGH is set.
"""

from libc.string cimport memcpy

from pynori_core.base cimport compare_bytes
from pynori_core.documents cimport ID_SIZE_MAX, identifier_key

ORDER_BY_TEXT, ORDER_BY_DIGITS, ORDER_BY_ID, ORDER_NULLS_HIGH = BY_TEXT, BY_DIGITS, BY_ID, NULLS_HIGH
ORDER_ONLY_NUMBERS = ONLY_NUMBERS
ORDER_UNACCENTED = UNACCENTED

cdef enum:
    PLAIN_LETTERS = 0x2000             # code points; Latin, Greek and Cyrillic letters and their accents are below it

cdef struct PlainLetter:
    bint differs
    uint8_t size                       # never more than that of the letter itself, so a term cannot grow
    uint8_t text[3]

cdef PlainLetter plain_letters[PLAIN_LETTERS]


def set_plain_letters(without_accents):
    """Tell UNACCENTED what a function makes of each letter. Call it before that collation is used."""
    cdef bytes plain
    cdef int point
    for point in range(0x80, PLAIN_LETTERS):
        plain = without_accents(chr(point)).encode()
        if len(plain) <= (2 if point < 0x800 else 3):
            memcpy(plain_letters[point].text, <const char*>plain, len(plain))
            plain_letters[point].size = len(plain)
            plain_letters[point].differs = plain != chr(point).encode()


cdef int collate(int collation, const uint8_t* left, size_t left_size, const uint8_t* right,
                 size_t right_size) noexcept nogil:
    cdef int order
    if left == NULL or right == NULL:
        order = <int>(left != NULL) - <int>(right != NULL)
        return -order if collation & NULLS_HIGH else order
    if collation & (BY_TEXT | BY_DIGITS | BY_ID | UNACCENTED):
        return collate_texts(collation, left, left_size, right, right_size)
    return compare_bytes(left, left_size, right, right_size)


cdef int collate_texts(int collation, const uint8_t* left, size_t left_size, const uint8_t* right,
                       size_t right_size) noexcept nogil:
    cdef uint8_t left_room[TERM_ROOM]
    cdef uint8_t right_room[TERM_ROOM]
    left = collated_text(collation, left, &left_size, left_room)
    right = collated_text(collation, right, &right_size, right_room)
    if collation & BY_DIGITS:
        return collate_runs(left, left_size, right, right_size)
    return compare_bytes(left, left_size, right, right_size)


cdef inline const uint8_t* collated_text(int collation, const uint8_t* term, size_t* size,
                                         uint8_t* room) noexcept nogil:
    if collation & BY_ID:
        size[0] = identifier_key(term, min(size[0], <size_t>ID_SIZE_MAX), room)
    elif collation & UNACCENTED:
        if term[0] != TERM_STRING:
            return term
        size[0] = unaccented_term(term, min(size[0], <size_t>TERM_ROOM), room)
    elif term[0] == TERM_STRING and size[0] >= 2:
        size[0] -= 2                   # its escapes keep the order
        return term + 1
    else:
        size[0] = term_text(term, size[0], room)
    return room


cdef size_t unaccented_term(const uint8_t* term, size_t size, uint8_t* out) noexcept nogil:
    """Copy the term of a string with plain letters, and return its size."""
    cdef size_t offset = 0
    cdef size_t written = 0
    cdef size_t letter_size
    cdef int point
    while offset < size:
        point = 0
        if term[offset] & 0xE0 == 0xC0 and offset + 1 < size:
            point = (term[offset] & 0x1F) << 6 | term[offset + 1] & 0x3F
        elif term[offset] & 0xF0 == 0xE0 and offset + 2 < size:
            point = (term[offset] & 0x0F) << 12 | (term[offset + 1] & 0x3F) << 6 | term[offset + 2] & 0x3F
        letter_size = 2 if term[offset] < 0xE0 else 3
        if point < PLAIN_LETTERS and plain_letters[point].differs and plain_letters[point].size <= letter_size:
            memcpy(out + written, plain_letters[point].text, plain_letters[point].size)
            written += plain_letters[point].size
            offset += letter_size
        else:
            out[written] = term[offset]
            written += 1
            offset += 1
    return written


cdef int collate_runs(const uint8_t* left, size_t left_size, const uint8_t* right, size_t right_size) noexcept nogil:
    """Compare two strings run by run, where a run is all digits or all other bytes. Digits sort first."""
    cdef size_t one, other
    cdef int order
    while left_size and right_size:
        if is_digit(left[0]) != is_digit(right[0]):
            return -1 if is_digit(left[0]) else 1
        one = run_size_of(left, left_size)
        other = run_size_of(right, right_size)
        order = collate_numbers(left, one, right, other) if is_digit(left[0]) else 0
        if order == 0:
            order = compare_bytes(left, one, right, other)
        if order:
            return order
        left, left_size = left + one, left_size - one
        right, right_size = right + other, right_size - other
    return <int>(left_size != 0) - <int>(right_size != 0)


cdef inline bint is_digit(uint8_t byte) noexcept nogil:
    return c'0' <= byte <= c'9'


cdef inline size_t run_size_of(const uint8_t* text, size_t size) noexcept nogil:
    cdef size_t end = 1
    while end < size and is_digit(text[end]) == is_digit(text[0]):
        end += 1
    return end


cdef int collate_numbers(const uint8_t* left, size_t left_size, const uint8_t* right, size_t right_size) noexcept nogil:
    while left_size and left[0] == c'0':
        left, left_size = left + 1, left_size - 1
    while right_size and right[0] == c'0':
        right, right_size = right + 1, right_size - 1
    if left_size != right_size:
        return -1 if left_size < right_size else 1
    return compare_bytes(left, left_size, right, right_size)
