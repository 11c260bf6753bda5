"""What a task keeps in PostgreSQL: a publication, replica identities, and a replication slot."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from pynori.cdc.mapping import MappedTable
from pynori.errors import OperationFailed, StatementFailed
from pynori.sql.connections import quote_name
from pynori.sql.postgresql import Session

OWNER = "Owner"  # a field of a definition: the group id of the database for which the names of `Postgres` hold
_MARK = "Created by a Pynori CDC sink, and dropped with it"
_LOCK_TIMEOUT = "SET LOCAL lock_timeout = '2s'"  # the application's statements queue behind one that waits for a lock
_SLOT = """
SELECT confirmed_flush_lsn, active_pid, wal_status = 'lost', plugin = 'pgoutput' AND database = current_database(),
       restart_lsn, CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END
FROM pg_replication_slots WHERE slot_name = $1
"""
_PUBLICATION = """
SELECT pubinsert AND pubupdate AND pubdelete AND pubtruncate, obj_description(oid, 'pg_publication')
FROM pg_publication WHERE pubname = $1
"""
# Row filters came with PostgreSQL 15.
_PUBLISHED = "SELECT schemaname, tablename, to_jsonb(p) ->> 'rowfilter' FROM pg_publication_tables p WHERE pubname = $1"


@dataclass(frozen=True, slots=True)
class Names:
    slot: str
    publication: str


@dataclass(frozen=True, slots=True)
class Slot:
    confirmed_lsn: int
    reader: str  # the id of the process that has it; "": none
    is_lost: bool  # PostgreSQL has removed WAL that it needs
    is_suitable: bool
    held_bytes: int
    end_lsn: int  # of the server's WAL


def names_of(task: Mapping[str, Any], group_id: str, task_id: int) -> Names:
    """A copy of the definition in another database, as after a restore, gets names of its own."""
    given = task.get("Postgres") or {}
    is_own = task.get(OWNER) == group_id
    made = hashlib.blake2b(f"{group_id} {task_id}".encode(), digest_size=8).hexdigest()
    slot, publication = (given.get("SlotName"), given.get("PublicationName")) if is_own else (None, None)
    return Names(slot or f"pynori_cdc_s_{made}", publication or f"pynori_cdc_p_{made}")


def parse_lsn(text: str | None) -> int:
    high, _, low = (text or "0/0").partition("/")
    return int(high, 16) << 32 | int(low, 16)


def format_lsn(lsn: int) -> str:
    return f"{lsn >> 32:X}/{lsn & 0xFFFFFFFF:X}"


def read_slot(session: Session, name: str) -> Slot | None:
    for confirmed, reader, is_lost, is_suitable, restart, end in session.query(_SLOT, name):
        held_bytes = max(0, parse_lsn(end) - parse_lsn(restart or end))
        return Slot(parse_lsn(confirmed), reader or "", is_lost == "t", is_suitable == "t", held_bytes, parse_lsn(end))
    return None


def create_slot(replication: Session, reader: Session, name: str, *, temporary: bool = False) -> int:
    """Returns the position of the new slot, and begins a transaction of `reader` that sees exactly what precedes it.

    It waits for the source's open transactions.
    """
    command = f'CREATE_REPLICATION_SLOT "{name}" {"TEMPORARY " * temporary}LOGICAL pgoutput EXPORT_SNAPSHOT'
    ((_, lsn, snapshot, _),) = replication.query(command, patient=True)
    begin_snapshot(reader)
    reader.query(f"SET TRANSACTION SNAPSHOT {reader.literal(snapshot or '')}")
    if temporary:
        replication.query(f'DROP_REPLICATION_SLOT "{name}"')
    return parse_lsn(lsn)


def begin_snapshot(reader: Session) -> None:
    reader.query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")


def drop_slot(session: Session, name: str) -> None:
    session.query("SELECT pg_drop_replication_slot($1)", name)


def remove(session: Session, names: Names) -> None:
    """Drop the slot, and the publication unless the user has made it. It fails while the slot is in use."""
    if (slot := read_slot(session, names.slot)) is not None and slot.is_suitable:
        drop_slot(session, names.slot)
    if any(comment == _MARK for _, comment in session.query(_PUBLICATION, names.publication)):
        session.query(f"DROP PUBLICATION IF EXISTS {quote_name('postgresql', names.publication)}")


def missing_setup(session: Session, roots: Sequence[MappedTable], publication: str) -> dict[str, set[MappedTable]]:
    """The statements that the source needs, each with the root tables whose changes were not captured without it.

    Identities come first, since PostgreSQL refuses to update a published table that has none.
    """
    statements: dict[str, set[MappedTable]] = {}
    tables = [table for root in roots for table in root.walk()]
    for table in tables:
        for identity in table.source.identities:
            if not identity.is_full and not set(table.place_columns) <= set(identity.columns):
                statements.setdefault(f"ALTER TABLE {identity.sql_name} REPLICA IDENTITY FULL", set()).add(table.root)
    name, found = quote_name("postgresql", publication), session.query(_PUBLICATION, publication)
    if not found:
        create = f"CREATE PUBLICATION {name} WITH (publish_via_partition_root = true)"
        statements[f"{create}; COMMENT ON PUBLICATION {name} IS '{_MARK}'"] = set(roots)
    elif found[0][0] != "t":
        raise OperationFailed(f"the publication {name} must publish insert, update, delete and truncate")
    published = {(schema, table): row_filter for schema, table, row_filter in session.query(_PUBLISHED, publication)}
    for table in tables:
        if published.get(table.definition.source):  # the load would have rows whose changes never come
            raise OperationFailed(f"the publication {name} must not have a row filter for '{table.source.title}'")
        if table.definition.source not in published:
            statements.setdefault(f"ALTER PUBLICATION {name} ADD TABLE {table.source.sql_name}", set()).add(table.root)
    return statements


def set_up(session: Session, statements: Sequence[str]) -> None:
    """Raises: OperationFailed, with the statement that an administrator can run instead."""
    for statement in statements:
        try:
            session.query(f"{_LOCK_TIMEOUT}; {statement}")
        except StatementFailed as error:
            raise OperationFailed(f"cannot run `{statement.partition('; ')[0]}`: {error}") from None
