"""Works out from the stored documents which rows of the source they hold.

This is needed wherever the source supplies no list of the affected rows: for TRUNCATE, for deleting the documents that
a reload has not written, and for documents in conflict.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Callable, Container, Iterator, Sequence

from pynori_core.documents import Batch

from pynori import limits
from pynori.cdc.assembly import ORPHANS, PLACE, attachment_prefix, orphans_prefix
from pynori.cdc.definition import Column
from pynori.cdc.holdings import Holdings, Mark
from pynori.cdc.mapping import Body, Change, Key, Keys, MappedTable, decode, key_parts_in, mark_of
from pynori.cdc.state import state_id
from pynori.cdc.writer import Writer
from pynori.text.filters import lower

_KEY_PART = re.compile(r"/((?:[^/\\]|\\.)*)", re.DOTALL)
_GENERATED_ID = re.compile(r".*/\d+-[A-Z]{1,4}")
_ESCAPE = re.compile(r"\\(.)", re.DOTALL)


def documents(holdings: Holdings, prefix: str, until: Mark | None = None) -> Iterator[list[tuple[str, Body]]]:
    """Yield pages of the ids and bodies of the documents whose ids have a prefix.

    No snapshot is held between two pages. Documents that were written after the mark `until` are left out.
    """
    for page in holdings.pages(prefix, until):
        yield [(id, decode(json)) for id, json in page]


def find_foreign(holdings: Holdings, collection: str, marks: Container[str | None]) -> str | None:
    """Return the id of a document that could be in the way of a row, and has none of these marks."""
    pages = documents(holdings, f"{collection}/")
    return next((id for page in pages for id, body in page if mark_of(id, body) not in marks), None)


def find_occupied(holdings: Holdings, table: MappedTable, columns: Sequence[Column]) -> tuple[str, Column] | None:
    """Return the id of a document that has a value where one of a table's columns would go, and that column."""
    for id, body in itertools.chain.from_iterable(documents(holdings, f"{table.collection}/")):
        if mark_of(id, body) not in (None, table.root.definition.mark):
            continue
        attachments = {lower(attachment["Name"]) for attachment in body["@metadata"].get("@attachments", ())}
        for (keys, item), column in itertools.product(_rows(table, id, body), columns):
            if column.type == "Attachment":
                if lower(attachment_prefix(table, keys) + column.name) in attachments:
                    return id, column
            elif item.get(column.name) is not None:
                return id, column
    return None


def find_addition(holdings: Holdings, root: MappedTable, names: dict[MappedTable, set[str]]) -> tuple[str, str] | None:
    """Return the id of a document of the task and a property in it that is not among the `names` of its table."""
    for id, body in itertools.chain.from_iterable(documents(holdings, f"{root.collection}/")):
        if mark_of(id, body) not in (None, root.definition.mark):
            continue
        for table in root.walk():
            for _, item in _rows(table, id, body):
                if additions := item.keys() - names[table] - {"@metadata"}:
                    return id, min(additions)
    return None


def key_in_id(root: MappedTable, id: str) -> Key:
    """Return the key that an id spells after the name of the collection."""
    return tuple(_ESCAPE.sub(r"\1", part) for part in _KEY_PART.findall(id, len(root.collection)))


def key_of_document(root: MappedTable, id: str, body: Body) -> Key | None:
    """Return the key of the row from which a document was made, or None if its id does not fit its properties."""
    if lower(id[: len(root.collection) + 1]) != lower(root.collection) + "/":
        return None
    key = key_in_id(root, id)
    is_same = list(map(lower, root.key_of(body))) == list(map(lower, key))
    is_scripted = bool(root.definition.patch) and "null" in root.key_of(body) and len(key) == len(root.places[0])
    if is_scripted and root.types[root.places[0][-1]].is_integer:  # a script may have removed the key's property
        is_scripted = key[-1].removeprefix("-").isdigit()
    return key if is_same or is_scripted else None


def may_have_former_key(root: MappedTable, id: str, body: Body) -> bool:
    """Return whether a document seems to be made from a row, although its id does not follow from its key.

    It may follow from other properties, by an earlier mapping. Or a client has put the whole id into the key.
    """
    is_in_collection = lower(str((body.get("@metadata") or {}).get("@collection"))) == lower(root.collection)
    if not is_in_collection or key_of_document(root, id, body) is not None:
        return False
    if lower(id) in map(lower, root.key_of(body)):
        return not _GENERATED_ID.fullmatch(id)
    return set(map(lower, key_in_id(root, id))) <= set(map(lower, key_parts_in(body)))


