"""A *cell* is one computed value. This part has its arithmetic, its order, and its form within a row.

A number is exact: 128 bits of digits, and a scale. Only field expressions, which have Python's meaning, know floats.
"""

from cpython.unicode cimport PyUnicode_DecodeUTF8
from libc.math cimport fabs
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.stdlib cimport strtod
from libc.string cimport memcmp, memcpy

from pynori_core.base cimport Output, output_reserve
from pynori_core.conditions cimport is_digit

from decimal import Context, Decimal

cdef extern from *:
    """
    typedef __int128 pyn_wide __attribute__((aligned(8)));
    """
    ctypedef long long Wide "pyn_wide"

cdef enum:
    DIGITS_MAX = 37                    # of a number, so that the sum of two fits 128 bits
    SCALE_MAX = 250
    EXACT_POWER_MAX = 22               # A double holds the powers of ten up to this one.
    NUMBER_TEXT_SIZE = 64
    UNRELATED = 2                      # the result of comparing values that have no order

cdef double EXACT_INTEGER_MAX = 9007199254740992.0
cdef object EXACT = Context(prec=2 * SCALE_MAX, traps=[])

cdef enum Kind:                        # in the order of a minimum
    MISSING                            # Within a row, it ends the cells of an input.
    NULL_VALUE
    BOOLEAN
    NUMBER
    FLOAT
    TIME
    STRING
    CONTAINER

cdef struct Cell:
    Kind kind
    uint32_t size                      # of a string or a time; the digits after the point of a number
    Wide digits                        # of a number or a boolean; the ticks of a time
    double real
    const uint8_t* text

cdef Wide[DIGITS_MAX + 1] POWERS
cdef double[DIGITS_MAX + 1] REAL_POWERS


cdef void powers_fill() noexcept nogil:
    cdef int exponent
    for exponent in range(DIGITS_MAX + 1):
        POWERS[exponent] = POWERS[exponent - 1] * 10 if exponent else 1
        REAL_POWERS[exponent] = <double>POWERS[exponent]


powers_fill()


# ---- numbers. A function that returns False has no exact result, and leaves its first operand as it was.

cdef inline void cell_set(Cell* cell, Kind kind, Wide digits) noexcept nogil:
    cell.kind = kind
    cell.digits = digits
    cell.size = 0


cdef inline bint is_short(Wide digits) noexcept nogil:
    return digits == <int64_t>digits


cdef inline bint is_below(Wide digits, int digit_count) noexcept nogil:
    return digit_count >= 0 and -POWERS[digit_count] < digits < POWERS[digit_count]


cdef inline bint rescale(const Cell* number, uint32_t scale, Wide* digits) noexcept nogil:
    cdef int shift = <int>(scale - number.size)
    if not is_below(number.digits, DIGITS_MAX - shift):
        return False
    digits[0] = number.digits * POWERS[shift]
    return True


cdef inline bint number_add(Cell* total, const Cell* term) noexcept nogil:
    cdef uint32_t scale = max(total.size, term.size)
    cdef Wide first = 0
    cdef Wide second = 0
    if not (rescale(total, scale, &first) and rescale(term, scale, &second) and is_below(first + second, DIGITS_MAX)):
        return False
    total.digits = first + second
    total.size = scale
    return True


cdef inline bint number_multiply(Cell* product, const Cell* factor) noexcept nogil:
    if not (is_short(product.digits) and is_short(factor.digits)):
        if fabs(<double>product.digits * <double>factor.digits) >= REAL_POWERS[DIGITS_MAX]:
            return False
    if product.size + factor.size > SCALE_MAX or not is_below(product.digits * factor.digits, DIGITS_MAX):
        return False
    product.digits *= factor.digits
    product.size += factor.size
    return True


cdef inline void number_normalize(Cell* number) noexcept nogil:
    while number.size and number.digits % 10 == 0:
        number.digits //= 10
        number.size -= 1


