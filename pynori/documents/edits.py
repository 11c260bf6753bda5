"""An *edit* is an update or a delete that the writer carries out by itself (`ext/pynori_core/writer/edits.pyx`).

This module has its form on the wire, and that of a query's `FilterPlan`. It does not import the engine. The parts of a
plan are trees of JSON arrays, for `pynori_core.conditions`:

- A *field* is `["field", names, reading]`. The reading is "json", "float", "decimal" or "time". A fourth item is the
  value to use if the field is missing or null.
- A *condition* is `["and", ...]`, `["or", ...]`, `["not", condition]`, or `[test, field, operand]`. The tests "in" and
  "contains" have a list of operands. The others are "<", "<=", ">", ">=", "starts", "ends", and "folds", whose operand
  is the string in lower case. A time is in ticks. `["id", ids, the same in lower case]` tests the document's id. In
  `["any", field, condition]`, the fields of the condition are those of one item of a list.
- The condition `["tuples", fields, columns]` holds if the values of the fields equal one of some tuples. Each column
  has their constants for one field. The tuples are sorted, with null before numbers, and those before strings.
- A *number* is a constant, a field, or `[sign, number, number]` with "+", "-", "*" or "/". A constant or an operand
  may be `["decimal", digits]`.
- The condition `["compare", sign, value, value]` has "==", "<" or "<=". A *value* is like a number, but of any type,
  and may also be "part", "length" or "substring" of a field, as in `scan_plans.py`.
- An *assignment* is `["value", json]`, `["number", number]`, or `["fields", assignments]` for a nested object.
  `["absent"]` assigns nothing, and declines a document that has the field. `["items", condition, values]` removes the
  items of a list for which the condition holds, and appends the values.
- A *type* is "any", "str", "bool", "int", "number", "date", "datetime", "uuid", `["optional", type]`, `["list", type]`,
  `["dict", type]`, `["choice", values]`, or `["class", fields]` with `[name, type, may be missing]` for each field.
  `["where", type, condition]` has the values that fulfil a condition, whose field without names is the value.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from pynori.errors import Conflict

if TYPE_CHECKING:
    from pynori_core.documents import CommandResult

Tree = Any
CANDIDATES_MAX: Final = 1_024  # of one edit, which is one transaction
PLAN_SIZE_BYTES_MAX: Final = 64 * 1_024  # An event loop parses it.


class EditDeclined(Conflict):
    """The edit is left to the client, and nothing was written. Like the next two, it never reaches a program."""

    code = "edit_declined"


class ClaimOutdated(EditDeclined):
    """The candidates of a claim may no longer begin with its first match."""

    code = "claim_outdated"


class NothingMatched(Conflict):
    """No candidate has matched."""

    code = "nothing_matched"


class Plan(msgspec.Struct, rename="pascal"):
    """What the writer does with each candidate."""

    where: Tree = ("and",)
    type: Tree = None  # that a document must have before and after; None for dicts
    set: dict[str, Tree] = {}  # the assignments, by the names of fields
    deletes: bool = False
    limit: int = 1  # of the matches. With 1, the result has the updated document.
    rewrites: bool = False  # A match gets a new version even if no value changes.
    write_id: str | None = None


class RenamePlan(Plan, kw_only=True):
    """A plan that moves a field instead of making assignments. Only a document that has the field matches."""

    rename: tuple[tuple[str, ...], tuple[str, ...]]  # the old path and the new one
    fence: tuple[str, str]  # The edit is declined unless the document with this id has this change vector.


class FilterPlan(msgspec.Struct, rename="pascal"):
    """Which documents pass the filter `pynori.holds()`. One for which the condition is false never does."""

    where: Tree
    type: Tree
    passes_matches: bool = True
    passes_undecided: bool = True


class Edit(msgspec.Struct, rename="pascal", omit_defaults=True):
    """The body of `POST /bulk_docs/edit`. Its candidates are `ids`, or else the results of `find`."""

    collection: str  # "": any
    plan: msgspec.Raw
    ids: list[str] = []
    find: msgspec.Raw = msgspec.Raw()  # a `FindPlan` (`finds.py`), without the size of a page
    scans_first: bool = True  # The find gets an index only when it recurs.
    is_claim: bool = False  # Only the first match is wanted, so a page of the find may be enough.


class Outcome(NamedTuple):
    """What an edit has done."""

    match_count: int = 0
    last: CommandResult | None = None  # of the last match. Its payload is the updated document.


class EditResponse(msgspec.Struct, rename="pascal"):
    match_count: int = 0
    change_vector: str = ""
    document: msgspec.Raw = msgspec.Raw(b"null")
    is_declined: bool = False
