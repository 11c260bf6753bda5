"""Lets the database compute a grouping or an aggregate by a scan (`documents/scan_plans.py`).

This is a fast path for `aggregates.py`. It declines if the engine does not know an expression or a class, if it is not
sure of a single document, or if an index finds so few candidates that reading them is faster.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from decimal import Decimal
from enum import Enum
from functools import partial, reduce
from typing import Any, Final, Literal
from uuid import UUID

import msgspec

from pynori.api import edits
from pynori.api.computed import Applied
from pynori.api.edit_types import NeedsClient, type_of, type_of_fields
from pynori.api.mapping import shapes
from pynori.api.querying.aggregates import Count, Group, Grouping, Groups
from pynori.api.querying.edit_plans import declared_field, encode_filter, function_tree
from pynori.api.querying.fields import Field
from pynori.api.querying.find_plans import is_plain
from pynori.api.querying.functions import Column, ComputedPath, Function
from pynori.api.querying.lookups import Lookup
from pynori.api.querying.matching import Matching
from pynori.api.querying.needed_fields import tested_paths
from pynori.api.querying.paths import FieldPath
from pynori.api.querying.rql import ALWAYS
from pynori.api.querying.shared_paths import shared_child, shared_root
from pynori.documents.edits import PLAN_SIZE_BYTES_MAX
from pynori.documents.scan_plans import DOCUMENT, ONE, Objects, ScanPlan, Tree, unpacked
from pynori.errors import InvalidQuery, LimitExceeded, Overloaded
from pynori.runtime.scheduling.waits import run_blocking
from pynori.runtime.time.builtin import Builtin

SCANNED_PER_READ: Final = 50  # The engine scans about so many documents while the client reads one.
_LOOP_GROUPS_MAX: Final = 512  # The asyncio API decodes more in a thread.
_PLAIN_KINDS: Final = (Any, str, int, float, bool, Literal)  # whose objects are the decoded JSON
_TIMES: Final = (Builtin.DATE, Builtin.DATETIME)
_TALLIED: Final = {"numbers": "count", "sum": "total", "min": "least", "max": "greatest", "distinct": "distinct_count"}


class _Result(msgspec.Struct, rename="pascal"):
    group: list[Any] | None  # None if the database has declined


_decode_result = msgspec.json.Decoder(_Result).decode


def scanned_groups(matching: Matching[Any], grouping: Grouping) -> Groups | None:
    """Return the groups of the matches, or None if their objects have to be read."""
    if matching.documents.name[:1] in ("", "@"):
        return None
    with suppress(NeedsClient, LimitExceeded, Overloaded, InvalidQuery):
        where = encode_filter(matching.condition)
        kind = _type_for(matching, grouping)
        report = _Report(grouping, matching.documents.model.id_attribute)
        # An index leaves out the archived documents.
        has_index = matching.upper is not ALWAYS
        documents_max = _documents_worth_scanning(matching) if has_index else None
        report.plan.objects = Objects(_json(where), _json(kind), has_index, documents_max)
        results = matching.ask(Lookup(ALWAYS, report=report.text())).results
        are_many = len(results) > _LOOP_GROUPS_MAX
        return run_blocking(report.groups_in, results) if are_many else report.groups_in(results)
    return None


def _type_for(matching: Matching[Any], grouping: Grouping) -> Tree:
    """Return the type of the documents that the engine may judge: the whole class, or else the fields that are used.

    The latter suffice, because an invalid document that has those fields counts with their stored values.
    """
    documents = matching.documents
    with suppress(NeedsClient):
        return type_of(documents.model)
    paths = [*tested_paths(matching.condition, documents.root), *grouping.field_paths()]
    if matching.skips_invalid or not all(map(is_plain, paths)):
        raise NeedsClient
    return type_of_fields(documents.model, {path.steps[0].attribute for path in paths if not path.is_id})


def _documents_worth_scanning(matching: Matching[Any]) -> int:
    candidate_count = matching.ask(Lookup(matching.upper, take=0)).total_results
    if not candidate_count:
        raise NeedsClient
    return candidate_count * SCANNED_PER_READ


def _json(value: Any) -> str:
    try:
        return msgspec.json.encode(value).decode()
    except ValueError:
        raise NeedsClient from None


class _Report:
    """The plan of a grouping, and how to read its results. The methods raise NeedsClient."""

    def __init__(self, grouping: Grouping, id_attribute: str | None) -> None:
        self._grouping = grouping
        self._id_attribute = id_attribute
        self.plan = plan = ScanPlan()
        holders: dict[Tree, Tree] = {}
        plan.keys = [self._column(key, plan.loops, holders) for key in grouping.keys]
        self._key_readers = [_reader_of(_kind_of(key)) for key in grouping.keys]
        # A needless count would make a transaction conflict with every new document.
        has_count = any(isinstance(aggregate, Count) for aggregate in grouping.aggregates.values())
        self._count_position = plan.column_for("numbers", ONE) if has_count else None
        self._members: list[tuple[str, str, int, Callable[[Any], Any]]] = []  # tally, attribute, position, reader
        for name, column in grouping.columns.items():
            loops = list(plan.loops)
            tree = self._column(column, loops, dict(holders))
            for items in reversed(loops[len(plan.loops) :]):
                tree = "each", items, tree
            kind = _kind_of(column)
            for function in grouping.aggregates[name]._functions:
                position = plan.column_for(function, tree, reads_times=kind in _TIMES)
                self._members.append((name, _TALLIED[function], position, _result_reader(function, kind)))

    def text(self) -> str:
        text = _json(self.plan)
        if len(text) > PLAN_SIZE_BYTES_MAX:
            raise NeedsClient
        return text

    def groups_in(self, results: Sequence[msgspec.Raw]) -> Groups:
        groups: Groups = {}
        for result in map(_decode_result, results):
            if result.group is None:
                raise NeedsClient
            values = list(map(unpacked, result.group))
            key = tuple(read(values[position]) for position, read in enumerate(self._key_readers))
            if key in groups:  # It is stored in two forms, such as 1 and 1.0.
                raise NeedsClient
            group = groups[key] = Group(self._grouping)
            if self._count_position is not None:
                group.count = values[self._count_position]
            for name, attribute, position, read in self._members:
                setattr(group.tallies[name], attribute, read(values[position]))
        return groups

    def _column(self, column: Column, loops: list[Tree], holders: dict[Tree, Tree]) -> Tree:
        """Return the tree of a column. Each step may be a list, and adds a loop unless `holders` has its item."""
        paths = column.paths if isinstance(column, ComputedPath) else [column]
        if any(path.start or path.steps[0].attribute == self._id_attribute for path in paths):
            raise NeedsClient
        holder: Tree = DOCUMENT
        for step_count in range(1, len(column.steps)):
            items = _attribute(holder, paths[0], step_count)
            if items not in holders:
                loops.append(items)
                holders[items] = "slot", len(loops)
            holder = holders[items]
        if isinstance(column, ComputedPath):
            return _expression(column.expression, column, holder)
        loops.append(_attribute(holder, column, len(column.steps)))
        return _as_kind(("slot", len(loops)), _kind_of(column))


# ---- trees


def _attribute(holder: Tree, path: FieldPath, step_count: int) -> Tree:
    """Return the tree of one step of a path, with the field's default if that reads as its JSON does."""
    declared_field(path)
    root = shared_root(FieldPath(path.root, path.prefix, path.root))
    parent = reduce(shared_child, (step.attribute for step in path.steps[: step_count - 1]), root)
    path = shared_child(parent, path.steps[step_count - 1].attribute)
    field = declared_field(path)
    tree = "attribute", holder, path.steps[-1].name
    if field.default is None:  # A document that lacks a required field does not fit its class, and is undecided.
        return *tree, "null"
    fallback, *others = path.fallbacks[len(parent.fallbacks) :]  # of each class that has the field
    if not isinstance(fallback, list) or any(repr(other) != repr(fallback) for other in others):
        return tree
    (default,) = fallback
    kind = shapes.sole(field.kind)
    is_scalar = type(default) in (str, int, bool) or (type(default) is float and math.isfinite(default))
    is_plain = is_scalar and (type(default) is kind or shapes.origin_of(kind) in (Any, Literal))
    return (*tree, _json(default)) if is_plain or default is None or (type(default) is list and not default) else tree


