"""The basic operations on a `FieldValue`: reading it as a number, time, text or sequence, and reporting errors.

A value has a `kind`, which decides what its other fields mean. A decimal has its mantissa in `integer` and its scale
in `size`. A date has its UTC ticks in `integer`, its offset in `number` and its kind of zone in `size`. A time span
has its ticks in `integer`, and a nonzero `size` if it is a time of day. A character is a string whose `integer` is
1.

Documents store times as strings, so the `value_*` readers of times also accept a string that spells one. A `Walk`
gives access by index to the items of any sequence: an array, a list, the members of an object, or the characters of
a string.
"""

from libc.math cimport fabs, isnan
from libc.stdio cimport snprintf
from libc.string cimport memcmp, memcpy, strlen

from pynori_core.base cimport E_EXPRESSION, OK, Output, error_set, output_init, output_release
from pynori_core.documents cimport TIMESTAMP_TEXT_SIZE, timestamp_format
from pynori_core.encoding cimport (
    BLITTABLE_DECIMAL, BLITTABLE_NUMBER_TEXT, BLITTABLE_OBJECT, FIELD_ARRAY, FIELD_OBJECT, blittable_decimal,
    blittable_name, blittable_open, blittable_slot, json_write, json_write_double,
)

cdef extern from "pynori_lower.h":
    unsigned int lower_beyond_ascii "pyn_lower"(unsigned int c) noexcept nogil

cdef extern from "Python.h":
    # Looks into a constant table; needs no interpreter lock.
    unsigned int upper_of_table "Py_UNICODE_TOUPPER"(unsigned int c) noexcept nogil

cdef extern from *:
    """
    #include <stdint.h>
    static inline int pyn_add(int64_t a, int64_t b, int64_t *r) { return __builtin_add_overflow(a, b, r); }
    static inline int pyn_subtract(int64_t a, int64_t b, int64_t *r) { return __builtin_sub_overflow(a, b, r); }
    static inline int pyn_multiply(int64_t a, int64_t b, int64_t *r) { return __builtin_mul_overflow(a, b, r); }

    #define PYN_DECIMAL_LIMIT 1000000000000000000LL      /* mantissas stay below */
    static const int64_t pyn_powers[19] = {
        1LL, 10LL, 100LL, 1000LL, 10000LL, 100000LL, 1000000LL, 10000000LL, 100000000LL, 1000000000LL, 10000000000LL,
        100000000000LL, 1000000000000LL, 10000000000000LL, 100000000000000LL, 1000000000000000LL, 10000000000000000LL,
        100000000000000000LL, 1000000000000000000LL};

    /* Bring a wide result into 18 digits, rounding the digits that go to even; 0 when its integer part is too long. */
    static int pyn_decimal_fit(__int128 wide, int scale, int64_t *mantissa, int *out_scale) {
        while (scale > 0 && wide % 10 == 0) { wide /= 10; scale--; }
        while (scale > 18 || wide >= PYN_DECIMAL_LIMIT || wide <= -PYN_DECIMAL_LIMIT) {
            int digit;
            if (scale == 0) return 0;
            digit = (int)(wide % 10);
            wide /= 10;
            scale--;
            if (digit > 5 || (digit == 5 && (wide & 1))) wide++;
            else if (digit < -5 || (digit == -5 && (wide & 1))) wide--;
        }
        *mantissa = (int64_t)wide;
        *out_scale = scale;
        return 1;
    }
    /* operation: 1 add, 2 subtract, 3 multiply, 4 divide, 5 remainder; 0 when 18 digits do not hold the result. */
    static int pyn_decimal(int operation, int64_t a, int a_scale, int64_t b, int b_scale, int64_t *mantissa,
                           int *scale) {
        __int128 x = a, y = b;
        int shift;
        if (operation == 3) return pyn_decimal_fit(x * y, a_scale + b_scale, mantissa, scale);
        if (operation == 4) {
            x *= pyn_powers[18];
            shift = a_scale + 18 - b_scale;
            x /= y;
            while (shift < 0) { x *= 10; shift++; }
            return pyn_decimal_fit(x, shift, mantissa, scale);
        }
        if (a_scale < b_scale) { x *= pyn_powers[b_scale - a_scale]; a_scale = b_scale; }
        else { y *= pyn_powers[a_scale - b_scale]; }
        x = operation == 1 ? x + y : operation == 2 ? x - y : x % y;
        return pyn_decimal_fit(x, a_scale, mantissa, scale);
    }
    static int pyn_decimal_order(int64_t a, int a_scale, int64_t b, int b_scale) {
        __int128 x = a, y = b;
        if (a_scale < b_scale) x *= pyn_powers[b_scale - a_scale];
        else y *= pyn_powers[a_scale - b_scale];
        return (x > y) - (x < y);
    }
    static inline double pyn_decimal_double(int64_t mantissa, int scale) {
        char text[32];
        if (mantissa < (1LL << 53) && mantissa > -(1LL << 53)) return (double)mantissa / (double)pyn_powers[scale];
        snprintf(text, sizeof text, "%llde-%d", (long long)mantissa, scale);
        return strtod(text, NULL);
    }
    """
    bint add_overflow "pyn_add"(int64_t a, int64_t b, int64_t* r) noexcept nogil
    bint subtract_overflow "pyn_subtract"(int64_t a, int64_t b, int64_t* r) noexcept nogil
    bint multiply_overflow "pyn_multiply"(int64_t a, int64_t b, int64_t* r) noexcept nogil
    bint decimal_compute "pyn_decimal"(int operation, int64_t a, int a_scale, int64_t b, int b_scale,
                                       int64_t* mantissa, int* scale) noexcept nogil
    int decimal_order "pyn_decimal_order"(int64_t a, int a_scale, int64_t b, int b_scale) noexcept nogil
    double decimal_double "pyn_decimal_double"(int64_t mantissa, int scale) noexcept nogil
    const int64_t DECIMAL_LIMIT "PYN_DECIMAL_LIMIT"
    const int64_t POWERS_OF_TEN "pyn_powers"[19]

