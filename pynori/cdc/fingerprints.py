"""Detects changes to a table's rows that the replication stream does not report.

They are caused by migrations that rewrite or rename values, by partitions that are attached or detached with their
rows, and by periods in which the table was not published. Nor does the stream tell of a period in which a key was not
unique, when the deletion of one row removes the document or item of another.

An `Observation` is what the catalog says about a table now. A `Fingerprint` is a digest of an observation, which the
state stores so that later observations can be compared with it.

PostgreSQL gives a catalog row a new `xmin` whenever it changes, so even a change that has been reverted leaves a trace.
That `xmin` is called the row's *version* here. In doubt a table counts as changed, since a needless load costs only
time.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from pynori.cdc.catalog import SourceChanged, UniqueIndex, json_text, read_unique_indexes
from pynori.cdc.mapping import MappedTable, encode
from pynori.cdc.publications import Listing, read_listings
from pynori.sql.postgresql import Session

# ATTACH PARTITION updates the row of each column. One that is as old as a system column was never attached.
_STORAGE = """
SELECT c.oid, json_build_array(
  c.relfilenode::int8,
  ARRAY(SELECT xmin::text FROM pg_inherits WHERE inhrelid = c.oid ORDER BY inhseqno),
  (SELECT json_object_agg(attname, xmin::text) FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0),
  COALESCE((SELECT json_object_agg(attname, d.oid::int8) FROM pg_attribute JOIN pg_attrdef d
            ON adrelid = attrelid AND adnum = attnum WHERE attrelid = c.oid AND attgenerated <> ''), '{}'),
  EXISTS (SELECT FROM pg_attribute a JOIN pg_attribute s ON s.attrelid = a.attrelid AND s.attname = 'ctid'
          WHERE a.attrelid = c.oid AND a.attnum > 0 AND a.xmin = s.xmin AND a.cmin = s.cmin))
FROM pg_class c WHERE c.oid = ANY(ARRAY(SELECT json_array_elements_text($1)::oid))
"""
# The enums and composite types within each type: through domains, arrays, ranges, multiranges and fields.
_TYPE_PARTS = """
WITH RECURSIVE parts(whole, part) AS (
  SELECT id::oid, id::oid FROM json_array_elements_text($1) id
  UNION
  SELECT whole, inner_type FROM parts JOIN pg_type t ON t.oid = part, LATERAL (
    SELECT t.typbasetype UNION ALL SELECT t.typelem
    UNION ALL SELECT rngsubtype FROM pg_range r
              WHERE t.typtype IN ('r', 'm') AND t.oid::text IN (rngtypid::text, to_jsonb(r) ->> 'rngmultitypid')
    UNION ALL SELECT atttypid FROM pg_attribute WHERE attrelid = t.typrelid AND attnum > 0) i(inner_type)
  WHERE inner_type <> 0)
SELECT whole, e.oid, e.xmin::text FROM parts JOIN pg_enum e ON enumtypid = part
UNION ALL
SELECT whole, NULL, concat(attrelid, ' ', attnum) FROM parts JOIN pg_type t ON t.oid = part
JOIN pg_attribute ON attrelid = t.typrelid AND attnum > 0 AND NOT attisdropped
"""
_HAS_ROWS = "SELECT bool_or(pg_relation_size(relid) > 0) FROM pg_partition_tree($1::oid)"


class ScriptColumn(msgspec.Struct, array_like=True, frozen=True):
    """Digests of a column that only scripts read. They are kept apart, since a script may change without a reload."""

    definition: str
    versions: str
    labels: tuple[int, str]


class Fingerprint(msgspec.Struct, rename="pascal", frozen=True, omit_defaults=True):
    """Digests of one mapped table, whose size does not grow with its partitions. FORMAT.md describes the fields."""

    definition: str
    labels: tuple[int, str]
    partitions: tuple[int, str]
    files: str
    columns: str
    script_columns: dict[str, ScriptColumn] = {}  # by name
    key_oids: list[int] | None = None  # None: they were not recorded


class _Storage(msgspec.Struct, array_like=True, frozen=True):
    """The catalog's facts about one physical table, which may be a partition or an inheriting table."""

    # The relfilenode. It equals the oid until the table is rewritten or truncated, and is 0 if it is partitioned.
    file: int
    links: tuple[str, ...]  # the versions of its rows in pg_inherits
    columns: dict[str, str]  # the versions of its rows in pg_attribute
    expressions: dict[str, int]  # by generated column
    is_created_in_place: bool  # by PARTITION OF, so all its rows were published


