"""Applies changed rows to the documents of a workspace. Applying a change twice gives the same documents.

A root row becomes a document, and an embedded row an item within its parent. An embedded row whose parent does not
exist, not yet or no longer, is kept in a *stand-in*: a document of the collection `@cdc-orphans` that takes the
parent's place. When the parent arrives, its rows move over. So the documents depend only on which rows the source has,
and not on the order in which they came and went.
"""

from __future__ import annotations

import hashlib
import itertools
from collections.abc import Callable, Container, Iterable, Iterator

from pynori.cdc.definition import Column
from pynori.cdc.keys import shortest, spellings
from pynori.cdc.mapping import (
    MARK,
    Body,
    Census,
    Change,
    IdTaken,
    Key,
    Keys,
    MappedTable,
    RowFailed,
    Values,
    decode,
    document_id,
    encode,
    mark_of,
)
from pynori.cdc.state import State
from pynori.cdc.workspace import Draft, Workspace
from pynori.documents.marks import bind_mark
from pynori.documents.view import can_be_stored
from pynori.text.filters import lower

ORPHANS = "@cdc-orphans"
# The key in a stand-in's metadata that holds the path of the missing row's table, and that row's keys.
PLACE = "Cdc-Place"
FOREIGN = "a document of the application has its id. Delete that, or discard this failure to let the row take it over."
OF_OTHER_SINK = "a document of another CDC sink has its id. Delete that, or run `pynori etl update --replace`."
_SPELLINGS_MAX = 500  # How many spellings of one key are tried. This is enough for two columns.

_RowKeys = dict[MappedTable, dict[Keys, Key]]  # the keys of embedded rows, by `_identity`
Fetch = Callable[[MappedTable, Keys], Values | None]  # the row as the source has it now