cdef enum:
    NUMBER_TEXT_MAX = 40               # of a number
    DAY_TEXT_SIZE = 10                 # yyyy-MM-dd
    MOMENT_TEXT_MIN = 19               # yyyy-MM-ddTHH:mm:ss
    SPAN_TEXT_MIN = 8                  # hh:mm:ss

cdef const char* WEEKDAY_NAMES[7]
WEEKDAY_NAMES[:] = [b"Sunday", b"Monday", b"Tuesday", b"Wednesday", b"Thursday", b"Friday", b"Saturday"]


# ---- failures

cdef int work_fail(Work* work, const char* message) noexcept nogil:
    error_set(&work.error, E_EXPRESSION, b"%s (line %u, column %u)", message, work.position >> POSITION_COLUMN_BITS,
              work.position & ((1 << POSITION_COLUMN_BITS) - 1))
    return E_EXPRESSION


cdef int work_fail_kind(Work* work, const char* format, const FieldValue* value) noexcept nogil:
    cdef char text[160]
    snprintf(text, sizeof(text), format, kind_name(value.kind))
    return work_fail(work, text)


cdef int work_no_memory(Work* work) noexcept nogil:
    return work_fail(work, b"the evaluation exceeds the memory limit for one document")


cdef const char* kind_name(uint32_t kind) noexcept nogil:
    if kind <= FIELD_NULL:
        return b"null"
    if kind <= FIELD_TRUE:
        return b"a boolean"
    if kind == FIELD_INTEGER or kind == FIELD_DOUBLE or kind == VALUE_DECIMAL:
        return b"a number"
    if kind == FIELD_STRING:
        return b"a string"
    if kind == FIELD_ARRAY or kind == VALUE_LIST:
        return b"an array"
    if kind == VALUE_DATE:
        return b"a date"
    if kind == VALUE_SPAN:
        return b"a duration"
    if kind == VALUE_GROUP:
        return b"a group"
    if kind == VALUE_MUTABLE:
        return b"a collection"
    if kind == VALUE_WEEKDAY:
        return b"a day of the week"
    return b"an object"


cdef int count_steps(Work* work, size_t items) noexcept nogil:
    if items > SEQUENCE_ITEMS_MAX:
        return work_fail(work, b"a sequence exceeds the limit of items for one evaluation")
    if work.steps_left < items:
        work.steps_left = 0
        return work_fail(work, b"the evaluation exceeds the limit of steps for one document")
    work.steps_left -= items
    return OK


# ---- numbers

cdef double value_number(const FieldValue* value) noexcept nogil:
    if value.kind == VALUE_DECIMAL:
        return decimal_double(value.integer, <int>value.size)
    if value.kind == FIELD_DOUBLE:
        return value.number
    return <double>value.integer