class _TypeParts(NamedTuple):
    labels: dict[int, str]  # by oid, the version of each label of an enum
    fields: list[str]  # of composite types


class _ObservedColumn(NamedTuple):
    """What the catalog says now of a column that only scripts read."""

    definition: str
    versions: str
    labels: Mapping[int, str]


_ABSENT = _ObservedColumn("", "", {})  # stands for a column that the table lacks


@dataclass(frozen=True, slots=True)
class Observation:
    """What the catalog says of one mapped table now."""

    definition: str
    labels: Mapping[int, str]
    partitions: Mapping[int, _Storage]
    files: str
    columns: str
    may_be_unlogged: bool  # for a while: only a publication that names the table prevents it
    script_columns: Mapping[str, _ObservedColumn]  # by name
    reads_any_column: bool  # a script does not say which columns it reads
    key_oids: frozenset[int]  # of the indexes that make its key unique

    def fingerprint(self) -> Fingerprint:
        """Return the digests to store.

        The highest oids of enum labels and partitions are included. A later comparison can then tell new labels and
        partitions, which may be harmless, from changes to the known ones.
        """
        last_partition = max(self.partitions, default=0)
        partitions = last_partition, self._partitions_digest(last_partition)
        script_columns = {
            name: ScriptColumn(column.definition, column.versions, _labels_fingerprint(column.labels))
            for name, column in self.script_columns.items()
        }
        labels = _labels_fingerprint(self.labels)
        key_oids = sorted(self.key_oids)
        return Fingerprint(self.definition, labels, partitions, self.files, self.columns, script_columns, key_oids)

    def why_changed(self, session: Session, before: Fingerprint) -> str:
        """Return why the rows may have changed unseen since a fingerprint was taken, or "" if they have not."""
        if self.definition != before.definition:
            return "its columns, the tables that inherit from it, or its publication have changed"
        if before.key_oids is not None and self._has_other_key_indexes(before.key_oids):
            return "the unique index or constraint of its key has been added, dropped or replaced"
        last_partition, partitions_digest = before.partitions
        if _has_renamed_label(self.labels, before.labels):
            return "a value of an enum has been renamed"
        if self._partitions_digest(last_partition) != partitions_digest:
            return "a partition has been attached, detached, dropped, truncated or rewritten"
        for oid, storage in self.partitions.items():
            if oid > last_partition and _may_have_unseen_rows(session, oid, storage):
                return "a partition has been attached"
        # VACUUM FULL changes only the file, and SET NOT NULL only the column.
        is_suspect = self.columns != before.columns or self.may_be_unlogged
        for name, earlier in before.script_columns.items():
            present = self.script_columns.get(name, _ABSENT if self.reads_any_column else None)
            if present is None:  # no script reads it any more
                continue
            if present.definition != earlier.definition or _has_renamed_label(present.labels, earlier.labels):
                return f"the column '{name}', which a script reads, has changed"
            is_suspect |= present.versions != earlier.versions
        return "it has been rewritten" if self.files != before.files and is_suspect else ""

    def _has_other_key_indexes(self, before: Sequence[int]) -> bool:
        """Return whether the key is or was unique, but no index has kept it so all the time."""
        return bool(self.key_oids or before) and self.key_oids.isdisjoint(before)

    def _partitions_digest(self, last_oid: int) -> str:
        known = sorted(oid for oid in self.partitions if oid <= last_oid)
        return _digest([(oid, self.partitions[oid].links, self.partitions[oid].file) for oid in known])


def observe(session: Session, roots: Sequence[MappedTable], publication: str) -> dict[MappedTable, Observation]:
    """Read what the catalog says of all mapped tables, with four queries. Raises: SourceChanged."""
    tables = [table for root in roots for table in root.walk()]
    oids = {member.oid for table in tables for member in table.source.members}
    rows = session.query(_STORAGE, json_text(list(oids)))
    storage = {int(oid or 0): msgspec.json.decode(text or "", type=_Storage) for oid, text in rows}
    published = read_listings(session, {member.oid for table in tables for member in table.source.published_members})
    listings = {oid: by_name[publication] for oid, by_name in published.items() if publication in by_name}
    types = _read_type_parts(session, {column.type_oid for table in tables for column in table.source.columns})
    indexes = read_unique_indexes(session, {table.source.oid for table in tables})
    return {table: _observation(table, storage, listings, types, indexes) for table in tables}


