"""Write dates, time spans and numbers by the format strings of .NET, in the invariant culture.

`write_formatted` is the entry point. A *standard* format is a single letter, for numbers with an optional precision.
Any other is a *custom* format, which is interpreted character by character. Numbers are first converted to decimal
`Digits`, and rounded in that form.

Output goes to a `Writing`, a text that grows in the evaluation's arena. It keeps its first failure and ignores later
writes, so callers need only check the result of `writing_close`. A `Pattern` is a borrowed span of text.
"""

from libc.math cimport fabs, isfinite
from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.stdio cimport snprintf
from libc.stdlib cimport atoi
from libc.string cimport memcpy, strchr, strlen

from pynori_core.base cimport OK, arena_take
from pynori_core.encoding cimport FIELD_DOUBLE, FIELD_INTEGER, FIELD_STRING

cdef enum:
    FORMAT_SIZE_MAX = 256          # bytes of a format
    FRACTION_DIGITS = 7            # of a second
    DIGITS_EXACT = 120             # of a double that a standard format rounds
    DIGITS_CUSTOM = 15             # of a double that a custom format rounds

cdef const char* MONTH_NAMES[12]
MONTH_NAMES[:] = [
    b"January", b"February", b"March", b"April", b"May", b"June", b"July", b"August", b"September", b"October",
    b"November", b"December",
]

# The standard formats of dates: a letter, and at the same position what it stands for.
cdef const char* DATE_LETTERS = b"dDfFgGmMoOrRstTuUyY"
cdef const char* DATE_PATTERNS[19]
DATE_PATTERNS[:] = [
    b"MM/dd/yyyy", b"dddd, dd MMMM yyyy", b"dddd, dd MMMM yyyy HH:mm", b"dddd, dd MMMM yyyy HH:mm:ss",
    b"MM/dd/yyyy HH:mm", b"MM/dd/yyyy HH:mm:ss", b"MMMM dd", b"MMMM dd", b"yyyy-MM-ddTHH:mm:ss.fffffffK",
    b"yyyy-MM-ddTHH:mm:ss.fffffffK", b"ddd, dd MMM yyyy HH:mm:ss 'GMT'", b"ddd, dd MMM yyyy HH:mm:ss 'GMT'",
    b"yyyy-MM-ddTHH:mm:ss", b"HH:mm", b"HH:mm:ss", b"yyyy-MM-dd HH:mm:ssZ", b"dddd, dd MMMM yyyy HH:mm:ss",
    b"yyyy MMMM", b"yyyy MMMM",
]


# ---- text that grows in the arena

cdef struct Writing:
    Work* work
    uint8_t* data
    size_t size
    size_t capacity
    int code                       # the first failure; nothing is written after it

cdef struct Pattern:
    const uint8_t* text
    size_t size


cdef inline Writing writing_open(Work* work) noexcept nogil:
    cdef Writing made
    made.work = work
    made.data = <uint8_t*>b""
    made.size = made.capacity = 0
    made.code = OK
    return made


cdef inline int writing_close(const Writing* out, FieldValue* value) noexcept nogil:
    set_text(value, out.data, out.size)
    return out.code


cdef void writing_fail(Writing* out, const char* message) noexcept nogil:
    if out.code == OK:
        out.code = work_fail(out.work, message)


cdef void write_bytes(Writing* out, const void* data, size_t size) noexcept nogil:
    cdef uint8_t* grown
    if out.code != OK or size == 0:
        return
    if size > out.capacity - out.size:
        out.capacity = 2 * out.size + size + 32
        grown = <uint8_t*>arena_take(&out.work.arena, out.capacity, 1)
        if grown == NULL:
            out.code = work_no_memory(out.work)
            return
        if out.size:
            memcpy(grown, out.data, out.size)
        out.data = grown
    memcpy(out.data + out.size, data, size)
    out.size += size


cdef void write_byte(Writing* out, uint8_t c) noexcept nogil:
    write_bytes(out, &c, 1)


cdef void write_repeated(Writing* out, const void* data, size_t size, int64_t count) noexcept nogil:
    if count > 0 and out.code == OK:
        out.code = count_steps(out.work, <size_t>count)
    while count > 0 and out.code == OK:
        write_bytes(out, data, size)
        count -= 1


