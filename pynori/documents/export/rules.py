"""The member `@rules`, in which an export as JSON lines carries the catalog entries and schemas of its collections.

It is in the `@metadata` of the first line, where no reader takes it for a document or for data. It describes the file,
so the engine hides any that a client has stored with a document. Even an empty one says that the file tells of all
migrations that its documents have been through.
`pynori/importer/FORMAT.md` has the format.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec.structs import replace

from pynori import limits
from pynori.documents.catalog import FIELD as CATALOG
from pynori.documents.catalog import Catalog, CatalogEntry
from pynori.documents.export.arrivals import Arrival
from pynori.documents.export.migrations import migrations_in, with_recorded
from pynori.documents.export.numbers import highest_numbers, is_valid, numbers_in
from pynori.errors import InvalidArgument
from pynori.letters import to_lower

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

MEMBER: Final = "@rules"
FORMAT: Final = 1
SCHEMAS: Final = "SchemaValidation"
VALIDATORS: Final = "ValidatorsPerCollection"
_ADVICE: Final = "Export a dump, which keeps them, or use --no-rules."
_decode_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class CarriedSchema(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    schema: str
    disabled: bool = False


class _Versioned(msgspec.Struct, rename="pascal"):
    format: int


class History(msgspec.Struct, frozen=True):
    """What has happened to the documents of a snapshot, and is recorded outside their collections."""

    migrations: Catalog = Catalog()
    numbers: Mapping[str, int] = {}

    @classmethod
    def of_snapshot(cls, snapshot: DocumentSnapshot, collection: str) -> History:
        """Return the history for an export of a collection, or of the whole database for an empty name."""
        return cls(migrations_in(snapshot), numbers_in(snapshot, collection))

    def merged(self, other: History) -> History:
        return History(self.migrations.merged(other.migrations), highest_numbers([self.numbers, other.numbers]))


class CarriedRules(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """The value of the member. It is false if it has nothing to carry."""

    format: int = FORMAT
    catalog: Catalog = Catalog()
    schemas: Mapping[str, CarriedSchema] = {}  # by the name of the collection
    numbers: Mapping[str, int] | msgspec.UnsetType = msgspec.UNSET  # as in `numbers.py`

    def __bool__(self) -> bool:
        return bool(self.catalog.collections or self.schemas or self.numbers)

    @classmethod
    def of_record(cls, record: Mapping[str, Any], collection: str, history: History) -> CarriedRules:
        """Return what an export of a collection carries, or of the whole database for an empty name.

        An export of the whole database has the records of its migrations, and so does without their names.
        """
        configuration = record.get(SCHEMAS) or {}
        schemas = {
            name: CarriedSchema(stored["Schema"], bool(configuration.get("Disabled") or stored.get("Disabled")))
            for name, stored in (configuration.get(VALIDATORS) or {}).items()
            if isinstance(stored, Mapping) and stored.get("Schema")
        }
        stored = Catalog.of(record.get(CATALOG))
        entries = (with_recorded(stored, history.migrations) if collection else stored).collections
        catalog = Catalog(collections={key: entry for key, entry in entries.items() if _matters(entry)})
        rules = cls(FORMAT, catalog, schemas)
        numbers = {tag: number for tag, number in history.numbers.items() if is_valid(tag, number)}
        return replace(rules.only(collection) if collection else rules, numbers=numbers or msgspec.UNSET)

    @classmethod
    def from_json(cls, json: bytes) -> CarriedRules:
        """Read the member. Raises InvalidArgument and LimitExceeded."""
        try:
            version = msgspec.json.decode(json, type=_Versioned).format
            if version != FORMAT:
                raise InvalidArgument(f"it has format {version}, but this release reads format {FORMAT}")
            rules = msgspec.json.decode(json, type=cls)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise InvalidArgument(f"it is malformed: {error}") from None
        Catalog.of(rules.catalog.to_json()).validate()
        for tag, number in (rules.numbers or {}).items():
            if not is_valid(tag, number):
                raise InvalidArgument(f"its Numbers cannot have {number} for '{tag[:60]}'")
        return rules

    def to_record(self) -> dict[str, Any]:
        """Return the fields that a dump's database record would have."""
        record: dict[str, Any] = {}
        if self.catalog.collections:
            record[CATALOG] = self.catalog.to_json()
        if self.schemas:
            record[SCHEMAS] = {"Disabled": False, VALIDATORS: msgspec.to_builtins(self.schemas)}
        return record

    def without_history(self) -> CarriedRules:
        """Return only what binds later writes, without what has happened to the exported documents."""
        return CarriedRules(FORMAT, self.catalog.without_migrations(), self.schemas)

    def only_migrations(self) -> CarriedRules | None:
        """Return what an export without rules still carries, or None if its documents need no member."""
        return CarriedRules(catalog=self.catalog.only_migrations()) or None

    def only(self, collection: str) -> CarriedRules:
        schemas = {name: schema for name, schema in self.schemas.items() if to_lower(name) == to_lower(collection)}
        return CarriedRules(FORMAT, self.catalog.only(collection), schemas)

    def moved(self, source: str, target: str) -> CarriedRules:
        """Return the rules of the collection `source` as those of `target`. Raises InvalidArgument."""
        own = self.only(source)
        if to_lower(source) == to_lower(target):
            return own
        entries = {to_lower(target): _entry_for(target, entry) for entry in own.catalog.collections.values()}
        schemas = {target: next(iter(own.schemas.values()))} if own.schemas else {}
        return CarriedRules(FORMAT, Catalog(collections=entries), schemas)

    def merged(self, other: CarriedRules) -> CarriedRules:
        """Return the rules of two exports together. Raises InvalidArgument if they disagree."""
        own_schemas = {to_lower(name): schema for name, schema in self.schemas.items()}
        schemas = dict(self.schemas)
        for name, schema in other.schemas.items():
            if to_lower(name) not in own_schemas:
                schemas[name] = schema
            elif own_schemas[to_lower(name)] != schema:
                raise InvalidArgument(f"an earlier line has another schema for '{name[:100]}'")
        return CarriedRules(FORMAT, self.catalog.merged(other.catalog), schemas)


