"""A PostgreSQL connection that returns all values in text form, whether they come by query, COPY or replication.

The text form loses nothing, is the same in all three cases, and needs no Python type that could round or refuse a
value. The connection uses libpq's asynchronous calls through psycopg. psycopg's own interface is not enough, because it
has no replication and cannot be interrupted from another thread.
"""

from __future__ import annotations

import re
import select
import weakref
from collections.abc import Iterator
from typing import TYPE_CHECKING, cast

from pynori.errors import SqlFailed, StatementFailed
from pynori.runtime.system.host import Wake
from pynori.sql.addresses import SqlAddress
from pynori.sql.connections import SILENCE_SECONDS, connect_postgresql, sql_errors

if TYPE_CHECKING:
    from psycopg.pq.abc import PGresult

Cells = list[str | None]

_SETTINGS = (
    "SET DateStyle = ISO; SET IntervalStyle = iso_8601; SET TimeZone = 'UTC'; SET extra_float_digits = 3; "
    "SET bytea_output = hex; SET idle_in_transaction_session_timeout = 0"
)
# The planner overrates queries of the catalog, and would spend seconds compiling what runs in a millisecond.
_NO_JIT = "; SET jit = off"
_JIT_VERSION = 11
_FATAL_ERROR, _COPYING = 7, (3, 8)  # statuses of a result; COPY_OUT and COPY_BOTH
_SQLSTATE, _MESSAGE, _HINT = b"CMH"  # fields of an error
_ESCAPE = re.compile(r"\\(.)")
_ESCAPED = {"b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}


class Interrupted(Exception):
    """The `Interrupt` of a session is set."""


class Interrupt:
    """A flag that any thread can set to make the waits of sessions raise Interrupted."""

    def __init__(self) -> None:
        self.is_set = False
        self._wake = Wake()
        self.descriptor = self._wake.reader
        weakref.finalize(self, self._wake.close)

    def set(self) -> None:
        self.is_set = True
        self._wake.set()

    def check(self) -> None:
        if self.is_set:
            raise Interrupted

    def sleep(self, seconds: float) -> None:
        poll = select.poll()
        poll.register(self.descriptor, select.POLLIN)
        poll.poll(seconds * 1_000)
        self.check()


class Session:
    """One connection. Every call blocks, and may raise SqlFailed or Interrupted."""

    def __init__(
        self, address: SqlAddress, interrupt: Interrupt | None = None, *, own_credentials: bool = False,
        replication: bool = False,
    ) -> None:  # fmt: skip
        self.address = address
        self._interrupt = interrupt or Interrupt()
        more = {"replication": "database"} if replication else {}
        self._connection = connect_postgresql(address, own_credentials=own_credentials, **more)
        self._libpq = self._connection.pgconn
        self._socket = self._libpq.socket
        try:
            self.query(_SETTINGS + (_NO_JIT if self.version >= _JIT_VERSION else ""))
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self._connection.close()

    @property
    def version(self) -> int:
        return self._libpq.server_version // 10_000

    def query(self, statement: str, *parameters: str, patient: bool = False) -> list[Cells]:
        """Run SQL, and return the rows of its last statement.

        Unless `patient` is true, it fails if the server is silent for SILENCE_SECONDS.
        """
        with sql_errors(self.address):
            if parameters:
                self._libpq.send_query_params(statement.encode(), [each.encode() for each in parameters])
            else:
                self._libpq.send_query(statement.encode())
            result = self._result(None if patient else SILENCE_SECONDS)
        rows = ((result.get_value(row, column) for column in range(result.nfields)) for row in range(result.ntuples))
        return [[None if value is None else value.decode() for value in row] for row in rows]

    def value(self, statement: str, *parameters: str) -> str:
        """The first value of the first row; "" for NULL and for no row."""
        return next((row[0] or "" for row in self.query(statement, *parameters)), "")

    def describe(self, statement: str) -> list[tuple[str, int]]:
        """The name and the type of each column of one statement, which is not run."""
        with sql_errors(self.address):
            self._libpq.send_prepare(b"", statement.encode())
            self._result(None)
            self._libpq.send_describe_prepared(b"")
            result = self._result(SILENCE_SECONDS)
        return [((result.fname(column) or b"").decode(), result.ftype(column)) for column in range(result.nfields)]

    def literal(self, text: str) -> str:
        """A string as SQL, for COPY and the commands of replication, which take no parameters."""
        from psycopg.pq import Escaping

        with sql_errors(self.address):
            return Escaping(self._libpq).escape_literal(text.encode()).decode()

    def copy(self, statement: str, width: int, rows_max: int, size_bytes_max: int) -> Iterator[list[Cells]]:
        """Run a query with `width` columns through COPY, and yield the result in pieces, each as a list of columns.

        Nothing else can be run on the session until all pieces have been read.
        """
        with sql_errors(self.address):
            self._libpq.send_query_params(f"COPY ({statement}\n) TO STDOUT".encode(), None)
            self._result(None)
            read, size = self._libpq.get_copy_data, 0
            while size >= 0:
                data = bytearray()
                for _ in range(rows_max):
                    size, row = read(1)
                    while size == 0:
                        self._receive(None)
                        size, row = read(1)
                    data += row
                    if size < 0 or len(data) >= size_bytes_max:
                        break
                if data:
                    yield _columns(data.decode(), width)
            self._result(SILENCE_SECONDS)

    def receive(self, wait_seconds: float) -> bytes | None:
        """The next message of a replication stream; None: there was none in time."""
        try:
            size, message = self._libpq.get_copy_data(1)
            if size > 0:
                return bytes(message)
            while size == 0 and self._receive(wait_seconds):
                size, message = self._libpq.get_copy_data(1)
            if size >= 0:
                return bytes(message) or None
            self._result(SILENCE_SECONDS)
        except self._connection.Error:
            with sql_errors(self.address):
                raise
        raise SqlFailed(f"{self.address} has ended the replication stream")

    def send(self, message: bytes) -> None:
        """Send a message to the server on a replication stream."""
        with sql_errors(self.address):
            self._libpq.put_copy_data(message)
            self._flush()

    def _result(self, wait_seconds: float | None) -> PGresult:
        """Read the results of the statement that was sent, and return the last, or the one that starts a COPY.

        Raises StatementFailed for the first error. If `wait_seconds` is None, it waits without a limit.
        """
        self._flush()
        last = None
        while last is None or last.status not in _COPYING:
            while self._libpq.is_busy():
                if not self._receive(wait_seconds):
                    raise SqlFailed(f"{self.address} has not responded for {wait_seconds} seconds")
            if (result := self._libpq.get_result()) is None:
                break
            last = last if last is not None and last.status == _FATAL_ERROR else result
        if last is None:
            raise SqlFailed(f"the connection to {self.address} is lost")
        if last.status == _FATAL_ERROR:
            parts = (last.error_field(_MESSAGE) or last.error_message, last.error_field(_HINT))
            text = " ".join(b". ".join(filter(None, parts)).decode(errors="replace").split())
            error = StatementFailed(f"error from {self.address}: {self.address.hide(text)}")
            error.sqlstate = (last.error_field(_SQLSTATE) or b"").decode()
            raise error
        return last

    def _flush(self) -> None:
        while self._libpq.flush():
            if not self._wait(select.POLLOUT, SILENCE_SECONDS):
                raise SqlFailed(f"{self.address} has not responded for {SILENCE_SECONDS} seconds")

    def _receive(self, wait_seconds: float | None) -> bool:
        if is_ready := self._wait(select.POLLIN, wait_seconds):
            self._libpq.consume_input()
        return is_ready

    def _wait(self, events: int, seconds: float | None) -> bool:
        poll = select.poll()
        poll.register(self._socket, events)
        poll.register(self._interrupt.descriptor, select.POLLIN)
        ready = poll.poll(None if seconds is None else seconds * 1_000)
        self._interrupt.check()
        return bool(ready)


def _columns(text: str, width: int) -> list[Cells]:
    cells = text[:-1].replace("\n", "\t").split("\t")
    columns = [cells[column::width] for column in range(width)]
    return list(map(_unescaped, columns)) if "\\" in text else cast(list[Cells], columns)


def _unescaped(cells: list[str]) -> Cells:
    if "\\" not in "".join(cells):
        return list(cells)
    return [cell if "\\" not in cell else None if cell == "\\N" else _ESCAPE.sub(_character, cell) for cell in cells]


def _character(escape: re.Match[str]) -> str:
    return _ESCAPED.get(escape[1], escape[1])
