"""Binds each table of a definition to its source table, and works out what a row becomes and where it belongs.

The *place* of a row says where in which document it belongs. It is a `Keys` tuple: the primary key of the root row,
then that of each embedded row on the way down, and finally the row's own. For example, line 7 of order 1 has the place
`(("1",), ("7",))`. A *level* is an index into that tuple.

Each part of a key is a string that is derived from the JSON of the value. So the key of a stored item, which has only
that JSON, equals the key of its row.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from json.encoder import encode_basestring
from typing import Any

import msgspec

from pynori.cdc.catalog import SourceTable, read_tables, suggested_type
from pynori.cdc.definition import Column, Table
from pynori.cdc.keys import Cast, KeyType, cast_between
from pynori.documents.marks import bind_mark, read_mark
from pynori.errors import OperationFailed
from pynori.letters import to_lower
from pynori.sql.connections import quote_name
from pynori.sql.postgresql import Session
from pynori.sql.postgresql_types import ColumnType, ToJson, column_types, literals_of
from pynori.text.filters import lower

Key = tuple[str, ...]
Keys = tuple[Key, ...]
Values = dict[str, str | None]  # by column, as PostgreSQL prints them
Body = dict[str, Any]
Census = dict["MappedTable", list[Keys]]  # the places of the embedded rows of a document (`census.py`)
Casts = tuple[Cast | None, ...]  # one for each column of a key

encode = msgspec.json.Encoder().encode
decode = msgspec.json.Decoder(float_hook=lambda text: msgspec.Raw(text.encode())).decode  # numbers keep their digits
# The key in a document's metadata that says that it was made from a row. Its value tells sinks apart.
MARK = "Cdc-Table"
_ROW_USE = re.compile(r"\$row\b(?:\??\.([\w$]+))?")
_WORD_START = re.compile(r"(?:^|_)([a-z])")
_CASELESS_TYPES = ("citext", "uuid", "bool", "int2", "int4", "int8")


class RowFailed(Exception):
    """A row cannot be applied. The message says why."""


class ScriptFailed(RowFailed):
    """A script has failed for a row, or has asked for a write that is not possible."""


class IdTaken(RowFailed):
    """The document with a row's id belongs to the application or to another sink."""


@dataclass(slots=True)
class Change:
    """One inserted, updated or deleted row, which `Assembly` applies to the documents."""

    table: MappedTable
    values: Values  # may lack columns
    keys: Keys | None = None  # None: they follow from the values
    is_delete: bool = False
    is_load: bool = False  # the row comes from a load, so the embedded rows of its document follow
    is_table_load: bool = False  # that load is of the whole table, so nothing says that the row has had a document
    census: Census | None = None  # of a loaded root row, unless the load expected no document
    is_move: bool = False  # one half of an update that has changed the place
    is_new: bool = False  # the row did not have this place before
    is_incomplete: bool = False  # what `values` lacks may have changed
    is_confirmed: bool = False  # a user has asked for this deletion, so it also applies to an unmarked document
    dropped: frozenset[MappedTable] = frozenset()  # tables whose rows go together with this one
    position: Any = None  # where the change is in the replication stream; None for a row read from a table


