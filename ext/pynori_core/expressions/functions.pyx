"""Dispatches calls of built-in functions, and reads of built-in properties, to the files that implement them.

The arguments have been evaluated already. The dispatch tests ranges of function numbers, so it depends on the order
of FunctionKind in kinds.pxd. Most methods of a null or missing value return that value instead of failing.
"""

from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.stdio cimport snprintf

from pynori_core.base cimport OK, hash64, hash128
from pynori_core.encoding cimport FIELD_ARRAY, FIELD_MISSING, FIELD_OBJECT, FIELD_STRING, blittable_count

cdef enum:
    MESSAGE_UNITS_MAX = 68         # of what a program says when it fails


cdef int call_function(Work* work, int function, uint32_t flags, const FieldValue* arguments, size_t count,
                       FieldValue* out) noexcept nogil:
    cdef FieldValue text
    cdef const FieldValue* first = &arguments[0]
    cdef int order
    cdef int code
    if function == CALL_EXISTS or function == CALL_TERMS:
        code = terms_of(work, first, &text)
        if function == CALL_EXISTS:
            set_bool(out, text.size != 0)
        else:
            out[0] = text
        return code
    if function == CALL_IN or function == CALL_ALL_IN:
        return call_membership(work, function, flags, arguments, count, out)
    if function == CALL_IS_NULL_OR_EMPTY or function == CALL_IS_NULL_OR_WHITE_SPACE:
        set_bool(out, is_nothing(first) or (first.kind == FIELD_STRING and (
            first.size == 0 if function == CALL_IS_NULL_OR_EMPTY else is_blank(first))))
        return OK
    if function == CALL_FORMAT:
        return format_text(work, arguments, count, out)
    if function == CALL_JOIN:
        return join(work, first, arguments + 1, count - 1, out)
    if function == CALL_CONCAT_TEXT:
        return join(work, NULL, arguments, count, out)
    if function == CALL_COMPARE:
        order = value_order(work, first, &arguments[1], flags)
        if order == INCOMPARABLE:
            order = -1 if is_nothing(first) else 1
        set_integer(out, -1 if order < 0 else 1 if order > 0 else 0)
        return OK
    if function == CALL_HOST:
        return call_host(work, arguments, count, out)
    if function == CALL_CONTAINS and is_lookup(first):
        return call_other(work, CALL_CONTAINS_KEY, flags, arguments, out)
    if function >= CALL_RANGE:
        return call_other(work, function, flags, arguments, out)
    if function == CALL_REVERSE and first.kind == FIELD_STRING:
        code = call_sequence(work, function, arguments, count, &text)
        return join(work, NULL, &text, 1, out) if code == OK else code
    if CALL_DISTINCT <= function <= CALL_ELEMENT_AT:
        return call_sequence(work, function, arguments, count, out)
    if is_nothing(first):
        out[0] = first[0]
        if CALL_CONTAINS <= function <= CALL_ENDS_WITH:
            set_bool(out, False)
        return OK
    if function == CALL_TO_STRING:
        return to_string(work, arguments, count, out)
    if CALL_INDEX_OF <= function <= CALL_CONTAINS and first.kind != FIELD_STRING and not flags & COMPARE_TERMS:
        return sequence_find(work, function, flags, arguments, out)
    if function <= CALL_SPLIT or CALL_PAD_LEFT <= function <= CALL_CHARACTER_IS:
        text = arguments[0]
        if text.kind != FIELD_STRING:
            if flags & COMPARE_TERMS and CALL_CONTAINS <= function <= CALL_ENDS_WITH:
                set_bool(out, False)
                return OK
            return work_fail_kind(work, b"the method requires a string, got %s", &text)
        return call_text(work, function, flags, arguments, count, out)
    if function < CALL_ABS or function == CALL_MOMENT:
        return call_date(work, function, arguments, count, out)
    return call_number(work, function, arguments, count, out)


