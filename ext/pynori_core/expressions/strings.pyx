"""The string functions of expressions: Substring, IndexOf, Trim, Split, Replace, Join, Format and others.

Strings are stored as UTF-8, but positions and lengths count UTF-16 code *units*, as in .NET. `units_of` and
`offset_of` convert between bytes and units. A result that is a part of its input points into it; new strings are
built with a `Writing` (see formats.pyx).
"""

from libc.stdint cimport int64_t, uint8_t, uint32_t
from libc.string cimport memcmp

from pynori_core.base cimport OK
from pynori_core.encoding cimport FIELD_INTEGER, FIELD_STRING

cdef extern from "Python.h":
    # These macros look into constant tables, and need no interpreter lock.
    bint is_white "Py_UNICODE_ISSPACE"(unsigned int c) noexcept nogil
    bint is_alphabetic "Py_UNICODE_ISALPHA"(unsigned int c) noexcept nogil
    bint is_digit "Py_UNICODE_ISDECIMAL"(unsigned int c) noexcept nogil
    bint is_upper "Py_UNICODE_ISUPPER"(unsigned int c) noexcept nogil
    bint is_lower "Py_UNICODE_ISLOWER"(unsigned int c) noexcept nogil

cdef enum CharacterClass:
    CLASS_LETTER = 1
    CLASS_DIGIT = 2
    CLASS_WHITE = 4
    CLASS_UPPER = 8
    CLASS_LOWER = 16

cdef enum SplitOption:
    SPLIT_REMOVE_EMPTY = 1
    SPLIT_TRIM = 2

cdef enum:
    FORMAT_NUMBER_MAX = 1000000    # of an argument or a width in braces


cdef int call_text(Work* work, int function, uint32_t flags, const FieldValue* arguments, size_t count,
                   FieldValue* out) noexcept nogil:
    """Functions whose first argument is a string."""
    if function == CALL_SUBSTRING:
        return substring(work, arguments, count, out)
    if CALL_INDEX_OF <= function <= CALL_ENDS_WITH:
        return two_texts(work, function, flags, arguments, out)
    if function == CALL_TO_LOWER or function == CALL_TO_UPPER:
        return text_case(work, arguments[0].text, arguments[0].size, function == CALL_TO_UPPER, out)
    if function == CALL_REPLACE:
        return replace(work, arguments, out)
    if function == CALL_SPLIT:
        return split(work, arguments, count, out)
    if function == CALL_PAD_LEFT or function == CALL_PAD_RIGHT:
        return pad(work, function == CALL_PAD_LEFT, arguments, out)
    if function == CALL_CHARACTER_IS:
        return character_is(work, arguments, out)
    return trim(work, function, arguments, count, out)


# ---- parts

cdef size_t offset_of(const uint8_t* text, size_t size, int64_t units) noexcept nogil:
    """Return the byte offset after `units` UTF-16 units. Half of a surrogate pair counts as the whole character."""
    cdef size_t at = 0
    while at < size and units > 0:
        units -= 2 if text[at] >= 0xF0 else 1
        at += 1
        while at < size and text[at] & 0xC0 == 0x80:
            at += 1
    return at


cdef int64_t find_text(const uint8_t* text, size_t size, const uint8_t* part, size_t part_size,
                       bint last) noexcept nogil:
    """Byte offset of the first or last place, or -1."""
    cdef size_t index
    cdef size_t at
    if part_size > size:
        return -1
    for index in range(size - part_size + 1):
        at = size - part_size - index if last else index
        if part_size == 0 or (text[at] == part[0] and memcmp(text + at, part, part_size) == 0):
            return <int64_t>at
    return -1


cdef int substring(Work* work, const FieldValue* arguments, size_t count, FieldValue* out) noexcept nogil:
    cdef const FieldValue* source = &arguments[0]
    cdef int64_t units = units_of(source.text, source.size)
    cdef int64_t start = arguments[1].integer
    cdef int64_t length
    cdef size_t begin
    cdef size_t end
    if arguments[1].kind != FIELD_INTEGER or (count > 2 and arguments[2].kind != FIELD_INTEGER):
        return work_fail(work, b"the arguments of Substring must be integers")
    if start < 0 or start > units:
        return work_fail(work, b"Substring: the start is outside the string")
    length = arguments[2].integer if count > 2 else units - start
    if length < 0 or length > units - start:
        return work_fail(work, b"Substring: the length goes beyond the end of the string")
    begin = offset_of(source.text, source.size, start)
    end = begin + offset_of(source.text + begin, source.size - begin, length)
    set_text(out, source.text + begin, end - begin)
    return OK


