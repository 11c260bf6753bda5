"""Puts the values of a query's parameters into its conditions.

A *slot* is the name of a parameter, or a tuple of one constant. Whatever is unusual about a value raises.
"""

from cpython.long cimport PyLong_AsLongLong
from libc.stdint cimport uint64_t

cdef enum:
    ALTERNATIVES_MAX = 128             # of one choice
    BEGINNING_CHARACTERS_MAX = 48      # these fit a term in every script and letter case


cdef list choice_in(tuple shapes, dict parameters, written_as):
    """A choice of `choices_page`. Its shapes have slots for values, and (field, slot, True) for the values of `in`.

    written_as: gives all values that a text or a truth stands for.
    """
    cdef list choice = []
    cdef tuple each
    for each in shapes:
        if len(each) > 3:
            choice.append((each[0], end_in(each[1], parameters), end_in(each[2], parameters), each[3], each[4]))
            continue
        value = given_in(each[1], parameters)
        if len(each) == 2 or (each[2] is not None and type(value) is not list):
            equals_add(choice, each[0], value, written_as)
        elif each[2] is not None:
            for item in <list>value:
                equals_add(choice, each[0], item, written_as)
        elif type(value) is str and len(value) <= BEGINNING_CHARACTERS_MAX:
            choice.append((each[0], value, None))
        else:
            raise ValueError("no short text")
    return choice


cdef int equals_add(list choice, field, value, written_as) except -1:
    if len(choice) >= ALTERNATIVES_MAX:
        raise ValueError("a long list")
    if type(value) is bool or (type(value) is str and may_spell_other_kind(value)):
        for each in written_as(value):
            choice.append((field, each))
    else:
        choice.append((field, single_value(value)))
    return 0


cdef inline object given_in(slot, dict parameters):
    return (<tuple>slot)[0] if type(slot) is tuple else parameters[slot]


cdef object single_value(value):
    if isinstance(value, (list, dict)):
        raise TypeError("no single value")
    if type(value) is int:
        PyLong_AsLongLong(value)       # raises for a greater one, which is compared by its digits
    return value


cdef object value_in(slot, dict parameters):
    return single_value(given_in(slot, parameters))


cdef uint64_t count_in(slot, dict parameters, uint64_t otherwise) except? 0:
    value = None if slot is None else value_in(slot, parameters)
    if value is not None and type(value) is not int:
        raise TypeError("no count")
    return otherwise if value is None else <uint64_t>value


cdef object end_in(slot, dict parameters):
    """One end of a range; None for an open one."""
    if slot is None:
        return None
    value = value_in(slot, parameters)
    if value is None or (type(value) is str and value in ("*", "NULL")):
        raise ValueError("an end that may mean more than itself")
    return value


cdef bint may_spell_other_kind(str value) except -1:
    """Whether a text may be a number or a truth too."""
    cdef Py_UCS4 letter
    if 4 <= len(value) <= 5 and value.lower() in ("true", "false"):
        return True
    for letter in value:
        if letter not in "0123456789+-.eE":
            return False
    return True
