"""Exports one shard as of one instant, and restores a shard from such an export. Both work from any node.

An export is a sequence of *parts* of bounded size (`parts.py`). `Export` fetches them from the leader with queries.
`Restore` sends them through the log, so that every replica gets them.
"""

from __future__ import annotations

from collections.abc import Callable

from pynori_core.keyvalue import GROW, READ, SHRINK, Engine, result_of

from pynori import limits
from pynori.errors import InvalidArgument, OperationFailed, PynoriError
from pynori.keyvalue import commands
from pynori.keyvalue.commands import RESTORE_HEAD, ExportQuery
from pynori.keyvalue.parts import check_part, items_of

__all__ = ["Export", "Restore", "items_of"]

_WAIT_S = limits.KV_TIMEOUT_MS_MAX / 1_000


class Export:
    """A running export. Each call of `next` passes one part to `deliver`, None after the last part, or an error."""

    def __init__(
        self, engine: Engine, shard: int, number: int, deliver: Callable[[bytes | PynoriError | None], object]
    ) -> None:
        self._engine, self._shard, self._number, self._deliver = engine, shard, number, deliver
        self._next = 0
        self._is_over = False

    def next(self) -> None:
        query = commands.encode(ExportQuery(self._number, self._next))
        self._next += 1
        self._engine.submit(self._shard, READ, query, self._take, bytes, _WAIT_S)

    def _take(self, part: bytes | PynoriError) -> None:
        if self._is_over:
            return
        if isinstance(part, PynoriError) or not part:
            self.cancel()
        self._deliver(part or None)

    def cancel(self) -> None:
        if not self._is_over and self._next:
            query = commands.encode(ExportQuery(self._number, None))
            self._engine.submit(self._shard, READ, query, lambda outcome: None, bytes, _WAIT_S)
        self._is_over = True


class Restore:
    """A running restore. It loads the parts next to the shard's current keys, and switches to them with one entry.

    `read` is called for each part, with a callback that takes the part, or None at the end. The shard's idempotency
    keys are dropped too, so that undone writes can be repeated.
    """

    def __init__(
        self, engine: Engine, shard: int, read: Callable[[Callable[[bytes | None], None]], object],
        done: Callable[[PynoriError | None], object],
    ) -> None:  # fmt: skip
        self._engine, self._shard, self._read, self._done = engine, shard, read, done
        self._first_index = 0  # the index of the restore's first entry, which identifies it in all later ones

    def start(self) -> None:
        self._submit(commands.BEGIN_RESTORE, b"", self._request_next_part)

    def _submit(self, operation: int, part: bytes, then: Callable[[int], None]) -> None:
        """Propose one step of the restore, and call `then` with its log index once it is applied."""

        def take(outcome: bytes | PynoriError) -> None:
            if isinstance(outcome, PynoriError):
                self._fail(outcome)
            elif outcome[0] != commands.FOUND:
                self._done(OperationFailed(f"another restore of shard {self._shard} has begun"))
            else:
                then(result_of(outcome).index)

        self._engine.submit(
            self._shard, GROW, RESTORE_HEAD.pack(operation, self._first_index) + part, take, bytes, _WAIT_S
        )

    def _request_next_part(self, index: int) -> None:
        """Ask for the next part, after the entry with this index has been applied."""
        self._first_index = self._first_index or index
        self._read(self._load_part)

    def _load_part(self, part: bytes | None) -> None:
        """Validate and load the next part, or switch to the loaded keys if `part` is None."""
        if part is None:
            self._submit(commands.FINISH_RESTORE, commands.FORGET, lambda index: self._finish())
            return
        try:
            check_part(part, self._shard, len(self._engine.groups))
        except InvalidArgument as error:
            self._fail(error)
            return
        self._submit(commands.LOAD, part, self._request_next_part)

    def _finish(self) -> None:
        self._done(None)

    def _fail(self, error: PynoriError) -> None:
        if self._first_index:
            command = RESTORE_HEAD.pack(commands.CANCEL_RESTORE, self._first_index)
            self._engine.submit(self._shard, SHRINK, command, lambda outcome: None, bytes, _WAIT_S)
        self._done(error)