cdef void number_floor(Cell* number) noexcept nogil:
    cdef Wide unit = POWERS[min(number.size, <uint32_t>DIGITS_MAX)]
    cell_set(number, NUMBER, number.digits // unit - (number.digits % unit < 0))


cdef bint number_parse(const uint8_t* text, size_t size, Cell* number) noexcept nogil:
    """Read a valid JSON number."""
    cdef size_t position = text[0] == c'-'
    cdef int scale = 0
    cdef int exponent = 0
    cdef int exponent_sign = 1
    cdef bint is_after_point = False
    cell_set(number, NUMBER, 0)
    while position < size and text[position] | 0x20 != c'e':
        if text[position] == c'.':
            is_after_point = True
        elif is_below(number.digits, DIGITS_MAX - 1):
            number.digits = number.digits * 10 + (text[position] - c'0')
            scale += is_after_point
        else:
            return False
        position += 1
    while position < size and exponent <= SCALE_MAX:
        if is_digit(text[position]):
            exponent = exponent * 10 + (text[position] - c'0')
        elif text[position] == c'-':
            exponent_sign = -1
        position += 1
    if text[0] == c'-':
        number.digits = -number.digits
    scale -= exponent_sign * exponent
    if max(scale, exponent) > SCALE_MAX:
        return False
    if scale < 0:
        return rescale(number, -scale, &number.digits)
    number.size = scale
    return True


cdef void number_write(const Cell* number, char* text) noexcept nogil:
    """Write a number without a point, so that no locale matters."""
    cdef Wide magnitude = -number.digits if number.digits < 0 else number.digits
    snprintf(text, NUMBER_TEXT_SIZE, "%c%llu%019llue-%u", c'-' if number.digits < 0 else c'+',
             <unsigned long long>(magnitude // POWERS[19]), <unsigned long long>(magnitude % POWERS[19]), number.size)


cdef double real_of(const Cell* number) noexcept nogil:
    """Return the nearest double."""
    cdef char text[NUMBER_TEXT_SIZE]
    if number.kind == FLOAT:
        return number.real
    if is_below(number.digits, 15) and number.size <= EXACT_POWER_MAX:
        return <double><int64_t>number.digits / REAL_POWERS[number.size]
    number_write(number, text)
    return strtod(text, NULL)


cdef inline bint is_numeric(const Cell* cell) noexcept nogil:
    return cell.kind == NUMBER or cell.kind == FLOAT


cdef inline bint is_exact_as_real(const Cell* number) noexcept nogil:
    return number.kind == FLOAT or (number.size == 0 and fabs(<double>number.digits) < EXACT_INTEGER_MAX)


# ---- order

cdef inline int sign_of(Wide digits) noexcept nogil:
    return (digits > 0) - (digits < 0)


cdef inline int texts_compare(const Cell* first, const Cell* second) noexcept nogil:
    cdef int order = memcmp(first.text, second.text, min(first.size, second.size))
    return sign_of(order) if order else (first.size > second.size) - (first.size < second.size)


cdef int cells_compare(const Cell* first, const Cell* second) noexcept nogil:
    """Return -1, 0, 1 or UNRELATED."""
    cdef Wide left = 0
    cdef Wide right = 0
    if first.kind != second.kind or first.kind == MISSING or first.kind == CONTAINER:
        return UNRELATED
    if first.kind == STRING:
        return texts_compare(first, second)
    if first.kind == FLOAT:
        return (first.real > second.real) - (first.real < second.real)
    if first.kind != NUMBER or first.size == second.size or first.digits == 0 or second.digits == 0:
        return sign_of(first.digits - second.digits)
    # A number that is too long for the common scale has the greater magnitude.
    if not rescale(first, max(first.size, second.size), &left):
        return sign_of(first.digits)
    if not rescale(second, max(first.size, second.size), &right):
        return -sign_of(second.digits)
    return sign_of(left - right)


# ---- within a row: the kind, and then the members that it uses

cdef inline void cell_write(Output* output, const Cell* cell) noexcept nogil:
    cdef size_t text_size = cell.size if cell.kind >= TIME else 0
    if not output_reserve(output, sizeof(Cell) + text_size):
        return
    cdef uint8_t* here = output.data + output.size
    here[0] = <uint8_t>cell.kind
    here += 1
    if cell.kind == FLOAT:
        memcpy(here, &cell.real, sizeof(double))
        here += sizeof(double)
    elif cell.kind > NULL_VALUE:
        memcpy(here, &cell.size, sizeof(uint32_t))
        here += sizeof(uint32_t)
        if cell.kind != STRING:
            memcpy(here, &cell.digits, sizeof(Wide))
            here += sizeof(Wide)
        if text_size:
            memcpy(here, cell.text, text_size)
    output.size = here + text_size - output.data


cdef inline const uint8_t* cell_read(const uint8_t* here, Cell* cell) noexcept nogil:
    """Read a cell, and return where the next one begins."""
    cell_set(cell, <Kind>here[0], 0)
    here += 1
    if cell.kind <= NULL_VALUE:
        return here
    if cell.kind == FLOAT:
        memcpy(&cell.real, here, sizeof(double))
        return here + sizeof(double)
    memcpy(&cell.size, here, sizeof(uint32_t))
    here += sizeof(uint32_t)
    if cell.kind != STRING:
        memcpy(&cell.digits, here, sizeof(Wide))
        here += sizeof(Wide)
    cell.text = here
    return here + cell.size if cell.kind >= TIME else here


cdef object cell_object(const Cell* cell):
    if cell.kind <= NULL_VALUE:
        return None
    if cell.kind == BOOLEAN:
        return cell.digits != 0
    if cell.kind == FLOAT:
        return cell.real
    if cell.kind != NUMBER:
        return PyUnicode_DecodeUTF8(<const char*>cell.text, cell.size, NULL)
    cdef object digits = <int64_t>cell.digits
    if not is_short(cell.digits):
        digits = <int64_t>(cell.digits >> 64)
        digits = (digits << 64) + <uint64_t>cell.digits
    return EXACT.scaleb(Decimal(digits), -<int>cell.size) if cell.size else digits
