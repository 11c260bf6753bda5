"""Lifts the literals out of a query's text, so that queries which differ only in their values share one plan.

Plain strings and numbers in `where`, `filter` and `limit` become the parameters `$__0`, `$__1` and so on. The scanner
knows no grammar. Where it takes a name for a value, the new text gets no plan, and the Python form reads the original.

The scanner only tracks which clause it is in, and whether the previous token lets a value follow. It stops at the
first script or comment, and leaves strings with escapes in place. The values are added to the `parameters` that it
is given.
"""

from cpython.unicode cimport PyUnicode_DecodeUTF8
from libc.stddef cimport size_t
from libc.stdint cimport uint8_t
from libc.string cimport strlen

from pynori_core.base cimport OK, Output, output_append, output_decimal, output_init, output_release
from pynori_core.documents cimport Text, text_of

cdef extern from "<strings.h>":
    int strncasecmp(const char* left, const char* right, size_t size) noexcept nogil

cdef enum:
    LIFTED_MAX = 128
    DIGITS_MAX = 15                    # that every double keeps

cdef enum Clause:
    BEFORE_WHERE
    IN_WHERE                           # or in `filter`
    IN_LIMIT
    ELSEWHERE

cdef struct Scanner:
    Clause clause
    bint takes_string                  # as the next token
    bint takes_number
    bint is_between                    # its `and` has still to come
    bint is_after_in
    bint is_in_point                   # whose strings are names
    size_t limit_distance              # tokens since the last `limit` or `offset`

cdef tuple LIFTED_NAMES = tuple([f"__{number}" for number in range(LIFTED_MAX)])


def lift_literals(str text not None, dict parameters not None):
    return lifted(text, parameters)


cdef str lifted(str text, dict parameters):
    cdef Text given = text_of(text)
    cdef const uint8_t* here = given.data
    cdef const uint8_t* copied = here
    cdef const uint8_t* behind
    cdef Scanner scanner = Scanner(BEFORE_WHERE, False, False, False, False, False, 0)
    cdef size_t count = 0
    cdef Output shape
    if memmem(here, given.size, b"$__", 3) != NULL:
        return text
    output_init(&shape, 0)
    try:
        while here[0] and here[0] != c'{' and here[0] != c'/' and count < LIFTED_MAX:  # a script, a comment
            behind = token_end(here)
            value = literal_of(&scanner, here, behind)
            if value is not None:
                parameters[LIFTED_NAMES[count]] = value
                output_append(&shape, copied, here - copied)
                append(&shape, b" $__")
                output_decimal(&shape, count)
                append(&shape, b" ")
                copied, count = behind, count + 1
            if here[0] > c' ':
                scanner_step(&scanner, here, behind - here)
            here = behind
        if count == 0:
            return text
        output_append(&shape, copied, given.data + given.size - copied)
        if shape.failure != OK:
            raise MemoryError()
        return PyUnicode_DecodeUTF8(<const char*>shape.data, shape.size, NULL)
    finally:
        output_release(&shape)


cdef inline bint is_of_word(uint8_t byte) noexcept nogil:
    return c'a' <= byte | 0x20 <= c'z' or c'0' <= byte <= c'9' or byte >= 0x80 or byte in b"_-@$."


cdef const uint8_t* token_end(const uint8_t* here) noexcept nogil:
    """Return the end of the string, word, number or single other byte at `here`. The text ends with a NUL."""
    cdef uint8_t first = here[0]
    here += 1
    if first == c"'" or first == c'"':
        while here[0] and (here[0] != first or here[1] == first):
            here += 2 if here[0] == first or (here[0] == c'\\' and here[1]) else 1
        return here + (here[0] != 0)
    while is_of_word(first) and is_of_word(here[0]):
        here += 1
    return here


cdef object literal_of(const Scanner* scanner, const uint8_t* token, const uint8_t* end):
    """Return the value of a literal that can become a parameter, or None if the token stays in the text."""
    cdef const uint8_t* first = token + (token[0] == c'-')
    cdef const uint8_t* here
    cdef bint has_point = False
    cdef long long number = 0
    if scanner.takes_string and (token[0] == c"'" or token[0] == c'"'):
        here = token + 1
        while here < end and here[0] != token[0] and here[0] != c'\\':
            here += 1
        is_plain = here + 1 == end and here[0] == token[0]
        return PyUnicode_DecodeUTF8(<const char*>token + 1, here - token - 1, NULL) if is_plain else None
    if not scanner.takes_number or not 0 < end - first <= DIGITS_MAX or first[0] == c'.' or (end - 1)[0] == c'.':
        return None
    here = first
    while here < end:
        if here[0] == c'.' and not has_point and scanner.clause == IN_WHERE:
            has_point = True
        elif c'0' <= here[0] <= c'9':
            number = number * 10 + (here[0] - c'0')
        else:
            return None
        here += 1
    if has_point:
        return float(token[:end - token])
    return number if first == token else -number


cdef inline bint is_word(const uint8_t* token, size_t size, const char* word) noexcept nogil:
    return size == strlen(word) and strncasecmp(<const char*>token, word, size) == 0


cdef void scanner_step(Scanner* scanner, const uint8_t* token, size_t size) noexcept nogil:
    cdef bint takes_value = token[0] in b"=<>,"
    cdef bint is_after_in = scanner.is_after_in
    scanner.is_after_in = is_word(token, size, b"in")
    scanner.limit_distance += 1
    if is_word(token, size, b"limit") or is_word(token, size, b"offset"):
        scanner.clause, takes_value = IN_LIMIT, True
        scanner.limit_distance = 0
    elif token[0] == c',' and scanner.clause == IN_LIMIT:
        # Only the comma of `limit 10, 5` counts. After a field named `limit`, or the `offset` of a time series, a comma
        # leads to the next selected field, and a literal there is also the name of that field.
        takes_value = scanner.limit_distance == 2
    elif (is_word(token, size, b"where") or is_word(token, size, b"filter")) and scanner.clause == BEFORE_WHERE:
        scanner.clause = IN_WHERE
    elif is_word(token, size, b"select") or is_word(token, size, b"include"):
        scanner.clause = ELSEWHERE
    elif is_word(token, size, b"between") or (scanner.is_between and is_word(token, size, b"and")):
        scanner.is_between, takes_value = size > 3, True
    elif token[0] == c')' or is_word(token, size, b"spatial.point"):
        scanner.is_in_point = size > 1
    scanner.takes_number = (takes_value or token[0] == c'(') and scanner.clause in (IN_WHERE, IN_LIMIT)
    scanner.takes_string = scanner.clause == IN_WHERE and not scanner.is_in_point and (
        takes_value or (is_after_in and token[0] == c'('))