cdef int two_texts(Work* work, int function, uint32_t flags, const FieldValue* arguments,
                   FieldValue* out) noexcept nogil:
    """IndexOf, Contains, StartsWith ...: a string and a part of it."""
    cdef FieldValue folded
    cdef const uint8_t* text = arguments[0].text
    cdef size_t size = arguments[0].size
    cdef const uint8_t* part = NULL
    cdef size_t part_size = 0
    cdef int64_t found
    cdef int code = value_text(work, &arguments[1], &part, &part_size)
    if code == OK and flags & COMPARE_IGNORE_CASE:
        code = text_case(work, text, size, False, &folded)
        text = folded.text
        size = folded.size
        if code == OK:
            code = text_case(work, part, part_size, False, &folded)
            part = folded.text
            part_size = folded.size
    if code != OK:
        return code
    if function == CALL_STARTS_WITH:
        set_bool(out, part_size <= size and (part_size == 0 or memcmp(text, part, part_size) == 0))
    elif function == CALL_ENDS_WITH:
        set_bool(out, part_size <= size and (
            part_size == 0 or memcmp(text + size - part_size, part, part_size) == 0))
    else:
        found = find_text(text, size, part, part_size, function == CALL_LAST_INDEX_OF)
        if function == CALL_CONTAINS:
            set_bool(out, found >= 0)
        else:
            set_integer(out, found if found < 0 else units_of(text, <size_t>found))
    return OK


cdef void character_at(const FieldValue* source, int64_t position, FieldValue* out) noexcept nogil:
    """Missing outside the string. The first half of a surrogate pair is the whole character, the second is empty."""
    cdef size_t at = offset_of(source.text, source.size, position)
    if at >= 4 and source.text[at - 4] >= 0xF0 and units_of(source.text, at) > position:
        set_text(out, source.text + at, 0)
    elif position >= 0 and at < source.size:
        take_character(source.text, source.size, &at, out)
    else:
        set_missing(out)


cdef int character_is(Work* work, const FieldValue* arguments, FieldValue* out) noexcept nogil:
    cdef size_t at = 0
    cdef unsigned int c
    cdef int classes
    if arguments[0].kind != FIELD_STRING or arguments[1].kind != FIELD_INTEGER:
        return work_fail(work, b"the value is not one character")
    c = next_character(arguments[0].text, arguments[0].size, &at) if arguments[0].size else 0
    classes = (CLASS_LETTER * <int>is_alphabetic(c) + CLASS_DIGIT * <int>is_digit(c) + CLASS_WHITE * <int>is_white(c)
               + CLASS_UPPER * <int>is_upper(c) + CLASS_LOWER * <int>is_lower(c))
    set_bool(out, classes & arguments[1].integer != 0)
    return OK


# ---- Trim and Split

