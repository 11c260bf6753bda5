"""Restores the annotations in which a member of a class hides a type, as in a struct with the field `date: date`.

From Python 3.14 on, annotations are evaluated after the body of their class, and see all of its members. Up to 3.13 the
name means the type. msgspec reads the annotations from the class itself, so they are corrected there.
"""

from __future__ import annotations

import builtins
from collections import ChainMap
from types import CellType, FunctionType, MemberDescriptorType, ModuleType
from typing import Any, get_origin

_MEMBERS_VARIABLE = "__classdict__"  # where the function `__annotate__` finds the members of its class
_FORMAT_VALUE = 1  # annotationlib.Format.VALUE


def reveal_hidden_types(model: type) -> None:
    """Correct the annotations of a class and its bases. Raises NameError if one of those is unresolvable."""
    for base in model.__mro__:
        annotate = getattr(base, "__annotate__", None)
        if isinstance(annotate, FunctionType) and _MEMBERS_VARIABLE in annotate.__code__.co_freevars:
            _reveal_in(base, annotate)


def _reveal_in(model: type, annotate: FunctionType) -> None:
    code = annotate.__code__
    cells = dict(zip(code.co_freevars, annotate.__closure__ or (), strict=True))
    # A class with slots may be a copy. The function then refers to the original, which is empty once it is collected.
    members = {**vars(model), **cells[_MEMBERS_VARIABLE].cell_contents}
    outer_names = ChainMap(annotate.__globals__, vars(builtins))
    hiding = {name for name in code.co_names if name in members and _hides(members[name], outer_names.get(name))}
    if not hiding:
        return
    cells[_MEMBERS_VARIABLE] = CellType({name: member for name, member in members.items() if name not in hiding})
    corrected = FunctionType(code, annotate.__globals__, closure=tuple(cells.values()))
    model.__annotations__ = corrected(_FORMAT_VALUE)


def _hides(member: Any, outer_value: Any) -> bool:
    """Return whether an annotation means `outer_value`, although its class has a member of the same name."""
    if outer_value is None:
        return False
    if isinstance(member, MemberDescriptorType):  # A slot does not exist while the body of its class runs.
        return True
    return _is_type(outer_value) and not _is_type(member)


def _is_type(value: Any) -> bool:
    """Return whether a value is a class, a construct of `typing`, or a module that may have those."""
    if isinstance(value, type | ModuleType):
        return True
    return get_origin(value) is not None or type(value).__module__ == "typing"
