"""Parses the definition of a CDC sink, as RavenDB's clients send it.

Only the checks that need no connection are made here. `mapping.py` checks the definition against the source's tables.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from pynori.errors import InvalidArgument
from pynori.text.filters import lower

TABLES_MAX = 1_000  # Including embedded tables. It is limited because the database record holds the definition.
DEPTH_MAX = 16
_POSTGRES_NAME = re.compile(r"[a-z0-9_]{1,63}")


class Column(msgspec.Struct, rename="pascal", frozen=True):
    """Maps the source's column `column` to the property or attachment `name`."""

    column: str
    name: str
    type: Literal["Default", "Json", "Attachment"] = "Default"


class Link(msgspec.Struct, rename="pascal", frozen=True):
    """A property that holds the id of a document in another collection, built from the values of `join_columns`."""

    property_name: str
    join_columns: tuple[str, ...]
    linked_collection_name: str


class OnDelete(msgspec.Struct, rename="pascal", frozen=True):
    """What happens when a row is deleted: a script to run, and whether its document or item is kept."""

    patch: str = ""
    ignore_deletes: bool = False


class Table(msgspec.Struct, rename="pascal", frozen=True):
    """The mapping of one source table.

    A root table has a `collection_name`, and its rows become documents. An embedded table has a `property_name` and
    `join_columns`, and its rows go into that property of their parent.
    """

    source_table_name: str
    source_table_schema: str = ""
    columns: tuple[Column, ...] = ()
    # What becomes of the source's columns that `columns` does not list, including those that are added later.
    other_columns: Literal["Ignore", "SameName", "PascalCase"] = "Ignore"
    primary_key_columns: tuple[str, ...] = ()
    patch: str = ""
    on_delete: OnDelete = OnDelete()
    embedded_tables: tuple[Table, ...] = ()
    linked_tables: tuple[Link, ...] = ()
    collection_name: str = ""
    disabled: bool = False
    property_name: str = ""
    join_columns: tuple[str, ...] = ()
    type: Literal["Array", "Map", "Value"] = "Array"
    case_sensitive_keys: bool = False
    # `parse_sink` sets the following fields of a root table.
    mark: str = ""  # what its documents have in their metadata
    owns_unmarked: bool = False  # the definition has no `Owned`
    is_replacing: bool = False  # its loads may take over any document
    has_documents: bool = False  # the sink has `SkipInitialLoad`, which says that the documents of its rows exist

    @property
    def source(self) -> tuple[str, str]:
        return self.source_table_schema or "public", self.source_table_name

    def walk(self) -> Iterator[Table]:
        yield self
        for each in self.embedded_tables:
            yield from each.walk()


class Postgres(msgspec.Struct, rename="pascal", frozen=True):
    publication_name: str = ""
    slot_name: str = ""


class Replacement(msgspec.Struct, rename="pascal", frozen=True):
    """The user's consent that rows take over documents which are not the sink's. FORMAT.md describes the fields."""

    collections: tuple[str, ...] = ()
    generation: int = 0
    count: int = 0


class Sink(msgspec.Struct, rename="pascal", frozen=True):
    tables: tuple[Table, ...] = ()
    postgres: Postgres = Postgres()
    skip_initial_load: bool = False
    marks: dict[str, str] = {}  # by collection, in lower case
    replaces: Replacement = Replacement()
    generations: dict[str, int] = {}

    @property
    def replaced_collections(self) -> tuple[str, ...]:
        """The collections, in lower case, whose documents the rows may take over. A reset ends that."""
        return self.replaces.collections if self.replaces.generation == self.generations.get("") else ()

    @property
    def enabled_tables(self) -> list[Table]:
        return [table for table in self.tables if not table.disabled]