class Assembly:
    """Applies the changes of one commit to a workspace. Its methods raise RowFailed.

    An item is the object that an embedded row becomes. A stand-in is the document of `@cdc-orphans` that holds the
    embedded rows of a missing parent. `keys` are the keys of a row's ancestors, root first, and then its own.
    """

    def __init__(
        self, space: Workspace, fetch: Fetch, state: State, *, is_repeat: bool = False, foreign_ids: Container[str] = ()
    ) -> None:
        """Begin the work of one commit.

        is_repeat: another instance may have applied these changes already.
        foreign_ids: in lower case, those of the documents that were there before a row with their id.
        """
        self._foreign_ids = foreign_ids
        self._space = space
        self._fetch = fetch
        self._state = state
        self._former_columns: dict[MappedTable, list[Column]] = {}  # A cache for `_former_columns_of`.
        self._is_repeat = is_repeat
        self.to_refresh: set[tuple[MappedTable, Key]] = set()  # documents that should be read from the source again
        # The tables, with the keys of documents, in which an insert met an existing row with the same key.
        self.contested: set[tuple[MappedTable, Key]] = set()
        # For each table, a document with an item that may be the row which a change has not found.
        self.unrecognized: dict[MappedTable, str] = {}
        # For each array, map or item, by its `id()`: the object itself, and the approximate keys that it held when a
        # row was first missed in it.
        self._approximate_keys: dict[int, tuple[object, set[object]]] = {}
        # For each array or map, by its `id()`: the object itself, and its items by `_slot`.
        self._indexes: dict[int, tuple[object, dict[str, Body]]] = {}
        # For each of those indexes, by its `id()`: the slots that it has had, in lower case.
        self._lower_slots: dict[int, set[str]] = {}

    def apply(self, change: Change) -> None:
        """Put or delete the document or item of a changed row. An embedded row that refers to no parent is ignored."""
        table = change.table
        if (keys := change.keys or table.keys(change.values)) is None:
            return
        if table.has_free_ancestor:
            keys = self._as_stored(table, keys)
        if change.is_delete:
            try:
                self._document(table.root, keys[0])
            except RowFailed:  # no document can have its id
                return
        if change.is_delete and not table.is_unique and change.keys is None:
            self.to_refresh.add((table.root, keys[0]))  # another row may have taken the key
        if table.parent is None:
            (self._delete_root if change.is_delete else self._put_root)(change, keys)
        else:
            (self._delete_item if change.is_delete else self._put_item)(change, table.parent, keys)

    # ---- documents

    def _document(self, root: MappedTable, key: Key, is_load: bool = False) -> tuple[Draft, str]:
        """Return the draft for a root row's id, and the reason why that document is not the row's, or "" if it is."""
        id = document_id(root.collection, key)
        if not can_be_stored(id):
            raise RowFailed("a document id cannot end with '/' or '|'")
        draft = self._space.get(id)
        if draft.change_vector is None:
            self.to_refresh.add((root, key))
        if draft.body is None:
            draft.id = id
            return draft, ""
        collection = str((draft.body.get("@metadata") or {}).get("@collection"))
        if collection != root.collection and lower(collection) != lower(root.collection):
            return draft, f"a document of the collection '{collection}' has its id"
        if not root.is_caseless and draft.id[len(root.collection) :] != id[len(root.collection) :]:
            return draft, f"the document '{draft.id}' of another row has its id, since ids are case-insensitive"
        if root.owns(id, draft.body):
            return draft, ""
        may_replace = root.definition.is_replacing and (is_load or root.definition.has_documents)
        if lower(id) in self._foreign_ids or (mark_of(id, draft.body) is not None and not may_replace):
            return draft, _why_foreign(id, draft.body)
        return draft, ""

    def _put_root(self, change: Change, keys: Keys) -> None:
        """Create or update the document of a root row."""
        table = change.table
        draft, obstacle = self._document(table, keys[0], change.is_load)
        if obstacle:
            raise (IdTaken if obstacle in (FOREIGN, OF_OTHER_SINK) else RowFailed)(obstacle)
        old = draft.body
        if old is not None and not table.owns(draft.id, old) and not _may_take_over(change):
            raise IdTaken(_why_foreign(draft.id, old))
        old_json = encode(old if table.definition.patch else None)
        values = self._complete_values(change, keys, is_new=old is None)
        if old is None:
            draft.body = self._new_item(draft, table, keys, values)
            draft.body["@metadata"] = table.new_metadata(draft.id)
            may_lack_items = bool(table.children) and not change.is_new and not change.is_load
            if may_lack_items and not any(member.source.has_row_security for member in table.walk()):
                self.to_refresh.add((table, keys[0]))
        else:
            self._note_contest(change, keys)
            if change.is_load:
                self._remove_former_columns(draft, old, table, keys)
                if table.has_embedded_scripts:
                    _start_over(draft, old, table)
            old.update(table.fields(values))
            old["@metadata"][MARK] = bind_mark(table.definition.mark, draft.id)
        if change.census is not None and draft.body is not None:
            self._remove_items_without_rows(draft, draft.body, table, keys, _by_identity(change.census))
        elif change.is_load and old is not None and table.children and not table.has_embedded_scripts:
            self.to_refresh.add((table, keys[0]))
        self._finish(draft, table, keys, values, old_json)

    def _delete_root(self, change: Change, keys: Keys) -> None:
        """Delete the document of a root row, as its table's `on_delete` allows. Embedded rows go to a stand-in."""
        table = change.table
        draft, obstacle = self._document(table, keys[0])
        on_delete = table.definition.on_delete
        if obstacle == OF_OTHER_SINK and change.is_confirmed:  # A repair asks for this only if that sink is gone.
            obstacle = ""
        if obstacle or draft.body is None:
            if self._is_repeat and not obstacle and not on_delete.ignore_deletes:
                # Another instance may have the document, so leave a tombstone although it is not stored here.
                draft.deleted = {"@metadata": {"@collection": table.collection}}
                draft.is_changed = True
            return
        if change.position is None and not change.is_confirmed and not table.owns(draft.id, draft.body):
            return  # No row was deleted. The application's own documents lack a row too.
        if _may_be_relocation(change) and _has_additions(table, draft.body):
            return  # the document is read again, and deleted if the source has no row for it
        if on_delete.patch and not change.is_move:
            self._space.patch(draft, on_delete.patch, _deleted_row(change, draft.body), encode(draft.body))
        if draft.body is not None and (change.is_move or not on_delete.ignore_deletes):
            self._move_children_to_stand_in(draft, draft.body, table, keys, change.dropped)
            draft.delete()

    # ---- items

    def _remove_items_without_rows(
        self, draft: Draft, parent: Body, above: MappedTable, keys: Keys, rows: _RowKeys
    ) -> None:
        """Leave one item for each row of the census below a loaded row, at all depths. The rows are merged in later."""
        for table in above.children:
            kept: dict[Key, Body] = {}
            self._follow_mapping(parent, table)
            if table.definition.on_delete.ignore_deletes:
                parent.setdefault(table.name, table.empty())
                kept = {table.key_of(item, keys): item for item in table.items(parent)}
            else:
                for item in table.items(parent):
                    if (key := rows[table].get(_identity(table, (*keys, table.key_of(item, keys))))) is not None:
                        kept.setdefault(key, item)
                parent[table.name] = _container(table, kept)
                _keep_attachments(draft, table, keys, kept)
            for key, item in kept.items():
                self._remove_items_without_rows(draft, item, table, (*keys, key), rows)

    def _follow_mapping(self, parent: Body, table: MappedTable) -> None:
        """Make stored items recognizable after their map has become an array, or a key's property has another name."""
        value = parent.get(table.name)
        is_map = isinstance(value, dict) and all(isinstance(item, dict) for item in value.values())
        if is_map and table.definition.type == "Array":
            parent[table.name] = list(parent[table.name].values())
        for former in self._former_columns_of(table):
            if former.type == "Default" and former.column in table.definition.primary_key_columns:
                name = table.key_properties[table.definition.primary_key_columns.index(former.column)]
                for item in table.items(parent):
                    if former.name in item:
                        item[name] = item.pop(former.name)

    def _as_stored(self, table: MappedTable, keys: Keys) -> Keys:
        """Return the keys with each ancestor's key spelt as it is stored, or in its shortest form if it is missing."""
        stored: Keys = ()
        for ancestor, key in zip(table.chain[:-1], keys, strict=False):
            if ancestor.has_free_scale and not self._exists(ancestor, (*stored, key)):
                existing = (other for other in _spellings(ancestor, key) if self._exists(ancestor, (*stored, other)))
                key = next(existing, _shortest(ancestor, key))
            stored = (*stored, key)
        return (*stored, keys[-1])

    def _exists(self, table: MappedTable, keys: Keys) -> bool:
        if table.parent is not None:
            _, _, item = self._find(table, table.parent, keys)
            return item is not None
        draft, obstacle = self._document(table, keys[0])
        return draft.body is not None and not obstacle

    def _parent(self, table: MappedTable, keys: Keys) -> tuple[Draft, Body | None]:
        """Return the draft that holds the children of the row with these keys, and the object that they belong in.

        If the row is missing, these are the draft and the body of its stand-in. The body is None if there is no
        stand-in.
        """
        if table.parent is None:
            draft, obstacle = self._document(table, keys[0])
            container = None if obstacle else draft.body
        else:
            draft, parent = self._parent(table.parent, keys[:-1])
            container = None if parent is None else self._item(parent, table, keys)
            if container is None and parent is not None:
                self._note_missing_item(draft, parent, table, keys)
        if container is not None:
            return draft, container
        draft = self._space.get(orphans_id(table, keys))
        return draft, draft.body

    def _put_item(self, change: Change, above: MappedTable, keys: Keys) -> None:
        """Create or update the item of an embedded row. above: the table of the row's parent."""
        table = change.table
        draft, parent = self._parent(above, keys[:-1])
        if parent is None:
            parent = draft.body = _stand_in(above, keys[:-1])
        item = self._item_in_slot(parent, table, keys)
        if item is None and not change.is_new and not change.is_load:
            self._note_missing_item(draft, parent, table, keys)
        old_json = encode(item if table.definition.patch else None)
        if item is not None and not _is_same(table, item, keys):
            other_key = table.key_of(item, keys[:-1])
            if table.definition.type != "Value":
                raise RowFailed(f"the item {encode(other_key).decode()} has its key. Set 'CaseSensitiveKeys'.")
            if change.is_load and not table.definition.on_delete.ignore_deletes and _has_own_data(table, item):
                return  # The census has found a row for that item too, and a value can show only one.
            self._remove(draft, parent, table, (*keys[:-1], other_key), item, frozenset())
            item = None
        values = self._complete_values(change, keys, is_new=item is None)
        if item is not None:
            self._note_contest(change, keys)
            if change.is_load:
                self._remove_former_columns(draft, item, table, keys)
            item.update(table.fields(values))
        elif table.definition.type == "Value":
            parent[table.name] = self._new_item(draft, table, keys, values)
        else:
            self._check_attachment_prefix(parent, table, keys)
            item = self._new_item(draft, table, keys, values)
            self._index(parent, table, keys[:-1])[_slot(table, keys[-1])] = item
            if table.definition.type == "Map":
                parent[table.name][",".join(keys[-1])] = item
            else:
                parent[table.name].append(item)
        self._finish(draft, table, keys, values, old_json)

    def _check_attachment_prefix(self, parent: Body, table: MappedTable, keys: Keys) -> None:
        """Refuse a new item whose attachments would have the names of another's, since those are case-insensitive."""
        if not table.definition.case_sensitive_keys or not any(member.attachments for member in table.walk()):
            return
        index, slot = self._index(parent, table, keys[:-1]), lower(_slot(table, keys[-1]))
        if id(index) not in self._lower_slots:
            self._lower_slots[id(index)] = set(map(lower, index))
        known = self._lower_slots[id(index)]
        if slot in known and (others := [item for name, item in index.items() if lower(name) == slot]):
            other_key = encode(table.key_of(others[0], keys[:-1])).decode()
            raise RowFailed(f"the item {other_key} has the names of its attachments, since those are case-insensitive")
        known.add(slot)

    def _delete_item(self, change: Change, above: MappedTable, keys: Keys) -> None:
        """Run the deletion script of an embedded row and remove its item. above: the table of the row's parent."""
        table = change.table
        on_delete = table.definition.on_delete
        draft, parent, item = self._find(table, above, keys)
        draft.is_changed |= self._is_repeat and draft.body is not None
        if item is None and parent is not None and not on_delete.ignore_deletes:
            self._note_missing_item(draft, parent, table, keys)
        if item is not None and on_delete.patch and not (change.is_move and on_delete.ignore_deletes):
            self._space.patch(draft, on_delete.patch, _deleted_row(change, item), encode(item))
            draft, parent, item = self._find(table, above, keys)  # The script has replaced the body with new objects.
        if parent is not None and item is not None and (change.is_move or not on_delete.ignore_deletes):
            self._remove(draft, parent, table, keys, item, change.dropped)
            is_stand_in = parent is draft.body and draft.id.startswith(ORPHANS)
            if is_stand_in and not any(parent.get(child.name) for child in above.children):
                draft.delete()

    def _find(self, table: MappedTable, above: MappedTable, keys: Keys) -> tuple[Draft, Body | None, Body | None]:
        """Return the draft that would hold an embedded row, its parent there and its item. The last two may be None."""
        draft, parent = self._parent(above, keys[:-1])
        return draft, parent, None if parent is None else self._item(parent, table, keys)

    def _item(self, parent: Body, table: MappedTable, keys: Keys) -> Body | None:
        """Return the item of the row with these keys, or None if the parent has none."""
        item = self._item_in_slot(parent, table, keys)
        return item if item is not None and _is_same(table, item, keys) else None

    def _note_missing_item(self, draft: Draft, parent: Body, table: MappedTable, keys: Keys) -> None:
        """Note the document if the row may be there after all, in an item whose key a client has dropped or changed."""
        container = parent.get(table.name)
        if id(container) not in self._approximate_keys:
            stored: set[object] = {table.approximate_key_of(item, keys[:-1]) for item in table.items(parent)}
            self._approximate_keys[id(container)] = container, stored
        _, stored = self._approximate_keys[id(container)]
        if None in stored or table.approximate_key(keys[-1]) in stored:
            self.unrecognized[table] = draft.id

    def _remove(
        self, draft: Draft, parent: Body, table: MappedTable, keys: Keys, item: Body, dropped: frozenset[MappedTable]
    ) -> None:
        """Take an item and its attachments out of a document, and move the item's children to a stand-in."""
        self._move_children_to_stand_in(draft, item, table, keys, dropped)
        if table.definition.type == "Value":
            parent[table.name] = None
        else:
            del self._index(parent, table, keys[:-1])[_slot(table, keys[-1])]
            if table.definition.type == "Map":
                parent[table.name].pop(",".join(table.key_of(item, keys[:-1])), None)
            else:
                parent[table.name].remove(item)
            if (cached := self._approximate_keys.get(id(parent[table.name]))) is not None:
                _, approximate_keys = cached
                approximate_keys.discard(table.approximate_key(keys[-1]))
        draft.attachments |= dict.fromkeys(draft.attachment_names(attachment_prefix(table, keys)))
        draft.is_changed = True

    def _item_in_slot(self, parent: Body, table: MappedTable, keys: Keys) -> Body | None:
        """Return the item in the slot where this row belongs. It may be the item of another row."""
        if table.definition.type == "Value":
            return next(iter(table.items(parent)), None)
        return self._index(parent, table, keys[:-1]).get(_slot(table, keys[-1]))

    def _index(self, parent: Body, table: MappedTable, parent_keys: Keys) -> dict[str, Body]:
        """Return a parent's items of a table by `_slot`, creating the array or map if the parent lacks it."""
        if type(value := parent.get(table.name)) is not type(table.empty()):
            value = parent[table.name] = table.empty()
        if id(value) not in self._indexes:
            by_slot = {_slot(table, table.key_of(item, parent_keys)): item for item in table.items(parent)}
            self._indexes[id(value)] = value, by_slot
        return self._indexes[id(value)][1]

    # ---- documents and items alike

    def _note_contest(self, change: Change, keys: Keys) -> None:
        """Note a new row that has met an existing one with its key, if the source allows duplicate keys."""
        if change.is_new and not change.table.is_unique:
            self.contested.add((change.table, keys[0]))

    def _remove_former_columns(self, draft: Draft, item: Body, table: MappedTable, keys: Keys) -> None:
        """Remove the properties and attachments of tracked columns that are no longer mapped."""
        for column in self._former_columns_of(table):
            if column.type == "Attachment":
                draft.attachments[attachment_prefix(table, keys) + column.name] = None
            else:
                item.pop(column.name, None)

    def _former_columns_of(self, table: MappedTable) -> list[Column]:
        if table not in self._former_columns:
            known = self._state.collections[table.collection].other_columns_of(table.path)
            self._former_columns[table] = [column for column in known if not table.writes_to(column)]
        return self._former_columns[table]

    def _complete_values(self, change: Change, keys: Keys, *, is_new: bool) -> Values:
        """Return the values of a change, with missing columns read from the source unless the document has them."""
        table, values = change.table, change.values
        is_needed = is_new or change.is_incomplete or change.is_move or "$row" in table.definition.patch
        if not is_needed or all(column in values for column in table.read_columns):
            return values
        if (current := self._fetch(table, keys)) is None:
            self.to_refresh.add((table.root, keys[0]))
        return (current or {}) | values

    def _new_item(self, draft: Draft, table: MappedTable, keys: Keys, values: Values) -> Body:
        """Build the object for a new row, and move into it the embedded rows that have waited in its stand-in."""
        item = table.fields(values) | {child.name: child.empty() for child in table.children}
        if table.children and (orphans := self._space.get(orphans_id(table, keys))).body is not None:
            item |= {name: value for name, value in orphans.body.items() if name != "@metadata"} | table.fields(values)
            self._copy_attachments(orphans, draft, "")
            orphans.delete()
        return item

    def _move_children_to_stand_in(
        self, draft: Draft, item: Body, table: MappedTable, keys: Keys, dropped: frozenset[MappedTable]
    ) -> None:
        """Move the embedded rows of a deleted row to a stand-in, except those of the `dropped` tables."""
        for child in table.children:
            is_dropped = (
                all(descendant in dropped for descendant in child.walk()) or child.definition.on_delete.ignore_deletes
            )
            if child.items(item) and not is_dropped:
                orphans = self._space.get(orphans_id(table, keys))
                orphans.body = orphans.body or _stand_in(table, keys)
                orphans.is_changed = True
                orphans.body[child.name] = item[child.name]
                self._copy_attachments(draft, orphans, f"{attachment_prefix(table, keys)}{child.name}/")

    def _copy_attachments(self, source: Draft, target: Draft, prefix: str) -> None:
        """Copy the attachments whose names have a prefix from one draft to another."""
        target.attachments |= {name: self._space.content(source, name) for name in source.attachment_names(prefix)}

    def _finish(self, draft: Draft, table: MappedTable, keys: Keys, values: Values, old_json: bytes) -> None:
        """Write the attachments of a row that has been put, and run its table's script."""
        draft.is_changed = True
        for attachment in table.attachments:
            if attachment.column in values:
                value = values[attachment.column]
                content = None if value is None else table.content(attachment.column, value)
                draft.attachments[attachment_prefix(table, keys) + attachment.name] = content
        if table.definition.patch:
            self._space.patch(draft, table.definition.patch, table.row_json(values), old_json)
            self._indexes.clear()  # the document consists of new objects
            self._lower_slots.clear()


