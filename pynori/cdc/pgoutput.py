"""Parses the messages of PostgreSQL's logical replication, and builds the status message that a client sends.

The outer layer is the streaming replication protocol. Each of its data messages holds one message of the `pgoutput`
plugin, version 1, which starts at the offset KIND. The offsets in this file follow the chapter "Logical Replication
Message Formats" of PostgreSQL's manual. An LSN is a position in the write-ahead log.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import NamedTuple

from pynori.cdc.mapping import Values
from pynori.cdc.slots import Names, format_lsn
from pynori.sql.connections import quote_name
from pynori.sql.postgresql import Session

KEEPALIVE = ord("k")
BEGIN, COMMIT, RELATION, INSERT, UPDATE, DELETE, TRUNCATE = b"BCRIUDT"
KIND = 25  # the offset of the kind of a message, after the header of the stream
_EPOCH_SECONDS = 946_684_800  # 2000-01-01
_NEW, _TEXT, _NULL = b"Ntn"
_IS_KEY = 1  # a flag of a column
_NUMBER, _COUNT, _LONG = (struct.Struct(form).unpack_from for form in (">I", ">H", ">Q"))
_STATUS = struct.Struct(">cQQQQ?")


class Row(NamedTuple):
    """The old and new values of a changed row. Large (TOASTed) columns that an update has left alone may be absent."""

    old: Values | None  # the replica identity; the other columns are NULL. None: an insert, or an unchanged identity
    new: Values | None


class Relation(NamedTuple):
    """A table as it was when the rows that follow were written."""

    oid: int
    columns: list[tuple[str, int]]  # the name and the type of each
    identity: set[str]  # the columns of its replica identity


def start(session: Session, names: Names, lsn: int) -> None:
    """Ask the server to stream the slot's changes from an LSN on."""
    publication = quote_name("postgresql", names.publication).replace("'", "''")
    options = f"(proto_version '1', publication_names '{publication}')"
    session.query(f'START_REPLICATION SLOT "{names.slot}" LOGICAL {format_lsn(lsn)} {options}')


def status(received_lsn: int, confirmed_lsn: int, *, wants_reply: bool = False) -> bytes:
    """Build the message that tells the server how far changes were received, and how far the slot may advance."""
    return _STATUS.pack(b"r", received_lsn, confirmed_lsn, confirmed_lsn, 0, wants_reply)


def keepalive(message: bytes) -> tuple[int, bool]:
    """Parse a keepalive. Return the LSN before which everything was sent, and whether the server wants a status."""
    return _LONG(message, 1)[0], bool(message[17])


def begin(message: bytes) -> tuple[int, float]:
    """Parse a BEGIN. Return the LSN of the transaction's commit, and the commit's time in seconds since 1970."""
    return _LONG(message, KIND + 1)[0], _LONG(message, KIND + 9)[0] / 1e6 + _EPOCH_SECONDS


def transaction_id(message: bytes) -> int:
    """Return the transaction id in a BEGIN, which has only its lower 32 bits."""
    id: int = _NUMBER(message, KIND + 17)[0]
    return id


def transaction_mark(message: bytes) -> str:
    """Return what tells a BEGIN from any other: its position, time and transaction id, in hexadecimal."""
    return message[KIND + 1 :].hex()


def commit(message: bytes) -> int:
    """Parse a COMMIT, and return the LSN at which the transaction ends."""
    lsn: int = _LONG(message, KIND + 10)[0]
    return lsn


def table_oid(message: bytes) -> int:
    oid: int = _NUMBER(message, KIND + 1)[0]
    return oid


def relation(message: bytes) -> Relation:
    """Parse a RELATION message, which describes a table's columns before rows of that table are sent."""
    offset = message.index(0, message.index(0, KIND + 5) + 1) + 2  # after schema, name and identity
    (count,) = _COUNT(message, offset)
    offset += 2
    described = Relation(table_oid(message), [], set())
    for _ in range(count):  # A column is a byte of flags, a name that ends with NUL, a type oid and a type modifier.
        end = message.index(0, offset + 1)
        name = message[offset + 1 : end].decode()
        described.columns.append((name, _NUMBER(message, end + 1)[0]))
        if message[offset] & _IS_KEY:
            described.identity.add(name)
        offset = end + 9
    return described


def truncated(message: bytes) -> set[int]:
    """Return the oids of the tables in a TRUNCATE message."""
    return set(struct.unpack_from(f">{_NUMBER(message, KIND + 1)[0]}I", message, KIND + 6))


def row(message: bytes, columns: Sequence[str]) -> Row:
    """Parse an INSERT, UPDATE or DELETE. `columns` are the names from the table's last RELATION message."""
    first, offset = _values(message, KIND + 6, columns)
    if message[KIND + 5] == _NEW:
        return Row(None, first)
    if message[KIND] == DELETE:
        return Row(first, None)
    new, _ = _values(message, offset + 1, columns)
    if len(new) < len(columns):  # Take the unchanged TOASTed columns from the old row, where that has them.
        new = {name: value for name, value in first.items() if value is not None} | new
    return Row(first, new)


def _values(message: bytes, offset: int, columns: Sequence[str]) -> tuple[Values, int]:
    """Parse one tuple, and return its values and the offset after it. Unchanged TOASTed columns are left out."""
    values: Values = {}
    offset += 2  # the number of columns
    for name in columns:
        mark = message[offset]
        if mark == _TEXT:
            end = offset + 5 + _NUMBER(message, offset + 1)[0]
            values[name] = message[offset + 5 : end].decode()
            offset = end
        else:
            offset += 1
            if mark == _NULL:
                values[name] = None
    return values, offset
