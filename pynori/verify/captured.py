"""Compares a root table of a CDC sink, and the tables that it embeds, with the documents of its collection.

The scan first reads the rows page by page, and compares each with its document. It then looks for documents that have
no row. To avoid a query for every document, ids are hashed into buckets. Each row adds its hash to its bucket's
*balance*, and each document subtracts its own. Only the documents in buckets whose balance is not zero are looked up in
the source.

Only mapped properties are compared, since the application may add others. Scripts are not run, because their results
depend on the history of a document. A mapped property that a script assigns is therefore left out.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from itertools import islice
from typing import Final, Protocol

from pynori_core.documents import DocumentSnapshot

from pynori import limits
from pynori.cdc.assembly import attachment_prefix, normal_key
from pynori.cdc.holdings import Holdings
from pynori.cdc.loading import among, valid_keys
from pynori.cdc.mapping import Body, Key, Keys, MappedTable, RowFailed, Values, decode, document_id, sql_names
from pynori.cdc.slots import parse_lsn
from pynori.cdc.state import State
from pynori.cdc.stored import key_in_id, key_of_document, may_have_former_key
from pynori.cdc.validity import SHARED
from pynori.etl.source import is_possible_id
from pynori.js_syntax.facts import facts_of
from pynori.letters import to_lower
from pynori.runtime.scheduling import jobs, threads
from pynori.sql.postgresql import Session
from pynori.text.filters import lower
from pynori.verify.report import IN_CONFLICT, Finding, Kind, Options, combined, unverified
from pynori.verify.values import ABSENT, is_same_value
from pynori.verify.verification import Comparison, Findings, Page, WatchedTask
from pynori.verify.versions import find_newest

Rows = dict[MappedTable, dict[Keys, dict[Key, Values]]]  # by table, by the place of their parent, by their own key

PAGE_ROWS: Final = 8_192  # of the root table
PAGE_SIZE_BYTES: Final = 4 * limits.MIB  # a page of several documents may have four times as much
BUCKETS: Final = 65_536  # of ids, by their hashes
_FIRST_PAGE_ROWS: Final = 64
_VERSION: Final = "xmin"  # PostgreSQL's column for the transaction that has written a row
_DATES: Final = ("date", "timestamp", "timestamptz")
_NO_LOOKUP: Final = "its row cannot be looked up by its id"


class CapturingTask(WatchedTask, Protocol):
    def state(self) -> State | None:
        """Return the state that this instance has of the task's present generation."""

    def shared_collections(self) -> frozenset[str]:
        """Return the collections that other CDC sinks of the database fill, in lower case."""

    def refresh(self, collection: str, keys: Sequence[Key]) -> None:
        """Have the task read documents from the source again. Raises: Unavailable."""


class _TooLarge(Exception):
    """The rows of a page do not fit into memory together."""


