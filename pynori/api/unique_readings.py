"""Enforces a unique field against the documents whose value only their class can tell.

The writer compares what is stored under the field's current name. But a class may read the value from a former name,
convert it, as pydantic does "10", or supply a default. So the writing program makes an extra check: it looks for
another document whose object has the same value. The write guards those queries (`checked_writes.py`).

An older version of the program may store a former name at any time, so a renamed field is checked at each write. No
version stores "10" for 10, or the name that only `populate_by_name` accepts, so the check for such values ends once
the collection has none.

The class is run only on documents that are stored or being stored, because its code may have side effects.
"""

from __future__ import annotations

import sys
from collections.abc import Hashable, Iterator, Sequence
from decimal import Decimal
from functools import cached_property, partial
from itertools import product
from typing import Annotated, Any

import msgspec

from pynori.api.backend import Command
from pynori.api.connected import Connected
from pynori.api.document import Members, members_of
from pynori.api.documents import Documents
from pynori.api.mapping import dumpers
from pynori.api.mapping.shapes import Shape
from pynori.api.names import folded
from pynori.api.query_guards import QueryGuards
from pynori.api.querying import bounds
from pynori.api.querying.conditions import AllOf, Among, AnyOf, Condition, EqualsIgnoringCase
from pynori.api.querying.matching import Matching
from pynori.api.querying.needed_fields import path_named
from pynori.api.querying.paths import FieldPath, Form, stored_form
from pynori.api.querying.rql import NEVER, Clause, any_of
from pynori.api.records import ReceivedDocument, Stored
from pynori.api.unique_values import quick_value_of, texts_of
from pynori.api.values import adapted_value, to_json
from pynori.documents.unique_rules import Path, UniqueRule
from pynori.errors import DocumentDoesNotFit, DuplicateValue

_CONVERTED_FORMS = (Form.NUMBER, Form.BOOLEAN)
_VALUES_PER_QUERY = 64  # The commit may have to run each query again, while other writes wait.


