"""Computes a fingerprint of a function, from its code and from the values that it has captured.

A finished migration is identified by its name (`history.py`). The fingerprint reveals when a different function is
later passed under the same name, so that the user can be warned that it will not run.

The function is first reduced to nested lists of strings that do not depend on the process (`_described`), and those are
hashed.
"""

from __future__ import annotations

import ast
import contextlib
import dis
import hashlib
import inspect
import textwrap
from collections.abc import Callable
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import partial
from itertools import islice
from pathlib import PurePath
from re import Pattern
from types import CodeType, FunctionType, MethodType, NoneType
from typing import Any
from uuid import UUID

from pynori.api.mapping.shapes import shape_of
from pynori.errors import InvalidArgument

SCALARS = (NoneType, str, bytes, int, float, Decimal, date, time, timedelta, UUID, Enum, PurePath, Pattern, range)
_DEPTH_MAX = 5  # Values within values may form a cycle.
_ITEMS_MAX = 1_000  # Only this many items of one container count.


def fingerprint_of(function: Callable[..., Any]) -> str:
    """Return a hash of a function that is the same in every process. Its layout and comments do not count."""
    return hashlib.sha256(repr(_described(function, 0)).encode(errors="replace")).hexdigest()[:16]


def globals_of(function: object) -> dict[str, Any]:
    """Return the global variables that the code of a function or a method reads, by name."""
    if isinstance(function, MethodType):
        function = function.__func__
    if not isinstance(function, FunctionType):
        return {}
    variables = function.__globals__
    loads = (instruction for instruction in dis.get_instructions(function) if instruction.opname == "LOAD_GLOBAL")
    return {load.argval: variables[load.argval] for load in loads if load.argval in variables}


def _described(value: Any, depth: int) -> Any:
    """Reduce a value to nested lists of strings. Of an object that is not plain data, such as a database, only the
    class counts.
    """
    if isinstance(value, SCALARS):
        return repr(value)
    if depth == _DEPTH_MAX:
        return type(value).__name__
    if isinstance(value, set | frozenset):
        return sorted(repr(_described(item, depth + 1)) for item in value)
    if (parts := _parts_of(value, is_called=depth == 0)) is not None:
        return [_described(part, depth + 1) for part in islice(parts, _ITEMS_MAX)]
    if inspect.isroutine(value) or inspect.isclass(value):
        return getattr(value, "__qualname__", None)
    return type(value).__name__


def _parts_of(value: Any, is_called: bool) -> list[Any] | None:
    """Return the values that make up a container, a function or a model, or None for any other object.

    `is_called` says that the value is the callable being fingerprinted, so its `__call__` and its attributes count.
    """
    if isinstance(value, list | tuple):
        return list(value)
    if isinstance(value, dict):
        return sorted(value.copy().items(), key=lambda item: str(item[0]))
    if isinstance(value, partial):
        return [value.func, value.args, value.keywords]
    if isinstance(value, MethodType):
        return [value.__func__, getattr(value.__self__, "__dict__", None)]
    if isinstance(value, FunctionType):
        return [_code_of(value), value.__defaults__, value.__kwdefaults__, *captured_by(value)]
    if is_called:
        return [type(value).__call__, getattr(value, "__dict__", None), *(_fields_of(value) or ())]
    return _fields_of(value)


def _fields_of(value: Any) -> list[Any] | None:
    """Return the class and the field values of a dataclass or a similar model, or None for any other object."""
    try:
        shape = shape_of(type(value))
    except TypeError, NameError, InvalidArgument:  # documents could not be read as this class
        return None
    return None if shape is None else [type(value), *(shape.value_of(value, field) for field in shape.fields)]


def captured_by(function: FunctionType) -> list[Any]:
    values = []
    for cell in function.__closure__ or ():
        with contextlib.suppress(ValueError):  # a variable that is not assigned yet
            values.append(cell.cell_contents)
    return values


def _constants_of(code: CodeType) -> list[Any]:
    """Return the constants of a function, each once, in the order of their first use."""
    # Small integers are part of the instructions, and are missing from `co_consts`.
    operations = ("LOAD_CONST", "LOAD_SMALL_INT", "LOAD_COMMON_CONSTANT")
    values = [load.argval for load in dis.get_instructions(code) if load.opname in operations]
    return list({repr(value): value for value in values}.values())


def _code_of(function: FunctionType) -> str:
    """Return a normalized form of a function's statements or, if its source is not available, its names and
    constants.
    """
    try:
        definition = ast.parse(textwrap.dedent(inspect.getsource(function.__code__))).body[0]
    except OSError, TypeError, SyntaxError, IndexError:
        definition = None
    if not isinstance(definition, ast.FunctionDef):
        constants = [value for value in _constants_of(function.__code__) if isinstance(value, str | int | float)]
        return repr([function.__code__.co_names, constants])
    statements = definition.body[0 if ast.get_docstring(definition) is None else 1 :]
    code = "".join(filter(str.isalnum, "".join(map(ast.unparse, statements))))  # Python versions differ in brackets
    # That has dropped the operators too, so add them. They are among the nodes without fields.
    operators = [type(node).__name__ for statement in statements for node in ast.walk(statement) if not node._fields]
    return f"{code} {operators}"
