"""Turns what a program declares in `unique=` into rules, and lists the documents that break a rule.

The database enforces the rules (`documents/unique_rules.py`).
"""

from __future__ import annotations

from collections.abc import Generator, Hashable, Iterable, Sequence
from contextlib import closing
from datetime import datetime
from itertools import chain
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from pynori.api.backend import Load
from pynori.api.document import Members, members_of
from pynori.api.mapping import dumpers, shapes
from pynori.api.names import folded
from pynori.api.results import read_answer, received
from pynori.api.unique_values import quick_value_of
from pynori.api.values import to_json
from pynori.documents.unique_rules import Path, UniqueRule
from pynori.errors import DocumentDoesNotFit, InvalidArgument

if TYPE_CHECKING:
    from pynori.api.connected import WriteCheck
    from pynori.api.documents import Documents
    from pynori.api.records import Stored

_LOAD_IDS_MAX = 256  # of suspected duplicates in one request


class Unique:
    """A rule with options, for `unique=` of `Database.collection`: `Unique("shop", "email", ignore_case=True)`.

    Args:
        fields: The fields that are unique together. A nested one has a dotted name, such as `"login.email"`.
        ignore_case: Compare strings case-insensitively.
    """

    def __init__(self, *fields: str, ignore_case: bool = False) -> None:
        self._fields = fields
        self._ignore_case = bool(ignore_case)

    def __repr__(self) -> str:
        return f"Unique({', '.join(map(repr, self._fields))}, ignore_case={self._ignore_case})"


class Duplicates(NamedTuple):
    """Documents that share the value of a unique rule.

    Attributes:
        rule: The name of the rule.
        ids: The ids of the documents.
    """

    rule: str
    ids: list[str]


def rule_of(documents: Documents[Any], given: str | Sequence[str] | Unique) -> UniqueRule:
    """Return the rule for one entry of `unique=`. Raises InvalidArgument."""
    fields = given._fields if isinstance(given, Unique) else given
    names = [fields] if isinstance(fields, str) else list(fields) if isinstance(fields, Sequence) else []
    if not names or not all(isinstance(name, str) and all(name.split(".")) for name in names):
        raise InvalidArgument(f"expected the name of a field, or a tuple of such names, got {given!r:.60}")
    declared = [_stored_field(documents, name) for name in names]
    time_paths = frozenset(path for path, kind in declared if documents.model.shapes and _may_be_time(kind))
    paths = tuple(sorted(path for path, _ in declared))
    return UniqueRule(documents.name, paths, isinstance(given, Unique) and given._ignore_case, time_paths)


def _stored_field(documents: Documents[Any], name: str) -> tuple[Path, Any]:
    """Return the path that a dotted attribute name has in documents, and its type."""
    if "." not in name:
        field = documents.model.field(name)
        return (field.name,), field.kind
    path = documents.root
    for part in name.split("."):
        path = path.child(part)
    if path.is_fanned_out:
        raise InvalidArgument(f"a unique field must not lead through a list, got '{name}'")
    return tuple(step.name for step in path.steps), path.kind


def _may_be_time(kind: Any) -> bool:
    options = map(shapes.origin_of, shapes.options_of(shapes.bare(kind)))
    return any(option is Any or shapes.is_a(shapes.stands_for(option), datetime) for option in options)


def rules_on(wanted: UniqueRule, rules: Iterable[UniqueRule]) -> list[UniqueRule]:
    """Return the rules with the collection and the fields of `wanted`, whatever their options."""
    collection = folded(wanted.collection)
    return [rule for rule in rules if rule.paths == wanted.paths and folded(rule.collection) == collection]


def reading_check(documents: Documents[Any], rule: UniqueRule) -> WriteCheck | None:
    """Return the check that a rule needs because the class may read another value than is stored, or None."""
    names = {path[0] for path in rule.paths}
    family = (shape for base in documents.model.shapes for shape in base.family())
    fields = (field for shape in family for field in shape.fields if field.name in names)
    if all(field.kind is str and field.default is None and not field.other_names for field in fields):
        return None
    from pynori.api.unique_readings import check_for  # slow to import

    return check_for(documents, rule)


def duplicates_under(documents: Documents[Any], rules: list[UniqueRule]) -> list[Duplicates]:
    """Return the groups of documents that break some rules, which need not be declared."""
    database = documents.database
    if not rules:
        return []
    first_ids: list[dict[Hashable, str]] = [{} for _ in rules]  # by value
    groups: dict[tuple[int, Hashable], list[str]] = {}  # by the position of the rule, and the value
    defaults = [members_of(to_json(database.defaults_under(rule))) for rule in rules]
    database.guard_scan(documents.name)
    needs_class = [reading_check(documents, rule) is not None for rule in rules]
    with closing(_read_suspects(documents, rules, any(needs_class))) as suspects:
        for stored in suspects:
            id = stored.id
            as_stored = members_of(stored.json)
            as_read = _as_read(documents, stored) if any(needs_class) else as_stored
            for position, rule in enumerate(rules):
                members = as_read if needs_class[position] else as_stored
                value = quick_value_of(rule, _with_defaults(documents, stored, members, defaults[position]))
                if value is not None and (first_id := first_ids[position].setdefault(value, id)) != id:
                    groups.setdefault((position, value), [first_id]).append(id)
    return sorted(Duplicates(rules[position].name, sorted(ids)) for (position, _), ids in groups.items())


def _as_read(documents: Documents[Any], stored: Stored) -> Members:
    model = documents.model
    try:
        return members_of(model.shown(stored, model.read(stored)))
    except DocumentDoesNotFit:
        return model.current(members_of(stored.json))


def _with_defaults(documents: Documents[Any], stored: Stored, members: Members, defaults: Members) -> Members:
    """Add the missing defaults to the properties of a document, in the form in which its class would store them."""
    if defaults.keys() <= members.keys():
        return members
    try:
        record = documents.model.read(stored)
    except DocumentDoesNotFit:
        return members if documents.model.is_foreign(stored) else defaults | members
    if (shape := shapes.shape_of(type(record))) is None:  # A TypedDict has no defaults.
        return members
    written = documents.model.dump(record)
    completed = dict(members)
    for name in (defaults.keys() - members.keys()) & shape.by_name.keys():
        field = shape.by_name[name]
        if name in written:
            completed[name] = written[name]
        elif (value := shape.value_of(record, field)) is not msgspec.UNSET:
            completed[name] = msgspec.Raw(dumpers.field_text(shape, field, value))
    return completed


def _read_suspects(documents: Documents[Any], rules: list[UniqueRule], needs_class: bool) -> Generator[Stored]:
    """Yield each document that may be a duplicate once. Unless the writer knows them, that is the whole collection."""
    backend = documents.database.backend
    ids_by_rule = [backend.suspected_duplicates(rule.name) for rule in rules]
    if needs_class or None in ids_by_rule or any(map(documents.database.defaults_under, rules)):
        with backend.scan(None, documents.name, "", 0, None, False) as scan:
            yield from scan.of(lambda stored: stored)
        return
    ids = list(dict.fromkeys(chain.from_iterable(filter(None, ids_by_rule))))
    for start in range(0, len(ids), _LOAD_IDS_MAX):
        (response,) = backend.ask([Load(tuple(ids[start : start + _LOAD_IDS_MAX]))])
        yield from filter(documents.is_in_collection, filter(None, map(received, read_answer(response).results)))
