"""Turns what a program declares in `unique=` into rules, and lists the documents that break a rule.

The database enforces the rules (`documents/unique_rules.py`).
"""

from __future__ import annotations

import re
from collections.abc import Generator, Iterable, Sequence
from contextlib import closing
from functools import reduce
from itertools import chain
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from msgspec.structs import replace

from pynori.api.names import folded
from pynori.api.rule_readings import joined_path, split_path
from pynori.documents.unique_rules import FieldType, Path, UnfitRule, UniqueRule, value_under
from pynori.errors import DocumentDoesNotFit, InvalidArgument

if TYPE_CHECKING:
    from pynori.api.documents import Documents
    from pynori.api.querying.fields import Field
    from pynori.api.querying.paths import FieldPath
    from pynori.api.records import Stored

type RuleFields = str | Field | Sequence[str | Field]
_LOAD_IDS_MAX = 256  # of suspected duplicates in one request
_TEXT_TYPES: Final = (FieldType.ANY, FieldType.STRING)

_INTO_LIST = re.compile(r"\[[0-9]*\]\.")


class Unique:
    """A rule with options, for `unique=` of `Database.collection`: `Unique("shop", "email", ignore_case=True)`.

    Args:
        fields: The fields that are unique together. A nested one has a dotted name, such as `"login.email"`. A field
            object names any key, as in `orders.fields["No. 1"]`.
        ignore_case: Compare strings case-insensitively.
    """

    def __init__(self, *fields: str | Field, ignore_case: bool = False) -> None:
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


def rule_of(documents: Documents[Any], given: RuleFields | Unique) -> UniqueRule:
    """Return the rule for one entry of `unique=`, with all that the class knows. Raises InvalidArgument."""
    fields = {_names_of(documents, field): field for field in _listed(given)}
    rule = bare_rule_of(documents, given)
    if not documents.model.shapes:
        return rule.with_other_paths(
            {
                path: [joined_path(path) if isinstance(field, str) else split_path(path)]
                for path, field in fields.items()
            }
        )
    from pynori.api.unique_classes import changes_case, describe_field  # slow to import

    described = {path: describe_field(documents.root, _path_of(documents, field)) for path, field in fields.items()}
    is_caseless = all(
        field.is_interpreted and field.reading.type in _TEXT_TYPES and changes_case(documents.root, path)
        for path, field in described.items()
    )
    return replace(
        rule.with_readings({path: field.reading for path, field in described.items()}),
        ignores_case=rule.ignores_case or is_caseless,  # The class would read two spellings as duplicates.
        time_paths=frozenset(path for path, field in described.items() if field.may_be_time),
        is_interpreted=any(field.is_interpreted for field in described.values()),
    )


def bare_rule_of(documents: Documents[Any], given: RuleFields | Unique) -> UniqueRule:
    """Return only as much of a rule as identifies it. Raises InvalidArgument."""
    paths = tuple(sorted(_names_of(documents, field) for field in _listed(given)))
    return UniqueRule(documents.name, paths, isinstance(given, Unique) and given._ignore_case)


def _listed(given: RuleFields | Unique) -> Sequence[str | Field]:
    fields = given._fields if isinstance(given, Unique) else given
    listed = [fields] if isinstance(fields, str) or not isinstance(fields, Sequence) else fields
    if not listed or not all(all(field.split(".")) if isinstance(field, str) else _is_field(field) for field in listed):
        raise InvalidArgument(f"expected the name of a field, or a tuple of such names, got {given!r:.60}")
    return listed


def _is_field(given: object) -> bool:
    from pynori.api.querying.fields import Field

    return isinstance(given, Field)


def _names_of(documents: Documents[Any], field: str | Field) -> Path:
    """Return the path that a field, or its dotted attribute name, has in documents."""
    if isinstance(field, str) and "." not in field:
        return (documents.model.field(field).name,)
    names = tuple(step.name for step in _path_of(documents, field).steps)
    if _INTO_LIST.search(dotted := ".".join(names)):  # A condition would follow it into the items.
        raise InvalidArgument(f"a unique field must not be a list or lead through one, got '{dotted}'")
    return names