class MappedTable:
    """A root or embedded table of the definition, with its columns and types in the source.

    Creating one raises OperationFailed if the source does not fit the definition.
    """

    def __init__(
        self,
        definition: Table,
        parent: MappedTable | None,
        sources: Mapping[tuple[str, str], SourceTable],
        types: Mapping[int, ColumnType],
    ) -> None:
        if definition.source not in sources:
            raise OperationFailed(f"the source has no table '{'.'.join(definition.source)}'")
        self.definition = definition
        self.parent = parent
        self.source = sources[definition.source]
        self.root: MappedTable = self if parent is None else parent.root
        # The tables from the root down to this one. A level is an index into this list.
        self.chain: list[MappedTable] = [self] if parent is None else [*parent.chain, self]
        self.name = definition.property_name
        self.path: str = definition.collection_name if parent is None else f"{parent.path}.{self.name}"
        self.collection = self.root.definition.collection_name
        self.types = {column.name: types[column.type_oid] for column in self.source.columns}
        self.places = [*self._parent_places(), definition.primary_key_columns]  # for each level, the key's columns
        self.place_columns = list(dict.fromkeys(column for place in self.places for column in place))
        linked = [column for link in definition.linked_tables for column in link.join_columns]
        mapped = [declared.column for declared in definition.columns]
        self._named_columns = [*self.place_columns, *mapped, *linked]  # those that the definition names
        self.other_columns = self._map_other_columns()
        self.columns = [*definition.columns, *self.other_columns]
        self.used_columns = list(dict.fromkeys([*self._named_columns, *(other.column for other in self.other_columns)]))
        self._check_columns()
        self.read_columns = list(self.types) if "$row" in definition.patch else self.used_columns
        # The names that scripts read of `$row`, or None if they use it in another way, and so may read any column.
        row_uses = set(_ROW_USE.findall(f"{definition.patch}\n{definition.on_delete.patch}"))
        self.script_names = None if "" in row_uses else row_uses
        self.attachments = [column for column in self.columns if column.type == "Attachment"]
        self.properties = [
            (column.column, column.name, self._converter(column))
            for column in self.columns
            if column.type != "Attachment"
        ]
        names = {declared.column: declared.name for declared in definition.columns if declared.type == "Default"}
        self.key_properties = [names[column] for column in definition.primary_key_columns]
        # Whether keys that differ only in case belong to the same row.
        self.is_caseless = all(
            self.types[declared].name in _CASELESS_TYPES for declared in definition.primary_key_columns
        )
        unique_keys = self.source.unique_keys if len(self.source.published_members) == 1 else ()
        # Whether the source guarantees that no two rows have the same place.
        self.is_unique = any(set(key) <= set(self.place_columns) for key in unique_keys)
        self._key_types = {
            declared.name: KeyType(types[declared.type_oid], declared.modifier) for declared in self.source.columns
        }
        # For each column of its own key, whether it has a free scale: it is a `numeric` that prints equal values in
        # several ways, such as 1.0 and 1.00.
        self.free_scales = [self._key_types[column].has_free_scale for column in definition.primary_key_columns]
        self._own_key_types = [self._key_types[column] for column in definition.primary_key_columns]
        self._may_be_respelt = any(key_type.may_be_respelt for key_type in self._own_key_types)
        self.has_free_scale = any(self.free_scales)
        self.has_free_ancestor = any(ancestor.has_free_scale for ancestor in self.chain[:-1])
        # The casts that spell join columns as an ancestor's key, by the level of each ancestor that needs them.
        self.casts: dict[int, Casts] = {}
        for level, ancestor in enumerate(self.chain[:-1]):
            if any(casts := self._casts_to(ancestor, self.places[level])):
                self.casts[level] = casts
        self._inherited_parts = self._find_inherited_parts()
        self.link_casts: dict[str, Casts] = {}  # the same for linked tables, by the link's property
        self.children = [MappedTable(declared, self, sources, types) for declared in definition.embedded_tables]
        # Whether a script of a table below this one may keep totals, which a load has to start from zero.
        self.has_embedded_scripts: bool = any(
            child.definition.patch or child.has_embedded_scripts for child in self.children
        )

    def walk(self) -> Iterator[MappedTable]:
        """Yield this table and all that are embedded in it, parents first."""
        yield self
        for child in self.children:
            yield from child.walk()

    def bind_links(self, roots: Mapping[str, MappedTable]) -> None:
        """Find the casts that spell a link's id as the linked table spells its keys.

        roots: the root tables, by their collections in lower case.
        """
        for link in self.definition.linked_tables:
            linked = roots.get(to_lower(link.linked_collection_name))
            if linked is None or len(linked.places[0]) != len(link.join_columns):
                continue
            if any(casts := self._casts_to(linked, link.join_columns)):
                self.link_casts[link.property_name] = casts

    def digest(self) -> str:
        """Return a hash of the mapping and the columns on which the stored documents depend.

        Scripts do not count. Nor do the columns that `OtherColumns` maps, whose changes are found by fingerprints.
        """
        shape = [
            (
                table.path, table.source.oid, table.places, table.definition.type, table.definition.case_sensitive_keys,
                table.definition.columns, table.definition.linked_tables,
                [(used.number, used.type_oid) for used in table.source.columns if used.name in table._named_columns],
            )
            for table in self.walk()
        ]  # fmt: skip
        return hashlib.blake2b(encode(shape), digest_size=8).hexdigest()

    # ---- from a row

    def keys(self, values: Values) -> Keys | None:
        """Return the place of a row, or None if it refers to no parent. Raises: RowFailed."""
        keys = [self.key(values, place) for place in self.places]
        for level, casts in self.casts.items():
            keys[level] = _cast(keys[level], casts)
        if None in keys[:-1]:
            return None
        if keys[-1] is None:
            raise RowFailed("its primary key has a NULL")
        return tuple(filter(None, keys))

    def root_key(self, values: Values) -> Key | None:
        """Return the key of the document to which a row belongs, or None if it refers to no parent."""
        return _cast(self.key(values, self.places[0]), self.casts.get(0))

    def key(self, values: Values, columns: Sequence[str]) -> Key | None:
        """Return the key that a row has in these columns, or None if one of them is NULL or missing."""
        parts = []
        for column in columns:
            if (value := values.get(column)) is None:
                return None
            parts.append(self.key_part(column, value))
        return tuple(parts)

    def key_part(self, column: str, value: str) -> str:
        """Return a column's value, given as PostgreSQL prints it, as a part of a key."""
        to_json = self.types[column].to_json
        return value if to_json is str or to_json is encode_basestring else _key_part(decode(to_json(value)))

    def fields(self, values: Values) -> Body:
        """Return the properties of a row's document or item, with its links. Raises: RowFailed."""
        members = [
            f"{encode_basestring(name)}:{'null' if (value := values[column]) is None else to_json(value)}"
            for column, name, to_json in self.properties
            if column in values
        ]
        try:
            fields: Body = decode("{" + ",".join(members) + "}")
        except (msgspec.DecodeError, RecursionError) as error:
            raise RowFailed(f"a value cannot be stored as JSON: {error}") from None
        for link in self.definition.linked_tables:
            if all(column in values for column in link.join_columns):
                key = _cast(self.key(values, link.join_columns), self.link_casts.get(link.property_name))
                fields[link.property_name] = key and document_id(link.linked_collection_name, key)
        return fields

    def row_json(self, values: Values) -> bytes:
        """Return the JSON of a row, which scripts see as `$row`."""
        known = ((name, value) for name, value in values.items() if name in self.types)
        return encode({name: value and msgspec.Raw(self.types[name].to_json(value)) for name, value in known})

    def content(self, column: str, value: str) -> tuple[bytes, str]:
        """Return the bytes and the content type of the attachment that a column's value becomes."""
        if self.types[column].name == "bytea":
            return bytes.fromhex(value[2:]), "application/octet-stream"
        return value.encode(), "application/json" if self.types[column].is_json else "text/plain; charset=utf-8"

    # ---- from what is stored

    def new_metadata(self, id: str) -> Body:
        """Return the metadata of a new document of this root table."""
        return {"@collection": self.collection, MARK: bind_mark(self.definition.mark, id)}

    def owns(self, id: str, body: Body) -> bool:
        """Return whether this root table may delete a document without being told of its row's deletion."""
        mark = mark_of(id, body)
        return self.definition.owns_unmarked if mark is None else mark == self.definition.mark

    def key_of(self, item: Body, ancestor_keys: Keys = ()) -> Key:
        """Return the key of a stored item. If it lacks a part that refers to an ancestor, the ancestor gives that."""
        values = self._key_values(item, ancestor_keys)
        key = tuple(map(_key_part, values))
        return tuple(map(KeyType.respelt, self._own_key_types, key)) if self._may_be_respelt else key

    def approximate_key(self, key: Key) -> tuple[str | None, ...]:
        """Return what is left of a key after a client has saved it with less precision, such as a double's."""
        return tuple(map(KeyType.approximate, self._own_key_types, key))

    def approximate_key_of(self, item: Body, ancestor_keys: Keys) -> tuple[str | None, ...] | None:
        """Return the approximate key of a stored item, or None if a client has saved it so that it could be any row."""
        approximate = self.approximate_key(self.key_of(item, ancestor_keys))
        is_unknown = None in approximate or None in self._key_values(item, ancestor_keys)
        return None if is_unknown else approximate

    def _key_values(self, item: Body, ancestor_keys: Keys) -> list[Any]:
        """Return the values of an item's key properties, with missing ones taken from its ancestors' keys."""
        values = [item.get(name) for name in self.key_properties]
        if not ancestor_keys:
            return values
        for index, (level, position) in self._inherited_parts.items():
            if values[index] is None:
                values[index] = ancestor_keys[level][position]
        return values

    def mapped_names(self) -> list[str]:
        """Return the properties that the task writes for a row."""
        links = [link.property_name for link in self.definition.linked_tables]
        return [*(name for _, name, _ in self.properties), *links, *(child.name for child in self.children)]

    def tracked_columns(self) -> list[Column]:
        """Return what a load removes again once it is no longer mapped. A link or an embedded table has no column.

        What a root table maps without `OtherColumns` stays. What it has mapped with them earlier is in the state.
        """
        if self.parent is None and self.definition.other_columns == "Ignore":
            return []
        return [*self.columns, *(Column("", name) for name in self.mapped_names()[len(self.properties) :])]

    def writes_to(self, column: Column) -> bool:
        """Return whether the task writes the property or the attachment to which some column is mapped."""
        if column.type == "Attachment":
            return any(lower(attachment.name) == lower(column.name) for attachment in self.attachments)
        return column.name in self.mapped_names()

    def empty(self) -> Any:
        """Return the value of this table's property in a parent that has no rows of the table."""
        if self.definition.type == "Array":
            return []
        return {} if self.definition.type == "Map" else None

    def items(self, parent: Body) -> list[Body]:
        """Return the objects that a parent holds for the rows of this table."""
        value = parent.get(self.name)
        if self.definition.type == "Map" and isinstance(value, dict):
            value = list(value.values())
        return [item for item in (value if isinstance(value, list) else [value]) if isinstance(item, dict)]

    # ---- SQL

    def select(self, columns: Sequence[str], condition: str) -> str:
        return f"SELECT {sql_names(columns)} FROM {self.source.sql_name} WHERE {condition}"

    def compared(self, level: int) -> list[str]:
        """Return the expressions that equal the parts of the row's key at a level of its place."""
        columns = [sql_names([column]) for column in self.places[level]]
        casts = self.casts.get(level) or [None] * len(columns)
        return [column if cast is None else cast.sql(column) for column, cast in zip(columns, casts, strict=True)]

    def printed(self, column: str, key_part: str) -> list[str]:
        """Return the SQL literals of a column from which a part of a key may have been made. Raises: ValueError."""
        return literals_of(self.types[column], key_part)

    def _casts_to(self, parent: MappedTable, columns: Sequence[str]) -> Casts:
        """Return the casts that spell the values of these columns as the primary key of `parent`."""
        pairs = zip(columns, parent.definition.primary_key_columns, strict=True)
        return tuple(
            cast_between(self._key_types[join_column], parent._key_types[key_column])
            for join_column, key_column in pairs
        )

    def _find_inherited_parts(self) -> dict[int, tuple[int, int]]:
        """Find the parts of this table's key that repeat a part of an ancestor's key in the same spelling.

        The result maps the index of such a part to the ancestor's level and the index within the ancestor's key.
        """
        own_columns = self.places[-1]
        return {
            own_columns.index(column): (level, position)
            for level, ancestor in enumerate(self.chain[:-1])
            if level not in self.casts and not ancestor.has_free_scale
            for position, column in enumerate(self.places[level])
            if column in own_columns
        }

    def _parent_places(self) -> list[tuple[str, ...]]:
        """Return, for each ancestor from the root down, the columns of this table that refer to its key.

        `JoinColumns` list either the keys of all ancestors, root first, or only the parent's key. In the second case,
        this table must refer to the further ancestors by the same column names as its parent does.
        """
        if self.parent is None:
            return []
        joined = self.definition.join_columns
        widths = [len(place) for place in self.parent.places]
        if len(joined) == sum(widths):
            return [joined[sum(widths[:level]) :][:width] for level, width in enumerate(widths)]
        if len(joined) != widths[-1]:
            raise OperationFailed(
                f"the 'JoinColumns' of '{self.source.title}' must match the primary key of its parent"
            )
        return [*self.parent.places[:-1], joined]

    def _map_other_columns(self) -> list[Column]:
        """Return the mappings that `OtherColumns` gives the unlisted columns. Raises: OperationFailed."""
        definition = self.definition
        if definition.other_columns == "Ignore":
            return []
        listed = {column.column for column in definition.columns}
        properties = {"@metadata", *(column.name for column in definition.columns if column.type != "Attachment")}
        properties.update(link.property_name for link in definition.linked_tables)
        properties.update(child.property_name for child in definition.embedded_tables)
        attachments = {lower(column.name) for column in definition.columns if column.type == "Attachment"}
        others = []
        for column, column_type in self.types.items():
            if column in listed:
                continue
            name = column if definition.other_columns == "SameName" else _pascal_case(column)
            other = Column(column, name, suggested_type(column_type))
            taken, spelling = (attachments, lower(name)) if other.type == "Attachment" else (properties, name)
            if spelling in taken:
                raise OperationFailed(
                    f"the column '{column}' of '{self.source.title}' cannot be mapped to '{name}', since that name is "
                    "taken. Add the column to the table's 'Columns' with another 'Name'."
                )
            taken.add(spelling)
            others.append(other)
        return others

    def _check_columns(self) -> None:
        """Raise OperationFailed for a missing column, a generated key column, or an unlogged or foreign table."""
        title = self.source.title
        inherited = {column for place in self.places[:-2] for column in place}
        for column in self.used_columns:
            if column not in self.types:
                advice = ". A nested table needs the keys of all its ancestors." if column in inherited else ""
                raise OperationFailed(f"table '{title}' has no column '{column}'{advice}")
        generated = [
            column.name for column in self.source.columns if column.is_generated and column.name in self.place_columns
        ]
        if generated:
            raise OperationFailed(f"the generated column '{generated[0]}' of '{title}' cannot be a key")
        for member in self.source.members:
            if not member.is_logged:
                part = "" if member.oid == self.source.oid else f", which has rows of '{title}',"
                raise OperationFailed(
                    f"table '{member.title}'{part} is unlogged or foreign, so its changes cannot be captured"
                )

    def _converter(self, column: Column) -> ToJson:
        """Return the function that turns a column's value into JSON. Text that is mapped as `Json` is validated."""
        column_type = self.types[column.column]
        if column.type != "Json" or column_type.to_json is not encode_basestring:
            return column_type.to_json

        def checked(text: str) -> str:
            try:
                msgspec.json.decode(text, type=msgspec.Raw)
            except (msgspec.DecodeError, RecursionError) as error:
                raise RowFailed(f"column '{column.column}' is not valid JSON: {error}") from None
            return text

        return str if column_type.is_json else checked


