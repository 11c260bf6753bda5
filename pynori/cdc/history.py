"""Checks that the source's write-ahead log (WAL) is still the one that a task has read.

It may not be after the source was restored, promoted or replaced. `why_other_wal` compares the server's identifier, its
timeline and the end of its WAL. That is not enough for a server that was put back from a disk image: it keeps its
identifier, timeline and slots, and its WAL may since have grown past the task's position. So the state also names the
last transaction that was applied. `why_other_changes` decodes the slot's contents up to the task's position again, and
checks that they end with that transaction.
"""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from pynori.cdc.slots import Names, Slot, format_lsn, parse_lsn
from pynori.sql.connections import quote_name
from pynori.sql.postgresql import Session

# The last BEGIN that a change follows, as its commit position, time and transaction id. Peeking leaves the slot alone.
_LAST_TRANSACTION = """
SELECT encode(substring(head FROM 2), 'hex') FROM (
  SELECT head, place, lead(get_byte(head, 0)) OVER (ORDER BY place) AS next_kind FROM (
    SELECT substring(data FOR 21) AS head, place
    FROM pg_logical_slot_peek_binary_changes($1, $2, NULL, 'proto_version', '1', 'publication_names', $3)
         WITH ORDINALITY AS message(lsn, xid, data, place)
    WHERE chr(get_byte(data, 0)) IN ('B', 'I', 'U', 'D', 'T')) heads) pairs
WHERE get_byte(head, 0) = ascii('B') AND next_kind <> ascii('B') ORDER BY place DESC LIMIT 1
"""


class History(msgspec.Struct, rename="pascal"):
    """Identifies the server and the WAL to which the positions in a task's state refer."""

    system_id: str
    timeline: int  # 0: unknown, since a standby may change it at any time
    commit_lsn: str  # of the last applied transaction that had changes; without one, where the task began
    transaction: str = ""  # its BEGIN message, in hexadecimal


class Server(NamedTuple):
    system_id: str
    timeline: int
    end_lsn: int
    is_standby: bool

    def history(self, commit_lsn: str, transaction: str = "") -> History:
        return History(self.system_id, 0 if self.is_standby else self.timeline, commit_lsn, transaction)


def identify(session: Session, replication: Session) -> Server:
    """Return the identity of the server and the end of its WAL."""
    is_standby = session.value("SELECT pg_is_in_recovery()") == "t"
    ((system_id, timeline, end, _),) = replication.query("IDENTIFY_SYSTEM")
    return Server(system_id or "", int(timeline or 0), parse_lsn(end), is_standby)


def why_other_wal(replication: Session, server: Server, history: History | None, read_lsn: int) -> str:
    """Return why the server cannot have the WAL that was read up to a position, or "" if it may."""
    if history is not None and history.system_id != server.system_id:
        return f"the source has been replaced: its system identifier is {server.system_id}, not {history.system_id}"
    end_lsn = server.end_lsn
    if history is not None and history.timeline not in (0, server.timeline):
        end_lsn = _end_of_timeline(replication, server, history.timeline)
        if end_lsn < read_lsn:
            return (
                f"the source has been promoted or restored: its timeline {server.timeline} lacks changes that the task "
                f"has read on timeline {history.timeline}, up to {format_lsn(read_lsn)}"
            )
    if end_lsn < read_lsn:
        return (
            f"the source has gone back in time: its WAL ends at {format_lsn(end_lsn)}, but the task has read it up to "
            f"{format_lsn(read_lsn)}"
        )
    return ""


def why_other_changes(session: Session, names: Names, slot: Slot, history: History, last_lsn: int) -> str:
    """Return why the slot's changes before a position are not those that were applied, or "" if they are."""
    if slot.confirmed_lsn >= last_lsn:
        return ""
    publication = quote_name("postgresql", names.publication)
    rows = session.query(_LAST_TRANSACTION, names.slot, format_lsn(last_lsn), publication, patient=True)
    decoded = (rows[0][0] or "") if rows else ""
    commit_lsn = parse_lsn(history.commit_lsn)
    # The first 16 hexadecimal digits of a BEGIN message are its commit LSN.
    if decoded and int(decoded[:16], 16) < commit_lsn:
        decoded = ""
    # The slot no longer has a transaction that was confirmed, so none is expected then.
    expected = history.transaction if commit_lsn >= slot.confirmed_lsn else ""
    if decoded == expected:
        return ""
    return (
        f"the source has gone back in time: its changes before {format_lsn(last_lsn)} are not those that the task has "
        "applied"
    )


def _end_of_timeline(replication: Session, server: Server, timeline: int) -> int:
    """Return the LSN at which the server branched off a timeline, or 0 if it does not descend from that timeline."""
    if server.timeline < timeline:
        return 0
    ((_, content),) = replication.query(f"TIMELINE_HISTORY {server.timeline}")
    for line in (content or "").splitlines():
        fields = line.split()
        if fields[:1] == [str(timeline)]:
            return parse_lsn(fields[1])
    return 0