class CapturedComparison(Comparison):
    """The comparison for one collection of a CDC sink. `Comparison` describes its public methods."""

    def __init__(
        self, holdings: Holdings, session: Session, root: MappedTable, task: CapturingTask, options: Options
    ) -> None:
        super().__init__(root.collection, task)
        self._holdings = holdings
        self._database = holdings.database
        self._session = session
        self._root = root
        self._capturing = task
        self._is_shared = lower(root.collection) in task.shared_collections()
        self._key_names = sql_names(root.places[0])
        scripts = [
            script for table in root.walk() for script in (table.definition.patch, table.definition.on_delete.patch)
        ]
        self._has_scripts = any(scripts)
        self._assigned = facts_of(*scripts).assigned_properties
        self._ignored = {to_lower(name) for name in options.ignore}
        self._size_bytes = 0  # of the last page
        self._unmatched_count = 0  # of the documents without a row that are taken for the application's
        self._unmatched_example = ""
        # For each bucket, the sum of the hashes of the rows' ids, minus that of the documents' ids.
        self._balances = [0] * BUCKETS

    def scan(self) -> Iterator[Page]:
        yield from self._scan_rows()
        if not self._root.definition.on_delete.ignore_deletes:
            yield from self._scan_documents()
        has_null = " OR ".join(f"{sql_names([column])} IS NULL" for column in self._root.places[0])
        if self._session.query(self._root.select(self._root.places[0], has_null) + " LIMIT 1", patient=True):
            finding = Finding(Kind.FAILED, "the primary key of some rows has a NULL")
            yield Page(0, (), {document_id(self.name, ("NULL",)): finding})

    def compare(self, ids: Sequence[str]) -> Findings:
        findings: Findings = {}
        for start in range(0, len(ids), limits.CDC_REFRESH_DOCUMENTS_MAX):
            findings |= self._compare_in_halves(ids[start : start + limits.CDC_REFRESH_DOCUMENTS_MAX])
        return findings

    def field_names(self) -> set[str]:
        tables = list(self._root.walk())
        attachments = (column.name for table in tables for column in table.attachments)
        return set(map(to_lower, (*(name for table in tables for name in table.mapped_names()), *attachments)))

    def barrier(self) -> Callable[[], bool]:
        lsn = self._committed_lsn()

        def has_caught_up() -> bool:
            state = self._capturing.state()
            if state is None or state.refreshing or self.name not in state.collections:
                return False
            for table in self._root.walk():  # A new column is not in the stream, so the task may have yet to notice it.
                if not set(table.other_columns) <= set(state.collections[self.name].other_columns_of(table.path)):
                    return False
            is_loaded = all(table.initial_load_completed for table in state.tables.values())
            return is_loaded and parse_lsn(state.last_lsn) >= lsn

        return has_caught_up

    def repair(self, findings: Findings) -> dict[str, str]:
        keys = [key_in_id(self._root, id) for id in findings]
        for start in range(0, len(keys), limits.CDC_REFRESH_DOCUMENTS_MAX):
            self._capturing.refresh(self.name, keys[start : start + limits.CDC_REFRESH_DOCUMENTS_MAX])
        return {}  # the task lists what fails

    def notes(self) -> list[str]:
        notes = []
        for table in self._root.walk():
            if unmapped := [column for column in table.types if column not in table.used_columns]:
                notes.append(
                    f"Columns of {table.source.title} that are not mapped to {table.path}, and so are not compared: "
                    f"{', '.join(unmapped)}."
                )
        if self._unmatched_count:
            notes.append(
                f"Documents of {self.name} that have no row, and are taken for the application's: "
                f"{self._unmatched_count}, such as '{self._unmatched_example}'."
            )
        if not self._has_scripts:
            return notes
        names = sorted({name for table in self._root.walk() for name in table.mapped_names()} & self._assigned)
        ending = f", including the mapped properties {', '.join(names)}" if names else ""
        return [*notes, f"What the scripts of {self.name} write is not compared{ending}."]

    def close(self) -> None:
        """The session belongs to the caller."""

    # ---- the source

    def _scan_rows(self) -> Iterator[Page]:
        """Compare all rows with their documents, in pages whose number of rows adapts to the rows' size."""
        root, session = self._root, self._session
        count = _FIRST_PAGE_ROWS
        remaining = " AND ".join(f"{sql_names([column])} IS NOT NULL" for column in root.places[0])
        while True:
            # Find the key of the page's last row. If there is none, the page is the last, and takes all that is left.
            statement = (
                f"{root.select(root.places[0], remaining)} ORDER BY {self._key_names} OFFSET {count - 1} LIMIT 1"
            )
            last_rows = session.query(statement, patient=True)
            last_key = ", ".join(session.literal(value or "") for row in last_rows for value in row)
            in_page = f"{remaining} AND ({self._key_names}) <= ({last_key})" if last_rows else remaining
            try:
                rows, failed = self._read(in_page, is_bounded=count > 1)
            except _TooLarge:
                count = max(1, count // 8)
                continue
            roots = rows[root][()]
            with closing(self._database.wide_snapshot()) as snapshot:
                findings = dict(self._findings(snapshot, rows))
            self._add_to_balances(findings, 1)
            suspects = failed | {id: finding for id, finding in findings.items() if finding}
            settled = {id: unverified(suspects.pop(id), _NO_LOOKUP) for id in self._without_lookup(roots, suspects)}
            yield Page(len(roots), list(suspects), settled)
            if not last_rows:
                return
            remaining = f"({self._key_names}) > ({last_key}) AND ({self._key_names}) IS NOT NULL"
            count = min(2 * count, count * PAGE_SIZE_BYTES // (self._size_bytes + 1) + 1, PAGE_ROWS)

    def _without_lookup(self, roots: dict[Key, Values], suspects: Findings) -> list[str]:
        """Return the suspects whose rows cannot be looked up by id, because their keys have another form in JSON."""
        types = [self._root.types[column] for column in self._root.places[0]]
        has_form = any(kind.name in ("interval", "money") or kind.title == "array" for kind in types)
        dates = [column for column, kind in zip(self._root.places[0], types, strict=True) if kind.name in _DATES]
        if not suspects or not (has_form or dates):
            return []
        keys = (key for key, row in roots.items() if has_form or any("infinity" in str(row[name]) for name in dates))
        return [id for key in keys if (id := document_id(self.name, key)) in suspects]

    def _add_to_balances(self, ids: Iterable[str], sign: int) -> None:
        balances = self._balances
        for id_hash in map(_hash_of, ids):
            balances[id_hash % BUCKETS] += sign * id_hash

    def _document_ids(self) -> Iterator[list[str]]:
        for page in self._holdings.pages(f"{self.name}/", None):
            for start in range(0, len(page), limits.CDC_REFRESH_DOCUMENTS_MAX):
                yield [id for id, _ in page[start : start + limits.CDC_REFRESH_DOCUMENTS_MAX]]

    def _scan_documents(self) -> Iterator[Page]:
        """Look for documents without a row."""
        root = self._root
        for ids in self._document_ids():
            jobs.check()
            self._add_to_balances(ids, -1)
        if not any(self._balances):
            return
        for page in self._document_ids():
            ids = [id for id in page if self._balances[_hash_of(id) % BUCKETS]]
            rows = []
            if keys := self._keys_of(ids):
                rows = self._session.query(root.select(root.places[0], among(self._session, root, keys)), patient=True)
            row_keys = (root.key(dict(zip(root.places[0], row, strict=True)), root.places[0]) for row in rows)
            present = {lower(document_id(self.name, key)) for key in row_keys if key}
            yield Page(0, [id for id in ids if lower(id) not in present])

    def _keys_of(self, ids: Sequence[str]) -> list[Key]:
        """Return the keys in the ids that a row can have."""
        keys = (key_in_id(self._root, id) for id in ids)
        return valid_keys(self._session, self._root, [key for key in keys if len(key) == len(self._root.places[0])])

    def _read(self, condition: str, is_bounded: bool) -> tuple[Rows, Findings]:
        """Return the root rows that meet a condition with all their embedded rows. Raises: _TooLarge."""
        root, session = self._root, self._session
        rows: Rows = {table: defaultdict(dict) for table in root.walk()}
        failed: Findings = {}
        self._size_bytes = 0
        session.query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
        for table in root.walk():
            if self._is_too_large(is_bounded):
                break
            within = f"({', '.join(table.compared(0))}) IN ({root.select(root.places[0], condition)})"
            columns = [*table.used_columns, _VERSION]
            statement = table.select(columns, condition if table is root else within)
            for piece in session.copy(statement, len(columns), limits.CDC_BATCH_ROWS_MAX, PAGE_SIZE_BYTES):
                self._size_bytes += sum(len("".join(filter(None, cells))) + 16 * len(cells) for cells in piece)
                if not self._is_too_large(is_bounded):  # the rest has to be read all the same
                    _add_rows(table, columns, piece, rows[table], failed)
        session.query("COMMIT")
        if self._is_too_large(is_bounded):
            raise _TooLarge
        return rows, failed

    def _is_too_large(self, is_bounded: bool) -> bool:
        return is_bounded and self._size_bytes > 4 * PAGE_SIZE_BYTES

    def _committed_lsn(self) -> int:
        """Return a position in the WAL that is past all commits that queries see now.

        An asynchronous commit is visible before it is flushed, which takes at most three times `wal_writer_delay`.
        """
        session = self._session
        inserted = parse_lsn(session.value("SELECT pg_current_wal_insert_lsn()"))
        delay_ms = int(session.value("SELECT setting FROM pg_settings WHERE name = 'wal_writer_delay'"))
        for _ in range(4):
            if parse_lsn(session.value("SELECT pg_current_wal_flush_lsn()")) >= inserted:
                break
            threads.sleep(delay_ms)
        return min(inserted, parse_lsn(session.value("SELECT pg_current_wal_flush_lsn()")))

    # ---- the documents

    def _compare_in_halves(self, ids: Sequence[str]) -> Findings:
        """Compare the documents with these ids with their rows. If the rows are too large, split the ids in halves.

        A finding's version consists of the document's etag before and after the rows were read, and of the rows'
        versions. It thus differs if either side has changed.
        """
        jobs.check()
        root = self._root
        with closing(self._database.wide_snapshot()) as snapshot:
            etags = {id: self._etag_of(snapshot, id) for id in ids}
        keys = self._keys_of(ids)
        try:
            rows, failed = self._read(among(self._session, root, keys) if keys else "false", is_bounded=len(ids) > 1)
        except _TooLarge:
            return self._compare_in_halves(ids[: len(ids) // 2]) | self._compare_in_halves(ids[len(ids) // 2 :])
        versions = _versions(root, rows)
        findings: Findings = {}
        with closing(self._database.wide_snapshot()) as snapshot:
            row_findings = dict(self._findings(snapshot, rows)) | failed
            ids_with_rows = {lower(id) for id in row_findings}
            possible_keys = set(keys)
            for id in ids:
                finding = row_findings.get(id)
                if lower(id) not in ids_with_rows:
                    finding = self._extra(snapshot, id, key_in_id(root, id) in possible_keys)
                if finding is not None:
                    findings[id] = finding._replace(version=(etags[id], versions.get(id), self._etag_of(snapshot, id)))
        return findings

    def _etag_of(self, snapshot: DocumentSnapshot, id: str) -> int:
        item = find_newest(self._database, snapshot, id)
        return 0 if item is None else item.etag

    def _findings(self, snapshot: DocumentSnapshot, rows: Rows) -> Iterator[tuple[str, Finding | None]]:
        for key, values in rows[self._root][()].items():
            id = document_id(self.name, key)
            try:
                yield id, self._finding(snapshot, id, key, values, rows)
            except RowFailed as error:
                yield id, Finding(Kind.FAILED, str(error))

    def _finding(self, snapshot: DocumentSnapshot, id: str, key: Key, values: Values, rows: Rows) -> Finding | None:
        root = self._root
        if not is_possible_id(id):
            raise RowFailed("its id is too long")
        document = snapshot.get(id)
        if document is None:
            item = find_newest(self._database, snapshot, id)
            is_conflict = item is not None and item.kind == "CONFLICT"
            return IN_CONFLICT if is_conflict else Finding(Kind.MISSING, "the document")
        if document.collection != root.collection and lower(document.collection) != lower(root.collection):
            raise RowFailed(f"a document of the collection '{document.collection}' has its id")
        if document.id != id and normal_key(root, key_in_id(root, document.id)) != normal_key(root, key):
            raise RowFailed(f"the document '{document.id}' has its id, since ids are case-insensitive")
        differences = self._differences(id, root, (key,), values, decode(document.json), rows)
        findings = list(islice(differences, 10))
        if not findings:
            return None
        obstacle = "with a script on an embedded table, the task would remove the properties that are not mapped"
        return combined(findings)._replace(obstacle=obstacle if root.has_embedded_scripts else "")

    def _differences(
        self,
        id: str,
        table: MappedTable,
        keys: Keys,
        values: Values,
        item: Body,
        rows: Rows,
    ) -> Iterator[Finding]:
        """Compare a row with its document or item, and then the rows that it embeds."""
        for name, value in table.fields(values).items():
            stored = item.get(name, ABSENT)
            is_plainly_same = type(value) is type(stored) and type(value) not in (list, dict) and value == stored
            if not is_plainly_same and not self._is_ignored(name) and not is_same_value(value, stored):
                yield Finding(Kind.DIFFERENT, attachment_prefix(table, keys) + name)
        for column in table.attachments:
            name, text = attachment_prefix(table, keys) + column.name, values[column.column]
            content, _ = self._holdings.attachment(id, name) or (None, "")
            expected = None if text is None else table.content(column.column, text)[0]
            if content != expected and not self._is_ignored(column.name):
                yield Finding(Kind.DIFFERENT, f"attachment {name}")
        for child in table.children:
            if self._is_ignored(child.name):
                continue
            listed = child.items(item)
            items = {normal_key(child, child.key_of(stored_item)): stored_item for stored_item in listed}
            embedded = rows[child].get(_place(table, keys), {})
            if child.definition.type == "Value":  # it holds any one of its rows
                held = {key: row for key, row in embedded.items() if normal_key(child, key) in items}
                embedded = held or dict(islice(embedded.items(), 1))
            if len(items) < len(listed):
                yield Finding(Kind.EXTRA, f"a repeated item in {child.name}")
            for key, row in embedded.items():
                if (stored := items.pop(normal_key(child, key), None)) is None:
                    yield Finding(Kind.MISSING, f"item {attachment_prefix(child, (*keys, key))[:-1]}")
                else:
                    yield from self._differences(id, child, (*keys, key), row, stored, rows)
            if not child.definition.on_delete.ignore_deletes:
                for key in items:  # What is left has no row.
                    yield Finding(Kind.EXTRA, f"item {attachment_prefix(child, (*keys, key))[:-1]}")

    def _extra(self, snapshot: DocumentSnapshot, id: str, is_possible_key: bool) -> Finding | None:
        """Return the finding for an id without a row. If its properties give another id, it is never deleted."""
        root = self._root
        document = snapshot.get(id) if is_possible_id(id) else None
        if document is None or lower(document.collection) != lower(self.name):
            return None
        if root.definition.on_delete.ignore_deletes:
            return None
        body = decode(document.json)
        if may_have_former_key(root, id, body):
            return Finding(Kind.EXTRA, "the document", "it does not fit the mapping of the key", is_unknown=True)
        if not is_possible_key or key_of_document(root, id, body) is None:
            self._unmatched_count += 1
            self._unmatched_example = id
            return None
        return Finding(Kind.EXTRA, "the document", SHARED if self._is_shared else "", is_unknown=True)

    def _is_ignored(self, name: str) -> bool:
        return name in self._assigned or to_lower(name) in self._ignored


def _add_rows(
    table: MappedTable,
    columns: Sequence[str],
    piece: Sequence[Sequence[str | None]],
    rows: dict[Keys, dict[Key, Values]],
    failed: Findings,
) -> None:
    """Add the rows of a piece to `rows`. One with a NULL or repeated key gives a finding in `failed`."""
    for row in zip(*piece, strict=True):
        values = dict(zip(columns, row, strict=True))
        try:
            keys = table.keys(values)
        except RowFailed as error:
            id = document_id(table.collection, table.root_key(values) or ())
            failed[id] = Finding(Kind.FAILED, f"a row of {table.source.title}: {error}")
            continue
        if keys is None:
            continue
        siblings = rows[_place(table.parent, keys[:-1]) if table.parent else ()]
        if keys[-1] in siblings:
            detail = f"several rows of {table.source.title} have the same key"
            failed[document_id(table.collection, keys[0])] = Finding(Kind.FAILED, detail, "the key is not unique")
        siblings[keys[-1]] = values


def _hash_of(id: str) -> int:
    return hash(lower(id))


def _place(table: MappedTable, keys: Keys) -> Keys:
    """Return the keys of a row and of its ancestors in their normal spelling."""
    return tuple(map(normal_key, table.chain, keys))


def _versions(root: MappedTable, rows: Rows) -> dict[str, int]:
    """Return a hash of the versions of all rows of each document."""
    versions: dict[Key, list[str]] = defaultdict(list)
    for places in rows.values():
        for place, embedded in places.items():
            for key, values in embedded.items():
                versions[place[0] if place else normal_key(root, key)].append(values[_VERSION] or "")
    ids = {document_id(root.collection, key): normal_key(root, key) for key in rows[root][()]}
    return {id: hash(tuple(sorted(versions[key]))) for id, key in ids.items()}