class ReadingCheck:
    """The check for one rule.

    `defaults` has the JSON value of each field that has a default other than None.
    """

    def __init__(self, rule: UniqueRule, documents: Documents[Any], paths: Sequence[FieldPath]) -> None:
        self._rule = rule
        self._collection = rule.collection
        self._model = model = documents.model
        self._fields = fields = rule.fields
        self._paths = dict(zip(fields, paths, strict=True))
        self._shapes = {name: shape for shape in reversed(model.shapes) for name in fields if name in shape.by_name}
        defaults = {name: dumpers.default_of(shape, shape.by_name[name]) for name, shape in self._shapes.items()}
        self.defaults = {name: value for name, value in defaults.items() if value not in (None, msgspec.UNSET)}
        if len(self._shapes) < len(fields):  # a nested field or that of a subclass, which other documents do not have
            self.defaults = {}
        self._renamed = any_of(*(bounds.under_other_names(path) for path in paths if path.has_history))
        # It only ever becomes NEVER, so a thread that sees an earlier value merely checks once more.
        self._converted = any_of(
            *(bounds.other_forms(path) for path in paths if path.form in _CONVERTED_FORMS),
            *(bounds.under_other_names(path) for path in paths if not path.has_history),
        )

    @property
    def is_needed(self) -> bool:
        return bool(self.defaults) or self._concerns_all

    @property
    def _concerns_all(self) -> bool:
        return self._renamed is not NEVER or self._converted is not NEVER

    def covers(self, rule: UniqueRule) -> bool:
        """Return whether a rule is this one, perhaps under former names."""
        if (folded(rule.collection), rule.ignores_case) != (folded(self._collection), self._rule.ignores_case):
            return False
        spellings = product(*(map(_names_of, path.spellings) for path in self._paths.values()))
        return list(rule.paths) in map(sorted, spellings)

    def __call__(self, database: Connected, commands: Sequence[Command], guards: QueryGuards) -> None:
        """Raise DuplicateValue if a put would give its object the same values as another document's object."""
        versions = list(self._doubtful_puts(commands))
        if not versions:
            return
        documents = Documents(database, self._collection, self._model)
        paths = self._paths
        matching = partial(Matching, documents, options=database.options, guards=guards)
        if not Matching(documents, AllOf([]), database.options, is_for_write=True).has_candidate_in(self._converted):
            self._converted = NEVER
        puts = [members_of(version.json) for version in versions]
        defaulted = [name for name in self.defaults if any(self._may_have_default(members, name) for members in puts)]
        unusual = any_of(self._renamed, self._converted, *(bounds.missing(paths[name]) for name in defaulted))
        # If the puts and all stored documents have their values as they are read, the writer's check is enough.
        if all(map(self._is_complete, puts)) and not matching(AllOf([])).has_candidate_in(unusual):
            return
        new_values = self._new_values(versions, _stored_by_id(matching(AllOf([])), versions), paths)
        rewritten = {folded(command.id) for command in commands}
        for start in range(0, len(new_values), _VALUES_PER_QUERY):
            wanted = new_values[start : start + _VALUES_PER_QUERY]
            wanted_keys = set(map(self._key_of, wanted))
            for row in matching(self._condition_for_any(paths, wanted)).stream(wanted=len(wanted) + 1):
                values = [path.value_of(row.record) for path in paths.values()]
                if folded(row.stored.id) not in rewritten and self._key_of(values) in wanted_keys:
                    raise self._duplicate(values, row.stored.id)

    def _is_complete(self, members: Members) -> bool:
        """Return whether a document needs neither a default nor a former name for its value."""
        if not self.defaults.keys() <= members.keys():
            return False
        return self._renamed is NEVER or texts_of(self._rule, members) == texts_of(
            self._rule, self._model.current(members)
        )

    def _new_values(
        self, versions: Sequence[Stored], stored: dict[str, Stored], paths: dict[str, FieldPath]
    ) -> list[list[Any]]:
        """Return the values that some puts change. Raise DuplicateValue if another of them has the same."""
        owners: dict[Hashable, str] = {}  # for the key of some values, the id of a put that has them
        changes = []
        for version in versions:
            if (values := self._values_of(version, paths)) is None:
                continue
            before = stored.get(folded(version.id))
            values_before = None if before is None else self._values_of(before, paths)
            if values_before is not None and self._key_of(values_before) == self._key_of(values):
                owners[self._key_of(values)] = version.id
            else:
                changes.append((version.id, values))
        for id, values in changes:
            key = self._key_of(values)
            if key in owners:
                raise self._duplicate(values, owners[key])
            owners[key] = id
        return [values for _, values in changes]

    def _duplicate(self, values: list[Any], owner: str) -> DuplicateValue:
        return DuplicateValue.of(self._rule.name, self._fields, list(map(self._text_of, self._fields, values)), owner)

    def _key_of(self, values: Sequence[Any]) -> Hashable:
        """Return a key that is equal for the values that are equal under the rule."""
        return tuple(map(self._field_key, self._fields, map(self._text_of, self._fields, values)))

    def _text_of(self, name: str, value: Any) -> bytes:
        if (shape := self._shapes.get(name)) is None:
            return to_json(value if isinstance(value, Decimal) else stored_form(self._paths[name], value))
        return dumpers.field_text(shape, shape.by_name[name], value)

    def _field_key(self, name: str, text: bytes) -> Hashable:
        path = self._rule.paths[self._fields.index(name)]
        time_paths = frozenset([(name,)] if path in self._rule.time_paths else [])
        rule = msgspec.structs.replace(self._rule, paths=((name,),), time_paths=time_paths)
        key = quick_value_of(rule, {name: msgspec.Raw(text)})
        return text if key is None else key

    def _condition_for_any(self, paths: dict[str, FieldPath], wanted: Sequence[Sequence[Any]]) -> Condition:
        """Return a condition for exactly these combinations of values, and not for their cross product."""
        columns = dict(zip(paths, zip(*wanted, strict=True), strict=True))
        tests = {name: self._condition_for(name, paths[name], column) for name, column in columns.items()}
        varying = [name for name in paths if len({self._text_of(name, value) for value in columns[name]}) > 1]
        if len(varying) < 2:
            return AllOf(list(tests.values()))
        combinations = [
            AllOf([self._condition_for(name, paths[name], [columns[name][position]]) for name in varying])
            for position in range(len(wanted))
        ]
        # The tests of single fields still narrow the query if the combinations are too long for RQL.
        return AllOf([*tests.values(), AnyOf(combinations)])

    def _condition_for(self, name: str, path: FieldPath, values: Sequence[Any]) -> Condition:
        distinct = list({self._text_of(name, value): value for value in values}.values())
        if not self._rule.ignores_case:
            return Among(path, distinct)
        return AnyOf.of(*((EqualsIgnoringCase if type(value) is str else Among)(path, [value]) for value in distinct))

    def concerns(self, command: Command) -> bool:
        return next(self._doubtful_puts([command]), None) is not None

    def _doubtful_puts(self, commands: Sequence[Command]) -> Iterator[Stored]:
        """Yield the documents of those puts whose value another document may have without storing it so."""
        last_commands = {folded(command.id): command for command in commands if _is_whole(command.id)}
        for command in commands:
            if command.body is None or last_commands.get(folded(command.id), command) is not command:
                continue
            version, members = ReceivedDocument.of(command.body), members_of(command.body)
            if folded(version.collection) != folded(self._collection):
                continue
            version = msgspec.structs.replace(version, id=command.id)
            if self._concerns_all or any(self._may_have_default(members, name) for name in self.defaults):
                yield version

    def _may_have_default(self, members: Members, name: str) -> bool:
        keys = self._default_keys[name]
        return name not in members or keys is None or self._field_key(name, bytes(members[name])) in keys

    @cached_property
    def _default_keys(self) -> dict[str, set[Hashable] | None]:
        """For each default, the keys of its declared and its stored form, or None if any value may be the latter."""
        keys: dict[str, set[Hashable] | None] = dict.fromkeys(self.defaults)
        for name, declared in self.defaults.items():
            if (text := _stored_default(self._shapes[name], name)) is not None:
                keys[name] = {self._field_key(name, to_json(declared)), self._field_key(name, text)}
        return keys

    def _values_of(self, version: Stored, paths: dict[str, FieldPath]) -> list[Any] | None:
        """Return the values of the fields in a document's object.

        Return None if the document does not fit the class, or if a value is None, which any number of documents may
        share.
        """
        try:
            record = self._model.read(version)
        except DocumentDoesNotFit:
            return None
        values = [path.value_of(record) for path in paths.values()]
        return None if any(value is None for value in values) else values


