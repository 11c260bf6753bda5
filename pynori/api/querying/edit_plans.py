"""Translates conditions and computed values into the trees that the engine evaluates (`documents/edits.py`).

Each function raises NeedsClient for an expression whose meaning the engine does not know.
"""

from __future__ import annotations

import inspect
import re
from dataclasses import replace
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from itertools import pairwise
from typing import Any, Final, Literal
from uuid import UUID

import msgspec

from pynori.api import edits
from pynori.api.computed import Applied, Computed
from pynori.api.edit_types import NeedsClient, type_of
from pynori.api.mapping import shapes
from pynori.api.mapping.shapes import FieldShape, shape_of
from pynori.api.models import Model
from pynori.api.names import folded
from pynori.api.querying.assignments import Assignments
from pynori.api.querying.comparisons import Calculation, Call, Comparison
from pynori.api.querying.conditions import (
    AllOf,
    Among,
    AnyItem,
    AnyOf,
    Condition,
    Contains,
    EndsWith,
    EqualsIgnoringCase,
    FieldTest,
    IdAmong,
    Not,
    Range,
    StartsWith,
    TupleAmong,
    comparable,
)
from pynori.api.querying.fields import Field, Removal
from pynori.api.querying.functions import Length, Substring, TimePart
from pynori.api.querying.paths import FieldPath, Reading
from pynori.documents.edits import PLAN_SIZE_BYTES_MAX, FilterPlan, Plan, Tree
from pynori.documents.scan_plans import TIME_PARTS
from pynori.runtime.time.builtin import Builtin

_SPECIAL_NAME: Final = re.compile(r"^$|^@|[.\[(]")  # such as `id()` or a dotted name, which have more than one meaning
_PLAIN_TYPES: Final = (Any, str, int, float, bool, Literal)  # whose objects are the decoded JSON
_FIRST_TICK: Final = datetime(1, 1, 1, tzinfo=UTC)
_TICKS_PER_MICROSECOND: Final = 10
# The engine compares a value with each operand in turn, so Python's sets are faster for a long list.
_FILTER_SIZE_BYTES_MAX: Final = 4_096
_PART_SIZE_BYTES_MAX: Final = PLAN_SIZE_BYTES_MAX // 2 - 64  # of a filter's condition or type; the rest is their names


# ---- fields


def declared_field(path: FieldPath) -> FieldShape:
    """Return the field at the end of a path. For a class, each step must be a field that the class itself declares."""
    if path.is_id or path.receives_key or path.may_be_size or path.reading is not Reading.PLAIN:
        raise NeedsClient
    if not path.steps or any(_SPECIAL_NAME.search(step.name) for step in path.steps):
        raise NeedsClient
    field = FieldShape("", "", path.root)
    if path.root is Any:
        return field
    for step in path.steps:
        shape = shape_of(_item_kind(field.kind))
        if shape is None or step.attribute not in shape.by_attribute:
            raise NeedsClient
        field = shape.by_attribute[step.attribute]
    return field


def _item_kind(kind: Any) -> Any:
    """Return the type of the items of a list, or any other type itself."""
    kind = shapes.sole(kind)
    return shapes.sole(shapes.item_of(kind)) if shapes.is_sequence(kind) else kind


def _single_field(path: FieldPath) -> FieldShape:
    """As `declared_field`, for a path that must not lead through a list."""
    if path.is_fanned_out:
        raise NeedsClient
    return declared_field(path)


def _field(path: FieldPath, reading: str) -> Tree:
    return "field", [step.name for step in path.steps[path.start :]], reading


def _reading_of(kind: Any) -> str:
    return "float" if kind is float else "decimal" if kind is Decimal else "json"


# ---- conditions


def filter_plan(model: Model[Any], condition: Condition) -> FilterPlan:
    """Return the plan of the filter that drops the documents for which a condition is false."""
    kind = type_of(model)
    if len(kind or b"") > _PART_SIZE_BYTES_MAX:
        raise NeedsClient
    return FilterPlan(encode_filter(condition), kind)


def encode_filter(condition: Condition) -> msgspec.Raw:
    """Return the JSON of a condition that is tested on all candidates of an RQL query, or by a report."""
    try:
        tree = condition_tree(condition)
        where = msgspec.json.encode(tree)
    except ValueError, RecursionError:
        raise NeedsClient from None
    if len(where) > _PART_SIZE_BYTES_MAX or len(where) - _size_of_tuples(tree) > _FILTER_SIZE_BYTES_MAX:
        raise NeedsClient
    return msgspec.Raw(where)


def _size_of_tuples(tree: Tree) -> int:
    """Return the size of the JSON of those constants of a condition which the engine finds by a binary search."""
    if tree[0] == "tuples":
        return len(msgspec.json.encode(tree[2]))
    return sum(map(_size_of_tuples, tree[1:])) if tree[0] in ("and", "or", "not") else 0


