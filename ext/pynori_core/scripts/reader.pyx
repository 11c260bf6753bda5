"""Builds JavaScript values from JSON in UTF-8, as JSON.parse does, and remembers the spellings of numbers.

The reader declines a text that is invalid, is nested very deeply, or has a number that a double cannot hold exactly.
The prelude then reads that text itself, and so words all errors and keeps the digits of long numbers.

It can also read objects partially. It then skips the properties that are not wanted, without validating their values.
"""

from libc.math cimport fabs

cdef extern from *:
    int trailing_zeros "__builtin_ctzll"(uint64_t word) noexcept nogil

cdef enum:
    READ_DEPTH_MAX = 64
    EXACT_DIGITS_MAX = 15       # any decimal with so many significant digits survives the trip through a double
    PLAIN_ZEROS_MAX = 5         # JavaScript writes 0.000001, and 1e-7
    NAME_SLOTS = 256
    CACHED_NAME_SIZE_MAX = 27

cdef uint64_t EACH_BYTE = 0x0101010101010101ULL
cdef double SAFE_INTEGER_END = 9007199254740992.0
cdef double NORMAL_NUMBER_MIN = 1e-300
cdef double[16] POWERS_OF_TEN = [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15]

cdef struct CachedName:
    Atom atom                   # owned; NO_ATOM: the slot is free
    uint8_t size
    char text[CACHED_NAME_SIZE_MAX]

cdef struct Selection:
    Value wanted                # borrowed; an object without a prototype that has `true` under each name to read
    uint32_t partial_class      # of the objects that are read partially
    int levels                  # of nested objects that are read partially; 0: everything is read

cdef struct Reader:
    Context context
    Spellings* spellings
    CachedName* names           # NAME_SLOTS names of properties, by a hash of their text
    const char* next
    const char* end
    bint allows_large_numbers   # from 2^53 on, if they are spelled as JavaScript spells them
    Selection selection         # its `levels` count from the value that comes next

cdef struct NumberText:
    const char* start
    size_t size
    uint64_t mantissa           # all digits before the exponent; meaningless beyond EXACT_DIGITS_MAX of them
    size_t digit_count          # without leading zeros
    size_t fraction_size
    bint is_negative
    bint has_exponent


cdef inline Value declined() noexcept nogil:
    """JSON has no undefined, so that can stand for a text that the reader leaves to the prelude."""
    return undefined()


cdef inline bint is_read(Value value) noexcept nogil:
    return value.tag != TAG_EXCEPTION and value.tag != TAG_UNDEFINED


cdef inline Selection everything() noexcept nogil:
    return Selection(undefined(), 0, 0)


cdef Value read_json(
    Context context,
    Spellings* spellings,
    CachedName* names,
    const char* text,
    size_t size,
    bint allows_large_numbers,
    Selection selection,
) noexcept nogil:
    """Return the value of a text, undefined if the reader declines it, or an exception."""
    cdef Reader reader = Reader(context, spellings, names, text, text + size, allows_large_numbers, selection)
    cdef Value value = read_value(&reader, place_in(undefined(), 0, False), 0)
    peek(&reader)
    if is_read(value) and reader.next != reader.end:
        release(context, value)
        return declined()
    return value


cdef inline char peek(Reader* reader) noexcept nogil:
    """Skip white space, and return the next byte, or NUL at the end."""
    cdef char byte
    while reader.next < reader.end:
        byte = reader.next[0]
        if byte != c' ' and byte != c'\n' and byte != c'\t' and byte != c'\r':
            return byte
        reader.next += 1
    return 0


cdef inline bint skip(Reader* reader, char byte) noexcept nogil:
    """Move past this byte if it comes next, and return whether it did."""
    if peek(reader) != byte:
        return False
    reader.next += 1
    return True


cdef Value read_value(Reader* reader, Place place, int depth) noexcept nogil:
    cdef char first = peek(reader)
    if first == c'"':
        return read_string(reader)
    if first == c'{' or first == c'[':
        if depth >= READ_DEPTH_MAX:
            return declined()
        return read_object(reader, depth + 1) if first == c'{' else read_array(reader, depth + 1)
    if first == c't':
        return read_word(reader, "true", 4, tagged(TAG_BOOL, 1))
    if first == c'f':
        return read_word(reader, "false", 5, tagged(TAG_BOOL, 0))
    if first == c'n':
        return read_word(reader, "null", 4, tagged(TAG_NULL, 0))
    return read_number(reader, place)


