"""The columns of a unique rule's index, and the keys under which a rule compares values.

Such a column has the bytes of the one that a find of the same class asks for, so the index serves that find. But a rule
cannot leave an irregular value to the class. It *converts* the value as the class would, such as "5" to 5, and compares
one that it cannot convert as it is stored. Finds have no columns for times of day, durations and bytes, so a rule
converts all values of those.

`pynori/documents/unique_rules.py` encodes the rules.
"""

from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t
from libc.stdio cimport snprintf
from libc.stdlib cimport strtod
from libc.string cimport memcpy, strlen

from pynori_core.base cimport OK, Output, load32, output_append, output_byte, output_init, output_release
from pynori_core.conditions cimport element_of, is_digit, iso_ticks, member_of, root_of
from pynori_core.documents cimport Text
from pynori_core.encoding cimport (
    BLITTABLE_FALSE, BLITTABLE_NULL, BLITTABLE_OBJECT, BLITTABLE_STRING, BLITTABLE_TRUE, BlittableValue,
    blittable_count, blittable_double, blittable_is_number,
)

cdef enum:
    WIDE_RULE_TEXT_SIZE_MAX = 16       # for a rule with more than COLUMNS_MAX fields, so that its keys fit into a tree
    PATH_SEPARATOR = 0xFF              # As a name of one byte, it begins another path of a column. UTF-8 never has it.
    ROUNDED_DIGITS_MAX = 800           # Further digits do not change the nearest float.
    UUID_DIGIT_COUNT = 32


# ---- conversions

cdef bint is_listed(Text text, const char* words) noexcept nogil:
    """Return whether a text is, in any case, one of some words that each end with a space."""
    cdef size_t size = 0
    cdef bint is_same = True
    cdef size_t offset
    for offset in range(strlen(words)):
        if words[offset] != c' ':
            is_same = is_same and size < text.size and text.data[size] | 0x20 == words[offset]
            size += 1
        elif is_same and size == text.size:
            return True
        else:
            size = 0
            is_same = True
    return False


cdef bint spells_number(Text text) noexcept nogil:
    """Return whether Python reads a string as a finite number. It may have underscores, and spaces around it."""
    cdef const uint8_t* here = text.data
    cdef const uint8_t* end = text.data + text.size
    cdef bint has_digit = False
    cdef bint has_point = False
    while here < end and here[0] <= c' ':
        here += 1
    while here < end and end[-1] <= c' ':
        end -= 1
    if here < end and here[0] in b"+-":
        here += 1
    while here < end and (is_digit(here[0]) or here[0] == c'_' or (here[0] == c'.' and not has_point)):
        has_digit |= is_digit(here[0])
        has_point |= here[0] == c'.'
        here += 1
    if has_digit and end - here > 1 and here[0] in b"eE":
        here += 2 if end - here > 2 and here[1] in b"+-" else 1
        while here < end and is_digit(here[0]):
            here += 1
    return has_digit and here == end


cdef double spelt_float(Output* work, Text text) noexcept nogil:
    """Return the float that is nearest to a spelt number. It is parsed without a point, which depends on the locale."""
    cdef char spelling[ROUNDED_DIGITS_MAX + 32]
    cdef size_t start = work.size
    cdef double rounded = 0
    cdef int64_t exponent
    cdef size_t count, kept
    key_append(work, text, False)
    digits_normalize(work, start)
    if work.failure == OK and work.size > start:
        count = work.size - start - sizeof(int64_t) - 1
        kept = min(count, <size_t>ROUNDED_DIGITS_MAX)
        memcpy(&exponent, work.data + start + count, sizeof(int64_t))
        memcpy(spelling, work.data + start, kept)
        snprintf(spelling + kept, sizeof(spelling) - kept, b"e%lld", <long long>(exponent + <int64_t>(count - kept)))
        rounded = -strtod(spelling, NULL) if work.data[work.size - 1] else strtod(spelling, NULL)
    work.size = start
    return rounded


cdef bint number_convert(Output* work, BlittableValue* value, uint8_t reading, double* rounded) noexcept nogil:
    """Return whether a scalar counts as a number. A word such as "yes" is replaced by its boolean."""
    cdef Text text
    if value.type == BLITTABLE_STRING:
        if reading not in (READ_NUMBER, READ_FLOAT, READ_DECIMAL):
            return False
        text = text_of_string(value)
        if spells_number(text):
            rounded[0] = spelt_float(work, text)
            return True
        if reading != READ_NUMBER or not is_listed(text, b"true t yes y on false f no n off "):
            return False
        value.type = BLITTABLE_TRUE if is_listed(text, b"true t yes y on ") else BLITTABLE_FALSE
    rounded[0] = value.type == BLITTABLE_TRUE
    if blittable_is_number(value):
        blittable_double(value, rounded)
    return True


