"""Translates a condition and an order into the plan of a find (`documents/finds.py`).

The parts of a condition that compare one field with constants become *tests*, which value indexes can serve. If there
are other parts, the plan also has the whole condition, for the engine's evaluator (`edit_plans.py`). Only the fields
that a plan uses have to be plain, so a validator or a constraint elsewhere in the class does not matter.

Each function raises NeedsClient for an expression whose meaning the engine does not know.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from datetime import date
from decimal import Decimal
from enum import Enum
from functools import lru_cache, partial, reduce
from itertools import count, product
from typing import Any, Final, NamedTuple
from uuid import UUID

import msgspec

from pynori.api import edits
from pynori.api.edit_types import NeedsClient, type_of_value
from pynori.api.mapping import shapes
from pynori.api.names import NAMES_CACHED, folded
from pynori.api.querying.conditions import (
    AllOf,
    Among,
    AnyItem,
    AnyOf,
    Condition,
    Contains,
    EqualsIgnoringCase,
    FieldTest,
    IdAmong,
    Not,
    Range,
    StartsWith,
    TupleAmong,
)
from pynori.api.querying.edit_plans import condition_tree, declared_field, ticks_of
from pynori.api.querying.fields import Field, as_field
from pynori.api.querying.needed_fields import tested_paths
from pynori.api.querying.paths import FieldPath, Reading
from pynori.api.querying.sort_keys import SortKey
from pynori.documents.catalog import IndexColumn
from pynori.documents.edits import Tree
from pynori.documents.finds import BRANCHES_MAX, ORDER_COLUMNS_MAX, TESTS_MAX, ColumnReading, FindPlan, ListRule
from pynori.errors import InvalidArgument
from pynori.runtime.time.builtin import Builtin

_READINGS: Final[dict[Any, ColumnReading]] = {
    Any: ColumnReading.JSON,
    str: ColumnReading.JSON,
    bool: ColumnReading.NUMBER,
    int: ColumnReading.NUMBER,
    float: ColumnReading.FLOAT,
    Decimal: ColumnReading.DECIMAL,
    Builtin.DATE: ColumnReading.DATE,
    Builtin.DATETIME: ColumnReading.DATETIME,
    UUID: ColumnReading.UUID,
}
_OWN_OPERANDS: Final = (Any, str, bool, int, float)  # the types of the fields whose constants need no conversion
_TIMES: Final = (ColumnReading.DATE, ColumnReading.DATETIME, ColumnReading.TIME)
_DECIMAL_DIGITS_MAX: Final = 15  # Different decimals with no more digits are different floats.
_DECIMAL_EXPONENT_MAX: Final = 100

type Converter = Callable[[Any], Any]  # It raises NeedsClient.


class _Field(NamedTuple):
    """What a column knows of a field."""

    names: tuple[str, ...]
    reading: ColumnReading
    kind: Any  # of its values, or of the items of its list
    default: tuple[Any, ...]  # the operand that stands for a missing value, if there is one


class _Branch(NamedTuple):
    tests: list[Tree]
    is_whole: bool  # The tests are all of its condition.


def find_plan(
    root: FieldPath, condition: Condition, keys: Sequence[SortKey], is_narrowed_by_rql: Callable[[], bool]
) -> FindPlan:
    """Return the plan that finds the matches of a condition in the order of some keys, without the size of its page."""
    if len(keys) > ORDER_COLUMNS_MAX:
        raise NeedsClient
    order = list(map(_sort_column, keys))
    branches = _branches_of(condition)
    plan = FindPlan([branch.tests for branch in branches], order=order)
    if not all(branch.is_whole for branch in branches):
        plan.where = condition_tree(condition)
        plan.type = None if root.root is Any else _type_of(tuple(tested_paths(condition, root)), root)
    # As in RQL and in reports, where only a query that needs an index leaves them out.
    plan.takes_archived = not keys and not all(plan.branches) and not is_narrowed_by_rql()
    return plan


def plan_with_slots(
    required: Sequence[FieldTest], keys: Sequence[SortKey], slot_of: Callable[[int], object]
) -> tuple[FindPlan, dict[int, Converter | None]]:
    """Return the plan of some tests for any values of the same types, and what makes an operand of each value.

    The values are numbered in the order of the tests. Each but None is replaced by the result of `slot_of`.
    """
    if len(keys) > ORDER_COLUMNS_MAX:
        raise NeedsClient
    tests: list[Tree] = []
    converters: dict[int, Converter | None] = {}
    slots = count()
    for part in required:
        column, kind, operands, rule = _test_of(part)
        field = _field_of(part.path)._replace(reading=column[1])
        operands = list(operands)
        for position, value in enumerate(part.operands):
            slot = next(slots)
            if value is not None:
                is_own_operand = field.kind in _OWN_OPERANDS and type(value) in (str, int, bool)
                converters[slot] = None if is_own_operand else partial(_operand, field)
                operands[position] = slot_of(slot)
        _add(tests, (column, kind, operands, rule))
    return FindPlan([tests], order=list(map(_sort_column, keys))), converters


def scans_always(plan: FindPlan) -> bool:
    """Return whether no value index can narrow down the condition of a plan."""
    return plan.where is not None and not all(plan.branches)


@lru_cache(NAMES_CACHED)
def _type_of(paths: tuple[FieldPath, ...], root: FieldPath) -> Tree:
    """Return a type that has only those fields of a class which some paths begin with."""
    properties = {}
    for path in paths:
        if not _is_read_as_stored(path) or path.is_ambiguous or not path.steps:
            raise NeedsClient
        first = root.child(path.steps[0].attribute)
        if not first.is_id:
            properties[path.steps[0].name] = type_of_value(shapes.bare(first.kind))
    return "class", [(name, kind, True) for name, kind in properties.items()]


# ---- columns


def is_plain(path: FieldPath) -> bool:
    """Return whether the class of a field only converts its stored values."""
    return _plain_field(path) is not None


def _field_of(path: FieldPath) -> _Field:
    if (field := _plain_field(path)) is None:
        raise NeedsClient
    return field


@lru_cache(4 * NAMES_CACHED)
def _plain_field(path: FieldPath) -> _Field | None:
    """Describe a field, or return None unless its class only converts the stored values."""
    names = tuple(step.name for step in path.steps)
    is_typed = path.root is not Any
    if not _is_read_as_stored(path) or path.has_enum_values or (is_typed and path.is_ambiguous):
        return None
    if path.is_id and is_typed:
        return _Field(names, ColumnReading.KEY, str, (path.prefix,)) if path.types == {str} else None
    if path.is_id:
        return _Field(names, ColumnReading.ID, Any, ())
    try:
        declared_field(path)
    except NeedsClient:
        return None
    kind, reading = _reading_of(path)
    field = _Field(names, reading, kind, ())
    return field if path.is_renamed else field._replace(default=_default_of(path, field))


def _is_read_as_stored(path: FieldPath) -> bool:
    """Return whether a document that has a field under its own name gives the object that value.

    pydantic's `populate_by_name` adds a name that no class writes. A column has no default then, which leaves the
    documents without the field to the class.
    """
    return path.reading is Reading.PLAIN and not path.has_history and path.spellings[0].rql == path.rql


def _reading_of(path: FieldPath) -> tuple[Any, ColumnReading]:
    """Return the type of a field and its reading. Only None can be compared with one of the type `object`."""
    if len(path.types) == 1 and len(path.stored_types) == 1 and path.is_ordered_as_stored:
        (kind,), (stored,) = path.types, path.stored_types
        is_plain_enum = shapes.is_a(kind, Enum) and kind.__eq__ in (object.__eq__, str.__eq__, int.__eq__)
        if stored in _READINGS and (kind is stored or is_plain_enum):
            return kind, _READINGS[stored]
    return object, ColumnReading.JSON


def _default_of(path: FieldPath, field: _Field) -> tuple[Any, ...]:
    """A required field has None, as a document that does not fit its class is judged by its stored values."""
    if not all(isinstance(values, list) for values in path.fallbacks):
        return ()
    defaults = [default for values in path.fallbacks if isinstance(values, list) for default in values]
    if all(default is None for default in defaults):
        return (None,)
    if len(defaults) == 1 and len(path.steps) == 1 and not path.is_list and not path.start:
        with suppress(NeedsClient):
            return (_operand(field, defaults[0]),)
    return ()


def _column(field: _Field, fans_out: bool = False, is_descending: bool = False) -> Tree:
    return field.names, field.reading, fans_out, is_descending, *field.default


def declared_column(root: FieldPath, given: str | Field) -> IndexColumn:
    """Return the column that serves the equalities, ranges and order of a field in `indexes=`.

    A name may have dots between the names of nested fields, and a leading minus for descending order.
    """
    if isinstance(given, str):
        key = SortKey(reduce(FieldPath.child, given.removeprefix("-").split("."), root), given.startswith("-"))
    else:
        key = SortKey(as_field(given)._path.under(root), given._is_descending, given._ignores_case)
    path = key.path
    try:
        field = _folding(_field_of(path)) if key.ignores_case else _field_of(path)
    except NeedsClient:
        has_signs = any(sign in step.name for step in path.steps for sign in ".[(")
        reason = (
            "a name has a dot or a bracket" if has_signs else "only its class can tell its value from the stored one"
        )
        if path.has_history:
            reason = "it has former names or aliases. Declare the index after a migration has made those needless."
        raise InvalidArgument(f"'{path.title}' cannot be indexed, because {reason}") from None
    # As in `_test_of`, the nested field of a dict may turn out to be in the items of a list.
    may_be_in_list = path.root is Any and len(path.steps) > 1 and not key.is_descending
    fans_out = path.is_list or path.is_fanned_out or may_be_in_list
    return IndexColumn(field.names, field.reading, fans_out, key.is_descending, field.default)


def _folding(field: _Field) -> _Field:
    if field.reading is not ColumnReading.JSON or field.kind not in (Any, str):
        raise NeedsClient
    return field._replace(reading=ColumnReading.FOLDED)


@lru_cache(NAMES_CACHED)
def _sort_column(key: SortKey) -> Tree:
    field = _field_of(key.path)
    if key.path.is_list or key.path.is_fanned_out or field.kind is object:
        raise NeedsClient
    return _column(_folding(field) if key.ignores_case else field, is_descending=key.is_descending)


def _operand(field: _Field, value: Any) -> Any:
    """Return what stands for a constant in a test. It is related to stored values as the constant is to objects."""
    kind = type(value)
    if value is None:
        return None
    if field.reading in _TIMES and kind in (Builtin.DATE, Builtin.DATETIME):
        return ticks_of(value)
    if kind is field.kind and (kind is UUID or isinstance(value, Enum)):
        return str(value) if kind is UUID else value.value
    if field.kind is Decimal and kind in (int, Decimal) and _is_short(Decimal(value)):
        return float(value)
    if field.kind in _OWN_OPERANDS and (kind in (str, bool) or edits.is_json_number(value)):
        return value
    raise NeedsClient


def _is_short(number: Decimal) -> bool:
    is_moderate = number.is_finite() and abs(number.adjusted()) <= _DECIMAL_EXPONENT_MAX
    return is_moderate and number.adjusted() < _DECIMAL_DIGITS_MAX >= len(number.as_tuple().digits)


# ---- tests


def _branches_of(condition: Condition) -> list[_Branch]:
    """Multiply the alternatives of a condition out, as far as they stay few."""
    if isinstance(condition, TupleAmong):
        branch = _branch_of([condition.narrowest_test()])
        return [_Branch(branch.tests, branch.is_whole and len(condition.paths) == 1)]
    if isinstance(condition, AnyOf):
        branches = [branch for operand in condition.gathered for branch in _branches_of(operand)]
        return branches if len(branches) <= BRANCHES_MAX else [_Branch([], False)]
    required = condition.operands if isinstance(condition, AllOf) else (condition,)
    branches = [_branch_of([part for part in required if not isinstance(part, AnyOf)])]
    for part in required:
        if isinstance(part, AnyOf):
            options = _branches_of(part)
            if len(branches) * len(options) > BRANCHES_MAX or not all(option.tests for option in options):
                options = [_Branch([], False)]
            branches = [_joined(first, second) for first, second in product(branches, options)]
    return branches


def _joined(first: _Branch, second: _Branch) -> _Branch:
    tests = first.tests + second.tests
    return _Branch(tests[:TESTS_MAX], first.is_whole and second.is_whole and len(tests) <= TESTS_MAX)


def _branch_of(required: Sequence[Condition]) -> _Branch:
    tests: list[Tree] = []
    is_whole = True
    for part in required:
        try:
            test = _test_of(part)
        except NeedsClient:
            is_whole = False
            if isinstance(part, AnyItem):
                tests += _tests_of_items(part)
            elif isinstance(part, IdAmong) and part.path.root is Any:
                tests.append(_test_of_ids(part))
        else:
            _add(tests, test)
    return _Branch(tests[:TESTS_MAX], is_whole and len(tests) <= TESTS_MAX)


def _add(tests: list[Tree], test: Tree) -> None:
    """Add a test. One end of a range joins a test that has the other, unless each may hold for another item."""
    column, kind, operands, rule = test
    for position, earlier in enumerate(tests if kind == "range" else ()):
        if earlier[:2] == (column, kind) and not column[2]:
            lower, upper = (earlier[2], operands) if operands[0] is None else (operands, earlier[2])
            if lower[1] is None and upper[0] is None:
                tests[position] = column, kind, (lower[0], upper[1], lower[2], upper[3]), rule
                return
    tests.append(test)


def _tests_of_items(condition: AnyItem) -> Iterator[Tree]:
    """Yield tests that a document passes if one item of its list fulfils a condition."""
    inner = condition.condition
    for part in inner.operands if isinstance(inner, AllOf) else (inner,):
        if type(part) is Among and None not in part.operands:
            with suppress(NeedsClient):
                field = _field_of(part.path)
                yield _column(field, True), "in", _points(field, part.operands), ListRule.LISTS_AND_SCALARS


def _test_of_ids(condition: IdAmong) -> Tree:
    """Return a test that a dict passes if its id is among some, or its own key "id", which takes precedence."""
    field = _field_of(condition.path)._replace(reading=ColumnReading.FOLDED_ID)
    return (
        _column(field),
        "in",
        _points(field, [*condition.operands, *sorted(condition.ids)]),
        ListRule.LISTS_AND_SCALARS,
    )


def _test_of(condition: Condition) -> Tree:
    """Return the test that means the same as a condition, for the documents in which its field is regular."""
    is_negated = type(condition) is Not
    test = condition.operand if isinstance(condition, Not) else condition
    if not isinstance(test, FieldTest) or isinstance(test, IdAmong) or (is_negated and type(test) is not Among):
        raise NeedsClient
    path = test.path
    field = _field_of(path)
    if is_negated and not path.is_fanned_out:
        return _column(field), "not", _points(field, test.operands), ListRule.LISTS_AND_SCALARS
    # The nested field of a dict may turn out to be in the items of a list.
    may_be_in_list = path.is_fanned_out or (path.root is Any and len(path.steps) > 1)
    if is_negated or (path.is_id and type(test) is Contains):
        raise NeedsClient
    if type(test) is Among:
        return _column(field, may_be_in_list), "in", _points(field, test.operands), _rule_for_scalars(may_be_in_list)
    if type(test) is Contains:
        return _column(field, True), "in", _points(field, test.operands), ListRule.ONLY_ITEMS
    if isinstance(test, Range):
        return _range_test(test, field, may_be_in_list)
    return _text_test(test, field)


def _rule_for_scalars(fans_out: bool) -> ListRule:
    return ListRule.ONLY_SCALARS if fans_out else ListRule.LISTS_AND_SCALARS


def _points(field: _Field, operands: Sequence[Any]) -> list[Any]:
    """A naive datetime has the ticks of an aware one that it does not equal, and no datetime equals a date."""
    if field.reading in _TIMES and any(type(operand) is Builtin.DATETIME for operand in operands):
        raise NeedsClient
    if field.reading is ColumnReading.DATETIME and any(operand is not None for operand in operands):
        raise NeedsClient
    return [_operand(field, operand) for operand in operands]


def _range_test(test: Range, field: _Field, fans_out: bool) -> Tree:
    ends = [end for end in test.operands if end is not None]
    if not ends or (shapes.is_a(field.kind, Enum) and any(type(end) is not field.kind for end in ends)):
        raise NeedsClient
    if field.kind is Any and not test.path.is_id and all(isinstance(end, date) for end in ends):
        field = field._replace(reading=ColumnReading.TIME)
    low, high = (_operand(field, end) for end in test.operands)
    return (
        _column(field, fans_out),
        "range",
        (low, high, test.includes_ends, test.includes_ends),
        _rule_for_scalars(fans_out),
    )


def _text_test(test: FieldTest, field: _Field) -> Tree:
    """Such a test also holds for a list, if it does for one of its items."""
    path = test.path
    if field.kind not in (Any, str) or type(test.operands[0]) is not str or field.reading is ColumnReading.ID:
        raise NeedsClient
    fans_out = path.is_fanned_out or path.is_list or field.kind is Any
    if type(test) is StartsWith:
        return _column(field, fans_out), "starts", test.operands, ListRule.LISTS_AND_SCALARS
    if type(test) is EqualsIgnoringCase:
        return _column(_folding(field), fans_out), "in", [folded(test.operands[0])], ListRule.LISTS_AND_SCALARS
    raise NeedsClient


def encode_plan(plan: FindPlan) -> bytes:
    try:
        return msgspec.json.encode(plan)
    except ValueError, RecursionError:  # as for a string with a lone surrogate
        raise NeedsClient from None
