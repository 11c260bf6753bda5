"""Calls the functions that Python provides, for work that needs its tables and libraries, such as time zones.

These are the only functions that take the GIL. They must depend on their arguments alone, and take time in proportion
to their arguments and results, which is what the evaluation counts.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from cpython.unicode cimport PyUnicode_DecodeUTF8
from libc.stdint cimport uint8_t
from libc.string cimport strlen

from unicodedata import category

from pynori_core.base cimport OK, atomic_load_pointer, compare_swap_pointer
from pynori_core.encoding cimport FIELD_INTEGER, FIELD_STRING

cdef enum:
    HOST_CALL_STEPS = 200          # about 10 microseconds
    HOST_MESSAGE_SIZE_MAX = 160
    PLANE_SIZE = 0x10000

HOST_FUNCTIONS = {}

# Unicode's abbreviation of each category, and its name in .NET's UnicodeCategory.
UNICODE_CATEGORIES = {
    "Lu": b"UppercaseLetter", "Ll": b"LowercaseLetter", "Lt": b"TitlecaseLetter", "Lm": b"ModifierLetter",
    "Lo": b"OtherLetter", "Mn": b"NonSpacingMark", "Mc": b"SpacingCombiningMark", "Me": b"EnclosingMark",
    "Nd": b"DecimalDigitNumber", "Nl": b"LetterNumber", "No": b"OtherNumber", "Zs": b"SpaceSeparator",
    "Zl": b"LineSeparator", "Zp": b"ParagraphSeparator", "Cc": b"Control", "Cf": b"Format", "Cs": b"Surrogate",
    "Co": b"PrivateUse", "Pc": b"ConnectorPunctuation", "Pd": b"DashPunctuation", "Ps": b"OpenPunctuation",
    "Pe": b"ClosePunctuation", "Pi": b"InitialQuotePunctuation", "Pf": b"FinalQuotePunctuation",
    "Po": b"OtherPunctuation", "Sm": b"MathSymbol", "Sc": b"CurrencySymbol", "Sk": b"ModifierSymbol",
    "So": b"OtherSymbol", "Cn": b"OtherNotAssigned",
}

# The name for each character that was asked for, so that a loop over a string does not take the GIL at each step.
cdef void* CATEGORY_NAMES[PLANE_SIZE]


cdef int call_host(Work* work, const FieldValue* arguments, size_t count, FieldValue* out) noexcept nogil:
    """The first argument is the name of the function. If another one is null or missing, so is the result."""
    cdef size_t index
    for index in range(count):
        if is_nothing(&arguments[index]):
            out[0] = arguments[index]
            return OK
    return count_steps(work, HOST_CALL_STEPS) or host_run(work, arguments, count, out)


cdef int host_run(Work* work, const FieldValue* arguments, size_t count, FieldValue* out) noexcept with gil:
    cdef size_t index
    cdef bytes message
    try:
        name, *given = [host_argument(work, &arguments[index]) for index in range(count)]
        return host_result(work, HOST_FUNCTIONS[name](*given), out)
    except MemoryError:
        return work_no_memory(work)
    except (TypeError, AttributeError):
        return work_fail(work, b"an argument of the method has the wrong type")
    except Exception as error:
        message = str(error).encode("ascii", "backslashreplace")[:HOST_MESSAGE_SIZE_MAX]
        return work_fail(work, message)


cdef object host_argument(Work* work, const FieldValue* value):
    """Convert a value for Python: an integer to int, a sequence to bytes, and anything else to str."""
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    if value.kind == FIELD_INTEGER:
        return value.integer
    if is_sequence(value):
        return host_bytes(work, value)
    if value_text(work, value, &text, &size) != OK:
        raise TypeError
    return PyUnicode_DecodeUTF8(<const char*>text, size, b"replace")


cdef bytes host_bytes(Work* work, const FieldValue* sequence):
    cdef Walk walk
    cdef FieldValue item
    cdef size_t index
    if walk_open(work, sequence, &walk) != OK:
        raise TypeError
    cdef bytes made = PyBytes_FromStringAndSize(NULL, walk.count)
    for index in range(walk.count):
        if walk_item(work, &walk, index, &item) != OK or item.kind != FIELD_INTEGER or not 0 <= item.integer <= 255:
            raise ValueError("expected an array of bytes")
        PyBytes_AS_STRING(made)[index] = <char>item.integer
    return made


cdef int host_result(Work* work, object result, FieldValue* out) except? -1:
    """Convert None, a bool, an int, a string, or bytes or a list of those."""
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    cdef bytes encoded
    cdef int code = OK
    if result is None:
        set_null(out)
    elif isinstance(result, bool):
        set_bool(out, result)
    elif isinstance(result, int):
        set_integer(out, result)
    elif isinstance(result, str):
        encoded = result.encode("utf-8", "replace")
        code = count_steps(work, len(encoded) // 8) or take_text(work, <const char*>encoded, len(encoded), &text, &size)
        set_text(out, text, size)
    else:
        code = host_list(work, result, out)
    return code


cdef int host_list(Work* work, object results, FieldValue* out) except? -1:
    cdef size_t count = len(results)
    cdef size_t index = 0
    cdef FieldValue* items = take_values(work, count)
    cdef int code = count_steps(work, count)
    if items == NULL:
        return work_no_memory(work)
    while code == OK and index < count:
        code = host_result(work, results[index], &items[index])
        index += 1
    set_list(out, VALUE_LIST, items, count)
    return code


cdef int unicode_category(Work* work, const FieldValue* character, FieldValue* out) noexcept nogil:
    """As in .NET, each half of a surrogate pair is a Surrogate."""
    cdef size_t at = 0
    cdef unsigned int c = PLANE_SIZE
    cdef const char* name
    if is_nothing(character):
        out[0] = character[0]
        return OK
    if character.kind != FIELD_STRING:
        return work_fail(work, b"the value is not one character")
    if character.size:
        c = next_character(character.text, character.size, &at)
    name = category_name(c) if c < PLANE_SIZE else <const char*>b"Surrogate"
    if name == NULL:
        return work_no_memory(work)
    set_text(out, <const uint8_t*>name, strlen(name))
    return OK


cdef const char* category_name(unsigned int c) noexcept nogil:
    cdef const char* name = <const char*>atomic_load_pointer(&CATEGORY_NAMES[c])
    if name == NULL:
        name = look_up_category(c)
        compare_swap_pointer(&CATEGORY_NAMES[c], NULL, <void*>name)
    return name


cdef const char* look_up_category(unsigned int c) noexcept with gil:
    """Return the name of a character's category. The pointer stays valid, as UNICODE_CATEGORIES owns the bytes."""
    return PyBytes_AS_STRING(UNICODE_CATEGORIES[category(chr(c))])
