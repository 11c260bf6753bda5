"""Evaluates conditions and computed values.

An evaluation is undecided if its result might depend on the application's class, on a rule for lists, or on more than
64 bits. So is that of a malformed tree.
"""

from libc.math cimport fabs, floor, isfinite
from libc.stdint cimport int64_t, uint8_t, uint32_t
from libc.string cimport memchr, memcmp, memset

from pynori_core.base cimport OK
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_DECIMAL, BLITTABLE_DOUBLE, BLITTABLE_FALSE, BLITTABLE_INTEGER, BLITTABLE_NULL,
    BLITTABLE_NUMBER_TEXT, BLITTABLE_OBJECT, BLITTABLE_STRING, BLITTABLE_TRUE, BlittableValue, blittable_count,
    blittable_decimal, blittable_double, blittable_get, blittable_string,
)

cdef extern from *:
    bint add_overflows "__builtin_add_overflow"(int64_t first, int64_t second, int64_t* result) noexcept nogil
    bint subtract_overflows "__builtin_sub_overflow"(int64_t first, int64_t second, int64_t* result) noexcept nogil
    bint multiply_overflows "__builtin_mul_overflow"(int64_t first, int64_t second, int64_t* result) noexcept nogil

cdef double EXACT_INTEGER_MAX = 9007199254740992.0  # A double holds every integer below it.

cdef enum Comparison:
    IS_LESS
    IS_EQUAL
    IS_GREATER
    IS_UNRELATED                       # Python finds the values unequal, and does not order them


