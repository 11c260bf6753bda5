"""Compares the documents of an ETL script with the rows of its SQL tables.

The columns that the task writes count: those that a row is loaded with, and those that it resets to their defaults. A
row that the task deletes and inserts again has all its other columns reset. An insert-only table must have a document's
rows, and may have more.

A *stray* is an id that has rows, although the script reads no document with that id. `outgoing.py` describes the
methods of a comparison.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import closing
from itertools import compress
from typing import Final, NamedTuple

from pynori_core.documents import DocumentSnapshot

from pynori.documents.stream.readers import Departure
from pynori.etl.script import Entry
from pynori.etl.source import Change, is_possible_id
from pynori.etl.targets.base import Refused
from pynori.etl.targets.dialects import Column, Relation
from pynori.etl.targets.sql import Rows, SqlTarget, Table
from pynori.etl.targets.sql_tables import Fields, TableChange, TargetTable
from pynori.letters import to_lower
from pynori.text.filters import lower
from pynori.verify.outgoing import PAGE_ITEMS, OutgoingComparison, Sides
from pynori.verify.readers import READERS, Group, Reader, Row
from pynori.verify.report import Finding, Kind, combined, unverified
from pynori.verify.verification import Findings

SURPLUS_ROWS_MAX: Final = 100_000  # how many rows beyond the expected ones are read for a page
_ALL_ROWS: Final = 2**31


class _ReadTarget(SqlTarget):
    """Gives access to the task's own conversion of loads to rows, with a connection that only reads."""

    dialects = READERS

    @property
    def tables(self) -> list[Table]:
        return self._tables

    @property
    def reader(self) -> Reader:
        self.open()
        assert isinstance(self._dialect, Reader)
        return self._dialect

    def relation(self, table: Table) -> Relation:
        return self._relation(table)

    def target_table(self, table: Table) -> TargetTable:
        return self._target_table(table)

    def rows(self, entries: Sequence[Entry]) -> dict[Table, Rows]:
        """Return the rows with the contents of their attachments. Raises: Refused."""
        rows = self._rows(entries)
        for groups in rows.values() if self._has_attachments else ():
            for names, (ids, fields) in groups.items():
                groups[names] = ids, self._with_attachments(ids, fields)
        return rows


class _Expected(NamedTuple):
    """A row, and the positions of the values that are compared."""

    row: Row
    positions: tuple[int, ...]


