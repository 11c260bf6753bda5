"""Reads which publications include a table, and predicts whether PostgreSQL lets the application update it.

A *publication* is PostgreSQL's named set of tables whose changes are replicated. A table's *replica identity* is the
set of columns by which an updated or deleted row is identified. PostgreSQL accepts any combination of the two, and then
refuses every UPDATE and DELETE on the table if they do not fit together. `refusals` reproduces its rules, so that a
combination can be checked in advance, without a lock or a privilege.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from pynori.cdc.catalog import Identity, Member, json_text
from pynori.sql.postgresql import Session

MARK = "Created by a Pynori CDC sink, and dropped with it"  # The comment that marks a task's own publication.
GENERATED_COLUMNS_VERSION = 18  # can publish stored generated columns, and demands it of those in a replica identity
_COLUMN_LISTS_VERSION = 15  # also brought row filters, and publications of schemas

_PUBLICATION = """
SELECT json_build_array(
  pubname, pubinsert AND pubupdate AND pubdelete AND pubtruncate,
  obj_description(oid, 'pg_publication') IS NOT DISTINCT FROM $2,
  to_jsonb(p) ->> 'pubgencols' IS NOT DISTINCT FROM 's',
  ARRAY(SELECT prrelid::int8 FROM pg_publication_rel WHERE prpubid = p.oid))
FROM pg_publication p WHERE pubname = $1
"""
_PUBLISHED = """
SELECT schemaname, tablename, to_jsonb(p) ->> 'rowfilter' FROM pg_publication_tables p WHERE pubname = $1
"""
_SCHEMA_ENTRIES = """
ARRAY(SELECT concat(s.oid, ' ', d.xmin) FROM pg_publication_namespace s
      JOIN pg_class a ON a.relnamespace = s.pnnspid
      JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = a.oid AND d.refobjid = s.pnnspid
      WHERE s.pnpubid = p.oid AND a.oid = ANY(t.lineage) ORDER BY 1)
"""
_COLUMN_LIST = """
(SELECT ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = r.prrelid AND attnum = ANY(r.prattrs::int2[]))
 FROM pg_publication_rel r WHERE r.prpubid = p.oid AND r.prrelid = ANY(t.lineage) AND r.prattrs IS NOT NULL LIMIT 1)
"""
_LISTINGS = """
WITH tables AS MATERIALIZED (
  SELECT id::oid, ARRAY(SELECT relid::oid FROM pg_partition_ancestors(id::oid)) || id::oid AS lineage
  FROM json_array_elements_text($1) id)
SELECT t.id, json_build_array(
  p.pubname, concat(p.oid, ' ', p.xmin), p.pubupdate OR p.pubdelete,
  to_jsonb(p) ->> 'pubgencols' IS NOT DISTINCT FROM 's', {column_list}, e.tables, e.schemas)
FROM tables t, pg_publication p, LATERAL (
  SELECT ARRAY(SELECT json_build_array(r.prrelid::int8, r.oid::int8) FROM pg_publication_rel r
               WHERE r.prpubid = p.oid AND r.prrelid = ANY(t.lineage) ORDER BY r.oid) AS tables,
         {schema_entries} AS schemas) e
WHERE p.puballtables OR cardinality(e.tables) > 0 OR cardinality(e.schemas) > 0 ORDER BY p.oid
"""


class Publication(msgspec.Struct, array_like=True, frozen=True):
    name: str
    is_complete: bool  # it publishes all kinds of changes
    is_marked: bool  # a task has created it
    sends_generated: bool  # the stored generated columns
    table_oids: tuple[int, ...]  # of the tables that it names


class Listing(msgspec.Struct, array_like=True, frozen=True):
    """Describes how one publication includes one table.

    It may name the table itself, an ancestor of it or its schema, or it may be a publication of all tables.
    """

    publication: str
    version: str = ""  # differs after the publication is altered or replaced
    needs_identity: bool = True  # it publishes updates or deletes
    sends_generated: bool = False
    column_list: tuple[str, ...] | None = None
    table_entries: tuple[tuple[int, int], ...] = ()  # the oids of the named table, and of its row in pg_publication_rel
    schema_entries: tuple[str, ...] = ()  # differ after the schema or the table has left and returned


def read_publication(session: Session, name: str) -> Publication | None:
    """Return the publication of this name, if there is one."""
    text = session.value(_PUBLICATION, name, MARK)
    return msgspec.json.decode(text, type=Publication) if text else None


def read_row_filters(session: Session, publication: str) -> dict[tuple[str, str], str | None]:
    """Return the row filter, or None, of each schema and table under whose name a publication sends changes."""
    rows = session.query(_PUBLISHED, publication)
    return {(schema or "", table or ""): row_filter for schema, table, row_filter in rows}


def read_listings(session: Session, oids: Iterable[int]) -> dict[int, dict[str, Listing]]:
    """Return the listings of each of these tables, by the name of the publication."""
    listings: dict[int, dict[str, Listing]] = {oid: {} for oid in oids}
    if session.version >= _COLUMN_LISTS_VERSION:
        statement = _LISTINGS.format(column_list=_COLUMN_LIST, schema_entries=_SCHEMA_ENTRIES)
    else:
        statement = _LISTINGS.format(column_list="NULL", schema_entries="'{}'::text[]")
    for oid, text in session.query(statement, json_text(list(listings))):
        listing = msgspec.json.decode(text or "", type=Listing)
        listings[int(oid or 0)][listing.publication] = listing
    return listings


def refusals(member: Member, identity: Identity, listings: Iterable[Listing], version: int) -> dict[str, str]:
    """Return, by publication, why PostgreSQL would refuse to update a table that has this replica identity."""
    reasons = {
        listing.publication: _refusal(member, identity, listing, version)
        for listing in listings
        if listing.needs_identity
    }
    return {publication: reason for publication, reason in reasons.items() if reason}


def _refusal(member: Member, identity: Identity, listing: Listing, version: int) -> str:
    title = f"the publication '{listing.publication}'"
    if not identity.is_full and not identity.columns:
        return f"{title} has the table, which has no replica identity"
    if listing.column_list is not None:
        is_covered = not identity.is_full and set(identity.columns) <= set(listing.column_list)
        return "" if is_covered else f"{title} has a column list that does not cover the replica identity"
    if version >= GENERATED_COLUMNS_VERSION:
        unsent = member.virtual_columns if listing.sends_generated else member.virtual_columns + member.stored_columns
        for column in unsent:
            if identity.covers([column]):
                return f"{title} does not publish the generated column '{column}'"
    return ""
