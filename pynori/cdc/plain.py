"""The fast path of a load, which gives the same documents as the general path in `assembly.py`.

It converts a whole piece of rows column by column, and builds their JSON as strings. It handles only two cases: root
rows whose documents do not exist yet, and new items for the arrays of such documents. A function returns None if any
row is unusual, and the caller then passes the whole piece to the general path.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing, suppress
from json.encoder import encode_basestring

import msgspec
from pynori_core.base import EngineError
from pynori_core.documents import Batch

from pynori import limits
from pynori.cdc.mapping import Body, Key, MappedTable, RowFailed, decode, document_id, encode
from pynori.cdc.stored import key_in_id
from pynori.documents.database import Database
from pynori.sql.postgresql import Cells
from pynori.sql.postgresql_types import json_column
from pynori.text.filters import lower

Piece = list[Cells]  # A batch of rows, held as one list of values for each column.
Items = dict[str, list[bytes]]  # The JSON of new items, by the id of their document.
_decode_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def is_plain(table: MappedTable) -> bool:
    """Return whether the fast path can load a table.

    It must be a root table, or an array directly below one that has distinct keys and no embedded tables of its own. It
    must also need no script, attachments or casts.
    """
    definition = table.definition
    has_distinct_keys = table.is_unique and (table.is_caseless or definition.case_sensitive_keys)
    is_array = table.parent is table.root and definition.type == "Array" and has_distinct_keys and not table.children
    has_casts = table.casts or table.link_casts
    return (table.parent is None or is_array) and not definition.patch and not table.attachments and not has_casts


def new_documents(root: MappedTable, piece: Piece) -> Batch | None:
    """Return a batch that creates a document for each root row, or None. The batch fails if a document exists."""
    cells = dict(zip(root.read_columns, piece, strict=True))
    ids = _ids(root, root.collection, root.places[0], cells)
    if None in ids or (not root.is_caseless and any(id and id[-1] in "/|" for id in ids)):
        return None
    with suppress(RowFailed, EngineError):
        rest = {child.name: child.empty() for child in root.children}
        batch = Batch()
        put = batch.put
        for id, body in zip(ids, _objects(root, cells, rest), strict=True):
            put(id or "", b'%b,"@metadata":%b}' % (body[:-1], encode(root.new_metadata(id or ""))), "")
        return batch
    return None


def new_items(table: MappedTable, piece: Piece) -> Items | None:
    """Convert embedded rows to the JSON of their items, grouped by document, or return None."""
    cells = dict(zip(table.read_columns, piece, strict=True))
    if any(None in cells[column] for column in table.place_columns):
        return None
    with suppress(RowFailed):
        items: Items = {}
        for id, item in zip(
            _ids(table, table.collection, table.places[0], cells), _objects(table, cells, {}), strict=True
        ):
            items.setdefault(id or "", []).append(item)
        return items
    return None


def with_items(database: Database, table: MappedTable, items: Items) -> Batch | None:
    """Return a batch that appends the items to the arrays of their stored documents, or None if one may be there.

    An array need not be empty, since most pieces begin within the last document of the piece before.
    """
    with suppress(EngineError, msgspec.DecodeError, RecursionError), closing(database.wide_snapshot()) as snapshot:
        batch = Batch()
        size_bytes = 0
        for id, new_items_json in items.items():
            stored = snapshot.get(id)
            if stored is None or stored.id != id or stored.collection != table.collection:
                return None
            json = stored.json
            members = _decode_members(json)
            if not table.root.owns(id, {"@metadata": decode(members["@metadata"])}):
                return None
            added = b"[%b]" % b",".join(new_items_json)
            size_bytes += len(json)
            if size_bytes > limits.CDC_BATCH_SIZE_BYTES:
                return None
            if (stored_array := bytes(members.get(table.name, b"[]"))) != b"[]":
                root_key = key_in_id(table.root, id)  # An item may leave out the parts of its key that repeat this.
                stored_items = table.items({table.name: decode(stored_array)})
                stored_keys = [table.key_of(item, (root_key,)) for item in stored_items]
                if not stored_array.startswith(b"[") or not stored_keys or _has_any(table, stored_keys, decode(added)):
                    return None
                added = b"%b,%b" % (stored_array[:-1], added[1:])
            members[table.name] = msgspec.Raw(added)
            batch.put(id, encode(members), stored.change_vector)
        return batch
    return None


def _has_any(table: MappedTable, keys: list[Key], items: list[Body]) -> bool:
    """Return whether one of the items has one of these keys, compared case-insensitively."""
    lowered_keys = {tuple(map(lower, key)) for key in keys}
    return any(tuple(map(lower, table.key_of(item))) in lowered_keys for item in items)


def _objects(table: MappedTable, cells: dict[str, Cells], rest: Body) -> list[bytes]:
    """Return the JSON object of each row, with the properties of `rest` added to each. Raises: RowFailed.

    For speed, all objects are joined into one string and then split at NUL characters, which PostgreSQL's values never
    contain.
    """
    members = {name: json_column(to_json, cells[column]) for column, name, to_json in table.properties}
    for link in table.definition.linked_tables:
        linked = _ids(table, link.linked_collection_name, link.join_columns, cells)
        members[link.property_name] = json_column(encode_basestring, linked)
    ending = f",{encode(rest).decode()[1:]}" if rest else "}"
    # A template for one object: each name is followed by an empty slot, which the loop below fills for all rows.
    row = [part for name in members for part in (f",{encode_basestring(name)}:", "")] + [f"{ending}\0"]
    row[0] = "{" + row[0][1:]
    parts = row * len(cells[table.read_columns[0]])
    for index, column in enumerate(members.values()):
        parts[2 * index + 1 :: len(row)] = column
    return "".join(parts).encode().split(b"\0")[:-1]


def _ids(table: MappedTable, collection: str, columns: Sequence[str], cells: dict[str, Cells]) -> Cells:
    """Return the document id that each row spells in these columns, or None for a row with a NULL there."""
    if len(columns) == 1 and table.types[columns[0]].name in ("int2", "int4", "int8", "uuid"):
        prefix = f"{collection}/"
        return [value and prefix + value for value in cells[columns[0]]]
    parts = [[value and table.key_part(column, value) for value in cells[column]] for column in columns]
    return [None if None in key else document_id(collection, key) for key in zip(*parts, strict=True)]