cdef void write_integer(Writing* out, int64_t number, int64_t width) noexcept nogil:
    """Write the magnitude of a number, padded with leading zeros to `width` digits."""
    cdef char digits[NUMBER_TEXT_MAX]
    cdef int size = snprintf(digits, sizeof(digits), b"%llu", <unsigned long long>magnitude(number))
    write_repeated(out, b"0", 1, width - size)
    write_bytes(out, digits, <size_t>size)


cdef inline uint64_t magnitude(int64_t number) noexcept nogil:
    return <uint64_t>number if number >= 0 else <uint64_t>0 - <uint64_t>number


cdef inline Pattern pattern_of(const char* text) noexcept nogil:
    cdef Pattern made
    made.text = <const uint8_t*>text
    made.size = strlen(text)
    return made


cdef size_t literal_end(Pattern pattern, size_t at) noexcept nogil:
    """The end of the byte at this place, of the escape, or of the text in quotes."""
    cdef uint8_t first = pattern.text[at]
    at += 1
    if first == c'"' or first == c"'":
        while at < pattern.size and pattern.text[at] != first:
            at += 1
        return at + 1
    return at + (first == c'\\')


cdef size_t write_literal(Writing* out, Pattern pattern, size_t at) noexcept nogil:
    """Write the literal byte, escape or quoted text at `at`, and return the position after it."""
    cdef size_t end = literal_end(pattern, at)
    if end > pattern.size:
        writing_fail(out, b"the format ends within quotes or an escape")
    elif end == at + 1 or pattern.text[at] == c'\\':
        write_byte(out, pattern.text[end - 1])
    else:
        write_bytes(out, pattern.text + at + 1, end - at - 2)
    return end


# ---- any value

cdef inline void write_value(Writing* out, const FieldValue* value) noexcept nogil:
    """As ToString() writes it."""
    if value.kind == FIELD_STRING and not may_spell_time(value):
        write_bytes(out, value.text, value.size)
    else:
        write_formatted(out, value, pattern_of(b""))


cdef void write_typed(Writing* out, const FieldValue* value) noexcept nogil:
    """As write_value in code with static types, where a string that spells a date is a string."""
    if value.kind == FIELD_STRING:
        write_bytes(out, value.text, value.size)
    else:
        write_value(out, value)


cdef void write_formatted(Writing* out, const FieldValue* value, Pattern pattern) noexcept nogil:
    """As ToString(format) writes it. A value of a kind without formats ignores the pattern."""
    cdef Moment moment
    cdef int64_t ticks = 0
    if pattern.size > FORMAT_SIZE_MAX:
        writing_fail(out, b"a format can have at most 256 bytes")
    elif value_moment(value, &moment) and (pattern.size or value.kind == VALUE_DATE or value.size >= MOMENT_TEXT_MIN):
        write_moment(out, moment, pattern)
    elif value.kind == VALUE_SPAN and value.size:
        write_time_of_day(out, value, pattern)
    elif pattern.size and value_span(value, &ticks):
        write_span(out, ticks, pattern)
    elif pattern.size and is_number(value) and isfinite(value_number(value)):
        write_number(out, value, pattern)
    elif value.kind == VALUE_WEEKDAY and is_letter(pattern, c'd'):
        write_integer(out, value.integer, 1)
    else:
        write_plain(out, value)


cdef void write_plain(Writing* out, const FieldValue* value) noexcept nogil:
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    if out.code == OK:
        out.code = value_text(out.work, value, &text, &size)
    write_bytes(out, text, size)


cdef inline bint is_letter(Pattern pattern, uint8_t lower) noexcept nogil:
    return pattern.size == 1 and pattern.text[0] | 0x20 == lower


# ---- dates and time spans

cdef void write_moment(Writing* out, Moment moment, Pattern pattern) noexcept nogil:
    cdef const char* letter
    if pattern.size == 0 and moment.zone == ZONE_OFFSET:
        pattern = pattern_of(b"MM/dd/yyyy HH:mm:ss zzz")
    elif pattern.size == 0:
        pattern = pattern_of(b"d" if moment.zone == ZONE_DAY else b"G")
    elif moment.zone == ZONE_DAY and is_letter(pattern, c'o'):
        pattern = pattern_of(b"yyyy-MM-dd")
    if pattern.size == 1:
        letter = strchr(DATE_LETTERS, pattern.text[0])
        if letter == NULL or letter[0] == 0:
            writing_fail(out, b"the format is not a valid date format")
            return
        if is_letter(pattern, c'r') or is_letter(pattern, c'u'):
            moment.clock -= moment.offset
        pattern = pattern_of(DATE_PATTERNS[letter - DATE_LETTERS])
    write_time_parts(out, &moment, -1, pattern)