def _matters(entry: CatalogEntry) -> bool:
    """Return whether an entry has more than a class without relatives, which the next put records again."""
    classes = entry.classes
    has_relatives = len(classes.bases) > 1 or classes.ancestors or classes.former_bases or classes.marks
    return bool(entry.declarations or classes.former_names or has_relatives or entry.migrations.names)


def _entry_for(collection: str, entry: CatalogEntry) -> CatalogEntry:
    entry.classes.refuse_default_of_relative(collection)
    rules = {rule.name: replace(rule, collection=collection) for rule in entry.rules}
    return replace(
        entry,
        rules=tuple(rules.values()),
        unchecked=tuple(rule.name for name, rule in rules.items() if name in entry.unchecked),
        indexes=tuple(replace(index, collection=collection) for index in entry.indexes),
    )


def with_rules(lines: Iterable[bytes], rules: CarriedRules | None) -> Iterator[bytes]:
    """Yield the lines of an export with its rules. Raises InvalidArgument before the first if it cannot have them."""
    rest = iter(lines)
    if rules is not None and (first := with_member(next(rest, b""), rules)):
        yield first
    yield from rest


def with_member(line: bytes, rules: CarriedRules) -> bytes:
    """Return the first line of an export, which is b"" if it has none, with the rules. Raises InvalidArgument."""
    members = _decode_members(line or b"{}")
    if "@metadata" not in members:
        if not rules.without_history():
            return line
        raise InvalidArgument(f"JSON lines carry the rules in their first document, but there is none. {_ADVICE}")
    metadata = {**_decode_members(members["@metadata"]), MEMBER: rules}
    carrier = msgspec.json.encode({**members, "@metadata": metadata})
    if len(carrier) > limits.IMPORT_ROW_SIZE_BYTES_MAX:
        if not rules:
            return line
        raise InvalidArgument(f"JSON lines carry the rules in their first document, but that is too large. {_ADVICE}")
    return carrier


class RulesOrder(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """What an import asks of its target, and the body of `POST /import/rules`."""

    rules: CarriedRules
    is_dry_run: bool = False  # Only refuse what cannot be stored. An import asks so before it writes a document.
    replaces: bool = False  # The rules may replace a schema, and bind documents that the file does not have.
    # For a dry run: how many of the stored documents the file has too, by the lower-case name of their collection.
    known_counts: Mapping[str, int] = {}
    arrivals: Mapping[str, Arrival] = {}  # For a dry run, by the same names: what has to fit the stored migrations.