cdef bint as_decimal(const FieldValue* value, int64_t* mantissa, int* scale) noexcept nogil:
    """Mantissa and scale of what is exact: decimals, integers of 18 digits, numbers of documents that are decimals."""
    if value.kind == VALUE_DECIMAL:
        mantissa[0] = value.integer
        scale[0] = <int>value.size
        return True
    if value.kind == FIELD_INTEGER:
        mantissa[0] = value.integer
        scale[0] = 0
        return -DECIMAL_LIMIT < value.integer < DECIMAL_LIMIT
    if value.kind == FIELD_DOUBLE and value.blittable.type == BLITTABLE_DECIMAL:
        return blittable_decimal(&value.blittable, mantissa, scale) == OK
    return False


cdef bint to_decimal(const FieldValue* value, int64_t* mantissa, int* scale) noexcept nogil:
    """Like `as_decimal`, but also convert a double, by its 15 leading digits, as a cast to decimal does."""
    if as_decimal(value, mantissa, scale):
        return True
    return value.kind == FIELD_DOUBLE and double_as_decimal(value.number, mantissa, scale)


cdef void set_decimal(FieldValue* out, int64_t mantissa, int scale) noexcept nogil:
    out.kind = VALUE_DECIMAL
    out.integer = mantissa
    out.size = <size_t>scale
    out.blittable.type = 0


cdef bint double_as_decimal(double number, int64_t* mantissa, int* scale) noexcept nogil:
    """A double as the decimal of its 15 leading digits, which is what such a cast means."""
    cdef char text[NUMBER_TEXT_MAX]
    cdef int64_t digits = 0
    cdef int places = 0
    cdef int exponent = 0
    cdef int index = 0
    cdef bint negative = False
    if isnan(number) or fabs(number) >= 1e15 or (number != 0 and fabs(number) < 1e-9):
        return False
    snprintf(text, sizeof(text), b"%.14e", number)
    if text[0] == c'-':
        negative = True
        index = 1
    while text[index] != c'e' and text[index] != 0:
        if c'0' <= text[index] <= c'9':
            digits = digits * 10 + (text[index] - c'0')
            places += 1
        index += 1
    if text[index] == c'e':
        index += 1
        exponent = 10 * (text[index + 1] - c'0') + (text[index + 2] - c'0')
        if text[index] == c'-':
            exponent = -exponent
    places = places - 1 - exponent
    while digits and places > 0 and digits % 10 == 0:
        digits //= 10
        places -= 1
    if digits == 0:
        places = 0
    while places < 0:
        digits *= 10
        places += 1
    if places > 18:
        return False
    mantissa[0] = -digits if negative else digits
    scale[0] = places
    return True


# ---- times

cdef bint value_date(const FieldValue* value, int64_t* ticks, bint* utc) noexcept nogil:
    if value.kind == VALUE_DATE:
        ticks[0] = value.integer
        utc[0] = value.size == ZONE_UTC or value.size == ZONE_OFFSET
        return True
    return value.kind == FIELD_STRING and date_parse(value.text, value.size, ticks, utc)


cdef bint value_moment(const FieldValue* value, Moment* moment) noexcept nogil:
    """Read a date, or a string in ISO format, as a Moment. Return False for anything else."""
    if value.kind == VALUE_DATE:
        moment.offset = <int64_t>value.number
        moment.clock = value.integer + moment.offset
        moment.zone = <int>value.size
        return True
    return value.kind == FIELD_STRING and moment_parse(value.text, value.size, moment)


cdef int set_moment(Work* work, FieldValue* out, const Moment* moment) noexcept nogil:
    if not (0 <= moment.clock <= TICKS_MAX and 0 <= moment.clock - moment.offset <= TICKS_MAX):
        return no_such_year(work)
    set_ticks(out, VALUE_DATE, moment.clock - moment.offset, False)
    out.number = <double>moment.offset
    out.size = <size_t>moment.zone
    return OK


cdef int no_such_year(Work* work) noexcept nogil:
    return work_fail(work, b"the date is outside the years 1 to 9999")


cdef inline bint may_spell_time(const FieldValue* value) noexcept nogil:
    """Test cheaply whether the value could be a string that spells a date or a time span."""
    return value.kind == FIELD_STRING and value.size >= SPAN_TEXT_MIN and c'-' <= value.text[0] <= c'9'