cdef inline Value read_word(Reader* reader, const char* word, size_t size, Value value) noexcept nogil:
    if <size_t>(reader.end - reader.next) < size or memcmp(reader.next, word, size) != 0:
        return declined()
    reader.next += size
    return value


cdef Value read_object(Reader* reader, int depth) noexcept nogil:
    cdef bint is_partial = reader.selection.levels > 0
    cdef Value holder
    cdef Value outcome
    if is_partial:
        holder = js.NewObjectClass(reader.context, reader.selection.partial_class)
    else:
        holder = js.NewObject(reader.context)
    reader.next += 1
    if holder.tag == TAG_EXCEPTION or skip(reader, c'}'):
        return holder
    reader.selection.levels -= 1
    outcome = read_property(reader, holder, is_partial, depth)
    while is_read(outcome) and skip(reader, c','):
        outcome = read_property(reader, holder, is_partial, depth)
    reader.selection.levels += 1
    return close_holder(reader, holder, outcome, c'}')


cdef inline Value read_property(Reader* reader, Value holder, bint is_partial, int depth) noexcept nogil:
    """Add the next property to an object. Return the object as a borrowed value, or why that has failed."""
    cdef Atom name = NO_ATOM
    cdef Value value = read_name(reader, &name)
    if not is_read(value):
        return value
    if is_partial and not is_wanted(reader.context, reader.selection.wanted, name):
        js.FreeAtom(reader.context, name)
        return holder if skip(reader, c':') and skip_value(reader) else declined()
    value = read_value(reader, place_in(holder, name, False), depth) if skip(reader, c':') else declined()
    if is_read(value):
        if js.DefinePropertyValue(reader.context, holder, name, value, ORDINARY_PROPERTY | WITHOUT_HOOKS) < 0:
            value = exception()
        else:
            value = holder
    js.FreeAtom(reader.context, name)
    return value


cdef inline bint is_wanted(Context context, Value wanted, Atom name) noexcept nogil:
    cdef Value mark = js.GetProperty(context, wanted, name)
    release(context, mark)
    return mark.tag != TAG_UNDEFINED


cdef bint skip_value(Reader* reader) noexcept nogil:
    """Move to the comma or the brace after the value of a property. Return False if the text ends before it."""
    cdef size_t open_count = 0
    cdef bint has_escapes
    cdef const char* closing_quote
    cdef char byte
    while reader.next < reader.end:
        byte = reader.next[0]
        if byte == c'"':
            closing_quote = find_string_end(reader, &has_escapes)
            if closing_quote == NULL:
                return False
            reader.next = closing_quote
        elif byte == c'{' or byte == c'[':
            open_count += 1
        elif byte == c'}' or byte == c']':
            if open_count == 0:
                return True
            open_count -= 1
        elif byte == c',' and open_count == 0:
            return True
        reader.next += 1
    return False


cdef Value read_array(Reader* reader, int depth) noexcept nogil:
    cdef Value holder = js.NewArray(reader.context)
    cdef Value item
    cdef uint32_t index = 0
    reader.next += 1
    if holder.tag == TAG_EXCEPTION or skip(reader, c']'):
        return holder
    while True:
        item = read_value(reader, place_in(holder, index, True), depth)
        if is_read(item) and js.DefinePropertyValueUint32(reader.context, holder, index, item, ORDINARY_PROPERTY) < 0:
            item = exception()
        if not is_read(item) or not skip(reader, c','):
            return close_holder(reader, holder, item, c']')
        index += 1


cdef inline Value close_holder(Reader* reader, Value holder, Value last_outcome, char bracket) noexcept nogil:
    """Return an object or array if its last member was read and its bracket follows. Otherwise free it."""
    if is_read(last_outcome) and skip(reader, bracket):
        return holder
    release(reader.context, holder)
    return declined() if is_read(last_outcome) else last_outcome


# ---- strings