def _path_of(documents: Documents[Any], field: str | Field) -> FieldPath:
    from pynori.api.querying.fields import path_of
    from pynori.api.querying.paths import FieldPath

    root = documents.root
    path = reduce(FieldPath.child, field.split("."), root) if isinstance(field, str) else path_of(field, root)
    if path.is_fanned_out or path.is_list:
        raise InvalidArgument(f"a unique field must not be a list or lead through one, got '{path.title}'")
    return path


def rules_on(wanted: UniqueRule, rules: Iterable[UniqueRule]) -> list[UniqueRule]:
    """Return the rules with the collection and the fields of `wanted`, whatever their options."""
    collection = folded(wanted.collection)
    return [rule for rule in rules if rule.paths == wanted.paths and folded(rule.collection) == collection]


def duplicates_under(documents: Documents[Any], rules: list[UniqueRule], *, are_stored: bool) -> list[Duplicates]:
    """Return the groups of documents that break some rules. Only those that `are_stored` have an index.

    A document in conflict has no value under a rule, and is left out.
    """
    if not rules:
        return []
    first_ids: list[dict[bytes, str]] = [{} for _ in rules]  # by value
    groups: dict[tuple[int, bytes], list[str]] = {}  # by the position of the rule, and the value
    needs_class = bool(documents.model.shapes) and any(rule.is_interpreted for rule in rules)
    with closing(_read_suspects(documents, rules if are_stored else [], needs_class)) as suspects:
        for stored in suspects:
            id = stored.id
            json = _as_read(documents, stored) if needs_class else stored.json
            for position, rule in enumerate(rules):
                value = value_under(rule, json if rule.is_interpreted else stored.json)
                if value is not None and (first_id := first_ids[position].setdefault(value, id)) != id:
                    groups.setdefault((position, value), [first_id]).append(id)
    return sorted(Duplicates(rules[position].name, sorted(ids)) for (position, _), ids in groups.items())


def refuse_other_readings(documents: Documents[Any], rule: UniqueRule) -> None:
    """Raise UnfitRule if the class gives a document another value than it has under a rule, or is known to do so."""
    from pynori.api.unique_classes import changes_case  # slow to import

    with closing(_read_suspects(documents, [], needs_class=True)) as all_stored:
        for stored in all_stored:
            if value_under(rule, _as_read(documents, stored)) != value_under(rule, stored.json):
                raise UnfitRule(
                    f"{', '.join(rule.fields)} cannot be declared unique, because the class computes another value "
                    f"than document '{stored.id}' stores. Open the collection without unique=, and put each such "
                    "object again, which stores its value."
                )
    if rule.ignores_case:
        return
    for path, reading in rule.readings_by_path.items():
        if reading.type in _TEXT_TYPES and changes_case(documents.root, path):
            raise UnfitRule(
                f"'{'.'.join(path)}' cannot have a case-sensitive rule, because the class changes its case, and would "
                "read duplicates if another client stored both spellings. Use pynori.Unique(..., ignore_case=True)."
            )


def _as_read(documents: Documents[Any], stored: Stored) -> bytes:
    try:
        return documents.model.shown(stored, documents.model.read(stored))
    except DocumentDoesNotFit:
        return stored.json


def _read_suspects(documents: Documents[Any], stored_rules: list[UniqueRule], needs_class: bool) -> Generator[Stored]:
    """Yield each document that may be a duplicate once. Unless the writer knows them, that is the whole collection."""
    backend = documents.database.backend
    ids_by_rule = [backend.suspected_duplicates(rule.name) for rule in stored_rules]
    if needs_class or not stored_rules or None in ids_by_rule:
        with backend.scan_without_conflicts(documents.name) as scan:
            yield from scan.of(lambda stored: stored)
        return
    ids = list(dict.fromkeys(chain.from_iterable(filter(None, ids_by_rule))))
    for start in range(0, len(ids), _LOAD_IDS_MAX):
        versions = backend.load(ids[start : start + _LOAD_IDS_MAX], is_latest=False)
        yield from filter(documents.is_in_collection, versions.values())