def orphans_prefix(root: MappedTable, key: Key | None = None) -> str:
    """Return the prefix of the ids of all stand-ins of a collection, or of those for one document."""
    prefix = orphans_prefix_of(root.collection)
    return prefix if key is None else f"{prefix}{_hash(normal_key(root, key))}/"


def orphans_prefix_of(collection: str) -> str:
    return f"{ORPHANS}/{_hash(lower(collection))}/"


def orphans_id(table: MappedTable, keys: Keys) -> str:
    """Return the id of the stand-in for the missing row with these keys."""
    place = [(member.name, normal_key(member, key)) for member, key in zip(table.chain, keys, strict=True)]
    return orphans_prefix(table.root, keys[0]) + _hash(place)


def _hash(value: object) -> str:
    return hashlib.blake2b(encode(value), digest_size=12).hexdigest()


def normal_key(table: MappedTable, key: Key) -> Key:
    """Return the one spelling that a key shares with all keys that PostgreSQL takes for equal."""
    if table.has_free_scale:
        return _shortest(table, key)
    return tuple(map(lower, key)) if table.is_caseless else key


def _shortest(table: MappedTable, key: Key) -> Key:
    return tuple(shortest(part) if is_free else part for part, is_free in zip(key, table.free_scales, strict=True))


def _spellings(table: MappedTable, key: Key) -> Iterator[Key]:
    """Yield the ways in which PostgreSQL may print a key with `numeric` parts, such as 1, 1.0 and 1.00."""
    parts = (spellings(part) if is_free else [part] for part, is_free in zip(key, table.free_scales, strict=True))
    return itertools.islice(itertools.product(*parts), _SPELLINGS_MAX)