cdef inline const char* skip_plain_bytes(const char* here, const char* end) noexcept nogil:
    """Move towards the next quote, backslash or control character, eight bytes at a time and while so many are left.

    Subtracting from each byte sets the high bit of the first one that is smaller. Words are little endian.
    """
    cdef uint64_t word
    cdef uint64_t marks
    while end - here >= 8:
        memcpy(&word, here, 8)
        marks = word - EACH_BYTE * c' '
        marks |= (word ^ (EACH_BYTE * c'"')) - EACH_BYTE
        marks |= (word ^ (EACH_BYTE * c'\\')) - EACH_BYTE
        marks &= ~word & (EACH_BYTE << 7)
        if marks:
            return here + (trailing_zeros(marks) >> 3)
        here += 8
    return here


cdef inline const char* find_string_end(const Reader* reader, bint* has_escapes) noexcept nogil:
    """Return the closing quote of the string that comes next, or NULL if it has none or has a control character."""
    cdef const char* here = skip_plain_bytes(reader.next + 1, reader.end)
    has_escapes[0] = False
    while here < reader.end:
        if here[0] == c'"':
            return here
        if <uint8_t>here[0] < c' ':
            return NULL
        if here[0] == c'\\':
            has_escapes[0] = True
            here += 1
        here += 1
    return NULL


cdef Value read_string(Reader* reader) noexcept nogil:
    cdef const char* start = reader.next
    cdef bint has_escapes
    cdef const char* closing_quote = find_string_end(reader, &has_escapes)
    if closing_quote == NULL:
        return declined()
    reader.next = closing_quote + 1
    if has_escapes:
        return parse_token(reader.context, start, reader.next - start)
    return js.NewStringLen(reader.context, start + 1, closing_quote - start - 1)


cdef inline Value read_name(Reader* reader, Atom* name) noexcept nogil:
    """Set `name` to the atom of the string that comes next. Return null, or why that has failed.

    Documents repeat the same few names, so short ones are kept.
    """
    cdef bint has_escapes
    cdef const char* closing_quote = find_string_end(reader, &has_escapes) if peek(reader) == c'"' else NULL
    cdef const char* text
    cdef size_t size
    cdef CachedName* slot
    cdef Value string
    if closing_quote == NULL:
        return declined()
    text = reader.next + 1
    size = closing_quote - text
    slot = name_slot(reader, text, size)
    if slot.atom != NO_ATOM and slot.size == size and memcmp(slot.text, text, size) == 0:
        reader.next = closing_quote + 1
        name[0] = js.DupAtom(reader.context, slot.atom)
        return tagged(TAG_NULL, 0)

    string = read_string(reader)
    if not is_read(string):
        return string
    name[0] = js.ValueToAtom(reader.context, string)
    release(reader.context, string)
    if name[0] == NO_ATOM:
        return exception()
    if size <= CACHED_NAME_SIZE_MAX:
        js.FreeAtom(reader.context, slot.atom)
        slot.atom = js.DupAtom(reader.context, name[0])
        slot.size = <uint8_t>size
        memcpy(slot.text, text, size)
    return tagged(TAG_NULL, 0)