def condition_tree(condition: Condition) -> Tree:
    if isinstance(condition, Not):
        return "not", condition_tree(condition.operand)
    if isinstance(condition, AllOf):
        return "and", *map(condition_tree, condition.operands)
    if isinstance(condition, TupleAmong) and (tree := _tuples_tree(condition)) is not None:
        return tree
    if isinstance(condition, AnyOf):
        return "or", *map(condition_tree, condition.gathered)
    if isinstance(condition, IdAmong):
        return "id", sorted(condition.ids), sorted(set(map(folded, condition.ids)))
    if isinstance(condition, Comparison):
        return "and", *(_comparison_tree(condition.sign, sides) for sides in pairwise(condition.operands))
    if not isinstance(condition, FieldTest | AnyItem):
        raise NeedsClient
    path = condition.path
    declared_field(path)
    if (step_count := _steps_to_list(path)) is not None:
        return _tree_through_list(condition, step_count)
    if isinstance(condition, AnyItem):
        return "any", _field(path, "json"), condition_tree(condition.condition)
    return _test_tree(condition, shapes.sole(path.kind))


def _tuples_tree(condition: TupleAmong) -> Tree | None:
    """Return None if the engine has to try the alternatives in turn, as it does for decimals."""
    tests = list(map(condition_tree, map(Among, condition.paths, zip(*condition.tuples, strict=True))))
    if any(test[0] != "in" or tuple in map(type, test[2]) for test in tests):
        return None
    tuples = sorted(zip(*(test[2] for test in tests), strict=True), key=lambda row: list(map(_rank_of_constant, row)))
    return "tuples", [test[1] for test in tests], list(zip(*tuples, strict=True))


def _rank_of_constant(constant: Any) -> tuple[int, Any]:
    return (0, 0) if constant is None else (2 if isinstance(constant, str) else 1, constant)


def _steps_to_list(path: FieldPath) -> int | None:
    """Return the number of steps to the next declared list through which a path leads, if there is one."""
    counts = range(path.start + 1, len(path.steps))
    return next((count for count in counts if path.steps[count - 1].rql.endswith(("[]", "[]'"))), None)


def _tree_through_list(test: FieldTest | AnyItem, step_count: int) -> Tree:
    """Such a test holds if it does for one item. Without a list, it would test None."""
    if isinstance(test, AnyItem) or test.accepts(None):
        raise NeedsClient
    path = test.path
    of_item = type(test)(replace(path, start=step_count), test.operands)
    return "any", _field(replace(path, steps=path.steps[:step_count]), "json"), condition_tree(of_item)


def _test_tree(condition: FieldTest, kind: Any) -> Tree:
    if isinstance(condition, Range):
        return _range_tree(condition, kind)
    if type(condition) is Contains and condition.path.is_list:
        kind = shapes.sole(shapes.item_of(kind))
    field = _field(condition.path, _reading_of(kind))
    if type(condition) in (Among, Contains):
        operands = [_equal_operand(kind, operand) for operand in condition.operands]
        return "in" if type(condition) is Among else "contains", field, operands
    if type(condition) in (StartsWith, EndsWith) and type(condition.operands[0]) is str:
        return "starts" if type(condition) is StartsWith else "ends", field, _operand(kind, condition.operands[0])
    if type(condition) is EqualsIgnoringCase and type(condition.operands[0]) is str:
        return "folds", field, _operand(kind, folded(condition.operands[0]))
    raise NeedsClient


def _range_tree(condition: Range, kind: Any) -> Tree:
    signs = (">=", "<=") if condition.includes_ends else (">", "<")
    ends = [(sign, end) for sign, end in zip(signs, condition.operands, strict=True) if end is not None]
    if kind in (Any, Builtin.DATE, Builtin.DATETIME) and all(
        type(end) in (Builtin.DATE, Builtin.DATETIME) for _, end in ends
    ):
        return "and", *((sign, _field(condition.path, "time"), ticks_of(end)) for sign, end in ends)
    return "and", *((sign, _field(condition.path, _reading_of(kind)), _operand(kind, end)) for sign, end in ends)


def ticks_of(moment: date) -> int:
    microseconds: int = (comparable(moment) - _FIRST_TICK) // timedelta(microseconds=1)
    return microseconds * _TICKS_PER_MICROSECOND


def _equal_operand(kind: Any, operand: Any) -> Any:
    if operand is None:
        return None
    if type(operand) is kind and isinstance(operand, Enum) and not inspect.isfunction(kind.__eq__):
        return operand.value
    if type(operand) is kind is UUID:
        return str(operand)
    return _operand(kind, operand)


def _operand(kind: Any, operand: Any) -> Any:
    if kind is Decimal:
        return edits.decimal_constant(operand)
    is_plain = type(operand) in (str, bool) or edits.is_json_number(operand)
    if not is_plain or shapes.origin_of(kind) not in _PLAIN_TYPES:
        raise NeedsClient
    return operand


# ---- comparisons of computed values


