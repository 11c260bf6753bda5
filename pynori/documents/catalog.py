"""The *catalog* says what the collections of a database declare: their unique rules, value indexes and classes.

It is the field `Catalog` of the database's record, and `CATALOG.md` describes it. An entry does not depend on the
documents of its collection, and changes only by a `CatalogChange`. The client uses this module too, so it does not
import the engine.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from pynori import limits
from pynori.documents.classes import ClassRecord
from pynori.documents.edits import Tree
from pynori.documents.finds import INDEX_COLUMNS_MAX, ColumnReading
from pynori.documents.unique_rules import FormerNames, Path, UniqueRule
from pynori.errors import InvalidArgument, LimitExceeded
from pynori.letters import to_lower

FIELD: Final = "Catalog"
FORMAT: Final = 1
INDEX_PREFIX: Final = "Values/"  # begins the name of a declared index


class IndexColumn(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    """A field of a declared index, as its class reads it. `finds.py` explains the parts."""

    path: Path
    reading: ColumnReading = ColumnReading.JSON
    fans_out: bool = False
    is_descending: bool = False
    default: tuple[str | int | float | bool | None, ...] = ()  # empty, or the value that stands for a missing one

    @property
    def title(self) -> str:
        return ("-" if self.is_descending else "") + ".".join(self.path)

    def tree(self) -> Tree:
        return self.path, self.reading, self.fans_out, self.is_descending, *self.default


class DeclaredIndex(msgspec.Struct, frozen=True, rename="pascal"):
    """A value index that every instance builds, and keeps whether or not it is used."""

    collection: str
    columns: tuple[IndexColumn, ...]

    @property
    def fields(self) -> tuple[str, ...]:
        return tuple(column.title for column in self.columns)

    @property
    def name(self) -> str:
        return INDEX_PREFIX + "/".join([self.collection, *self.fields])

    def validate(self) -> None:
        """Raise InvalidArgument unless a value index can have these columns."""
        if not 0 < len(self.columns) <= INDEX_COLUMNS_MAX:
            raise InvalidArgument(f"an index must have 1 to {INDEX_COLUMNS_MAX} fields, got '{self.name[:200]}'")
        if not all(column.path and len(column.default) <= 1 for column in self.columns):
            raise InvalidArgument(f"each field of the index '{self.name[:200]}' needs a name, and at most one default")


type Declaration = UniqueRule | DeclaredIndex


class CatalogChange(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True, forbid_unknown_fields=True):
    """A change of the entry of one collection, and the body of `POST /admin/catalog`. Repeating it has no effect."""

    collection: str
    rules: tuple[UniqueRule, ...] = ()  # to add. A new or widened one is in force at once, and is unchecked.
    indexes: tuple[DeclaredIndex, ...] = ()  # to add, each in place of any with its name
    passed: tuple[str, ...] = ()  # the names of rules under which no duplicates were found
    failed: tuple[str, ...] = ()  # the names of rules to remove, unless they have passed
    removed: tuple[str, ...] = ()  # the names of rules and indexes to remove
    classes: ClassRecord | None = None  # to store, if the entry still has `replaced_classes`
    replaced_classes: ClassRecord = ClassRecord()

    @property
    def is_only_of_classes(self) -> bool:
        """Whether any program that may write documents may make this change."""
        others = (self.rules, self.indexes, self.passed, self.failed, self.removed)
        return self.classes is not None and not any(others)


class PastMigrations(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    """The migrations that imported documents have been through in their source. Names are sorted and in lower case."""

    names: tuple[str, ...] = ()
    half_done: tuple[str, ...] = ()  # those of the names that had not finished

    def merged(self, other: PastMigrations) -> PastMigrations:
        """Return the migrations of the documents of both."""
        names = sorted({*self.names, *other.names})
        return PastMigrations(tuple(names), tuple(sorted({*self.half_done, *other.half_done})))


class CatalogEntry(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    """What one collection declares."""

    rules: tuple[UniqueRule, ...] = ()
    unchecked: tuple[str, ...] = ()  # the names of rules whose older documents may have duplicates
    indexes: tuple[DeclaredIndex, ...] = ()
    classes: ClassRecord = ClassRecord()
    migrations: PastMigrations = PastMigrations()

    @property
    def declarations(self) -> tuple[Declaration, ...]:
        return *self.rules, *self.indexes

    def stored_form(self, rule: UniqueRule) -> UniqueRule | None:
        """Return the stored rule that a declaration means, if there is one."""
        return next((stored for stored in self.rules if stored.is_form_of(rule)), None)

    def successors_for(self, other: CatalogEntry) -> list[UniqueRule]:
        """Return the rules that are needed when the rules of another entry meet the former names of this one."""
        new_rules = (rule for rule in other.rules if self.stored_form(rule) is None)
        return [successor for rule in new_rules for successor in self.classes.successors_of(rule)]

    def has(self, declaration: Declaration) -> bool:
        """Return whether adding a declaration would change nothing."""
        if isinstance(declaration, DeclaredIndex):
            return any(index.columns == declaration.columns for index in self.indexes)
        stored = self.stored_form(declaration)
        return stored is not None and stored.widened_by(declaration) == stored

    def after(self, change: CatalogChange) -> CatalogEntry:
        """Return the entry that a change leads to. Raises InvalidArgument."""
        failed = set(change.failed).intersection(self.unchecked)
        entry = self._without({*change.removed, *failed})
        if change.classes is not None and self.classes == change.replaced_classes:
            entry = replace(entry, classes=change.classes)
        for rule in change.rules:
            entry = entry._with_rule(rule)
        for index in change.indexes:
            if not entry.has(index):
                others = (stored for stored in entry.indexes if stored.fields != index.fields)
                entry = replace(entry, indexes=(*others, index))
        return replace(entry, unchecked=tuple(name for name in entry.unchecked if name not in change.passed))

    def _without(self, names: set[str]) -> CatalogEntry:
        return replace(
            self,
            rules=tuple(rule for rule in self.rules if rule.name not in names),
            unchecked=tuple(name for name in self.unchecked if name not in names),
            indexes=tuple(index for index in self.indexes if index.name not in names),
        )

    def _with_rule(self, rule: UniqueRule) -> CatalogEntry:
        if (stored := self.stored_form(rule)) is not None:
            widened = stored.widened_by(rule)
            if widened == stored:
                return self
            rules = tuple(widened if other is stored else other for other in self.rules)
            return replace(self, rules=rules, unchecked=tuple(dict.fromkeys((*self.unchecked, stored.name))))
        if any(other.name == rule.name for other in self.rules):
            raise InvalidArgument(f"a unique rule on other fields already has the name '{rule.name}'")
        return replace(self, rules=(*self.rules, rule), unchecked=(*self.unchecked, rule.name))


class Catalog(msgspec.Struct, frozen=True, rename="pascal"):
    """The entries of all collections that declare something."""

    format: int = FORMAT
    collections: Mapping[str, CatalogEntry] = {}  # by the lower-case name

    @classmethod
    def of(cls, stored: object) -> Catalog:
        """Return the catalog in the field of a record, which may be None. Raises InvalidArgument."""
        if isinstance(stored, Mapping) and stored.get("Format", FORMAT) != FORMAT:
            raise InvalidArgument(f"the catalog has format {stored['Format']}, but this release reads format {FORMAT}")
        try:
            return msgspec.convert(stored or {}, cls)
        except msgspec.ValidationError as error:
            raise InvalidArgument(f"the catalog is malformed: {error}") from None

    def to_json(self) -> dict[str, Any]:
        """Return the catalog as a record stores it, with lists in place of tuples."""
        stored: dict[str, Any] = msgspec.json.decode(msgspec.json.encode(self, order="deterministic"))
        return stored

    @property
    def rules(self) -> list[UniqueRule]:
        return [rule for entry in self.collections.values() for rule in entry.rules]

    @property
    def former_names(self) -> FormerNames:
        """Those that the writer guards, by the lower-case name of their collection."""
        records = {key: entry.classes for key, entry in self.collections.items() if entry.classes.former_names}
        return {key: [former.for_writer() for former in record.exclusive_names] for key, record in records.items()}

    @property
    def indexes(self) -> list[DeclaredIndex]:
        return [index for entry in self.collections.values() for index in entry.indexes]

    def entry(self, collection: str) -> CatalogEntry:
        return self.collections.get(to_lower(collection), _EMPTY_ENTRY)

    def only(self, collection: str) -> Catalog:
        """Return the catalog without the entries of other collections. With an empty name it stays whole."""
        if not collection:
            return self
        key = to_lower(collection)
        return Catalog(collections={key: self.collections[key]} if key in self.collections else {})

    def only_migrations(self, is_chosen: Callable[[str], bool] = lambda _: True) -> Catalog:
        """Return a catalog with nothing but the past migrations. `is_chosen` takes a collection in lower case."""
        entries = {
            key: CatalogEntry(migrations=entry.migrations)
            for key, entry in self.collections.items()
            if entry.migrations.names and is_chosen(key)
        }
        return Catalog(collections=entries)

    def without_migrations(self, is_chosen: Callable[[str], bool] = lambda _: True) -> Catalog:
        """Return the catalog without what `only_migrations` returns."""
        entries = {
            key: replace(entry, migrations=PastMigrations()) if is_chosen(key) else entry
            for key, entry in self.collections.items()
        }
        return Catalog(collections={key: entry for key, entry in entries.items() if entry != _EMPTY_ENTRY})

    def after(self, change: CatalogChange) -> Catalog:
        """Return the catalog that a change leads to. Raises InvalidArgument and LimitExceeded."""
        key = to_lower(change.collection)
        _validate_entry(key, CatalogEntry(change.rules, (), change.indexes))
        entries = {**self.collections, key: self.entry(key).after(change)}
        if entries[key] == _EMPTY_ENTRY:
            del entries[key]
        changed = Catalog(collections=entries)
        if change.rules or change.indexes:
            changed._validate_size(key)
        if change.classes not in (None, ClassRecord()):
            changed._validate_size_of_classes()
        return changed

    def with_all(self, declarations: Iterable[Declaration], *, are_checked: bool) -> Catalog:
        """Return the catalog with some more declarations. Raises as `after` does."""
        catalog = self
        for declaration in declarations:
            if catalog.entry(declaration.collection).has(declaration):
                continue
            change = change_adding(declaration)
            catalog = catalog.after(replace(change, passed=(declaration.name,)) if are_checked else change)
        return catalog

    def merged(self, other: Catalog) -> Catalog:
        """Return the catalog with the declarations of another database. A rule that has passed there stays so."""
        unchecked = [rule for rule in other.rules if rule.name in other.entry(rule.collection).unchecked]
        passed = [rule for rule in other.rules if rule not in unchecked]
        catalog = self.with_all([*passed, *other.indexes], are_checked=True).with_all(unchecked, are_checked=False)
        entries = dict(catalog.collections)
        for key, entry in other.collections.items():
            own = catalog.entry(key)
            if entry.classes != ClassRecord():
                entries[key] = own = replace(own, classes=own.classes.merged(entry.classes, key))
            if entry.migrations.names:
                entries[key] = replace(own, migrations=own.migrations.merged(entry.migrations))
        return Catalog(collections=entries)

    def completed_for(self, target: Catalog) -> Catalog:
        """Return the catalog with the further rules that the former names of either side need when the two join."""
        catalog = self
        for key, entry in self.collections.items():
            present = target.entry(key)
            catalog = catalog.with_all(
                [*present.successors_for(entry), *entry.successors_for(present)], are_checked=False
            )
        return catalog

    def validate(self) -> None:
        """Raise InvalidArgument or LimitExceeded unless changes could have led to this catalog."""
        for key, entry in self.collections.items():
            _validate_entry(key, entry)
        self._validate_size(*self.collections)
        self._validate_size_of_classes()
        if len(msgspec.json.encode(self.only_migrations())) > limits.CATALOG_SIZE_BYTES_MAX:
            raise LimitExceeded(
                f"the names of migrations in a catalog must have at most {limits.CATALOG_SIZE_BYTES_MAX} bytes "
                "(CATALOG_SIZE_BYTES_MAX)"
            )

    def _validate_size_of_classes(self) -> None:
        """They have a limit of their own, so that programs without an admin's rights cannot use up that for rules."""
        records = {key: entry.classes for key, entry in self.collections.items()}
        if len(msgspec.json.encode(records)) > limits.CATALOG_SIZE_BYTES_MAX:
            raise LimitExceeded(
                f"the classes in a catalog must have at most {limits.CATALOG_SIZE_BYTES_MAX} bytes "
                "(CATALOG_SIZE_BYTES_MAX)"
            )

    def _validate_size(self, *keys: str) -> None:
        for key in keys:
            if len(self.entry(key).declarations) > limits.COLLECTION_DECLARATIONS_MAX:
                raise LimitExceeded(
                    f"collection '{key}' can declare at most {limits.COLLECTION_DECLARATIONS_MAX} unique rules and "
                    "indexes (COLLECTION_DECLARATIONS_MAX)"
                )
        if len(msgspec.json.encode(self)) <= limits.CATALOG_SIZE_BYTES_MAX:  # It fits even with its classes.
            return
        entries = self.collections.items()
        declared = {
            key: CatalogEntry(entry.rules, entry.unchecked, entry.indexes)
            for key, entry in entries
            if entry.declarations
        }
        if len(msgspec.json.encode(Catalog(collections=declared))) > limits.CATALOG_SIZE_BYTES_MAX:
            raise LimitExceeded(
                f"the catalog of a database must have at most {limits.CATALOG_SIZE_BYTES_MAX} bytes "
                "(CATALOG_SIZE_BYTES_MAX). Remove declarations that are no longer needed."
            )


_EMPTY_ENTRY: Final = CatalogEntry()


def change_adding(declaration: Declaration) -> CatalogChange:
    if isinstance(declaration, DeclaredIndex):
        return CatalogChange(declaration.collection, indexes=(declaration,))
    return CatalogChange(declaration.collection, rules=(declaration,))


def read_change(given: object) -> CatalogChange:
    """Return the change in some JSON. Raises InvalidArgument."""
    try:
        return msgspec.convert(given, CatalogChange)
    except msgspec.ValidationError as error:
        raise InvalidArgument(f"the change of the catalog is malformed: {error}") from None


def _validate_entry(key: str, entry: CatalogEntry) -> None:
    if not 0 < len(key.encode()) <= limits.ID_SIZE_BYTES_MAX:
        raise InvalidArgument(f"a collection's name must have 1 to {limits.ID_SIZE_BYTES_MAX} bytes, got '{key[:60]}'")
    for declaration in entry.declarations:
        if to_lower(declaration.collection) != key:
            raise InvalidArgument(f"'{declaration.name[:200]}' does not belong to the collection '{key}'")
    for rule in entry.rules:
        rule.validate()
    for index in entry.indexes:
        index.validate()