class TableComparison(OutgoingComparison):
    """Compares the rows that a script would write with those that its SQL tables have.

    `compare_entries` starts from source documents, and finds their missing, extra and different rows. `compare_strays`
    starts from the ids in the tables, and finds rows that no document accounts for.
    """

    def __init__(self, sides: Sides) -> None:
        self._target = _ReadTarget(sides.setting)
        super().__init__(sides, self._target)
        # The tables whose rows the task keeps up to date.
        self._replaced = [table for table in self._target.tables if not table.is_insert_only]
        self._respellings = sides.respellings
        self._defaults: dict[Table, dict[str, str]] = {}  # see `_known_defaults`; read once for each page
        self._uncompared: dict[str, set[str]] = defaultdict(set)  # omitted columns as table.column, by the reason

    def close(self) -> None:
        self._target.close()

    def field_names(self) -> set[str]:
        with self._target.reader.transaction(keeps=False):
            return {to_lower(name) for table in self._target.tables for name in self._target.relation(table).columns}

    def compare_entries(self, entries: Sequence[Entry]) -> Findings:
        findings: Findings = {}
        self._defaults = {}
        for part in self._target.parts(entries):
            findings |= self._compare_part(part)
        return findings

    def stray_pages(self) -> Iterator[list[str]]:
        """Yield pages of the strays in all tables except insert-only ones. A stray in several tables comes once."""
        reader = self._target.reader
        for index, table in enumerate(self._replaced):
            with reader.transaction(keeps=False):
                relation = self._target.relation(table)
            for ids in reader.id_pages(relation, PAGE_ITEMS):
                strays = self.strays_among(ids)
                earlier = self._tables_with(strays, self._replaced[:index])
                yield [id for id in strays if id not in earlier]

    def compare_strays(self, ids: Sequence[str]) -> Findings:
        findings: Findings = {}
        spellings: dict[str, str] = {}  # the document's own id, for each stray that differs from it only in case
        with closing(self.database.snapshot()) as snapshot:
            for id in ids:
                item = snapshot.newest(id) if is_possible_id(id) else None
                is_own = item is not None and self.source.has(item.collection)
                if self.is_exempt(item):
                    continue
                if item is not None and is_own and item.kind == "DOCUMENT":
                    spellings[id] = item.id
                obstacle = "" if is_own else self.other_claim(snapshot, [id])
                findings[id] = Finding(Kind.EXTRA, "", obstacle, is_unknown=not is_own)
        tables_by_id = self._tables_with(list(findings), self._replaced)
        # Where an id column ignores case, the document's own id selects these rows too, so they are not strays.
        owned_tables_by_id = self._tables_with(list(spellings.values()), self._replaced)
        for id, finding in list(findings.items()):
            names = [name for name in tables_by_id.get(id, ()) if name not in owned_tables_by_id.get(id, ())]
            if not names:
                del findings[id]
                continue
            is_repeated = id in spellings and self._replaced != self._target.tables
            obstacle = "the rows of an insert-only table would be repeated" if is_repeated else finding.obstacle
            findings[id] = finding._replace(detail=f"rows in {', '.join(names)}", obstacle=obstacle)
            if respelling := self._respellings.get(self.name):
                findings[id] = unverified(findings[id], respelling)._replace(is_unknown=finding.is_unknown)
        return findings

    def changes_for_stray(self, snapshot: DocumentSnapshot, id: str) -> list[Change]:
        """Return a deletion, followed by the id's document if it exists.

        In a case-insensitive table, the deletion also removes the rows of that document.
        """
        document = snapshot.get(id) if is_possible_id(id) else None
        departure = Departure(0, id, next(iter(self.transform.collections), ""), "")
        return [departure, document] if document and self.source.has(document.collection) else [departure]

    def can_repairs_cascade(self) -> bool:
        reader = self._target.reader
        with reader.transaction(keeps=False):
            names = [self._target.relation(table).quoted for table in self._replaced]
            return any(reference.follows_deletion for name in names for reference in reader.catalog.references(name))

    def notes(self) -> list[str]:
        names = [table.name for table in self._target.tables if table.is_insert_only]
        notes = super().notes() + [f"Extra rows are allowed in the insert-only table {name}." for name in names]
        for reason, columns in sorted(self._uncompared.items()):
            notes.append(f"Compared only where the script gives a value, {reason}: {', '.join(sorted(columns))}.")
        return notes

    def _tables_with(self, ids: Sequence[str], tables: Sequence[Table]) -> dict[str, list[str]]:
        """Look up the ids in the tables, and return the names of the tables that have rows for each.

        The result's keys are the ids as the rows spell them, which may differ from `ids`, for example in case.
        """
        names: dict[str, list[str]] = defaultdict(list)
        if ids and tables:
            reader = self._target.reader
            with reader.transaction(keeps=False):
                for table in tables:
                    for id in reader.spellings(self._target.relation(table), ids):
                        names[id].append(table.name)
        return names

    def _compare_part(self, entries: Sequence[Entry]) -> Findings:
        """Compare the rows of some entries in all tables, within one transaction."""
        ids = [change.id for change, _ in entries]
        findings_by_id: dict[str, list[Finding]] = defaultdict(list)
        inserted: set[str] = set()  # the ids that have some of their rows in an insert-only table
        with self._target.reader.transaction(keeps=False):
            for table, rows in self._target.rows(entries).items():
                findings, absent = self._compare_table(table, ids, rows)
                for id, finding in findings.items():
                    findings_by_id[id].append(finding)
                if table.is_insert_only:
                    inserted |= {id for owners, _ in rows.values() for id in owners} - absent
        obstacle = "the rows that an insert-only table has of it would be repeated"
        return {
            id: combined(findings_by_id[id])._replace(obstacle=obstacle if id in inserted else "")
            for id in findings_by_id
        }

    def _compare_table(self, table: Table, ids: Sequence[str], rows: Rows) -> tuple[Findings, set[str]]:
        """Compare the expected rows of some documents with those of one table. Raises: Refused.

        Return the findings by id, and the ids of which the table has none of the expected rows.
        """
        reader, relation = self._target.reader, self._target.relation(table)
        groups = self._compared_groups(table, rows)
        columns_by_group = [[*reader.columns_of(relation, group.rows[0]), *group.defaults] for group in groups]
        columns = list(dict.fromkeys(column for group in columns_by_group for column in group))
        if len(groups) == 1 and reader.has_exactly(relation, columns, ids, groups[0]):
            return {}, set()
        converted = reader.converted(relation, columns, groups) if groups else []
        if not table.is_insert_only and _is_respelled(converted, ids):
            column = f"the column {relation.id_column.name} of {table.name}"
            self._respellings[self.name] = f"{column} changes ids, so the rows may belong to a document with another id"
        count_max = sum(map(len, converted)) + SURPLUS_ROWS_MAX if len(ids) > 1 else _ALL_ROWS
        stored = reader.stored(relation, columns, ids, count_max)
        if len(stored) > count_max:
            raise Refused("the documents have too many rows to be read together")
        differing = _differing_keys(converted, stored)
        if not differing:
            return {}, set()
        expected_by_key: dict[str, list[_Expected]] = defaultdict(list)
        for group, loaded_columns in zip(converted, columns_by_group, strict=True):
            # A row begins with its id, and the columns follow.
            positions = tuple(columns.index(column) + 1 for column in loaded_columns)
            for row in group:
                expected_by_key[lower(row[0])].append(_Expected(row, positions))
        stored_by_key: dict[str, list[Row]] = defaultdict(list)
        for row in stored:
            stored_by_key[lower(row[0])].append(row)
        ids_by_key = {lower(id): id for id in ids}
        findings: Findings = {}
        absent: set[str] = set()
        for key in differing:
            missing, extra = _unmatched(expected_by_key[key], stored_by_key[key])
            if not missing and (not extra or table.is_insert_only):
                continue
            if key in ids_by_key:
                findings[ids_by_key[key]] = _finding(table, columns, missing, extra)
                if len(missing) == len(expected_by_key[key]):
                    absent.add(ids_by_key[key])
            elif missing:  # extra rows of another id are strays
                raise Refused(f"the column {relation.id_column.name} of {table.name} changes the id")
        return {id: findings[id] for id in ids if id in findings}, absent

    def _compared_groups(self, table: Table, rows: Rows) -> list[Group]:
        """Group the rows by the columns that are compared. Raises: Refused."""
        groups = []
        for ids, group_rows, defaults in self._groups_with_defaults(table, rows):
            names = [*group_rows[0], *(column.name for column in defaults)]
            is_stable = self.volatile_by_id.keys().isdisjoint(ids)
            if is_stable and not any(self.is_ignored(ids[0], table.name, name) for name in names):
                groups.append(Group(ids, group_rows, defaults))
            else:
                groups += self._without_ignored(table, Group(ids, group_rows, defaults))
        return groups

    def _groups_with_defaults(self, table: Table, rows: Rows) -> Iterator[Group]:
        """Group the rows by their fields and by the way in which the task would write them. Raises: Refused."""
        target_table = self._target.target_table(table)
        if table.is_insert_only:
            for ids, group_rows in rows.values():
                omitted = target_table.omitted_columns(group_rows[0])
                self._note(table, omitted, "since the table is insert-only")
                yield Group(ids, group_rows, {})
            return
        replaced_ids = _replaced_ids(target_table, rows)
        for ids, group_rows in rows.values():
            for is_replaced in (False, True):
                is_chosen = [(id in replaced_ids) == is_replaced for id in ids]
                if any(is_chosen):
                    defaults = self._reset_defaults(table, group_rows[0], is_replaced)
                    yield Group(list(compress(ids, is_chosen)), list(compress(group_rows, is_chosen)), defaults)

    def _reset_defaults(self, table: Table, row: Fields, is_replaced: bool) -> dict[Column, str]:
        """Return the columns that the task resets when it writes this row, with their defaults if those are known."""
        target_table = self._target.target_table(table)
        columns = target_table.omitted_columns(row) if is_replaced else target_table.reset_columns(row)
        if columns and table not in self._defaults:
            self._defaults[table] = _known_defaults(self._target.reader, target_table)
        defaults = self._defaults.get(table, {})
        self._note(
            table, [column for column in columns if column.name not in defaults], "for lack of a constant default"
        )
        if not is_replaced and target_table.layout.has_policies:
            kept = [column for column in target_table.omitted_columns(row) if column not in columns]
            self._note(table, kept, "since row-level security decides whether a row is replaced")
        return {column: defaults[column.name] for column in columns if column.name in defaults}

    def _note(self, table: Table, columns: Sequence[Column], reason: str) -> None:
        for column in columns:
            self._uncompared[reason].add(f"{table.name}.{column.name}")

    def _without_ignored(self, table: Table, group: Group) -> list[Group]:
        """Return the rows without the columns that are not compared, grouped by those that are left."""
        groups: dict[tuple[str | Column, ...], Group] = {}
        for id, row in zip(group.ids, group.rows, strict=True):
            kept = {name: value for name, value in row.items() if not self.is_ignored(id, table.name, name)}
            volatile = {to_lower(name) for name in self.volatile_by_id.get(id, {}).get(to_lower(table.name), ())}
            defaults = {
                column: default
                for column, default in group.defaults.items()
                if to_lower(column.name) not in volatile and not self.is_ignored(id, table.name, column.name)
            }
            kept_group = groups.setdefault((*kept, *defaults), Group([], [], defaults))
            kept_group.ids.append(id)
            kept_group.rows.append(kept)
        return list(groups.values())


