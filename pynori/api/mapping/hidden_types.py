"""Restores the annotations in which a member of a class hides a type, as in a struct with the field `date: date`.

Annotations are evaluated after the body of their class, and see all of its members, although the author means the
type. msgspec reads the annotations from the class itself, so they are corrected there.

Only slots, methods and properties count as hiding. A constant or an alias in the class may be what an annotation means.
"""

from __future__ import annotations

import builtins
import dis
from collections.abc import Mapping
from types import CellType, FunctionType
from typing import Any

_MEMBERS_VARIABLE = "__classdict__"  # where the function `__annotate__` finds the members of its class
_EVALUATED = "__annotations_cache__"  # where a class keeps the result of that function
_FORMAT_VALUE = 1  # annotationlib.Format.VALUE


def reveal_hidden_types(model: type) -> None:
    """Correct the annotations of a class and its bases. Raises NameError if one of those is unresolvable."""
    for base in model.__mro__:
        annotate = getattr(base, "__annotate__", None)
        if isinstance(annotate, FunctionType) and _MEMBERS_VARIABLE in annotate.__code__.co_freevars:
            _reveal_in(base, annotate)


def _reveal_in(model: type, annotate: FunctionType) -> None:
    cells = dict(zip(annotate.__code__.co_freevars, annotate.__closure__ or (), strict=True))
    # A class with slots may be a copy. The function then refers to the original, which is empty once it is collected.
    members = dict(cells[_MEMBERS_VARIABLE].cell_contents or vars(model))
    hiding = _hiding_names(annotate, members)
    if not hiding:
        return
    cells[_MEMBERS_VARIABLE] = CellType({name: member for name, member in members.items() if name not in hiding})
    corrected = FunctionType(annotate.__code__, annotate.__globals__, closure=tuple(cells.values()))
    evaluated = vars(model).get(_EVALUATED, {})  # A decorator may have added to them.
    model.__annotations__ = evaluated | corrected(_FORMAT_VALUE)


def _hiding_names(annotate: FunctionType, members: Mapping[str, Any]) -> set[str]:
    """Return the names that the annotations look up among the members, but that mean something outside the class."""
    instructions = dis.get_instructions(annotate)
    used_names = {step.argval for step in instructions if step.opname == "LOAD_FROM_DICT_OR_GLOBALS"}
    hiding = set()
    for name in used_names & members.keys():
        outer_value = annotate.__globals__.get(name, vars(builtins).get(name))
        is_descriptor = hasattr(type(members[name]), "__get__")
        is_outer_function = isinstance(outer_value, FunctionType)  # An annotation may name the class's own instead.
        if is_descriptor and outer_value is not None and not is_outer_function:
            hiding.add(name)
    return hiding
