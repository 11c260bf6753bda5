"""Writes JavaScript values as JSON, as JSON.stringify does, but with the remembered spellings of numbers.

The writer knows primitive values, plain objects, arrays and `toJSON`. It hands everything else to JSON.stringify, and
also what is nested very deeply or contains itself. That is how a cycle gets its usual error.

Its functions return WRITTEN, LEFT_OUT for a value that JSON has no form for, or THROWN.
"""

from libc.math cimport isfinite, rint

cdef extern from "pynori_number.h" nogil:
    enum:
        PYN_DECIMAL_TEXT_MAX
    size_t pyn_put_integer(int64_t value, uint8_t* target)
    size_t pyn_put_decimal(int64_t mantissa, int scale, uint8_t* target)

cdef enum:
    THROWN = -1
    WRITTEN = 0
    LEFT_OUT = 1

cdef enum:
    WRITE_DEPTH_MAX = 128
    TEXT_BYTES_FIRST = 512
    VALUES_BETWEEN_CHECKS = 64
    QUICK_FRACTION_SIZE_MAX = 6     # JavaScript writes smaller numbers with an exponent
    ESCAPE_SIZE_MAX = 6

cdef double EXACT_MANTISSA_END = 1e15

cdef struct Writer:
    Context context
    const Spellings* spellings
    Timer* timer
    Atom to_json                # the name "toJSON"
    uint32_t plain_class        # the class of `{}`
    char* text                  # counts towards the memory of the script
    size_t size
    size_t capacity
    size_t value_count
    int64_t ancestors[WRITE_DEPTH_MAX]  # by depth, the addresses of the objects and arrays that are being written


cdef Value write_json(Writer* writer, Value value) noexcept nogil:
    """Return the JSON of a value as a string, undefined if it has none, or an exception. The writer must be empty."""
    cdef int outcome = write_member(writer, value, place_in(undefined(), 0, False), 0)
    cdef Value result = exception() if outcome == THROWN else undefined()
    if outcome == WRITTEN:
        result = js.NewStringLen(writer.context, writer.text, writer.size)
    js.free(writer.context, writer.text)
    return result


cdef inline bint reserve(Writer* writer, size_t size) noexcept nogil:
    return writer.capacity - writer.size >= size or grow_text(writer, size)