cdef int separators_of(Work* work, const FieldValue* arguments, size_t count, FieldValue* out) noexcept nogil:
    """The arguments behind the first as a flat list of strings."""
    cdef FieldValue given
    cdef size_t index
    cdef int code
    set_list(&given, VALUE_LIST, <FieldValue*>arguments + 1, count - 1)
    if count == 1 or (count == 2 and is_nothing(&arguments[1])):
        set_list(out, VALUE_LIST, NULL, 0)
        return OK
    code = terms_of(work, &given, out)
    if code != OK:
        return code
    for index in range(out.size):
        if list_items(out)[index].kind != FIELD_STRING:
            return work_fail(work, b"the separators of Split and Trim must be characters or strings")
    # Each separator is tried at each byte, and a step is worth about 64 tries.
    return count_steps(work, out.size * arguments[0].size // 64)


cdef size_t separator_size(const uint8_t* text, size_t size, const FieldValue* separators) noexcept nogil:
    """Return the size of the separator at the start of `text`, or 0. Without separators, white space is one."""
    cdef const FieldValue* separator
    cdef size_t index = 0
    cdef unsigned int c
    if separators == NULL or separators.size == 0:
        c = next_character(text, size, &index)
        return index if text[0] & 0xC0 != 0x80 and is_white(c) else 0
    for index in range(separators.size):
        separator = &list_items(separators)[index]
        if 0 < separator.size <= size and memcmp(text, separator.text, separator.size) == 0:
            return separator.size
    return 0


cdef void set_trimmed(FieldValue* out, const uint8_t* text, size_t size, int function,
                      const FieldValue* separators) noexcept nogil:
    cdef size_t skip
    cdef size_t last
    while size and function != CALL_TRIM_END:
        skip = separator_size(text, size, separators)
        if skip == 0:
            break
        text += skip
        size -= skip
    while size and function != CALL_TRIM_START:
        last = size - 1
        while last and text[last] & 0xC0 == 0x80:
            last -= 1
        if separator_size(text + last, size - last, separators) == 0:
            break
        size = last
    set_text(out, text, size)


cdef int trim(Work* work, int function, const FieldValue* arguments, size_t count, FieldValue* out) noexcept nogil:
    cdef FieldValue separators
    cdef int code = separators_of(work, arguments, count, &separators)
    if code == OK:
        set_trimmed(out, arguments[0].text, arguments[0].size, function, &separators)
    return code


cdef bint is_blank(const FieldValue* value) noexcept nogil:
    cdef FieldValue rest
    set_trimmed(&rest, value.text, value.size, CALL_TRIM_START, NULL)
    return rest.size == 0


cdef int split(Work* work, const FieldValue* arguments, size_t count, FieldValue* out) noexcept nogil:
    cdef FieldValue separators
    cdef FieldValue* pieces
    cdef int64_t most = SEQUENCE_ITEMS_MAX
    cdef int64_t options = 0
    cdef int code
    if count > 3 and arguments[count - 2].kind == FIELD_INTEGER and arguments[count - 1].kind == FIELD_INTEGER:
        count -= 1
        options = arguments[count].integer
    if count > 2 and arguments[count - 1].kind == FIELD_INTEGER:
        count -= 1
        most = arguments[count].integer
    code = separators_of(work, arguments, count, &separators)
    if code != OK:
        return code
    pieces = take_values(work, split_pieces(arguments, &separators, most, options, NULL))
    if pieces == NULL:
        return work_no_memory(work)
    set_list(out, VALUE_LIST, pieces, split_pieces(arguments, &separators, most, options, pieces))
    return OK


cdef size_t split_pieces(const FieldValue* source, const FieldValue* separators, int64_t most, int64_t options,
                         FieldValue* pieces) noexcept nogil:
    """Count the pieces, and put them into `pieces` unless that is NULL."""
    cdef FieldValue piece
    cdef int64_t count = 0
    cdef size_t start = 0
    cdef size_t end
    cdef size_t skip = 1
    while skip and count < most:
        end = start
        skip = 0
        while end < source.size and skip == 0:
            skip = separator_size(source.text + end, source.size - end, separators)
            end += skip == 0
        set_piece(&piece, source, start, end, options)
        if piece.size or not options & SPLIT_REMOVE_EMPTY:
            if pieces != NULL:
                set_piece(&pieces[count], source, start, source.size if count + 1 == most else end, options)
            count += 1
        start = end + skip
    return <size_t>count


cdef inline void set_piece(FieldValue* out, const FieldValue* source, size_t start, size_t end,
                           int64_t options) noexcept nogil:
    if options & SPLIT_TRIM:
        set_trimmed(out, source.text + start, end - start, CALL_TRIM, NULL)
    else:
        set_text(out, source.text + start, end - start)


# ---- new strings

cdef int replace(Work* work, const FieldValue* arguments, FieldValue* out) noexcept nogil:
    cdef Writing made = writing_open(work)
    cdef const FieldValue* source = &arguments[0]
    cdef const uint8_t* old = NULL
    cdef size_t old_size = 0
    cdef size_t at = 0
    cdef int64_t found
    made.code = value_text(work, &arguments[1], &old, &old_size)
    if old_size == 0:
        writing_fail(&made, b"Replace: the string to be replaced is empty")
    while made.code == OK:
        found = find_text(source.text + at, source.size - at, old, old_size, False)
        if found < 0:
            break
        write_bytes(&made, source.text + at, <size_t>found)
        write_plain(&made, &arguments[2])
        at += <size_t>found + old_size
    write_bytes(&made, source.text + at, source.size - at)
    return writing_close(&made, out)


cdef int pad(Work* work, bint at_start, const FieldValue* arguments, FieldValue* out) noexcept nogil:
    cdef Writing made = writing_open(work)
    if arguments[1].kind != FIELD_INTEGER or arguments[1].integer < 0 or arguments[2].kind != FIELD_STRING:
        return work_fail(work, b"PadLeft and PadRight take a width and a character")
    write_padded(&made, arguments, arguments[1].integer if at_start else -arguments[1].integer, &arguments[2])
    return writing_close(&made, out)


cdef void write_padded(Writing* out, const FieldValue* text, int64_t width, const FieldValue* filler) noexcept nogil:
    """A negative width fills behind the text."""
    cdef int64_t units = units_of(text.text, text.size)
    if width > 0:
        write_repeated(out, filler.text, filler.size, width - units)
    write_bytes(out, text.text, text.size)
    if width < 0:
        write_repeated(out, filler.text, filler.size, -width - units)


cdef int to_string(Work* work, const FieldValue* arguments, size_t count, FieldValue* out) noexcept nogil:
    cdef Writing made = writing_open(work)
    cdef Pattern pattern = pattern_of(b"")
    if count > 1:
        made.code = value_text(work, &arguments[1], &pattern.text, &pattern.size)
    write_formatted(&made, arguments, pattern)
    return writing_close(&made, out)


cdef int items_of(Work* work, const FieldValue* arguments, size_t count, Walk* walk) noexcept nogil:
    """Arguments as `params` takes them: a single sequence stands for its items."""
    cdef FieldValue items
    set_list(&items, VALUE_LIST, <FieldValue*>arguments, count)
    if count == 1 and is_sequence(arguments):
        items = arguments[0]
    return walk_open(work, &items, walk)


cdef int join(Work* work, const FieldValue* separator, const FieldValue* arguments, size_t count,
              FieldValue* out) noexcept nogil:
    """Concatenate the items as text, with `separator` between them unless it is NULL."""
    cdef Writing made = writing_open(work)
    cdef FieldValue item
    cdef Walk walk
    cdef size_t index
    made.code = items_of(work, arguments, count, &walk)
    for index in range(walk.count):
        if index and separator != NULL:
            write_plain(&made, separator)
        if made.code == OK:
            made.code = walk_item(work, &walk, index, &item)
        if made.code == OK:
            write_value(&made, &item)
    return writing_close(&made, out)


cdef int format_text(Work* work, const FieldValue* arguments, size_t count, FieldValue* out) noexcept nogil:
    cdef Writing made = writing_open(work)
    cdef const FieldValue* text = &arguments[0]
    cdef Walk values
    cdef size_t at = 0
    cdef uint8_t c
    if text.kind != FIELD_STRING:
        return work_fail_kind(work, b"Format: the pattern must be a string, got %s", text)
    made.code = items_of(work, arguments + 1, count - 1, &values)
    while at < text.size and made.code == OK:
        c = text.text[at]
        at += 1
        if c not in b"{}" or take_byte(text, &at, c):
            write_byte(&made, c)
        elif c == c'}' or not format_item(&made, text, &at, &values):
            writing_fail(&made, b"Format: the text in braces is not the number of an argument")
    return writing_close(&made, out)


cdef bint format_item(Writing* out, const FieldValue* text, size_t* at, const Walk* values) noexcept nogil:
    """Write what `number[,width][:format]}` stands for; False when the text is something else."""
    cdef Writing item = writing_open(out.work)
    cdef Pattern pattern = pattern_of(b"")
    cdef FieldValue value
    cdef FieldValue space
    cdef int64_t number = take_number(text, at)
    cdef int64_t width = 0
    if take_byte(text, at, c','):
        take_byte(text, at, c' ')
        width = -1 if take_byte(text, at, c'-') else 1
        width *= take_number(text, at)
    if take_byte(text, at, c':'):
        pattern.text = text.text + at[0]
        while at[0] < text.size and text.text[at[0]] != c'}':
            at[0] += 1
            pattern.size += 1
    if not take_byte(text, at, c'}') or <size_t>number >= values.count:
        return False
    out.code = walk_item(out.work, values, <size_t>number, &value)
    if out.code == OK:
        write_formatted(&item, &value, pattern)
        out.code = writing_close(&item, &value)
        set_text(&space, <const uint8_t*>b" ", 1)
        write_padded(out, &value, width, &space)
    return True


cdef inline bint take_byte(const FieldValue* text, size_t* at, uint8_t wanted) noexcept nogil:
    cdef bint found = at[0] < text.size and text.text[at[0]] == wanted
    at[0] += found
    return found


cdef int64_t take_number(const FieldValue* text, size_t* at) noexcept nogil:
    cdef int64_t number = 0
    while at[0] < text.size and c'0' <= text.text[at[0]] <= c'9' and number < FORMAT_NUMBER_MAX:
        number = number * 10 + (text.text[at[0]] - c'0')
        at[0] += 1
    return number