cdef bint uuid_convert(Text text, uint8_t* uuid) noexcept nogil:
    """Write the 36 characters of a UUID that is given in any case, with braces, as a URN, or without hyphens."""
    cdef size_t start = 9 if text.size > 9 and is_listed(Text(text.data, 9), b"urn:uuid: ") else 0
    cdef int count = 0
    cdef size_t offset
    cdef uint8_t character
    for offset in range(start, text.size):
        character = text.data[offset]
        if character in b"-{}":
            continue
        if count == UUID_DIGIT_COUNT or not (is_digit(character) or c'a' <= character | 0x20 <= c'f'):
            return False
        if count in (8, 12, 16, 20):
            uuid[0] = c'-'
            uuid += 1
        uuid[0] = character | 0x20
        uuid += 1
        count += 1
    return count == UUID_DIGIT_COUNT


cdef bint microseconds_encode(Output* output, const BlittableValue* value, uint8_t reading,
                              KeyForm form) noexcept nogil:
    """Append the key of a time of day or of a duration. Return False if the value is not one."""
    cdef bint has_zone = True
    cdef int64_t microseconds = 0
    cdef double seconds = 0
    cdef bint is_valid = False
    if blittable_is_number(value):
        is_valid = blittable_double(value, &seconds) == OK and seconds_convert(seconds, &microseconds)
    elif value.type == BLITTABLE_STRING and reading == READ_DURATION:
        is_valid = duration_convert(text_of_string(value), &microseconds)
    elif value.type == BLITTABLE_STRING:
        is_valid = time_of_day_convert(text_of_string(value), &microseconds, &has_zone)
    if is_valid:
        time_encode(output, microseconds)
    if is_valid and form == FORM_SORT:     # A naive time equals no aware one.
        output_byte(output, has_zone)
    return is_valid


cdef int64_t typed_ticks(Output* work, const BlittableValue* value, bint* has_zone) noexcept nogil:
    """Return the ticks of whatever a class reads as a date or a timestamp, or else a negative number."""
    cdef double number = 0
    has_zone[0] = True
    if blittable_is_number(value):
        return epoch_ticks(number) if blittable_double(value, &number) == OK else -1
    if value.type != BLITTABLE_STRING:
        return -1
    if spells_number(text_of_string(value)):
        return epoch_ticks(spelt_float(work, text_of_string(value)))
    cdef int64_t ticks = iso_ticks(value, has_zone)
    return ticks if ticks >= 0 else lax_ticks(text_of_string(value), has_zone)


cdef int instant_encode(Output* output, int64_t ticks, bint has_zone, KeyForm form) noexcept nogil:
    time_encode(output, ticks)
    if form == FORM_SORT:                  # A naive datetime equals no aware one.
        output_byte(output, has_zone)
    return 0


cdef int base64_encode(Output* output, Text text, const Column* column, KeyForm form) noexcept nogil:
    """Append the key that all spellings of the same bytes have."""
    cdef Output spelling
    cdef int flags = 0
    output_init(&spelling, 0)
    key_append(&spelling, text, False)
    if spelling.failure == OK:
        flags = string_encode(output, Text(spelling.data, base64_normalize(spelling.data, spelling.size)), column, form)
    output.failure = output.failure or spelling.failure
    output_release(&spelling)
    return flags


cdef int converted_encode(Output* output, BlittableValue value, const Column* column, KeyForm form) noexcept nogil:
    """As `value_encode`, and with the same key for a regular value. No value is irregular here.

    In FORM_SORT, two results are equal exactly if the values are equal under the rule.
    """
    cdef uint8_t reading = column.reading
    cdef uint8_t uuid[UUID_DIGIT_COUNT + 4]
    cdef bint has_zone = False
    cdef double rounded
    cdef int64_t ticks
    if value.type == BLITTABLE_NULL or value.type >= BLITTABLE_OBJECT:
        return value_encode(output, &value, column, form)
    if reading in (READ_TIME_OF_DAY, READ_DURATION) and microseconds_encode(output, &value, reading, form):
        return 0
    if reading == READ_BASE64 and value.type == BLITTABLE_STRING:
        return base64_encode(output, text_of_string(&value), column, form)
    if reading in (READ_DATE, READ_DATETIME):
        ticks = typed_ticks(output, &value, &has_zone)
        if ticks >= 0:
            return instant_encode(output, ticks, has_zone and reading != READ_DATE, form)
    if number_convert(output, &value, reading, &rounded):
        if form != FORM_SORT:
            return rounded_encode(output, &value, rounded, reading, form)
        rounded_encode(output, &value, rounded, reading, FORM_GROUP)
        if reading in (READ_NUMBER, READ_FLOAT, READ_DECIMAL) or blittable_is_number(&value):
            digits_append(output, &value, rounded, reading)
        else:
            output_byte(output, c'b')      # Without a type, True differs from 1.
        return 0
    if reading == READ_UUID and uuid_convert(text_of_string(&value), uuid):
        return string_encode(output, Text(&uuid[0], sizeof(uuid)), column, form)
    if reading in (READ_TIME, READ_INSTANT, READ_FOLDED_INSTANT):
        ticks = iso_ticks(&value, &has_zone)
        if ticks >= 0 and (has_zone or reading == READ_TIME):
            return instant_encode(output, ticks, has_zone, form)
    return string_encode(output, text_of_string(&value), column, form)