cdef bint grow_text(Writer* writer, size_t size) noexcept nogil:
    cdef size_t capacity = writer.size + size + max(<size_t>TEXT_BYTES_FIRST, writer.size // 2)
    cdef char* text = <char*>js.realloc(writer.context, writer.text, capacity)
    if text == NULL:
        return False
    writer.text = text
    writer.capacity = capacity
    return True


cdef inline int append(Writer* writer, const char* text, size_t size) noexcept nogil:
    if size == 0:
        return WRITTEN
    if not reserve(writer, size):
        return THROWN
    memcpy(writer.text + writer.size, text, size)
    writer.size += size
    return WRITTEN


cdef int write_member(Writer* writer, Value value, Place place, int depth) noexcept nogil:
    """Write the value that a place holds, or what its `toJSON` returns."""
    cdef Value method
    cdef Value replacement
    cdef int outcome
    writer.value_count += 1
    if writer.value_count % VALUES_BETWEEN_CHECKS == 0 and is_time_up(writer.timer):
        throw_interrupted(writer.context)
        return THROWN
    if value.tag != TAG_OBJECT and value.tag != TAG_BIG_INT and value.tag != TAG_SHORT_BIG_INT:
        return write_value(writer, value, place, depth)

    method = js.GetProperty(writer.context, value, writer.to_json)
    if method.tag == TAG_EXCEPTION:
        return THROWN
    if method.tag == TAG_OBJECT and js.IsFunction(writer.context, method):
        replacement = call_to_json(writer.context, method, value, place)
        outcome = write_value(writer, replacement, place, depth)
        release(writer.context, replacement)
    else:
        outcome = write_value(writer, value, place, depth)
    release(writer.context, method)
    return outcome


cdef Value call_to_json(Context context, Value method, Value value, Place place) noexcept nogil:
    """Call `toJSON`, whose argument is the key of the place as a string."""
    cdef Value key
    cdef Value result
    if place.holder.tag != TAG_OBJECT:
        key = js.NewStringLen(context, "", 0)
    elif place.is_index:
        key = js.ToString(context, from_double(place.key))
    else:
        key = js.AtomToString(context, place.key)
    if key.tag == TAG_EXCEPTION:
        return key
    result = js.Call(context, method, value, 1, &key)
    release(context, key)
    return result


cdef int write_value(Writer* writer, Value value, Place place, int depth) noexcept nogil:
    if value.tag == TAG_STRING or value.tag == TAG_STRING_ROPE:
        return write_string(writer, value)
    if value.tag == TAG_INT or value.tag == TAG_FLOAT64:
        return write_number(writer, value, place)
    if value.tag == TAG_BOOL:
        return append(writer, "true", 4) if <int32_t>value.payload else append(writer, "false", 5)
    if value.tag == TAG_NULL:
        return append(writer, "null", 4)
    if value.tag == TAG_UNDEFINED:
        return LEFT_OUT
    if value.tag == TAG_EXCEPTION:
        return THROWN
    if value.tag == TAG_OBJECT and depth < WRITE_DEPTH_MAX and not is_ancestor(writer, value, depth):
        writer.ancestors[depth] = value.payload
        if js.IsArray(value):
            return write_array(writer, value, depth + 1)
        if js.GetClassID(value) == writer.plain_class:
            return write_object(writer, value, depth + 1)
    return write_by_engine(writer, value)


cdef inline bint is_ancestor(const Writer* writer, Value value, int depth) noexcept nogil:
    cdef int level
    for level in range(depth):
        if writer.ancestors[level] == value.payload:
            return True
    return False


cdef int write_by_engine(Writer* writer, Value value) noexcept nogil:
    cdef Value text = stringify(writer.context, value)
    cdef int outcome
    if text.tag == TAG_EXCEPTION:
        return THROWN
    if text.tag == TAG_UNDEFINED:
        return LEFT_OUT
    outcome = append_as_string(writer, text)
    release(writer.context, text)
    return outcome


cdef Value stringify(Context context, Value value) noexcept nogil:
    """Call JSON.stringify for a value to which `toJSON` has already been applied.

    The wrapper keeps it from being applied again. The replacer changes nothing, but its calls let the timer run.
    """
    cdef Value wrapper = wrap(context, value)
    cdef Value replacer
    cdef Value text = exception()
    if wrapper.tag == TAG_EXCEPTION:
        return wrapper
    replacer = js.NewCFunction2(context, keep_value, "", 2, 0, 0)
    if replacer.tag != TAG_EXCEPTION:
        text = js.JSONStringify(context, wrapper, replacer, undefined())
    release(context, replacer)
    release(context, wrapper)
    return text


cdef Value keep_value(Context context, Value this, int count, Value* arguments) noexcept nogil:
    return js.DupValue(context, arguments[1])


cdef Value wrap(Context context, Value value) noexcept nogil:
    """Return an object whose `toJSON` returns the value, or an exception."""
    cdef Value wrapper = js.NewObject(context)
    if wrapper.tag == TAG_EXCEPTION:
        return wrapper
    if (
        js.DefinePropertyValueUint32(context, wrapper, 0, js.DupValue(context, value), ORDINARY_PROPERTY) >= 0
        and add_function(context, wrapper, "toJSON", unwrap)
    ):
        return wrapper
    release(context, wrapper)
    return exception()


cdef Value unwrap(Context context, Value this, int count, Value* arguments) noexcept nogil:
    return js.GetPropertyUint32(context, this, 0)


cdef int append_as_string(Writer* writer, Value value) noexcept nogil:
    """Append `String(value)` without quotes."""
    cdef size_t size
    cdef const char* text = js.ToCStringLen2(writer.context, &size, value, False)
    cdef int outcome
    if text == NULL:
        return THROWN
    outcome = append(writer, text, size)
    js.FreeCString(writer.context, text)
    return outcome


cdef int write_array(Writer* writer, Value array, int depth) noexcept nogil:
    cdef int64_t length
    cdef int64_t index
    cdef Value item
    cdef int outcome
    if js.GetLength(writer.context, array, &length) < 0 or append(writer, "[", 1) == THROWN:
        return THROWN
    for index in range(length):
        if index and append(writer, ",", 1) == THROWN:
            return THROWN
        item = js.GetPropertyUint32(writer.context, array, <uint32_t>index)
        outcome = write_member(writer, item, place_in(array, <uint32_t>index, True), depth)
        release(writer.context, item)
        if outcome == LEFT_OUT:
            outcome = append(writer, "null", 4)
        if outcome == THROWN:
            return THROWN
    return append(writer, "]", 1)


cdef int write_object(Writer* writer, Value holder, int depth) noexcept nogil:
    cdef PropertyName* names
    cdef uint32_t name_count
    cdef uint32_t position
    cdef size_t size_when_empty
    cdef size_t size_before
    cdef int outcome = append(writer, "{", 1)
    if outcome == THROWN:
        return THROWN
    if js.GetOwnPropertyNames(writer.context, &names, &name_count, holder, ENUMERABLE_STRING_KEYS) < 0:
        return THROWN
    size_when_empty = writer.size
    for position in range(name_count):
        size_before = writer.size
        outcome = write_property(writer, holder, names[position].atom, writer.size == size_when_empty, depth)
        if outcome == THROWN:
            break
        if outcome == LEFT_OUT:
            writer.size = size_before
    js.FreePropertyEnum(writer.context, names, name_count)
    return THROWN if outcome == THROWN else append(writer, "}", 1)


cdef inline int write_property(Writer* writer, Value holder, Atom name, bint is_first, int depth) noexcept nogil:
    """Write a name and its value. If the value is left out, the caller has to remove the name."""
    cdef Value key
    cdef Value value
    cdef int outcome
    if not is_first and append(writer, ",", 1) == THROWN:
        return THROWN
    key = js.AtomToString(writer.context, name)
    outcome = THROWN if key.tag == TAG_EXCEPTION else write_string(writer, key)
    release(writer.context, key)
    if outcome == THROWN or append(writer, ":", 1) == THROWN:
        return THROWN
    value = js.GetProperty(writer.context, holder, name)
    outcome = write_member(writer, value, place_in(holder, name, False), depth)
    release(writer.context, value)
    return outcome


# ---- strings


cdef int write_string(Writer* writer, Value string) noexcept nogil:
    cdef size_t size
    cdef const char* text = js.ToCStringLen2(writer.context, &size, string, False)
    cdef int outcome
    if text == NULL:
        return THROWN
    outcome = write_quoted(writer, <const uint8_t*>text, size)
    js.FreeCString(writer.context, text)
    return outcome


cdef inline int write_quoted(Writer* writer, const uint8_t* text, size_t size) noexcept nogil:
    """Write UTF-8 as a JSON string. The engine gives half of a surrogate pair as three bytes from ED A0 80 on."""
    cdef size_t start = 0       # of what is not written yet
    cdef size_t position = 0
    cdef uint32_t code
    cdef size_t code_size
    if append(writer, '"', 1) == THROWN:
        return THROWN
    while position < size:
        code = text[position]
        code_size = 1
        if code == 0xED and position + 2 < size and text[position + 1] >= 0xA0:
            code = 0xD000 | (text[position + 1] & 0x3F) << 6 | text[position + 2] & 0x3F
            code_size = 3
        elif code >= c' ' and code != c'"' and code != c'\\':
            position += 1
            continue
        if append(writer, <const char*>text + start, position - start) == THROWN:
            return THROWN
        if write_escape(writer, code) == THROWN:
            return THROWN
        position += code_size
        start = position
    if append(writer, <const char*>text + start, size - start) == THROWN:
        return THROWN
    return append(writer, '"', 1)


cdef int write_escape(Writer* writer, uint32_t code) noexcept nogil:
    cdef const char* short_codes = b'"\\\b\f\n\r\t'
    cdef const char* short_letters = b'"\\bfnrt'
    cdef const char* hex_digits = b"0123456789abcdef"
    cdef char escape[ESCAPE_SIZE_MAX]
    cdef int position
    escape[0] = c'\\'
    for position in range(7):
        if code == <uint32_t>short_codes[position]:
            escape[1] = short_letters[position]
            return append(writer, escape, 2)
    escape[1] = c'u'
    for position in range(4):
        escape[2 + position] = hex_digits[(code >> (12 - 4 * position)) & 0xF]
    return append(writer, escape, ESCAPE_SIZE_MAX)


# ---- numbers


cdef int write_number(Writer* writer, Value value, Place place) noexcept nogil:
    cdef double number = to_double(value)
    cdef const Spelling* spelling = find_spelling(writer.spellings, place, number)
    cdef uint8_t text[PYN_DECIMAL_TEXT_MAX]
    cdef size_t size
    if spelling != NULL:
        return append(writer, spelling.text, spelling.size)
    if not isfinite(number):
        return append(writer, "null", 4)
    size = put_short_number(number, text)
    return append(writer, <const char*>text, size) if size else append_as_string(writer, value)


cdef inline size_t put_short_number(double number, uint8_t* text) noexcept nogil:
    """Write a number that has few digits, and return its size. Return 0 for any other number.

    Only one decimal of at most 15 digits rounds to a given double, so it is also the one that JavaScript writes.
    """
    cdef int fraction_size
    cdef double mantissa
    for fraction_size in range(QUICK_FRACTION_SIZE_MAX + 1):
        mantissa = rint(number * POWERS_OF_TEN[fraction_size])
        if fabs(mantissa) >= EXACT_MANTISSA_END:
            return 0
        if mantissa / POWERS_OF_TEN[fraction_size] != number:
            continue
        if fraction_size == 0:
            return pyn_put_integer(<int64_t>mantissa, text)
        return pyn_put_decimal(<int64_t>mantissa, fraction_size, text)
    return 0