def _comparison_tree(sign: str, sides: tuple[object, object]) -> Tree:
    # A naive datetime never equals an aware one.
    time_kinds = (Builtin.DATE,) if sign == "==" else (Builtin.DATE, Builtin.DATETIME)
    times = [side for side in sides if isinstance(side, FieldPath) and shapes.sole(side.kind) in time_kinds]
    if len(times) == len(sides):
        return "compare", sign, *(_compared_field(side, "time") for side in times)
    return "compare", sign, *map(_value_tree, sides)


def _compared_field(path: FieldPath, reading: str) -> Tree:
    declared_field(path)
    if _steps_to_list(path) is not None:
        raise NeedsClient
    return _field(path, reading)


def _value_tree(term: object) -> Tree:
    if isinstance(term, Calculation):
        return term.sign, *map(_value_tree, term.operands)
    if isinstance(term, Call):
        return function_tree(term.function, term.path, _compared_field(term.path, "json"))
    if term is None:
        return None
    kind = shapes.sole(term.kind) if isinstance(term, FieldPath) else type(term)
    if kind is Decimal:
        edits.require_exact_decimals()
    elif shapes.origin_of(kind) not in _PLAIN_TYPES:
        raise NeedsClient
    return _compared_field(term, _reading_of(kind)) if isinstance(term, FieldPath) else _operand(kind, term)


def function_tree(function: object, path: FieldPath, stored: Tree) -> Tree:
    """Return the tree that applies a function to a stored value. It is the same in a condition and in a report."""
    kind = shapes.origin_of(shapes.sole(path.kind))
    if isinstance(function, TimePart) and kind in (Any, str, Builtin.DATE, Builtin.DATETIME):
        return "part", stored, TIME_PARTS.index(function._part)
    if isinstance(function, Length) and kind in (Any, str, list, dict):
        return "length", stored
    if isinstance(function, Substring) and kind in (Any, str):
        return "substring", stored, function._start, function._length
    raise NeedsClient


# ---- assignments


def assignments_plan(model: Model[Any], assignments: Assignments) -> Plan:
    plan = Plan(type=type_of(model))
    for name, path, value in assignments.values:
        field = _single_field(path)
        _place(plan.set, [step.name for step in path.steps], _assignment(model, path, field, value))
        if isinstance(name, str) and len(path.steps) > 1:
            plan.set[name] = ("absent",)  # A key with this dotted name would be meant instead.
    return plan


def _place(assigned: dict[str, Tree], names: list[str], assignment: Tree) -> None:
    for name in names[:-1]:
        kind, assigned = assigned.setdefault(name, ("fields", {}))
        if kind != "fields":
            raise NeedsClient
    if assigned.setdefault(names[-1], assignment) is not assignment:
        raise NeedsClient


def _assignment(model: Model[Any], path: FieldPath, field: FieldShape, value: Any) -> Tree:
    if isinstance(value, Removal) and _is_field_at(value._field, path):
        return "items", condition_tree(Among(path.item(), value._test.operands)), []
    if isinstance(value, Applied) and value._sign == "appending" and _is_field_at(value._operands[0], path):
        items = value._operands[1]
        assert isinstance(items, tuple)
        _, added = _assignment(model, path, field, list(items))
        return "items", ("or",), added
    if isinstance(value, Applied) and shapes.sole(field.kind) is Decimal:
        edits.require_exact_decimals()
        return "number", _decimal(value)
    if isinstance(value, Applied) and shapes.sole(field.kind) in (Any, int, float):
        number = _number(value)
        if shapes.sole(field.kind) is float and not _is_float(number):
            raise NeedsClient  # Libraries differ in how they store an integer there.
        return "number", number
    if isinstance(value, Computed):
        raise NeedsClient
    if model.shapes:
        return edits.typed_constant(field, value)
    return "value", edits.untyped_texts(model, {"value": value})["value"]


def _is_field_at(value: object, path: FieldPath) -> bool:
    return isinstance(value, Field) and not value._is_descending and value._path.steps == path.steps


def _decimal(value: Any) -> Tree:
    """Return a number that is computed exactly, from decimals and integers."""
    if type(value) is Applied and value._sign in ("+", "-", "*"):
        return value._sign, *map(_decimal, value._operands)
    if not isinstance(value, Field):
        return value if type(value) is int else edits.decimal_constant(value)
    if value._is_descending or (kind := shapes.sole(_single_field(value._path).kind)) not in (int, Decimal):
        raise NeedsClient
    return _field(value._path, _reading_of(kind))


def _number(value: Any) -> Tree:
    if type(value) is Applied and value._sign in ("+", "-", "*", "/"):
        return value._sign, *map(_number, value._operands)
    if isinstance(value, Field) and not value._is_descending:
        if (kind := shapes.sole(_single_field(value._path).kind)) in (Any, int, float):
            return _field(value._path, _reading_of(kind))
    elif type(value) in (int, float):
        return _operand(Any, value)
    raise NeedsClient


def _is_float(number: Tree) -> bool:
    if not isinstance(number, tuple):
        return type(number) is float
    return number[2] == "float" if number[0] == "field" else number[0] == "/" or any(map(_is_float, number[1:]))