def parse_sink(given: Mapping[str, Any]) -> Sink:
    """Validate the JSON definition of a CDC sink, and return it parsed. Raises: InvalidArgument."""
    try:
        sink = msgspec.convert(_without_nulls(given, 0), Sink, strict=False)
    except msgspec.ValidationError as error:
        raise InvalidArgument(f"the definition of the CDC sink is invalid: {error}") from None
    count = sum(1 for root in sink.tables for _ in root.walk())
    if not 1 <= count <= TABLES_MAX:
        raise InvalidArgument(f"a CDC sink must have between 1 and {TABLES_MAX} 'Tables', got {count}")
    if sink.postgres.slot_name and not _POSTGRES_NAME.fullmatch(sink.postgres.slot_name):
        raise InvalidArgument("'SlotName' must have at most 63 lower-case letters, digits and underscores")
    if len(sink.postgres.publication_name.encode()) > 63:
        raise InvalidArgument("'PublicationName' must have at most 63 bytes")
    _check_unique("the collection", [lower(table.collection_name) for table in sink.enabled_tables], "the CDC sink")
    for table in sink.tables:
        if not table.collection_name.strip() or table.collection_name.startswith("@"):
            raise InvalidArgument(f"table '{table.source_table_name}' needs a 'CollectionName' that has no leading @")
        _check_table(table, None)
    return replace(sink, tables=tuple(_with_ownership(table, sink, given) for table in sink.tables))


def _with_ownership(root: Table, sink: Sink, given: Mapping[str, Any]) -> Table:
    """Return a root table with the fields that say which documents are its own."""
    collection = lower(root.collection_name)
    return replace(
        root,
        mark=sink.marks.get(collection) or ".".join(root.source),
        owns_unmarked="Owned" not in given,
        is_replacing=collection in sink.replaced_collections,
        has_documents=sink.skip_initial_load,
    )


def scripts_by_path(given: Mapping[str, Any]) -> dict[str, tuple[str, str]]:
    """Return the two scripts of each table of a definition, by its collection and the properties that lead to it."""

    def walk(table: Table, path: str) -> Iterator[tuple[str, tuple[str, str]]]:
        yield path, (table.patch.strip(), table.on_delete.patch.strip())
        for child in table.embedded_tables:
            yield from walk(child, f"{path}.{child.property_name}")

    return dict(item for root in parse_sink(given).tables for item in walk(root, lower(root.collection_name)))


def _without_nulls(value: Any, depth: int) -> Any:
    """Remove null properties at any depth, so that defaults apply. Clients send null for an omitted field."""
    if depth > 2 * DEPTH_MAX + 6:
        raise InvalidArgument(f"tables must be embedded at most {DEPTH_MAX} levels deep")
    if isinstance(value, Mapping):
        return {name: _without_nulls(each, depth + 1) for name, each in value.items() if each is not None}
    return [_without_nulls(each, depth + 1) for each in value] if isinstance(value, list) else value


def _check_table(table: Table, parent: Table | None) -> None:
    title = f"table '{'.'.join(table.source)}'"
    if not table.source_table_name or not table.primary_key_columns:
        raise InvalidArgument(f"{title} must have a 'SourceTableName' and 'PrimaryKeyColumns'")
    plain = {each.column for each in table.columns if each.type == "Default"}
    for column in table.primary_key_columns:
        if column not in plain:
            raise InvalidArgument(f"the primary key column '{column}' of {title} must be among its 'Columns'")
    if parent is not None and len(table.join_columns) < len(parent.primary_key_columns):
        raise InvalidArgument(f"{title} needs one of 'JoinColumns' for each primary key column of its parent")
    if not all(each.join_columns and each.linked_collection_name for each in table.linked_tables):
        raise InvalidArgument(f"each linked table of {title} must have 'JoinColumns' and a 'LinkedCollectionName'")
    properties = [each.name for each in table.columns if each.type != "Attachment"]
    properties += [each.property_name for each in table.linked_tables]
    properties += [each.property_name for each in table.embedded_tables]
    attachments = [lower(each.name) for each in table.columns if each.type == "Attachment"]
    if "" in properties + attachments or "@metadata" in properties:
        raise InvalidArgument(f"each property and attachment of {title} must have a name other than @metadata")
    _check_unique("the property", properties, title)
    _check_unique("the attachment", attachments, title)
    for each in table.embedded_tables:
        _check_table(each, table)


def _check_unique(kind: str, names: list[str], owner: str) -> None:
    seen: set[str] = set()
    for name in names:
        if name in seen:
            raise InvalidArgument(f"{owner} has {kind} '{name}' twice")
        seen.add(name)
