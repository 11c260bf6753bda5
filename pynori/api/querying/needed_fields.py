"""Decides whether a call that needs only some fields may use a document that does not fit its class.

It may if the document has one value for each of those fields. A missing one may have been renamed, so it is never taken
for None. One with different values under two of its names is never tested, sorted or returned.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from pynori.api.increments import decode_exactly
from pynori.api.mapping import shapes
from pynori.api.querying.comparisons import Comparison, paths_in
from pynori.api.querying.conditions import AllOf, AnyItem, AnyOf, Condition, FieldTest, Not, Rql
from pynori.api.querying.paths import FieldPath, Step
from pynori.api.querying.rows import Row
from pynori.errors import UnknownField


def require_fields(row: Row[Any], paths: Iterable[FieldPath]) -> Any:
    """Return the record of a row. Raises DocumentDoesNotFit if it is invalid and lacks one value for these fields."""
    record = row.record
    if row.fits:
        return record
    for path in paths:
        refuse_hidden_value(row, path)
        if not _is_optional(path) and _lacks(record, path.steps):
            row.require_object()
    return record


def refuse_hidden_value(row: Row[Any], path: FieldPath) -> None:
    """Raise DocumentDoesNotFit if an invalid document has different values under two names of a field."""
    if path.is_renamed and not row.is_valid() and _hides_value(decode_exactly(row.stored.json), path.steps):
        row.require_object()


def _hides_value(holder: Any, steps: Sequence[Step]) -> bool:
    if isinstance(holder, list):
        return any(_hides_value(item, steps) for item in holder)
    if not steps or not isinstance(holder, dict):
        return False
    values = [holder[name] for name in steps[0].read_names or (steps[0].name,) if name in holder]
    if any(other is not None and other != values[0] for other in values[1:]):
        return True
    return bool(values) and _hides_value(values[0], steps[1:])


def _is_optional(path: FieldPath) -> bool:
    return len(path.steps) == 1 and bool(path.fallbacks) and all(values == [None] for values in path.fallbacks)


def _lacks(holder: Any, steps: Sequence[Step]) -> bool:
    """Return whether a declared field is missing. What does not fit its class is a dict."""
    if isinstance(holder, list):
        return any(_lacks(item, steps) for item in holder)
    if not steps or not isinstance(holder, dict):
        return False
    for name in (steps[0].attribute, steps[0].name):
        if name in holder:
            return _lacks(holder[name], steps[1:])
    return not steps[0].is_key


def tested_paths(condition: Condition, root: FieldPath | None) -> Iterator[FieldPath]:
    """Yield the fields on which a condition rests. Those of its RQL parts are looked up in `root`, or left out."""
    match condition:
        case FieldTest():
            yield condition.path
        case AnyItem():
            yield condition.path
            yield from tested_paths(condition.condition, root)
        case Not():
            yield from tested_paths(condition.operand, root)
        case AllOf() | AnyOf():
            for operand in condition.operands:
                yield from tested_paths(operand, root)
        case Comparison():
            for term in condition.operands:
                yield from paths_in(term)
        case Rql() if root is not None:
            from pynori.rql import ast, parse  # few programs need it, and it is slow to import

            text = condition.clause.text.format(*["$value"] * len(condition.clause.values))
            where = parse(f"from Documents where {text}").where
            assert where is not None
            for field in filter(None, map(ast.as_path, ast.walk(where))):
                names = [part.partition("[")[0] for part in field.parts]
                yield from filter(None, (path_named(root, names[: end + 1]) for end in range(len(names))))


def tests_subclass(condition: Condition, root: FieldPath, declared: Sequence[shapes.Shape]) -> bool:
    """Return whether a condition rests on a field that only subclasses of the declared classes have."""
    attributes = {attribute for base in declared for shape in base.family() for attribute in shape.by_attribute}
    attributes.difference_update(*(base.by_attribute for base in declared))
    first_steps = (path.steps[0] for path in tested_paths(condition, root) if path.steps)
    return bool(attributes) and any(step.attribute in attributes for step in first_steps)


def path_named(root: FieldPath, names: Sequence[str]) -> FieldPath | None:
    """Return the field that has these current names in documents, or None if the class lacks it."""
    path = root
    for name in names:
        kind = shapes.item_of(shapes.sole(path.kind)) if path.is_list else path.kind
        declared = filter(None, map(shapes.shape_of, shapes.options_of(kind)))
        fields = (shape.by_name[name] for base in declared for shape in base.family() if name in shape.by_name)
        try:
            path = path.child(next((field.attribute for field in fields), name))
        except UnknownField:
            return None
    return path if [step.name for step in path.steps] == list(names) else None