def check_for(documents: Documents[Any], rule: UniqueRule) -> ReadingCheck | None:
    """Return the check that a rule needs with the class of some documents, or None if the writer's is enough."""
    paths = [path for names in rule.paths if (path := path_named(documents.root, names)) is not None]
    if len(paths) < len(rule.paths) or any(path.is_list for path in paths):
        return None
    check = ReadingCheck(rule, documents, paths)
    return check if check.is_needed else None


def _names_of(path: FieldPath) -> Path:
    return tuple(step.name for step in path.steps)


def _stored_default(shape: Shape, name: str) -> bytes | None:
    """Return the JSON that a class stores for the default of a field, or None if only an object could tell."""
    field = shape.by_name[name]
    assert field.default is not None
    default = field.default()
    if shape.library != "pydantic":
        return dumpers.field_text(shape, field, default)
    info = shape.of.model_fields[field.attribute]
    config = shape.of.model_config
    is_validated = config.get("validate_default") if info.validate_default is None else info.validate_default
    if field.is_custom or (is_validated and _has_validator_method(shape, field.attribute)):
        return None
    kind: Any = Annotated[info.annotation, *info.metadata] if info.metadata else info.annotation
    try:
        adapter = sys.modules["pydantic"].TypeAdapter(kind, config=config)
        return to_json(adapted_value(adapter, adapter.validate_python(default) if is_validated else default))
    except Exception:  # A validator may fail in any way without the other fields.
        return None


def _has_validator_method(shape: Shape, attribute: str) -> bool:
    decorators = shape.of.__pydantic_decorators__
    validators = (decorators.field_validators | decorators.validators).values()
    return any({attribute, "*"}.intersection(validator.info.fields) for validator in validators)


def _is_whole(id: str) -> bool:
    """Return whether an id names a document, and is not a prefix that the database completes."""
    return id[-1:] not in ("", "/", "|")


def _stored_by_id(everything: Matching[Any], versions: Sequence[Stored]) -> dict[str, Stored]:
    """Return the documents that some puts replace, by lower-case id. Unlike a load, this query is guarded."""
    ids = [version.id for version in versions if _is_whole(version.id)]
    rows = everything.rows_in(Clause("id() in ({})", (ids,))) if ids else []
    return {folded(row.stored.id): row.stored for row in rows if everything.documents.is_in_collection(row.stored)}