cdef inline CachedName* name_slot(const Reader* reader, const char* text, size_t size) noexcept nogil:
    """Hash the size and three bytes of a name. Its closing quote may be one of them."""
    cdef uint32_t sample = <uint8_t>text[0] | <uint8_t>text[size // 2] << 8 | <uint8_t>text[size - (size > 0)] << 16
    return &reader.names[<uint32_t>((sample + (<uint32_t>size << 24)) * 2654435761U) >> 24]


cdef Value parse_token(Context context, const char* text, size_t size) noexcept nogil:
    """Have the engine's parser read a string or a number. It needs a copy that ends with a NUL."""
    cdef char* copy = <char*>js.realloc(context, NULL, size + 1)
    cdef Value value
    if copy == NULL:
        return exception()
    memcpy(copy, text, size)
    copy[size] = 0
    value = js.ParseJSON(context, copy, size, "<input>")
    js.free(context, copy)
    return value


# ---- numbers


cdef inline bint is_digit_next(const Reader* reader) noexcept nogil:
    return reader.next < reader.end and c'0' <= reader.next[0] <= c'9'


cdef inline bint take(Reader* reader, char byte) noexcept nogil:
    """Move past this byte if it comes next. Unlike `skip`, this allows no white space before it."""
    if reader.next == reader.end or reader.next[0] != byte:
        return False
    reader.next += 1
    return True


cdef inline size_t scan_digits(Reader* reader, NumberText* number) noexcept nogil:
    """Add the digits that come next to the mantissa, and return how many there were."""
    cdef const char* start = reader.next
    while is_digit_next(reader):
        if number.digit_count or reader.next[0] != c'0':
            number.digit_count += 1
        number.mantissa = 10 * number.mantissa + <uint64_t>(reader.next[0] - c'0')
        reader.next += 1
    return reader.next - start


cdef inline bint scan_number(Reader* reader, NumberText* number) noexcept nogil:
    """Move past a number and describe it. Return False if no valid number comes next."""
    memset(number, 0, sizeof(NumberText))
    number.start = reader.next
    number.is_negative = take(reader, c'-')
    if not take(reader, c'0') and scan_digits(reader, number) == 0:
        return False
    if take(reader, c'.'):
        number.fraction_size = scan_digits(reader, number)
        if number.fraction_size == 0:
            return False
    number.has_exponent = take(reader, c'e') or take(reader, c'E')
    if number.has_exponent:
        if not take(reader, c'+'):
            take(reader, c'-')
        if not is_digit_next(reader):
            return False
        while is_digit_next(reader):
            reader.next += 1
    number.size = reader.next - number.start
    return True


cdef Value read_number(Reader* reader, Place place) noexcept nogil:
    cdef NumberText number
    cdef Value value
    cdef double nearest
    if not scan_number(reader, &number):
        return declined()
    value = number_value(reader.context, &number)
    if value.tag == TAG_EXCEPTION:
        return value
    nearest = to_double(value)
    if not fabs(nearest) < SAFE_INTEGER_END:
        return require_same_spelling(reader.context, &number, value) if reader.allows_large_numbers else declined()
    if number.digit_count > EXACT_DIGITS_MAX or (number.digit_count and fabs(nearest) <= NORMAL_NUMBER_MIN):
        return require_same_spelling(reader.context, &number, value)
    if is_spelled_as_in_javascript(&number) or place.holder.tag != TAG_OBJECT:
        return value
    if number.size > SPELLING_SIZE_MAX:
        return declined()
    if not remember_spelling(reader.context, reader.spellings, place, nearest, number.start, number.size):
        return exception()
    return value


cdef inline Value number_value(Context context, const NumberText* number) noexcept nogil:
    """Return the double that is nearest to a number. The quotient of two exact doubles is rounded correctly."""
    cdef double magnitude
    if number.has_exponent or number.digit_count > EXACT_DIGITS_MAX or number.fraction_size > EXACT_DIGITS_MAX:
        return parse_token(context, number.start, number.size)
    if number.fraction_size == 0 and number.mantissa <= 0x7FFFFFFF and not number.is_negative:
        return tagged(TAG_INT, <uint32_t>number.mantissa)
    magnitude = <double>number.mantissa / POWERS_OF_TEN[number.fraction_size]
    return from_double(-magnitude if number.is_negative else magnitude)


cdef inline bint is_spelled_as_in_javascript(const NumberText* number) noexcept nogil:
    """Return True only if JavaScript writes the double of a number with few digits in the same way."""
    if number.has_exponent:
        return False
    if number.fraction_size == 0:
        return not (number.is_negative and number.digit_count == 0)
    if number.start[number.size - 1] == c'0':
        return False
    return number.fraction_size <= number.digit_count + PLAIN_ZEROS_MAX


cdef Value require_same_spelling(Context context, const NumberText* number, Value value) noexcept nogil:
    """Return a number with many digits if JavaScript writes it just so, as in 0.30000000000000004, or else decline."""
    cdef size_t size
    cdef const char* text = js.ToCStringLen2(context, &size, value, False)
    cdef bint is_same
    if text == NULL:
        return exception()
    is_same = size == number.size and memcmp(text, number.start, size) == 0
    js.FreeCString(context, text)
    return value if is_same else declined()
