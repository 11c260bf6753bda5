"""Creates, inspects and drops the logical replication slot of a task.

A slot makes PostgreSQL keep its write-ahead log (WAL) until the task confirms that it has applied the changes. A
position in the WAL is an LSN, which is an integer here, and which PostgreSQL prints as in `16/B374D848`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from pynori.sql.postgresql import Session

# The field of a task's definition that holds the group id of the database which chose the slot and publication names in
# its `Postgres` field. Those names are valid only for that database.
OWNER = "Owner"
_FAILOVER_VERSION = 17  # its standbys can keep copies of logical slots
_SLOT = """
SELECT confirmed_flush_lsn, active_pid, wal_status = 'lost', plugin = 'pgoutput' AND database = current_database(),
       restart_lsn, CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END
FROM pg_replication_slots WHERE slot_name = $1
"""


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
    """Return the names of a task's slot and publication.

    If the definition was copied from another database, for example by a restore, the names in it are ignored and new
    ones are derived. The copy thus cannot consume the original's slot.
    """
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
    """Create a slot and return its LSN. This waits for the source's open transactions to end.

    It also begins a transaction on `reader` that sees exactly the changes before that LSN. A `temporary` slot is needed
    only for that snapshot, and is dropped again at once.
    """
    command = f'CREATE_REPLICATION_SLOT "{name}" {"TEMPORARY " * temporary}LOGICAL pgoutput EXPORT_SNAPSHOT'
    if not temporary and has_failover_slots(reader):
        command = f'CREATE_REPLICATION_SLOT "{name}" LOGICAL pgoutput (SNAPSHOT export, FAILOVER)'
    ((_, lsn, snapshot, _),) = replication.query(command, patient=True)
    begin_snapshot(reader)
    reader.query(f"SET TRANSACTION SNAPSHOT {reader.literal(snapshot or '')}")
    if temporary:
        replication.query(f'DROP_REPLICATION_SLOT "{name}"')
    return parse_lsn(lsn)


def has_failover_slots(session: Session) -> bool:
    """Return whether this server's standbys can keep a copy of a slot."""
    return session.version >= _FAILOVER_VERSION and session.value("SELECT pg_is_in_recovery()") == "f"


def enable_failover(replication: Session, session: Session, name: str) -> None:
    """Let standbys copy a slot that was created without that option. The slot must not be in use."""
    is_enabled = "SELECT failover FROM pg_replication_slots WHERE slot_name = $1"
    if has_failover_slots(session) and session.value(is_enabled, name) == "f":
        replication.query(f'ALTER_REPLICATION_SLOT "{name}" (FAILOVER)')


def begin_snapshot(reader: Session) -> None:
    reader.query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")


def drop_slot(session: Session, name: str) -> None:
    session.query("SELECT pg_drop_replication_slot($1)", name)


def remove_slot(session: Session, name: str) -> None:
    """Drop the slot of a task, if it exists. It fails while the slot is in use."""
    if (slot := read_slot(session, name)) is not None and slot.is_suitable:
        drop_slot(session, name)