cdef void write_time_of_day(Writing* out, const FieldValue* value, Pattern pattern) noexcept nogil:
    if is_letter(pattern, c'o'):
        write_plain(out, value)
    else:
        write_moment(out, local_moment(value.integer), pattern if pattern.size else pattern_of(b"t"))


cdef inline Moment local_moment(int64_t clock) noexcept nogil:
    cdef Moment made
    made.clock = clock
    made.offset = 0
    made.zone = ZONE_UNKNOWN
    return made


cdef void write_span(Writing* out, int64_t ticks, Pattern pattern) noexcept nogil:
    cdef char text[SPAN_TEXT_MAX]
    cdef Moment rest = local_moment(<int64_t>magnitude(ticks % TICKS_PER_DAY))
    cdef int64_t days = <int64_t>magnitude(ticks // TICKS_PER_DAY)
    if is_letter(pattern, c'g'):
        write_repeated(out, b"-", 1, ticks < 0)
        if pattern.text[0] == c'G':
            pattern = pattern_of(b"d:hh:mm:ss.fffffff")
        else:
            pattern = pattern_of(b"d:h:mm:ss.FFFFFFF" if days else b"h:mm:ss.FFFFFFF")
    if pattern.size > 1:
        write_time_parts(out, &rest, days, pattern)
    elif pattern.text[0] == c'c' or is_letter(pattern, c't'):
        write_bytes(out, text, <size_t>span_format(ticks, text))
    else:
        writing_fail(out, b"the format is not a valid TimeSpan format")


cdef void write_time_parts(Writing* out, const Moment* moment, int64_t span_days, Pattern pattern) noexcept nogil:
    """A custom format. span_days: the whole days of a time span whose rest is the moment; -1 for a date."""
    cdef size_t at = 0
    cdef int count
    cdef uint8_t letter
    while at < pattern.size:
        letter = pattern.text[at]
        count = 1
        while at + count < pattern.size and pattern.text[at + count] == letter:
            count += 1
        if span_days >= 0 and letter == c'd':
            write_integer(out, span_days, count)
        elif not write_time_part(out, moment, <uint8_t>c'H' if span_days >= 0 and letter == c'h' else letter, count):
            at = write_literal(out, pattern, at)
            continue
        at += count


cdef bint write_time_part(Writing* out, const Moment* moment, uint8_t letter, int count) noexcept nogil:
    """What a run of one letter stands for; False when it stands for itself."""
    cdef int64_t clock = moment.clock
    cdef int64_t hour = date_part(clock, PART_HOUR)
    cdef int width = 1 if count == 1 else 2
    cdef const char* name
    if letter == c'y':
        write_integer(out, date_part(clock, PART_YEAR) % (100 if count <= 2 else 10000), count)
    elif (letter == c'M' or letter == c'd') and count > 2:
        if letter == c'M':
            name = MONTH_NAMES[date_part(clock, PART_MONTH) - 1]
        else:
            name = WEEKDAY_NAMES[date_part(clock, PART_DAY_OF_WEEK)]
        write_bytes(out, name, 3 if count == 3 else strlen(name))
    elif letter == c'M' or letter == c'd':
        write_integer(out, date_part(clock, PART_MONTH if letter == c'M' else PART_DAY), width)
    elif letter == c'H' or letter == c'h':
        write_integer(out, hour if letter == c'H' else (hour + 11) % 12 + 1, width)
    elif letter == c'm' or letter == c's':
        write_integer(out, date_part(clock, PART_MINUTE if letter == c'm' else PART_SECOND), width)
    elif letter == c'f' or letter == c'F':
        write_fraction(out, clock % TICKS_PER_SECOND, count, letter == c'F')
    elif letter == c't':
        write_byte(out, c'A' if hour < 12 else c'P')
        write_repeated(out, b"M", 1, width - 1)
    elif letter == c'g':
        write_bytes(out, b"A.D.", 4)
    elif letter == c'z' or (letter == c'K' and moment.zone == ZONE_OFFSET):
        write_byte(out, c'-' if moment.offset < 0 else c'+')
        write_integer(out, moment.offset // TICKS_PER_HOUR, 2 if letter == c'K' else width)
        if letter == c'K' or count > 2:
            write_byte(out, c':')
            write_integer(out, moment.offset // TICKS_PER_MINUTE % 60, 2)
    elif letter == c'K':
        write_repeated(out, b"Z", 1, moment.zone == ZONE_UTC)
    else:
        return letter == c'%'
    return True


cdef void write_fraction(Writing* out, int64_t ticks, int count, bint trimmed) noexcept nogil:
    if count > FRACTION_DIGITS:
        writing_fail(out, b"a format can show at most seven fractional digits of a second")
        return
    ticks //= POWERS_OF_TEN[FRACTION_DIGITS - count]
    while trimmed and count and ticks % 10 == 0:
        ticks //= 10
        count -= 1
    if count:
        write_integer(out, ticks, count)
    elif out.size and out.data[out.size - 1] == c'.':
        out.size -= 1


# ---- numbers

cdef struct Digits:                # 0.text times ten to the power of `point`
    char text[DIGITS_EXACT + 16]   # no zero at either end
    int count                      # 0: the number is zero
    int point
    bint negative
    bint is_double


cdef void digits_of(const FieldValue* value, int precision, Digits* digits) noexcept nogil:
    """Convert a number to decimal digits. A double is rounded to `precision` significant digits."""
    cdef int index, point_size
    digits.is_double = value.kind == FIELD_DOUBLE
    digits.negative = value_number(value) < 0
    if digits.is_double:
        snprintf(digits.text, sizeof(digits.text), b"%.*e", precision - 1, fabs(value.number))
        point_size = <int>(strchr(digits.text, c'e') - digits.text) - precision    # the locale decides
        digits.point = atoi(&digits.text[precision + point_size + 1]) + 1
        digits.count = precision
        for index in range(1, precision):
            digits.text[index] = digits.text[index + point_size]
    else:
        digits.count = snprintf(digits.text, sizeof(digits.text), b"%llu", <unsigned long long>magnitude(value.integer))
        digits.point = digits.count - (<int>value.size if value.kind == VALUE_DECIMAL else 0)
    digits_round(digits, digits.count, False)


cdef void digits_round(Digits* digits, int kept, bint to_even) noexcept nogil:
    """Round to `kept` leading digits. A tie goes to the even digit if `to_even`, else away from zero."""
    cdef bint up = digit_at(digits, kept) >= c'5'
    if to_even and kept + 1 == digits.count and digit_at(digits, kept) == c'5':
        up = digit_at(digits, kept - 1) & 1
    digits.count = max(0, min(kept, digits.count))
    while digits.count and digits.text[digits.count - 1] == (c'9' if up else c'0'):
        digits.count -= 1
    if up and digits.count:
        digits.text[digits.count - 1] += 1
    elif up:
        digits.text[0] = c'1'
        digits.count = 1
        digits.point += 1
    elif digits.count == 0:
        digits.point = 0
        digits.negative = digits.negative and digits.is_double


cdef inline uint8_t digit_at(const Digits* digits, int index) noexcept nogil:
    return <uint8_t>digits.text[index] if 0 <= index < digits.count else <uint8_t>c'0'


cdef void write_whole_digits(Writing* out, const Digits* digits, int high, int low, bint grouped) noexcept nogil:
    """The digits before the point from place `high` down to `low`; the ones have place 1."""
    cdef int place
    for place in range(high, low - 1, -1):
        write_byte(out, digit_at(digits, digits.point - place))
        if grouped and place > 1 and place % 3 == 1:
            write_byte(out, c',')


cdef void write_fixed(Writing* out, Digits* digits, int places, bint grouped) noexcept nogil:
    cdef int index
    digits_round(digits, digits.point + places, digits.is_double)
    write_repeated(out, b"-", 1, digits.negative)
    write_whole_digits(out, digits, max(1, digits.point), 1, grouped)
    write_repeated(out, b".", 1, places > 0)
    for index in range(places):
        write_byte(out, digit_at(digits, digits.point + index))


cdef void write_number(Writing* out, const FieldValue* value, Pattern pattern) noexcept nogil:
    """A standard format is a letter with up to two digits. Any other is a custom one."""
    cdef Digits digits
    cdef int64_t precision = 0
    cdef uint8_t letter = pattern.text[0] | 0x20
    if not (c'a' <= letter <= c'z' and pattern.size <= 3
            and read_digits(pattern.text + 1, <int>pattern.size - 1, &precision)):
        write_custom_number(out, value, pattern)
        return
    digits_of(value, DIGITS_EXACT, &digits)
    if letter == c'f' or letter == c'n' or letter == c'p':
        digits.point += 2 * (letter == c'p')
        write_fixed(out, &digits, 2 if pattern.size == 1 else <int>precision, letter != c'f')
        write_repeated(out, b" %", 2, letter == c'p')
    elif letter == c'e':
        write_scientific(out, &digits, 6 if pattern.size == 1 else <int>precision, pattern.text[0])
    elif letter == c'd' and value.kind == FIELD_INTEGER:
        write_repeated(out, b"-", 1, digits.negative)
        write_integer(out, value.integer, precision)
    elif letter == c'x' and value.kind == FIELD_INTEGER:
        digits.count = snprintf(digits.text, sizeof(digits.text), b"%0*llx" if pattern.text[0] == c'x' else b"%0*llX",
                                <int>precision, <unsigned long long>value.integer)
        write_bytes(out, digits.text, <size_t>digits.count)
    elif (letter == c'g' or letter == c'r') and pattern.size == 1:
        write_plain(out, value)
    else:
        writing_fail(out, b"the format of a number must be E, F, G, N, P or R, for an integer also D or X")


cdef void write_scientific(Writing* out, Digits* digits, int places, uint8_t letter) noexcept nogil:
    cdef int exponent
    digits_round(digits, places + 1, digits.is_double)
    exponent = digits.point - 1 if digits.count else 0
    digits.point = 1
    write_fixed(out, digits, places, False)
    write_byte(out, letter)
    write_byte(out, c'-' if exponent < 0 else c'+')
    write_integer(out, exponent, 3)


cdef struct Layout:                # of a custom format of numbers
    int whole                      # places before the point
    int whole_min                  # those of them that show a zero
    int places                     # behind the point
    int places_min
    int shift                      # the power of ten by which % and commas before the point scale the number
    bint grouped


cdef bint layout_of(Pattern pattern, Layout* layout) noexcept nogil:
    """Analyse a custom number format. Return False if it has sections or an exponent, which are not supported."""
    cdef size_t at = 0
    cdef int commas = 0
    cdef bint behind = False
    cdef uint8_t c
    layout.whole = layout.whole_min = layout.places = layout.places_min = layout.shift = 0
    layout.grouped = False
    while at < pattern.size:
        c = pattern.text[at]
        at = literal_end(pattern, at)
        if c == c';' or (c | 0x20 == c'e' and at < pattern.size and pattern.text[at] in b"+-0"):
            return False
        if c in b"0#" and behind:
            layout.places += 1
            if c == c'0':
                layout.places_min = layout.places
        elif c in b"0#":
            layout.whole += 1
            layout.whole_min += c == c'0' or layout.whole_min > 0
            layout.grouped = layout.grouped or commas > 0
            commas = 0
        commas += c == c',' and layout.whole > 0 and not behind
        layout.shift += 2 * (c == c'%')
        behind = behind or c == c'.'
    layout.shift -= 3 * commas
    return True


cdef void write_custom_number(Writing* out, const FieldValue* value, Pattern pattern) noexcept nogil:
    cdef Layout layout
    cdef Digits digits
    cdef size_t at = 0
    cdef int place                 # of the next 0 or #: 1 the ones, 0 the tenths
    cdef int left                  # digits before the point that are not written yet
    cdef int shown                 # digits behind the point
    if not layout_of(pattern, &layout):
        writing_fail(out, b"a custom format of numbers cannot have sections or an exponent")
        return
    digits_of(value, DIGITS_CUSTOM, &digits)
    digits.point += layout.shift
    digits_round(&digits, digits.point + layout.places, False)
    write_repeated(out, b"-", 1, digits.negative)
    place = layout.whole
    left = max(digits.point, layout.whole_min)
    shown = max(digits.count - digits.point, layout.places_min)
    while at < pattern.size:
        if pattern.text[at] not in b"0#.,":
            at = write_literal(out, pattern, at)
            continue
        if pattern.text[at] != c',':
            write_whole_digits(out, &digits, left, max(place, 1), layout.grouped)
            left = min(left, place - 1)
        if pattern.text[at] == c'.':
            write_repeated(out, b".", 1, place == 0 and shown > 0)
        elif pattern.text[at] != c',':
            if 0 <= -place < shown:
                write_byte(out, digit_at(&digits, digits.point - place))
            place -= 1
        at += 1