def _is_same(table: MappedTable, item: Body, keys: Keys) -> bool:
    """Return whether a stored item has the key of a row, in any spelling that PostgreSQL takes for equal."""
    stored = table.key_of(item, keys[:-1])
    return stored == keys[-1] or normal_key(table, stored) == normal_key(table, keys[-1])


def _identity(table: MappedTable, keys: Keys) -> Keys:
    """Return what an embedded row has in common with the item that an update of it would find."""
    ancestors = map(normal_key, table.chain[:-1], keys)
    return (*ancestors, keys[-1] if table.has_free_scale else normal_key(table, keys[-1]))


def _by_identity(census: Census) -> _RowKeys:
    return {table: {_identity(table, keys): keys[-1] for keys in places} for table, places in census.items()}


def _container(table: MappedTable, items: dict[Key, Body]) -> list[Body] | Body | None:
    """Return the value of an embedded table's property that holds these items."""
    if table.definition.type == "Map":
        return {",".join(key): item for key, item in items.items()}
    return list(items.values()) if table.definition.type == "Array" else next(iter(items.values()), None)


def _keep_attachments(draft: Draft, table: MappedTable, parent_keys: Keys, kept: Iterable[Key]) -> None:
    """Delete the attachments of a parent's items of a table, except those of the items with the `kept` keys."""
    if not draft.stored_attachments and not draft.attachments:
        return
    start = f"{attachment_prefix(table.chain[-2], parent_keys)}{table.name}/"
    prefixes = {lower(attachment_prefix(table, (*parent_keys, key))) for key in kept}
    for name in draft.attachment_names(start):
        folders = [lower(name[: end + 1]) for end in range(len(start), len(name)) if name[end] == "/"]
        if folders and prefixes.isdisjoint(folders):
            draft.attachments[name] = None