cdef int call_other(Work* work, int function, uint32_t flags, const FieldValue* arguments,
                    FieldValue* out) noexcept nogil:
    """The functions from CALL_RANGE on."""
    cdef char message[3 * MESSAGE_UNITS_MAX + 2]
    cdef int code
    if function >= CALL_MUTABLE:
        return call_mutable(work, function, flags, arguments, out)
    if function >= CALL_MATCH:
        return call_regex(work, function, arguments, out)
    if function == CALL_GUID:
        return guid_of(work, arguments, out)
    if function == CALL_LOOKUP:
        return lookup_of(work, arguments, out)
    if function == CALL_UNICODE_CATEGORY:
        return unicode_category(work, arguments, out)
    if function == CALL_CULTURE_KEY:
        return culture_key(work, arguments, flags & COMPARE_IGNORE_CASE, out)
    if function == CALL_FLAT:
        out[0] = arguments[0]
        return flattened(work, arguments, True, out) if out.kind == FIELD_ARRAY or out.kind == VALUE_LIST else OK
    if function == CALL_RANGE:
        return integer_range(work, &arguments[0], &arguments[1], out)
    if function == CALL_PAIR:
        return pair_of(work, arguments, out)
    if function == CALL_DICTIONARY:
        return dictionary_of(work, arguments, out)
    if function == CALL_CONTAINS_KEY:
        code = look_up(work, &arguments[0], &arguments[1], out)
        set_bool(out, code == OK and out.kind != FIELD_MISSING)
        return code
    if function == CALL_TRY_CAST:
        return try_cast(work, &arguments[0], &arguments[1], out)
    if arguments[0].kind != FIELD_STRING or arguments[0].size == 0:
        return work_fail_kind(work, b"an error message must be a string, got %s", arguments)
    snprintf(message, sizeof(message), b"%.*s", <int>offset_of(arguments.text, arguments.size, MESSAGE_UNITS_MAX),
             <const char*>arguments.text)
    return work_fail(work, message)


cdef int guid_of(Work* work, const FieldValue* input, FieldValue* out) noexcept nogil:
    """Make a repeatable GUID by hashing the document (or a reduce's first row) and the evaluation's progress."""
    cdef char text[40]
    cdef uint64_t seed = work.steps_left << 32 | work.position
    cdef uint64_t low = 0, high = 0
    cdef const uint8_t* made = NULL
    cdef size_t size = 0
    cdef int code
    if input.kind == VALUE_LIST and input.size:
        input = list_items(input)
    if input.kind != FIELD_OBJECT:
        return work_fail_kind(work, b"expected a document, got %s", input)
    hash128(input.blittable.base, input.blittable.size, hash64(input.text, input.size, seed) if input.size else seed,
            &low, &high)
    snprintf(text, sizeof(text), b"%08x-%04x-4%03x-%04x-%012llx", <unsigned>(low >> 32), <unsigned>(low >> 16 & 0xFFFF),
             <unsigned>(low & 0xFFF), <unsigned>(0x8000 | high >> 50), <unsigned long long>(high << 16 >> 16))
    code = count_steps(work, input.blittable.size // 256) or take_text(work, text, 36, &made, &size)
    set_text(out, made, size)
    return code


cdef int value_property(Work* work, int property, const FieldValue* value, FieldValue* out) noexcept nogil:
    cdef int64_t ticks = 0
    cdef Moment moment
    if property >= PROPERTY_SUCCESS:
        set_missing(out)
        return OK if capture_of(value) == NULL else capture_property(work, property, capture_of(value), out)
    value = contents_of(value)
    if property == PROPERTY_HAS_VALUE:
        set_bool(out, not is_nothing(value))
        return OK
    if is_nothing(value):
        set_missing(out)
        return OK
    if property == PROPERTY_LENGTH:
        if value.kind == FIELD_STRING:
            set_integer(out, units_of(value.text, value.size))
        elif value.kind == FIELD_ARRAY or value.kind == FIELD_OBJECT:
            set_integer(out, blittable_count(&value.blittable))
        elif value.kind == VALUE_LIST or value.kind == VALUE_DICTIONARY:
            set_integer(out, <int64_t>value.size)
        elif value.kind == VALUE_GROUP:
            return value_property(work, property, &list_items(value)[1], out)
        else:
            set_missing(out)
        return OK
    if value.kind == VALUE_ENTRY or value.kind == VALUE_GROUP:
        if property == PROPERTY_KEY:
            out[0] = list_items(value)[0]
        elif property == PROPERTY_VALUE and value.kind == VALUE_ENTRY:
            out[0] = list_items(value)[1]
        else:
            set_missing(out)
        return OK
    if property == PROPERTY_VALUE and value.kind != FIELD_OBJECT:
        out[0] = value[0]
    elif value.kind == VALUE_DICTIONARY and PROPERTY_KEYS <= property <= PROPERTY_VALUES:
        return dictionary_side(work, value, property == PROPERTY_VALUES, out)
    elif value_moment(value, &moment):
        moment_property(property, &moment, out)
    elif value_span(value, &ticks):
        return span_property(property, ticks, out)
    else:
        set_missing(out)
    return OK