def _known_defaults(reader: Reader, table: TargetTable) -> dict[str, str]:
    """Return the SQL for the value of each column that a row omits, by name, as far as it can be foreseen."""
    if table.layout.is_view:  # it does not show the defaults of its table
        return {}
    defaults = table.constant_defaults
    others = defaults.keys() - {column.name for column in table.script_columns}
    if others - {table.relation.id_column.name} and reader.has_triggers(table.relation):
        return {name: default for name, default in defaults.items() if name not in others}
    return defaults


def _replaced_ids(table: TargetTable, rows: Rows) -> set[str]:
    """Return the documents whose rows the task would delete and insert again, if that resets more than an update.

    The task plans by the fields of all rows in a batch. Documents whose rows have the same fields are therefore
    planned together, which gives the result of sending each alone. Raises: Refused.
    """
    groups = list(rows.values())
    if all(set(table.omitted_columns(first)) == set(table.reset_columns(first)) for _, (first, *_) in groups):
        return set()
    rows_by_id: dict[str, dict[int, list[Fields]]] = defaultdict(lambda: defaultdict(list))
    for number, (ids, group_rows) in enumerate(groups):
        for id, row in zip(ids, group_rows, strict=True):
            rows_by_id[id][number].append(row)
    ids_by_numbers: dict[tuple[int, ...], list[str]] = defaultdict(list)
    for id, rows_by_number in rows_by_id.items():
        ids_by_numbers[tuple(rows_by_number)].append(id)
    replaced_ids: set[str] = set()
    for numbers, ids in ids_by_numbers.items():
        owned = ([(id, row) for id in ids for row in rows_by_id[id][number]] for number in numbers)
        batch = [([id for id, _ in pairs], [row for _, row in pairs]) for pairs in owned]
        replaced_ids.update(TableChange(table, ids, batch).replaced_ids())
    return replaced_ids