def _start_over(draft: Draft, body: Body, root: MappedTable) -> None:
    """Empty a document that is loaded again, since any property may hold a total of its embedded tables' scripts."""
    for name in body.keys() - {"@metadata", *(child.name for child in root.children)}:
        del body[name]
    for child in root.children:
        if not child.definition.on_delete.ignore_deletes or child.name not in body:
            body[child.name] = child.empty()
            draft.attachments |= dict.fromkeys(draft.attachment_names(f"{child.name}/"))


def _has_own_data(table: MappedTable, item: Body) -> bool:
    """Return whether an item, or one within it, has a property that is not mapped."""
    nested = (_has_own_data(child, inner) for child in table.children for inner in child.items(item))
    return not item.keys() <= set(table.mapped_names()) or any(nested)


def _slot(table: MappedTable, key: Key) -> str:
    """Return the name under which an item is found among its siblings. Two items cannot share one."""
    name = ("," if table.definition.type == "Map" else "\0").join(key)
    return name if table.definition.case_sensitive_keys else lower(name)


def _stand_in(table: MappedTable, keys: Keys) -> Body:
    """Return the body of an empty stand-in for the missing row with these keys."""
    metadata = {"@collection": ORPHANS, PLACE: [table.path, keys]}
    return {child.name: child.empty() for child in table.children} | {"@metadata": metadata}


