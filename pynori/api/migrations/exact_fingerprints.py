"""Recognizes a function that has only been renamed.

The hash of `fingerprints.py` overlooks some differences, which is enough for a warning. This one decides that a
migration is skipped, so it covers the code and every variable that the code reads, or it does not exist.
"""

from __future__ import annotations

import ast
import hashlib
import inspect
import sys
from re import Pattern
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import Any, Final

from pynori.api.migrations.fingerprints import SCALARS, captured_by
from pynori.api.migrations.usage import global_names

_VALUES_MAX: Final = 20_000  # This also ends a cycle.


class _Opaque(Exception):
    """A value cannot be compared with one of another process."""


def exact_fingerprint_of(function: object) -> str | None:
    """Return a hash of a function without its name, or None if it uses something that cannot be compared."""
    digest = hashlib.sha256()
    values = [function]
    seen: dict[object, int] = {}  # the position of each function, which may call itself
    for position, value in enumerate(values):
        is_repeated = type(value) is FunctionType and seen.setdefault(value, position) != position
        try:
            label, parts = (str(seen[value]), []) if is_repeated else _split(value)
        except _Opaque:
            return None
        digest.update(ascii((type(value).__name__, label, len(parts))).encode())
        values += parts
        if len(values) > _VALUES_MAX:
            return None
    return f"exact:{digest.hexdigest()[:32]}"


def _split(value: Any) -> tuple[str, list[Any]]:
    """Return the label of a value, and the values within it. Raises _Opaque."""
    kind = type(value)
    if kind is Pattern:  # Its `repr` is cut short.
        return "", [value.pattern, value.flags]
    if issubclass(kind, SCALARS):
        return repr(value), []
    if kind in (list, tuple):
        return "", list(value)
    if kind in (set, frozenset):
        return "", sorted(value, key=repr)
    if kind is dict:
        return "", list(value.items())
    if issubclass(kind, ast.AST) and kind not in (ast.Import, ast.ImportFrom):
        return "", [field for field in ast.iter_fields(value) if field[1] not in (None, [])]
    if kind is ModuleType and _is_standard(value.__name__):
        return value.__name__, []
    if kind in (type, FunctionType, BuiltinFunctionType) and _is_standard(value.__module__):
        if "<locals>" in value.__qualname__:
            raise _Opaque
        return f"{value.__module__}.{value.__qualname__}", []
    if kind is FunctionType:
        return "", _parts_of(value)
    raise _Opaque


def _is_standard(module_name: str | None) -> bool:
    package = str(module_name).partition(".")[0]
    return package == "pynori" or package in sys.stdlib_module_names


def _parts_of(function: FunctionType) -> list[Any]:
    """Return the parameters, the statements and the variables of a function. Raises _Opaque."""
    try:
        source = inspect.getsource(function.__code__)
        tree = ast.parse(f"if True:\n{source}" if source[0].isspace() else source).body[0]
    except (OSError, SyntaxError, IndexError) as error:
        raise _Opaque from error
    definition = tree.body[0] if isinstance(tree, ast.If) else tree
    if not isinstance(definition, ast.FunctionDef) or definition.name != function.__code__.co_name:
        raise _Opaque
    statements = definition.body[0 if ast.get_docstring(definition) is None else 1 :]
    variables = [function.__globals__.get(name) for name in sorted(global_names(function.__code__))]
    defaults = [function.__defaults__, function.__kwdefaults__]
    return [definition.args, statements, variables, captured_by(function), defaults, vars(function)]
