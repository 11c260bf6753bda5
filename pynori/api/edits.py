"""Has the writer update or delete a document, in one request and without a race (`documents/edits.py`).

An edit has the result that reading the document, changing its object and writing it back would have. Each function here
returns None if the writer cannot promise that, and the caller then does just that.
"""

from __future__ import annotations

import decimal
import math
from collections.abc import Iterable, Mapping
from datetime import UTC
from decimal import Decimal
from enum import Enum
from typing import Any, Literal
from uuid import UUID

import msgspec

from pynori.api.backend import Amounts, Edited
from pynori.api.connected import Connected, running_transactions
from pynori.api.document import METADATA
from pynori.api.edit_types import NeedsClient, type_of
from pynori.api.keys import Key, ids_for, other_id_of
from pynori.api.mapping import codec, shapes
from pynori.api.mapping.id_fields import ID_FIELDS
from pynori.api.mapping.shapes import FieldShape
from pynori.api.models import Model
from pynori.api.values import to_json
from pynori.api.write_order import stop_if_cancelled
from pynori.documents.edits import PLAN_SIZE_BYTES_MAX, Edit, Plan, Tree
from pynori.documents.numbers import id_prefix
from pynori.errors import PynoriError
from pynori.runtime.time.builtin import Builtin

_EXACT_INTEGER_MAX = 2**53
_UNMARKED = ("class", ())  # the type of any object without a class mark
_DECIMAL_DIGITS_MAX = 19  # of a result in the engine


class _FencedPlan(Plan, kw_only=True):
    """A plan whose edit is declined unless the id in `fence` has that change vector, or no document for ""."""

    fence: tuple[str, str]


def are_possible(database: Connected) -> bool:
    """A running transaction has to hear of each write, in order to refuse it or to note it."""
    return not running_transactions.get() and database.backend.has_one_writer


def send(database: Connected, collection: str, plan: Plan, **candidates: Any) -> Edited | None:
    """Run an edit. `candidates` are fields of `Edit`."""
    plan.write_id = database.backend.new_write_id()
    try:
        encoded = msgspec.json.encode(plan)
    except ValueError, RecursionError:
        return None
    if len(encoded) > PLAN_SIZE_BYTES_MAX:
        return None
    if not plan.deletes:
        database.declare(collection)
        if not collection and not database.has_declared:  # Only the document tells whether it needs the missing rule.
            return None
    stop_if_cancelled(begins_write=True)
    return database.backend.edit(Edit(collection, msgspec.Raw(encoded), **candidates))


def send_by_key(database: Connected, collection: str, plan: Plan, key: Key) -> Edited | None:
    """Run an edit of the document that a key names.

    The writer takes the first id that has a document. For an integer or a UUID that would be a guess if both had one,
    so such an edit is left to the client unless the bare id is free.
    """
    prefix = id_prefix(collection) if collection else ""
    if not isinstance(key, str):
        plan = _FencedPlan(*msgspec.structs.astuple(plan), fence=(other_id_of(prefix, key), ""))
    return send(database, collection, plan, ids=list(ids_for(prefix, key)))


def delete(database: Connected, collection: str, key: Key, spares_marked: bool = False) -> Edited | None:
    """Delete the document that a key names in a collection."""
    plan = Plan(deletes=True, type=_UNMARKED if spares_marked else None)
    return send_by_key(database, collection, plan, key) if are_possible(database) else None


def increment(database: Connected, collection: str, model: Model[Any], key: Key, amounts: Amounts) -> Edited | None:
    numbers = [number for _, by, first in amounts for number in (by, first)]
    if not are_possible(database) or not all(map(is_json_number, numbers)):
        return None
    try:
        plan = Plan(type=type_of(model), rewrites=True)
    except NeedsClient:
        return None
    plan.set = {name: ("number", ("+", ("field", [name], "json", first), by)) for name, by, first in amounts}
    return send_by_key(database, collection, plan, key)


def knows_fields(model: Model[Any], attributes: Iterable[str]) -> bool:
    """Return whether the writer can do without a class, and these are fields of that class other than its id."""
    try:
        if type_of(model) is None:
            return False
    except NeedsClient:
        return False
    return all(name in model.shapes[0].by_attribute and name not in ID_FIELDS for name in attributes)


def is_json_number(value: object) -> bool:
    return type(value) is int or (type(value) is float and math.isfinite(value))


def decimal_constant(value: Any) -> Tree:
    """Return the tree of a Decimal or an integer. Raises NeedsClient."""
    if type(value) not in (int, Decimal) or not Decimal(value).is_finite():
        raise NeedsClient
    return "decimal", msgspec.Raw(to_json(Decimal(value)))


def require_exact_decimals() -> None:
    """Raise NeedsClient if the caller's decimal context could round a result of the engine, or give zero a sign."""
    context = decimal.getcontext()
    if min(context.prec, context.Emax, -context.Emin) < _DECIMAL_DIGITS_MAX or context.rounding == decimal.ROUND_FLOOR:
        raise NeedsClient


def update_plan(model: Model[Any], fields: Mapping[str, Any]) -> Plan:
    """Return the plan that sets top-level fields to constants. Raises NeedsClient."""
    plan = Plan(type=type_of(model))
    if METADATA in fields:
        raise NeedsClient
    if not model.shapes:
        plan.set = {name: ("value", text) for name, text in untyped_texts(model, fields).items()}
        return plan
    for attribute, value in fields.items():
        field = model.shapes[0].by_attribute.get(attribute)
        if field is None or attribute in ID_FIELDS:
            raise NeedsClient
        is_whole_float = type(value) is int and shapes.sole(field.kind) is float and abs(value) < _EXACT_INTEGER_MAX
        plan.set[field.name] = typed_constant(field, float(value) if is_whole_float else value)
    return plan


def untyped_texts(model: Model[Any], fields: Mapping[str, Any]) -> dict[str, msgspec.Raw]:
    try:
        return model.dump(fields)
    except PynoriError:
        raise NeedsClient from None


def typed_constant(field: FieldShape, value: Any) -> Tree:
    """Return the assignment of a value that the class would neither convert nor refuse. Raises NeedsClient."""
    if not _is_stored_as_given(field.kind, value):
        raise NeedsClient
    try:
        return "value", msgspec.Raw(to_json(value))
    except codec.MISFITS:
        raise NeedsClient from None


def _is_stored_as_given(kind: Any, value: Any) -> bool:
    """The writer checks the type of the result, so a wrong string, integer or None need not be found here."""
    declared = shapes.sole(kind)
    given = type(value)
    if value is None or given is bool:
        return True
    if given is str or given is int:
        return declared is given or declared is Any or shapes.origin_of(declared) is Literal
    if given is list:
        return shapes.origin_of(declared) is list and all(
            _is_stored_as_given(shapes.item_of(declared), item) for item in value
        )
    if given is not declared:
        return False
    if given is Builtin.DATETIME:
        return value.tzinfo is UTC or (value.tzinfo is None and not value.fold)
    if given is Decimal:
        return bool(value.is_finite())
    if given is float:
        return math.isfinite(value)
    return given is Builtin.DATE or given is UUID or issubclass(given, Enum)