cdef bint value_span(const FieldValue* value, int64_t* ticks) noexcept nogil:
    """Read the ticks of a time span, or of a string that spells one with seconds. Return False for anything else."""
    cdef size_t index
    cdef int colons = 0
    if value.kind == VALUE_SPAN:
        ticks[0] = value.integer
        return True
    if not (may_spell_time(value) and span_parse(value.text, value.size, ticks)):
        return False
    for index in range(value.size):
        colons += value.text[index] == c':'
    return colons == 2


cdef bint value_weekday(const FieldValue* value, int64_t* number) noexcept nogil:
    """Read the number of a weekday, or of a string with its name. Return False for anything else."""
    cdef int day
    if value.kind == VALUE_WEEKDAY:
        number[0] = value.integer
        return True
    if value.kind == FIELD_STRING:
        for day in range(7):
            if value.size == strlen(WEEKDAY_NAMES[day]) and memcmp(value.text, WEEKDAY_NAMES[day], value.size) == 0:
                number[0] = day
                return True
    return False


cdef void set_weekday(FieldValue* out, int64_t number) noexcept nogil:
    """Set `out` to the weekday with this number, or to a plain integer if it is outside 0 to 6."""
    set_integer(out, number)
    if 0 <= number < 7:
        out.kind = VALUE_WEEKDAY


# ---- characters

cdef inline unsigned int next_character(const uint8_t* text, size_t size, size_t* at) noexcept nogil:
    """Decode the character of valid UTF-8 at `at`, and advance `at` past it."""
    if text[at[0]] >= 0x80:
        return next_wide_character(text, size, at)
    at[0] += 1
    return text[at[0] - 1]


cdef unsigned int next_wide_character(const uint8_t* text, size_t size, size_t* at) noexcept nogil:
    cdef unsigned int first = text[at[0]]
    cdef unsigned int c
    cdef size_t here = at[0]
    if first < 0xE0 and here + 1 < size:
        at[0] = here + 2
        return ((first & 0x1F) << 6) | (text[here + 1] & 0x3F)
    if first < 0xF0 and here + 2 < size:
        at[0] = here + 3
        return ((first & 0x0F) << 12) | (<unsigned int>(text[here + 1] & 0x3F) << 6) | (text[here + 2] & 0x3F)
    if here + 3 < size:
        at[0] = here + 4
        c = ((first & 0x07) << 18) | (<unsigned int>(text[here + 1] & 0x3F) << 12)
        return c | (<unsigned int>(text[here + 2] & 0x3F) << 6) | (text[here + 3] & 0x3F)
    at[0] = here + 1
    return first


cdef inline unsigned int lower_character(unsigned int c) noexcept nogil:
    if c < 0x80:
        return c | 0x20 if c'A' <= c <= c'Z' else c
    return lower_beyond_ascii(c)


cdef inline unsigned int upper_character(unsigned int c) noexcept nogil:
    """The upper-case character that leads back to this one; where there is none, such as for sharp s, itself."""
    cdef unsigned int upper
    if c < 0x80:
        return c & ~<unsigned int>0x20 if c'a' <= c <= c'z' else c
    upper = upper_of_table(c)
    return upper if upper >= 0x80 and lower_beyond_ascii(upper) == c else c


cdef inline size_t put_character(unsigned int c, uint8_t* target) noexcept nogil:
    if c < 0x80:
        target[0] = <uint8_t>c
        return 1
    if c < 0x800:
        target[0] = <uint8_t>(0xC0 | (c >> 6))
        target[1] = <uint8_t>(0x80 | (c & 0x3F))
        return 2
    if c < 0x10000:
        target[0] = <uint8_t>(0xE0 | (c >> 12))
        target[1] = <uint8_t>(0x80 | ((c >> 6) & 0x3F))
        target[2] = <uint8_t>(0x80 | (c & 0x3F))
        return 3
    target[0] = <uint8_t>(0xF0 | (c >> 18))
    target[1] = <uint8_t>(0x80 | ((c >> 12) & 0x3F))
    target[2] = <uint8_t>(0x80 | ((c >> 6) & 0x3F))
    target[3] = <uint8_t>(0x80 | (c & 0x3F))
    return 4