def _as_kind(stored: Tree, kind: Any) -> Tree:
    return ("float", stored) if kind is float else ("decimal", stored) if kind is Decimal else stored


def _stored(field: Field, column: ComputedPath, holder: Tree) -> Tree:
    for step_count in range(len(column.steps), len(field._path.steps) + 1):
        holder = _attribute(holder, field._path, step_count)
    return holder


def _expression(node: object, column: ComputedPath, holder: Tree) -> Tree:
    if isinstance(node, Function):
        return function_tree(node, node._field._path, _stored(node._field, column, holder))
    if isinstance(node, Applied):
        if column.kind is Decimal and node._sign == "/":
            raise NeedsClient
        return node._sign, *(_expression(operand, column, holder) for operand in node._operands)
    kind = shapes.sole(node._path.kind) if isinstance(node, Field) else type(node)
    if kind not in ((int, Decimal) if column.kind is Decimal else (int, float, Any)):
        raise NeedsClient
    if kind is Decimal:
        edits.require_exact_decimals()
    if isinstance(node, Field):
        return _as_kind(_stored(node, column, holder), kind)
    if isinstance(node, float | Decimal) and not Decimal(node).is_finite():
        raise NeedsClient
    return _as_kind(("constant", str(node)), kind)


# ---- results


def _kind_of(column: Column) -> Any:
    """Return the type of a column's values, or of their items."""
    kind = shapes.sole(column.kind)
    return shapes.origin_of(shapes.sole(shapes.item_of(kind)) if shapes.is_sequence(kind) else kind)


def _reader_of(kind: Any) -> Callable[[Any], Any]:
    """Return the function that gives a value of the engine the type of its field."""
    if kind in _PLAIN_KINDS:
        return lambda value: value
    if kind not in (Decimal, UUID, *_TIMES) and not shapes.is_a(kind, Enum):
        raise NeedsClient
    convert = partial(msgspec.convert, type=kind) if kind in _TIMES else kind
    return lambda value: None if value is None else convert(value)


def _result_reader(function: str, kind: Any) -> Callable[[Any], Any]:
    read = _reader_of(kind)
    if function in ("min", "max"):
        if kind is UUID or shapes.is_a(kind, Enum):
            raise NeedsClient
        return read
    if function == "sum":
        return float if kind is float else read
    if kind is Builtin.DATETIME:  # One point in time has many spellings.
        raise NeedsClient
    return int