def bind(session: Session, tables: Sequence[Table]) -> list[MappedTable]:
    """Bind the root tables of a definition to the source's catalog. Raises: OperationFailed."""
    sources = read_tables(session, {member.source for table in tables for member in table.walk()})
    types = column_types(session, (column.type_oid for source in sources.values() for column in source.columns))
    roots = [MappedTable(table, None, sources, types) for table in tables]
    by_collection = {to_lower(root.collection): root for root in roots}
    for table in (table for root in roots for table in root.walk()):
        table.bind_links(by_collection)
    return roots


def document_id(collection: str, key: Key) -> str:
    """Return the id for a key, such as `Orders/1/7`. A slash or a backslash within a part is escaped."""
    return "/".join([collection, *[part.replace("\\", "\\\\").replace("/", "\\/") for part in key]])


def mark_of(id: str, body: Body) -> str | None:
    """Return the mark of the CDC sink that has made a document from a row, or None if it has none."""
    return read_mark((body.get("@metadata") or {}).get(MARK), id)


def sql_names(columns: Sequence[str]) -> str:
    return ", ".join(quote_name("postgresql", column) for column in columns)


def _pascal_case(name: str) -> str:
    """Convert a name such as unit_price to UnitPrice."""
    return _WORD_START.sub(lambda start: start[1].upper(), name)


def _cast(key: Key | None, casts: Casts | None) -> Key | None:
    if key is None or casts is None:
        return key
    return tuple(part if cast is None else cast.apply(part) for part, cast in zip(key, casts, strict=True))


def key_parts_in(body: Body) -> list[str]:
    """Return what each property of a document would be as a part of a key."""
    return [_key_part(value) for name, value in body.items() if name != "@metadata"]


def _key_part(value: Any) -> str:
    return str(value) if isinstance(value, str | int) else encode(value).decode()