def _observation(
    table: MappedTable,
    storage: Mapping[int, _Storage],
    listings: Mapping[int, Listing],
    types: Mapping[int, _TypeParts],
    indexes: Mapping[int, Sequence[UniqueIndex]],
) -> Observation:
    source = table.source
    columns = [column for column in source.columns if column.name in table.used_columns]
    names = [column.name for column in columns]
    present = {member.oid: storage[member.oid] for member in source.members if member.oid in storage}
    published = {member.oid: present[member.oid] for member in source.published_members if member.oid in present}
    table_listings = [listings.get(oid, Listing("")) for oid in published]
    definition = [
        [(column.name, column.number, sorted(types[column.type_oid].fields)) for column in columns],
        [(oid, stored.links, [stored.expressions.get(name) for name in names]) for oid, stored in published.items()],
        [(listing.version, listing.table_entries, listing.schema_entries) for listing in table_listings],
        table.casts,
        table.link_casts,
        table.free_scales,
    ]
    if table.other_columns:  # The digest of the mapping has the names and types of the listed columns only.
        definition.append([table.other_columns, [column.type_oid for column in columns]])
    scripted = [
        column
        for column in source.columns
        if column.name not in table.used_columns and (table.script_names is None or column.name in table.script_names)
    ]
    script_columns = dict.fromkeys(sorted((table.script_names or set()).difference(names)), _ABSENT)
    for column in scripted:
        expressions = [stored.expressions.get(column.name) for stored in published.values()]
        script_columns[column.name] = _ObservedColumn(
            _digest([column.number, column.type_oid, sorted(types[column.type_oid].fields), expressions]),
            _digest([stored.columns.get(column.name) for stored in published.values()]),
            types[column.type_oid].labels,
        )
    return Observation(
        definition=_digest(definition),
        labels={oid: version for column in columns for oid, version in types[column.type_oid].labels.items()},
        partitions={oid: stored for oid, stored in present.items() if oid not in published},
        files=_digest([stored.file for stored in published.values()]),
        columns=_digest([[stored.columns.get(name) for name in names] for stored in published.values()]),
        may_be_unlogged=not all(listing.table_entries for listing in table_listings),
        script_columns=script_columns,
        reads_any_column=table.script_names is None,
        key_oids=_key_oids(table, indexes.get(source.oid, ())),
    )


def _key_oids(table: MappedTable, indexes: Sequence[UniqueIndex]) -> frozenset[int]:
    """Return the oids of the indexes on which the run relies for a unique key. Raises: SourceChanged."""
    if not table.is_unique:
        return frozenset()
    covering = [index for index in indexes if set(index.columns) <= set(table.place_columns)]
    if not covering:
        raise SourceChanged
    return frozenset(oid for index in covering for oid in index.oids)


def _read_type_parts(session: Session, oids: Iterable[int]) -> dict[int, _TypeParts]:
    types = {oid: _TypeParts({}, []) for oid in oids}
    for type_oid, label_oid, text in session.query(_TYPE_PARTS, json_text(list(types))):
        if label_oid is None:
            types[int(type_oid or 0)].fields.append(text or "")
        else:
            types[int(type_oid or 0)].labels[int(label_oid)] = text or ""
    return types


def _may_have_unseen_rows(session: Session, oid: int, partition: _Storage) -> bool:
    """Return whether a new partition may hold rows that the stream has never delivered."""
    if partition.file not in (0, oid):
        return True
    return not partition.is_created_in_place and session.value(_HAS_ROWS, str(oid)) == "t"


def _labels_fingerprint(labels: Mapping[int, str]) -> tuple[int, str]:
    """Return the highest oid of some enum labels, and the digest of their versions."""
    return max(labels, default=0), _digest(sorted(labels.items()))


def _has_renamed_label(labels: Mapping[int, str], before: tuple[int, str]) -> bool:
    """Return whether the labels that a fingerprint covers have changed. Those that were added later do not count."""
    last_oid, digest = before
    return _digest(sorted((oid, version) for oid, version in labels.items() if oid <= last_oid)) != digest


def _digest(value: object) -> str:
    return hashlib.blake2b(encode(value), digest_size=8).hexdigest()