def truncate(writer: Writer, root: MappedTable, oids: set[int], has_row: Callable[[MappedTable, Key], bool]) -> str:
    """Apply a TRUNCATE of the tables with these oids to the documents and stand-ins of a root table.

    A document without the task's mark is the application's, unless it still has a row. If the root table is truncated,
    nothing can tell that any more. The result is then the id of such a document, which is kept, and otherwise "".
    """
    tables = [table for table in root.walk() if table.source.oid in oids]
    dropped = frozenset(table for table in tables if not table.definition.on_delete.patch)
    kept_id = ""
    for table in tables:
        if table.definition.on_delete.ignore_deletes and not table.definition.on_delete.patch:
            continue
        prefixes = [f"{root.collection}/", orphans_prefix(root)]
        for page in itertools.chain.from_iterable(documents(writer.holdings, prefix) for prefix in prefixes):
            places: list[Keys] = []
            for id, body in page:
                unmarked_key = None if root.owns(id, body) else key_of_document(root, id, body)
                if unmarked_key and table is root:
                    kept_id = id
                elif not unmarked_key or has_row(root, unmarked_key):
                    places += (keys for keys, _ in _rows(table, id, body))
            writer.write([Change(table, {}, keys, is_delete=True, dropped=dropped) for keys in places])
    return kept_id


def delete_all(writer: Writer, prefixes: Sequence[str]) -> None:
    """Delete all documents whose ids have one of the prefixes, in one commit for each page."""
    for page in itertools.chain.from_iterable(documents(writer.holdings, prefix) for prefix in prefixes):
        if page:
            batch = Batch()
            for id, _ in page:
                batch.delete(id)
            writer.commit(batch)


def refresh_conflicts(
    writer: Writer, roots: Sequence[MappedTable], has_row: Callable[[MappedTable, Key], bool]
) -> None:
    """Schedule the task's documents that are in conflict to be read from the source again.

    Such conflicts arise when a member returns. A stand-in that is in conflict is deleted, and its root row is read
    again. A document without the task's mark, or in a collection that another sink fills too, is the task's only if
    `has_row` finds its row.
    """
    shared = {root for root in roots if writer.is_shared(root)}
    holdings = writer.holdings
    after = ""
    while len(writer.state.refreshing) < limits.CDC_REFRESH_DOCUMENTS_MAX:
        ids = holdings.conflicted(after)
        if not ids:
            break
        after = ids[-1]
        batch = Batch()
        for id in ids:
            bodies = [decode(version.json) for version in holdings.conflicts(id)]
            for root, body in itertools.product(roots, bodies):
                if id.startswith(orphans_prefix(root)):
                    missing_row_keys = body["@metadata"][PLACE][1]
                    writer.schedule_refresh(root, tuple(missing_row_keys[0]))
                    batch.delete(id)
                elif _is_in_collection_of(root, body) and (
                    key := key_of_document(root, body["@metadata"].get("@id", id), body)
                ):
                    is_own = (root not in shared and root.owns(id, body)) or has_row(root, key)
                    if is_own:
                        writer.schedule_refresh(root, key)
        if len(batch) or lower(state_id(writer.state.configuration_name)) in map(lower, ids):
            writer.commit(batch)


def _is_in_collection_of(root: MappedTable, body: Body) -> bool:
    return lower(str(body.get("@metadata", {}).get("@collection"))) == lower(root.collection)


def _rows(table: MappedTable, id: str, body: Body) -> Iterator[tuple[Keys, Body]]:
    """Yield the `Keys` and the object of each row of a table that a document or a stand-in holds."""
    keys: Keys
    if id.startswith(ORPHANS):
        path, stored = body["@metadata"][PLACE]
        keys = tuple(map(tuple, stored))
        if len(keys) >= len(table.chain) or table.chain[len(keys) - 1].path != path:
            return
    elif key := key_of_document(table.root, id, body):
        keys = (key,)
    else:
        return
    # Descend one level at a time, from the row that the body stands for to the rows of `table`.
    rows = [(keys, body)]
    for member in table.chain[len(keys) :]:
        rows = [((*above, member.key_of(item, above)), item) for above, parent in rows for item in member.items(parent)]
    yield from rows