# ---- the fields of a rule

cdef BlittableValue rule_field(const BlittableValue* rule, uint32_t position) noexcept nogil:
    cdef BlittableValue fields = member_of(rule, b"Fields")
    return element_of(&fields, position)


cdef Column rule_column(const BlittableValue* rule, uint32_t position) noexcept nogil:
    """Return the fixed part of the column of a field."""
    cdef BlittableValue paths = member_of(rule, b"Paths")
    cdef BlittableValue are_times = member_of(rule, b"AreTimes")
    cdef BlittableValue field = rule_field(rule, position)
    cdef bint ignores_case = member_of(rule, b"IgnoresCase").type == BLITTABLE_TRUE
    cdef uint16_t text_size_max = TEXT_SIZE_MAX if blittable_count(&paths) <= COLUMNS_MAX else WIDE_RULE_TEXT_SIZE_MAX
    cdef uint8_t reading = <uint8_t>member_of(&field, b"Reading").integer
    if reading == READ_JSON and element_of(&are_times, position).type == BLITTABLE_TRUE:
        reading = READ_FOLDED_INSTANT if ignores_case else READ_INSTANT
    elif reading == READ_JSON and ignores_case:
        reading = READ_FOLDED
    return Column(0, False, False, reading, text_size_max, 0)


cdef void rule_value_append(Output* output, const BlittableValue* rule, uint32_t position,
                            const BlittableValue* value) noexcept nogil:
    cdef Column column = rule_column(rule, position)
    cdef size_t start = output.size
    converted_encode(output, value[0], &column, FORM_SORT)
    cdef uint32_t size = <uint32_t>(output.size - start)
    output_append(output, &size, sizeof(size))


cdef void rule_columns_append(Output* output, const BlittableValue* rule) noexcept nogil:
    cdef BlittableValue paths = member_of(rule, b"Paths")
    cdef BlittableValue field, default, path, other_paths
    cdef uint32_t separator_size = 1
    cdef uint32_t position, index
    cdef Column column
    cdef size_t start
    for position in range(min(blittable_count(&paths), <uint32_t>RULE_COLUMNS_MAX)):
        column = rule_column(rule, position)
        field = rule_field(rule, position)
        default = member_of(&field, b"Default")
        default.type = default.type or BLITTABLE_NULL
        start = output.size
        output_append(output, &column, sizeof(Column))
        converted_encode(output, default, &column, FORM_ENTRY)
        column.default_size = <uint16_t>(output.size - start - sizeof(Column))
        path = element_of(&paths, position)
        names_append(output, &path)
        other_paths = member_of(&field, b"OtherPaths")
        for index in range(blittable_count(&other_paths)):
            output_append(output, &separator_size, sizeof(separator_size))
            output_byte(output, PATH_SEPARATOR)
            path = element_of(&other_paths, index)
            names_append(output, &path)
        column_end(output, column, start)


cdef inline bint is_separator(const uint8_t* step) noexcept nogil:
    return load32(step) == 1 and step[sizeof(uint32_t)] == PATH_SEPARATOR


cdef ColumnValues rule_column_read(Output* output, const Column* column, const BlittableValue* document) noexcept nogil:
    """As `column_read`. It takes the value that `field_value` in `writer/unique_values.pyx` takes."""
    cdef ColumnValues values = ColumnValues(output.size, 0, 0, FORM_ENTRY, LISTS_AND_SCALARS)
    cdef const uint8_t* step = <const uint8_t*>(column + 1) + column.default_size
    cdef const uint8_t* end = <const uint8_t*>column_after(column)
    cdef BlittableValue value = root_of(NULL, 0)
    cdef bint has_holder = False
    cdef bint is_in_object = False
    while step < end and value.type == 0:
        value = document[0]
        while step < end and not is_separator(step):
            is_in_object = value.type == BLITTABLE_OBJECT
            if is_in_object:
                value = member_at(&value, step)
            elif value.type > BLITTABLE_NULL:
                values.flags |= IS_IRREGULAR
            step += sizeof(uint32_t) + load32(step)
        has_holder |= is_in_object
        if step < end:
            step += sizeof(uint32_t) + 1
    if value.type == 0 and not has_holder:
        value.type = BLITTABLE_NULL
    if value.type == 0:
        value_add(output, &values, column, &value, True)
        return values
    cdef size_t start = value_begin(output)
    cdef size_t key_start = output.size
    cdef int flags
    if column.reading >= READ_TIME_OF_DAY:
        flags = converted_encode(output, value, column, FORM_ENTRY)
    else:
        flags = value_encode(output, &value, column, FORM_ENTRY)
    if flags & IS_IRREGULAR:
        output.size = key_start
        flags = converted_encode(output, value, column, FORM_ENTRY) | IS_CONVERTED
    values.flags |= flags
    value_end(output, &values, start)
    return values
