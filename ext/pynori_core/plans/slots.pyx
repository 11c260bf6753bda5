"""Takes the values of a query out of its parameters.

A *slot* is the name of a parameter, or a tuple of one constant. A value that is missing or unusual raises NotNative.
"""

from libc.math cimport isfinite
from libc.stdint cimport INT64_MAX, INT64_MIN, uint64_t

from pynori_core.documents cimport ID_SIZE_MAX, text_of
from pynori_core.index cimport lowered

from pynori_core.base import EngineError

cdef enum:
    LISTED_VALUES_MAX = 1024           # of one `in`
    PREFIX_CHARACTERS_MAX = 48         # these fit a term in every script, in upper and in lower case


class NotNative(Exception):
    """The query needs the Python form, which answers it or says what is wrong with it."""


cdef inline object given_in(slot, dict parameters):
    if type(slot) is tuple:
        return (<tuple>slot)[0]
    if slot not in parameters:
        raise NotNative("a missing parameter")
    return parameters[slot]


cdef str text_checked(str text):
    """Return a string that can be encoded as UTF-8."""
    try:
        text_of(text)
    except EngineError:
        raise NotNative("an unpaired surrogate") from None
    return text


cdef object single_value(value):
    if type(value) is int:
        if not INT64_MIN <= value <= INT64_MAX:
            raise NotNative("an integer that is compared by its digits")
    elif type(value) is str:
        text_checked(value)
    elif type(value) not in (float, bool) and value is not None:
        raise NotNative("no single value")
    return value


cdef object value_in(slot, dict parameters):
    return single_value(given_in(slot, parameters))


cdef list values_in(tuple slots, dict parameters):
    """Return the values of several slots as one list. An array contributes each of its items."""
    cdef list values = []
    for slot in slots:
        value = given_in(slot, parameters)
        values += value if type(value) is list else [value]
        if len(values) > LISTED_VALUES_MAX:
            raise NotNative("a long list")
    return [single_value(value) for value in values]


cdef uint64_t count_in(slot, dict parameters, uint64_t otherwise) except? 0:
    value = None if slot is None else value_in(slot, parameters)
    if value is not None and (type(value) is not int or value < 0):
        raise NotNative("no count")
    return otherwise if value is None else <uint64_t>value


cdef double number_in(slot, dict parameters, double low, double high) except? 0:
    value = value_in(slot, parameters)
    if type(value) not in (int, float) or not low <= <double>value <= high or not isfinite(value):
        raise NotNative("no usual number")
    return value


cdef object end_in(slot, dict parameters):
    """One end of a range; None for an open one."""
    if slot is None:
        return None
    value = value_in(slot, parameters)
    if value is None or (type(value) is str and value in ("*", "NULL")):
        raise NotNative("an end that may mean more than itself")
    return value


cdef bint are_of_one_kind(low, high) except -1:
    """Whether both ends of a range are strings, numbers or booleans."""
    return type(low) is type(high) or (type(low) in (int, float) and type(high) in (int, float))


cdef str prefix_in(slot, dict parameters):
    value = value_in(slot, parameters)
    if type(value) is not str or len(value) > PREFIX_CHARACTERS_MAX:
        raise NotNative("no short string")
    return value


cdef tuple keys_in(tuple slots, dict parameters):
    """The ids among some values: in lower case, once each, ascending."""
    keys = {lowered(value) for value in values_in(slots, parameters) if type(value) is str and value}
    if any([len(key) > ID_SIZE_MAX for key in keys]):
        raise NotNative("a long id")
    return tuple(sorted(keys))


cdef bytes key_in(slot, dict parameters):
    """Return the slot's value as a prefix of ids, in lower case."""
    value = value_in(slot, parameters)
    if type(value) is not str or not 0 < len(key := lowered(value)) <= ID_SIZE_MAX:
        raise NotNative("no beginning of ids")
    return key


cdef bint may_spell_other_kind(value) except -1:
    """Whether a value is a boolean, or a string that may be a number or a boolean too."""
    cdef Py_UCS4 letter
    if type(value) is not str:
        return type(value) is bool
    if 4 <= len(<str>value) <= 5 and (<str>value).lower() in ("true", "false"):
        return True
    for letter in <str>value:
        if letter not in "0123456789+-.eE":
            return False
    return True