cdef int text_case(Work* work, const uint8_t* text, size_t size, bint upper, FieldValue* out) noexcept nogil:
    # A character of two bytes may become one of three; nothing grows by more than half.
    cdef uint8_t* made = <uint8_t*>arena_take(&work.arena, size + size // 2 + 4, 1)
    cdef size_t at = 0
    cdef size_t written = 0
    cdef unsigned int c
    if made == NULL:
        return work_no_memory(work)
    while at < size:
        c = next_character(text, size, &at)
        written += put_character(upper_character(c) if upper else lower_character(c), made + written)
    set_text(out, made, written)
    return OK


cdef int64_t units_of(const uint8_t* text, size_t size) noexcept nogil:
    cdef int64_t units = 0
    cdef size_t index
    for index in range(size):
        if text[index] & 0xC0 != 0x80:
            units += 2 if text[index] >= 0xF0 else 1
    return units


cdef inline bint is_character(const FieldValue* value) noexcept nogil:
    return value.kind == FIELD_STRING and value.blittable.type == 0 and value.integer == 1 and value.size != 0


cdef void take_character(const uint8_t* text, size_t size, size_t* at, FieldValue* out) noexcept nogil:
    cdef size_t start = at[0]
    next_character(text, size, at)
    set_text(out, text + start, at[0] - start)
    out.integer = 1


# ---- text

cdef int take_text(Work* work, const void* source, size_t size, const uint8_t** text, size_t* text_size) noexcept nogil:
    cdef uint8_t* made = <uint8_t*>arena_take(&work.arena, size, 1)
    if made == NULL:
        return work_no_memory(work)
    memcpy(made, source, size)
    text[0] = made
    text_size[0] = size
    return OK


cdef int decimal_format(int64_t mantissa, int scale, char* text) noexcept nogil:
    cdef char digits[NUMBER_TEXT_MAX]
    cdef uint64_t rest = <uint64_t>mantissa if mantissa >= 0 else <uint64_t>0 - <uint64_t>mantissa
    cdef int count = snprintf(digits, sizeof(digits), b"%0*llu", scale + 1, <unsigned long long>rest)
    cdef int size = 0
    if mantissa < 0:
        text[0] = c'-'
        size = 1
    memcpy(text + size, digits, <size_t>(count - scale))
    size += count - scale
    if scale:
        text[size] = c'.'
        memcpy(text + size + 1, digits + count - scale, <size_t>scale)
        size += scale + 1
    return size


cdef int double_format(double number, char* text) noexcept nogil:
    """The shortest text that reads back as the same number; whole ones without a point, as C# writes them."""
    cdef Output output
    cdef int size = 0
    if isnan(number):
        return snprintf(text, NUMBER_TEXT_MAX, b"NaN")
    if fabs(number) > 1.7976931348623157e308:
        return snprintf(text, NUMBER_TEXT_MAX, b"%s", b"-Infinity" if number < 0 else b"Infinity")
    output_init(&output, 0)
    json_write_double(&output, number)
    if output.size and output.size < NUMBER_TEXT_MAX:
        size = <int>output.size
        memcpy(text, output.data, output.size)
    output_release(&output)
    if size > 2 and text[size - 1] == c'0' and text[size - 2] == c'.':
        size -= 2
    return size


cdef int date_format(const FieldValue* date, char* text) noexcept nogil:
    """ISO text with the date's own zone."""
    cdef int minutes = <int>(<int64_t>fabs(date.number) // TICKS_PER_MINUTE)
    cdef int size = TIMESTAMP_TEXT_SIZE - 1
    timestamp_format(<uint64_t>(date.integer + <int64_t>date.number), text)
    if date.size == ZONE_OFFSET:
        text[size] = c'-' if date.number < 0 else c'+'
        return size + 1 + snprintf(text + size + 1, 24, b"%02d:%02d", minutes // 60, minutes % 60)
    return DAY_TEXT_SIZE if date.size == ZONE_DAY else size + (date.size == ZONE_UTC)


cdef int json_text(Work* work, const BlittableValue* value, const uint8_t** text, size_t* size) noexcept nogil:
    cdef Output output
    cdef int code
    output_init(&output, work.arena.limit_bytes)
    code = json_write(&output, value)
    if code == OK:
        code = take_text(work, output.data, output.size, text, size)
    else:
        code = work_no_memory(work)
    output_release(&output)
    return code


cdef int value_text(Work* work, const FieldValue* value, const uint8_t** text, size_t* size) noexcept nogil:
    cdef char made[2 * NUMBER_TEXT_MAX]
    cdef int made_size
    text[0] = NULL
    size[0] = 0
    value = contents_of(value)
    if value.kind <= FIELD_NULL:
        return OK
    if value.kind == FIELD_STRING:
        text[0] = value.text
        size[0] = value.size
        return OK
    if value.kind == FIELD_TRUE or value.kind == FIELD_FALSE:
        return take_text(work, b"True" if value.kind == FIELD_TRUE else b"False",
                         4 if value.kind == FIELD_TRUE else 5, text, size)
    if value.blittable.type == BLITTABLE_DECIMAL or value.blittable.type == BLITTABLE_NUMBER_TEXT or (
            value.blittable.type >= BLITTABLE_OBJECT):
        return json_text(work, &value.blittable, text, size)
    if value.kind == FIELD_INTEGER:
        made_size = snprintf(made, sizeof(made), b"%lld", <long long>value.integer)
    elif value.kind == FIELD_DOUBLE:
        made_size = double_format(value.number, made)
    elif value.kind == VALUE_DECIMAL:
        made_size = decimal_format(value.integer, <int>value.size, made)
    elif value.kind == VALUE_DATE:
        made_size = date_format(value, made)
    elif value.kind == VALUE_SPAN:
        made_size = span_format(value.integer, made)
        if value.size and made_size == SPAN_TEXT_MIN:
            made_size += snprintf(made + made_size, 9, b".0000000")
    elif value.kind == VALUE_WEEKDAY:
        made_size = snprintf(made, sizeof(made), b"%s", WEEKDAY_NAMES[value.integer])
    else:
        return work_fail_kind(work, b"%s cannot be converted to a string", value)
    return take_text(work, made, <size_t>made_size, text, size)


cdef int value_plain(Work* work, const FieldValue* value, FieldValue* out) noexcept nogil:
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    cdef int code = OK
    if value.kind == VALUE_DATE and value.size == ZONE_OFFSET:
        set_ticks(out, VALUE_DATE, value.integer, True)
        value = out
    if value.kind == VALUE_DATE or value.kind == VALUE_SPAN or value.kind == VALUE_WEEKDAY:
        code = value_text(work, value, &text, &size)
        set_text(out, text, size)
    elif value.kind == VALUE_DECIMAL:
        if value.size == 0:
            set_integer(out, value.integer)
        else:
            set_double(out, decimal_double(value.integer, <int>value.size))
    else:
        out[0] = value[0]
    return code


# ---- sequences

cdef int walk_open(Work* work, const FieldValue* source, Walk* walk) noexcept nogil:
    walk.items = NULL
    walk.count = 0
    walk.entries = False
    if source.kind == FIELD_ARRAY or source.kind == FIELD_OBJECT:
        walk.container = source.blittable
        if source.blittable.offset:
            blittable_open(&source.blittable, &walk.table)
            walk.count = walk.table.count
        walk.entries = source.kind == FIELD_OBJECT
        return OK
    if source.kind == VALUE_LIST or source.kind == VALUE_DICTIONARY:
        walk.items = list_items(source)
        walk.count = source.size
        return OK
    if source.kind == VALUE_MUTABLE:
        return walk_open(work, contents_of(source), walk)
    if source.kind == VALUE_GROUP:
        return walk_open(work, &list_items(source)[1], walk)
    if source.kind == FIELD_STRING:
        return walk_characters(work, source, walk)
    if is_nothing(source):
        return OK
    return work_fail_kind(work, b"expected a sequence, got %s", source)


cdef int walk_item(Work* work, const Walk* walk, size_t index, FieldValue* out) noexcept nogil:
    cdef BlittableValue item
    cdef FieldValue* pair
    cdef const uint8_t* name
    cdef size_t name_size = 0
    if walk.items != NULL:
        out[0] = walk.items[index]
        return OK
    blittable_slot(&walk.container, &walk.table, <uint32_t>index, &item)
    if not walk.entries:
        set_blittable(out, &item)
        return OK
    pair = take_values(work, 2)
    if pair == NULL:
        return work_no_memory(work)
    name = blittable_name(&walk.table, <uint32_t>index, &name_size)
    set_text(&pair[0], name, name_size)
    set_blittable(&pair[1], &item)
    set_list(out, VALUE_ENTRY, pair, 2)
    return OK


cdef int walk_characters(Work* work, const FieldValue* source, Walk* walk) noexcept nogil:
    cdef FieldValue* items
    cdef size_t at = 0
    cdef int code = count_steps(work, source.size)
    if code != OK:
        return code
    items = take_values(work, source.size)
    if items == NULL:
        return work_no_memory(work)
    while at < source.size:
        take_character(source.text, source.size, &at, &items[walk.count])
        walk.count += 1
    walk.items = items
    return OK