cdef BlittableValue member_named(Evaluation* evaluation, const BlittableValue* holder,
                                 BlittableValue name) noexcept nogil:
    """As `member_of`, for a name that is a string of the plan."""
    cdef BlittableValue member = root_of(NULL, 0)
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    if blittable_string(&name, &text, &size) != OK:
        give_up(evaluation)
    elif may_go_on(evaluation, 1 + (size + blittable_count(holder)) // TEXT_BYTES_PER_STEP):
        blittable_get(holder, <const char*>text, size, &member)
    return member


# ---- scalars

cdef inline Scalar integer_scalar(int64_t integer) noexcept nogil:
    return Scalar(SCALAR_INTEGER, integer, <double>integer, NULL, 0)


cdef inline bint is_numeric(const Scalar* scalar) noexcept nogil:
    return SCALAR_BOOLEAN <= scalar.kind <= SCALAR_FLOAT


cdef Scalar scalar_of(Evaluation* evaluation, BlittableValue value) noexcept nogil:
    """Return what Python would decode from the JSON of a value."""
    cdef Scalar scalar
    memset(&scalar, 0, sizeof(Scalar))
    blittable_string(&value, &scalar.text, &scalar.size)
    if not may_go_on(evaluation, 1 + scalar.size // TEXT_BYTES_PER_STEP):
        return scalar
    if value.type <= BLITTABLE_NULL:
        scalar.kind = SCALAR_NONE
    elif value.type == BLITTABLE_FALSE or value.type == BLITTABLE_TRUE:
        scalar = integer_scalar(value.type == BLITTABLE_TRUE)
        scalar.kind = SCALAR_BOOLEAN
    elif value.type == BLITTABLE_INTEGER:
        scalar = integer_scalar(value.integer)
    elif value.type == BLITTABLE_STRING:
        scalar.kind = SCALAR_STRING
    elif blittable_double(&value, &scalar.number) == OK and is_spelt_as_float(&value, &scalar):
        scalar.kind = SCALAR_FLOAT
    else:
        give_up(evaluation)
    return scalar


cdef bint is_spelt_as_float(const BlittableValue* value, const Scalar* scalar) noexcept nogil:
    if value.type == BLITTABLE_NUMBER_TEXT:
        return isfinite(scalar.number) and (memchr(scalar.text, c'.', scalar.size) != NULL
                                            or memchr(scalar.text, c'e', scalar.size) != NULL)
    return value.type != BLITTABLE_DOUBLE or scalar.number != floor(scalar.number)


cdef Scalar decimal_of(Evaluation* evaluation, BlittableValue value) noexcept nogil:
    """Return the Decimal with the digits of a stored number."""
    cdef Scalar decimal = Scalar(SCALAR_DECIMAL, value.integer, 0, NULL, 0)
    cdef int scale = 0
    if value.type == BLITTABLE_DECIMAL and blittable_decimal(&value, &decimal.integer, &scale) == OK:
        decimal.size = scale
    elif value.type != BLITTABLE_INTEGER:
        give_up(evaluation)
    return decimal


cdef Scalar constant_of(Evaluation* evaluation, BlittableValue constant) noexcept nogil:
    if constant.type == BLITTABLE_ARRAY and is_word(element_of(&constant, 0), b"decimal") and may_go_on(evaluation, 1):
        return decimal_of(evaluation, element_of(&constant, 1))
    return scalar_of(evaluation, constant)


cdef void scales_align(Evaluation* evaluation, Scalar* first, Scalar* second) noexcept nogil:
    """Give two integers or decimals the same number of digits after the point."""
    cdef Scalar* shorter = first if first.size < second.size else second
    while first.size != second.size and may_go_on(evaluation, 1):
        evaluation.is_undecided |= multiply_overflows(shorter.integer, 10, &shorter.integer)
        shorter.size += 1


cdef Comparison scalars_compare(Evaluation* evaluation, Scalar first, Scalar second) noexcept nogil:
    cdef int order
    if first.kind == second.kind == SCALAR_NONE:
        return IS_EQUAL
    if first.kind == second.kind == SCALAR_STRING:  # The order of UTF-8 is that of code points.
        order = memcmp(first.text, second.text, min(first.size, second.size))
        order = order or (first.size > second.size) - (first.size < second.size)
    elif not (is_numeric(&first) and is_numeric(&second)):
        return IS_UNRELATED
    elif first.kind != SCALAR_FLOAT and second.kind != SCALAR_FLOAT:
        scales_align(evaluation, &first, &second)
        order = (first.integer > second.integer) - (first.integer < second.integer)
    elif first.kind == SCALAR_DECIMAL or second.kind == SCALAR_DECIMAL:
        give_up(evaluation)
        return IS_UNRELATED
    else:
        order = (first.number > second.number) - (first.number < second.number)
        if order == 0 and first.kind != second.kind and fabs(first.number) >= EXACT_INTEGER_MAX:
            give_up(evaluation)
    return IS_LESS if order < 0 else IS_GREATER if order > 0 else IS_EQUAL


# ---- fields

cdef BlittableValue field_find(Evaluation* evaluation, const BlittableValue* field) noexcept nogil:
    """Return the stored value of a field, or its stated default if it is missing or null."""
    cdef BlittableValue path = element_of(field, 1)
    cdef BlittableValue fallback = element_of(field, 3)
    cdef BlittableValue value = evaluation.document
    cdef uint32_t index
    for index in range(blittable_count(&path)):
        if value.type != BLITTABLE_OBJECT:
            if value.type > BLITTABLE_NULL:
                give_up(evaluation)
            break
        value = member_named(evaluation, &value, element_of(&path, index))
    if value.type <= BLITTABLE_NULL and fallback.type != 0:
        return fallback
    if value.type == 0 and evaluation.has_class:
        give_up(evaluation)
    return value


cdef Scalar field_convert(Evaluation* evaluation, const BlittableValue* field, BlittableValue value) noexcept nogil:
    """Read a stored value as the type of its field says. A time becomes its ticks."""
    cdef Scalar scalar = scalar_of(evaluation, value)
    cdef BlittableValue reading = element_of(field, 2)
    if scalar.kind == SCALAR_INTEGER and is_word(reading, b"float"):
        scalar.kind = SCALAR_FLOAT
    elif scalar.kind != SCALAR_NONE and is_word(reading, b"decimal"):
        scalar = decimal_of(evaluation, value)
    elif scalar.kind != SCALAR_NONE and is_word(reading, b"time"):
        scalar = integer_scalar(exact_ticks(&value))
        if scalar.integer < 0:
            give_up(evaluation)
    return scalar


# ---- conditions

cdef bint condition_holds(Evaluation* evaluation, BlittableValue condition) noexcept nogil:
    cdef BlittableValue name = element_of(&condition, 0)
    cdef bint is_any = is_word(name, b"or")
    cdef uint32_t index
    if not may_go_on(evaluation, 1):
        return False
    if is_word(name, b"not"):
        return not condition_holds(evaluation, element_of(&condition, 1))
    if is_word(name, b"any"):
        return holds_for_an_item(evaluation, &condition)
    if is_word(name, b"id"):
        return id_is_among(evaluation, element_of(&condition, 1), element_of(&condition, 2))
    if is_word(name, b"compare"):
        return comparison_holds(evaluation, &condition)
    if is_word(name, b"tuples"):
        return tuple_is_among(evaluation, element_of(&condition, 1), element_of(&condition, 2))
    if not (is_any or is_word(name, b"and")):
        return field_test_holds(evaluation, &condition)
    for index in range(1, blittable_count(&condition)):
        if condition_holds(evaluation, element_of(&condition, index)) == is_any or evaluation.is_undecided:
            return is_any
    return not is_any


cdef bint holds_for_an_item(Evaluation* evaluation, const BlittableValue* test) noexcept nogil:
    cdef BlittableValue field = element_of(test, 1)
    cdef BlittableValue items = field_find(evaluation, &field)
    cdef BlittableValue document = evaluation.document
    cdef bint holds = False
    cdef uint32_t index
    if items.type > BLITTABLE_NULL and items.type != BLITTABLE_ARRAY:
        return give_up(evaluation)
    for index in range(blittable_count(&items)):
        evaluation.document = element_of(&items, index)
        holds = condition_holds(evaluation, element_of(test, 2))
        if holds or evaluation.is_undecided:
            break
    evaluation.document = document
    return holds


cdef bint id_is_among(Evaluation* evaluation, BlittableValue ids, BlittableValue lower_ids) noexcept nogil:
    """An id that differs from one of these only in case is undecided, since the case of its prefix does not count."""
    cdef Scalar id = Scalar(SCALAR_STRING, 0, 0, evaluation.id.data, evaluation.id.size)
    cdef Scalar other
    cdef uint32_t index
    if not evaluation.has_class and member_of(&evaluation.document, b"id").type != 0:
        return give_up(evaluation)         # A dict's own key takes precedence.
    for index in range(blittable_count(&ids)):
        other = scalar_of(evaluation, element_of(&ids, index))
        if other.kind == SCALAR_STRING and other.size == id.size and memcmp(other.text, id.text, id.size) == 0:
            return True
    for index in range(blittable_count(&lower_ids)):
        if folds_to(evaluation, id, scalar_of(evaluation, element_of(&lower_ids, index))) or evaluation.is_undecided:
            return give_up(evaluation)
    return False


cdef bint folds_to(Evaluation* evaluation, Scalar value, Scalar lower) noexcept nogil:
    """Return whether a string in lower case is another one. That is undecided if they first differ beyond ASCII."""
    cdef uint8_t character
    cdef size_t index
    if value.kind != SCALAR_STRING or lower.kind != SCALAR_STRING:
        return False
    for index in range(min(value.size, lower.size)):
        character = value.text[index]
        if c'A' <= character <= c'Z':
            character += c'a' - c'A'
        if character != lower.text[index]:
            return give_up(evaluation) if character >= 0x80 else False
    return value.size == lower.size


cdef bint field_test_holds(Evaluation* evaluation, const BlittableValue* test) noexcept nogil:
    cdef BlittableValue name = element_of(test, 0)
    cdef BlittableValue field = element_of(test, 1)
    cdef BlittableValue operand = element_of(test, 2)
    cdef BlittableValue stored = field_find(evaluation, &field)
    if is_word(name, b"contains"):
        return list_contains(evaluation, &field, &stored, &operand)
    cdef Scalar value = field_convert(evaluation, &field, stored)
    if is_word(name, b"in"):
        return is_among(evaluation, value, &operand)
    cdef Scalar given = constant_of(evaluation, operand)
    if is_word(name, b"folds"):
        return folds_to(evaluation, value, given)
    if is_word(name, b"starts") or is_word(name, b"ends"):
        if value.kind != SCALAR_STRING or given.kind != SCALAR_STRING or given.size > value.size:
            return False
        return not memcmp(value.text + (value.size - given.size) * is_word(name, b"ends"), given.text, given.size)
    cdef Comparison comparison = scalars_compare(evaluation, value, given)
    if is_word(name, b"<") or is_word(name, b"<="):
        return comparison == IS_LESS or (comparison == IS_EQUAL and is_word(name, b"<="))
    if is_word(name, b">") or is_word(name, b">="):
        return comparison == IS_GREATER or (comparison == IS_EQUAL and is_word(name, b">="))
    return give_up(evaluation)


cdef bint is_among(Evaluation* evaluation, Scalar value, const BlittableValue* operands) noexcept nogil:
    cdef uint32_t index
    if operands.type != BLITTABLE_ARRAY:
        return give_up(evaluation)
    for index in range(blittable_count(operands)):
        if scalars_compare(evaluation, value, constant_of(evaluation, element_of(operands, index))) == IS_EQUAL:
            return True
        if evaluation.is_undecided:
            break
    return False


cdef bint list_contains(Evaluation* evaluation, const BlittableValue* field, const BlittableValue* items,
                        const BlittableValue* operands) noexcept nogil:
    cdef uint32_t index
    if items.type > BLITTABLE_NULL and items.type != BLITTABLE_ARRAY:
        return give_up(evaluation)
    for index in range(blittable_count(items)):
        if is_among(evaluation, field_convert(evaluation, field, element_of(items, index)), operands):
            return True
        if evaluation.is_undecided:
            break
    return False


cdef bint tuple_is_among(Evaluation* evaluation, BlittableValue fields, BlittableValue columns) noexcept nogil:
    """Each field narrows down a range of the sorted tuples. The next one is read only if some are left."""
    cdef BlittableValue column = element_of(&columns, 0)
    cdef BlittableValue field
    cdef Scalar value
    cdef uint32_t count = blittable_count(&column)
    cdef uint32_t start = 0
    cdef uint32_t end = count
    cdef uint32_t index
    for index in range(blittable_count(&fields)):
        field = element_of(&fields, index)
        column = element_of(&columns, index)
        if column.type != BLITTABLE_ARRAY or blittable_count(&column) != count:
            return give_up(evaluation)
        value = field_convert(evaluation, &field, field_find(evaluation, &field))
        start = first_position_after(evaluation, &column, start, end, value, False)
        end = first_position_after(evaluation, &column, start, end, value, True)
        if start == end or evaluation.is_undecided:
            return False
    return start < end


cdef uint32_t first_position_after(Evaluation* evaluation, const BlittableValue* column, uint32_t start, uint32_t end,
                                   Scalar value, bint skips_equal) noexcept nogil:
    """Return where a range of sorted constants stops being less than a value, or with `skips_equal` at most that."""
    cdef Comparison comparison
    cdef Scalar constant
    cdef uint32_t middle
    while start < end and not evaluation.is_undecided:
        middle = start + (end - start) // 2
        constant = scalar_of(evaluation, element_of(column, middle))
        comparison = scalars_compare(evaluation, constant, value)
        if comparison == IS_UNRELATED:
            comparison = IS_LESS if kind_rank(&constant) < kind_rank(&value) else IS_GREATER
        if comparison == IS_LESS or (comparison == IS_EQUAL and skips_equal):
            start = middle + 1
        else:
            end = middle
    return start


cdef inline int kind_rank(const Scalar* scalar) noexcept nogil:
    return 0 if scalar.kind == SCALAR_NONE else 1 if is_numeric(scalar) else 2


# ---- arithmetic

cdef Scalar number_compute(Evaluation* evaluation, BlittableValue node) noexcept nogil:
    """Return an integer, a decimal, a float or None."""
    cdef BlittableValue name = element_of(&node, 0)
    cdef Scalar result
    if node.type != BLITTABLE_ARRAY or evaluation.is_undecided or is_word(name, b"decimal"):
        result = constant_of(evaluation, node)
    elif is_word(name, b"field"):
        result = field_convert(evaluation, &node, field_find(evaluation, &node))
        if result.kind == SCALAR_NONE and is_word(element_of(&node, 2), b"float"):
            give_up(evaluation)            # The result may be an integer, which libraries store in different ways.
    else:
        result = operator_apply(evaluation, scalar_of(evaluation, name),
                                number_compute(evaluation, element_of(&node, 1)),
                                number_compute(evaluation, element_of(&node, 2)))
    if result.kind not in (SCALAR_NONE, SCALAR_INTEGER, SCALAR_DECIMAL, SCALAR_FLOAT) or not isfinite(result.number):
        give_up(evaluation)
    return result


cdef Scalar operator_apply(Evaluation* evaluation, Scalar name, Scalar first, Scalar second) noexcept nogil:
    """None counts as 0 in a difference, and is left out of a sum."""
    cdef uint8_t sign = name.text[0] if name.size == 1 else 0
    cdef bint has_none = first.kind == SCALAR_NONE or second.kind == SCALAR_NONE
    cdef Scalar result = Scalar(SCALAR_FLOAT, 0, 0, NULL, 0)
    if has_none and sign == c'+':
        return second if first.kind == SCALAR_NONE else first
    if sign not in b"+-*/" or (has_none and sign != c'-'):
        give_up(evaluation)
    elif first.kind == SCALAR_DECIMAL or second.kind == SCALAR_DECIMAL:
        result = decimals_apply(evaluation, sign, first, second)
    elif sign != c'/' and first.kind != SCALAR_FLOAT and second.kind != SCALAR_FLOAT:
        result = integers_apply(evaluation, sign, first.integer, second.integer)
    elif sign == c'+':
        result.number = first.number + second.number
    elif sign == c'-':
        result.number = first.number - second.number
    elif sign == c'*':
        result.number = first.number * second.number
    elif second.number == 0 or max(fabs(first.number), fabs(second.number)) >= EXACT_INTEGER_MAX:
        give_up(evaluation)                # Python divides integers without rounding them first.
    else:
        result.number = first.number / second.number
    return result


cdef Scalar decimals_apply(Evaluation* evaluation, uint8_t sign, Scalar first, Scalar second) noexcept nogil:
    """One operand may be an integer. The result is exact, so it is Python's in any context with enough digits."""
    if sign == c'/' or first.kind == SCALAR_FLOAT or second.kind == SCALAR_FLOAT:
        give_up(evaluation)
    elif sign != c'*':
        scales_align(evaluation, &first, &second)
    cdef int64_t digits = integers_apply(evaluation, sign, first.integer, second.integer).integer
    if sign == c'*' and digits == 0 and min(first.integer, second.integer) < 0:
        give_up(evaluation)                # a negative zero
    return Scalar(SCALAR_DECIMAL, digits, 0, NULL, first.size + second.size if sign == c'*' else first.size)


cdef Scalar integers_apply(Evaluation* evaluation, uint8_t sign, int64_t first, int64_t second) noexcept nogil:
    cdef int64_t result = 0
    if sign == c'+':
        evaluation.is_undecided |= add_overflows(first, second, &result)
    elif sign == c'-':
        evaluation.is_undecided |= subtract_overflows(first, second, &result)
    else:
        evaluation.is_undecided |= multiply_overflows(first, second, &result)
    return integer_scalar(result)


# ---- comparisons of computed values

cdef inline Scalar no_result() noexcept nogil:
    """Return what stands for a value whose computation raises in Python. It is unrelated to every value."""
    return Scalar(SCALAR_UNDECIDED, 0, 0, NULL, 0)


cdef bint comparison_holds(Evaluation* evaluation, const BlittableValue* test) noexcept nogil:
    cdef BlittableValue sign = element_of(test, 1)
    cdef Scalar first = value_compute(evaluation, element_of(test, 2))
    cdef Scalar second = value_compute(evaluation, element_of(test, 3))
    cdef Comparison comparison = scalars_compare(evaluation, first, second)
    if is_word(sign, b"=="):
        return comparison == IS_EQUAL
    if is_word(sign, b"<"):
        return comparison == IS_LESS
    if is_word(sign, b"<="):
        return comparison == IS_LESS or (comparison == IS_EQUAL and first.kind != SCALAR_NONE)
    return give_up(evaluation)


cdef Scalar value_compute(Evaluation* evaluation, BlittableValue node) noexcept nogil:
    cdef BlittableValue name = element_of(&node, 0)
    if node.type != BLITTABLE_ARRAY or evaluation.is_undecided or is_word(name, b"decimal"):
        return constant_of(evaluation, node)
    if is_word(name, b"field"):
        return field_convert(evaluation, &node, field_find(evaluation, &node))
    if is_word(name, b"length") or is_word(name, b"substring") or is_word(name, b"part"):
        return function_apply(evaluation, &node)
    cdef Scalar first = value_compute(evaluation, element_of(&node, 1))
    cdef Scalar second = value_compute(evaluation, element_of(&node, 2))
    if first.kind == second.kind == SCALAR_STRING and is_word(name, b"+"):
        give_up(evaluation)
    if not (is_numeric(&first) and is_numeric(&second)):
        return no_result()
    if is_word(name, b"/") and second.integer == 0 and second.number == 0:
        return no_result()
    cdef Scalar result = operator_apply(evaluation, scalar_of(evaluation, name), first, second)
    if not isfinite(result.number):
        give_up(evaluation)
    return result


cdef Scalar function_apply(Evaluation* evaluation, const BlittableValue* call) noexcept nogil:
    cdef BlittableValue name = element_of(call, 0)
    cdef BlittableValue field = element_of(call, 1)
    cdef BlittableValue stored = field_find(evaluation, &field)
    if stored.type == BLITTABLE_ARRAY and is_word(name, b"length"):
        return integer_scalar(blittable_count(&stored))
    cdef Scalar value = scalar_of(evaluation, stored)
    if value.kind != SCALAR_STRING:
        return value if value.kind == SCALAR_NONE else no_result()
    if is_word(name, b"length"):
        return integer_scalar(character_count(&value))
    cdef int64_t position = scalar_of(evaluation, element_of(call, 2)).integer
    if is_word(name, b"substring"):
        return substring_of(value, position, scalar_of(evaluation, element_of(call, 3)).integer)
    cdef int part = written_part(&stored, position)
    if part < 0:
        give_up(evaluation)
    return integer_scalar(part)


cdef inline bint begins_character(uint8_t byte) noexcept nogil:
    return byte & 0xC0 != 0x80


cdef int64_t character_count(const Scalar* string) noexcept nogil:
    cdef int64_t count = 0
    cdef size_t offset
    for offset in range(string.size):
        count += begins_character(string.text[offset])
    return count


cdef size_t character_offset(const Scalar* string, int64_t position) noexcept nogil:
    """Return where a character begins, or the size of a string that has too few."""
    cdef int64_t count = 0
    cdef size_t offset
    for offset in range(string.size):
        count += begins_character(string.text[offset])
        if count > position:
            return offset
    return string.size


cdef Scalar substring_of(Scalar string, int64_t start, int64_t count) noexcept nogil:
    cdef size_t offset = character_offset(&string, start)
    string.text += offset
    string.size -= offset
    string.size = character_offset(&string, count)
    return string
