"""Takes the values of a query out of its parameters.

A *slot* is the name of a parameter, or a tuple of one constant. Whatever is unusual about a value raises.
"""

from cpython.long cimport PyLong_AsLongLong
from libc.math cimport isfinite
from libc.stdint cimport uint64_t

from pynori_core.documents cimport ID_SIZE_MAX
from pynori_core.index cimport lowered

cdef enum:
    LISTED_VALUES_MAX = 1024           # of one `in`
    PREFIX_CHARACTERS_MAX = 48         # these fit a term in every script, in upper and in lower case


cdef inline object given_in(slot, dict parameters):
    return (<tuple>slot)[0] if type(slot) is tuple else parameters[slot]


cdef object single_value(value):
    if type(value) is int:
        PyLong_AsLongLong(value)       # raises for a greater one, which is compared by its digits
    elif type(value) not in (str, float, bool) and value is not None:
        raise TypeError("no single value")
    return value


cdef object value_in(slot, dict parameters):
    return single_value(given_in(slot, parameters))


cdef list values_in(tuple slots, dict parameters):
    """An array stands for its items."""
    cdef list values = []
    for slot in slots:
        value = given_in(slot, parameters)
        values += value if type(value) is list else [value]
        if len(values) > LISTED_VALUES_MAX:
            raise ValueError("a long list")
    return [single_value(value) for value in values]


cdef uint64_t count_in(slot, dict parameters, uint64_t otherwise) except? 0:
    value = None if slot is None else value_in(slot, parameters)
    if value is not None and type(value) is not int:
        raise TypeError("no count")
    return otherwise if value is None else <uint64_t>value


cdef double number_in(slot, dict parameters, double low, double high) except? 0:
    value = given_in(slot, parameters)
    if type(value) not in (int, float) or not low <= <double>value <= high or not isfinite(value):
        raise ValueError("no usual number")
    return value


cdef object end_in(slot, dict parameters):
    """One end of a range; None for an open one."""
    if slot is None:
        return None
    value = value_in(slot, parameters)
    if value is None or (type(value) is str and value in ("*", "NULL")):
        raise ValueError("an end that may mean more than itself")
    return value


cdef str prefix_in(slot, dict parameters):
    value = given_in(slot, parameters)
    if type(value) is not str or len(value) > PREFIX_CHARACTERS_MAX:
        raise ValueError("no short string")
    return value


cdef tuple keys_in(tuple slots, dict parameters):
    """The ids among some values: in lower case, once each, ascending."""
    keys = {lowered(value) for value in values_in(slots, parameters) if type(value) is str and value}
    if any([len(key) > ID_SIZE_MAX for key in keys]):
        raise ValueError("a long id")
    return tuple(sorted(keys))


cdef bytes key_in(slot, dict parameters):
    """The beginning of some ids."""
    value = value_in(slot, parameters)
    if type(value) is not str or not 0 < len(key := lowered(value)) <= ID_SIZE_MAX:
        raise ValueError("no beginning of ids")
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