def _is_respelled(converted: Sequence[list[Row]], ids: Sequence[str]) -> bool:
    """Return whether the table would store one of the ids in a form that differs in more than case."""
    spellings = {row[0] for rows in converted for row in rows}.difference(ids)
    return bool(spellings) and not set(map(lower, spellings)) <= set(map(lower, ids))


def _differing_keys(converted: Sequence[list[Row]], stored: list[Row]) -> set[str]:
    """Return the ids, in lower case, whose expected and stored rows may differ.

    Rows that are not compared in all columns may be among them although they are equal.
    """
    expected = Counter(row for rows in converted for row in rows)
    return {lower(row[0]) for row, _ in expected.items() ^ Counter(stored).items()}


def _unmatched(expected: Sequence[_Expected], stored: Sequence[Row]) -> tuple[list[_Expected], list[Row]]:
    """Pair the rows of one document, and return those of each side that are left.

    Expected rows that specify more columns are paired first.
    """
    missing: list[_Expected] = []
    left = list(stored)
    for positions in sorted({row.positions for row in expected}, key=len, reverse=True):
        candidates: dict[Row, list[Row]] = defaultdict(list)
        for row in left:
            candidates[tuple(row[position] for position in positions)].append(row)
        for wanted in expected:
            if wanted.positions == positions:
                if equal := candidates.get(tuple(wanted.row[position] for position in positions)):
                    equal.pop()
                else:
                    missing.append(wanted)
        left = [row for rows in candidates.values() for row in rows]
    return missing, left


def _finding(table: Table, columns: Sequence[Column], missing: Sequence[_Expected], extra: Sequence[Row]) -> Finding:
    """Describe the unpaired rows of one document.

    If both sides have some, name the columns in which the first missing row differs from the most similar extra row.
    """
    if not missing or not extra:
        count = len(missing) or len(extra)
        return Finding(
            Kind.MISSING if missing else Kind.EXTRA, f"{count} {'rows' if count > 1 else 'row'} in {table.name}"
        )
    wanted, positions = missing[0]
    differences = ([position for position in positions if wanted[position] != row[position]] for row in extra)
    names = (columns[position - 1].name for position in min(differences, key=len))
    return Finding(Kind.DIFFERENT, f"{table.name} ({', '.join(names)})")