def attachment_prefix(table: MappedTable, keys: Keys) -> str:
    """Return the prefix of the names of a row's attachments, such as `Lines/7/`. A root row has none."""
    return "".join(f"{document_id(member.name, key)}/" for member, key in zip(table.chain[1:], keys[1:], strict=True))


def _why_foreign(id: str, body: Body) -> str:
    return FOREIGN if mark_of(id, body) is None else OF_OTHER_SINK


def _may_take_over(change: Change) -> bool:
    """Return whether a root row may be written to a document that lacks its mark.

    A row that changes has had a document before, whose mark a client may have dropped. A new or loaded row has not.
    """
    definition = change.table.definition
    if change.is_table_load:
        return definition.is_replacing or definition.has_documents
    return not change.is_new


def _may_be_relocation(change: Change) -> bool:
    """Return whether a delete may be the first half of a move between the tables that hold a source table's rows.

    A row that goes to another partition or inheriting table with its key arrives as a delete and an insert.
    """
    table = change.table
    is_plain_delete = change.keys is None and not change.is_move and not table.definition.on_delete.patch
    return is_plain_delete and not table.is_unique and len(table.source.members) > 1


def _has_additions(root: MappedTable, body: Body) -> bool:
    """Return whether a document may have something that its rows cannot give back."""
    has_extensions = not {"@attachments", "@counters", "@timeseries"}.isdisjoint(body.get("@metadata") or ())
    return has_extensions or bool(body.keys() - {"@metadata", *root.mapped_names()})


def _deleted_row(change: Change, item: Body) -> bytes:
    """Return the `$row` for the script of a deletion, completed from the mapped columns of the stored item.

    PostgreSQL may send only the key, and sends nothing for TRUNCATE.
    """
    table = change.table
    sent = decode(table.row_json({name: value for name, value in change.values.items() if value is not None}))
    stored = {column.column: item.get(column.name) for column in table.columns if column.type == "Default"}
    return encode(dict.fromkeys(table.types) | stored | sent)
