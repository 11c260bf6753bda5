"""Long operations that a client starts, polls and may kill, such as bulk inserts, patches by query and compactions.

A client first asks for an id, then starts the work under that id, and polls its state until the work is over. The state
can still be read for OPERATION_KEPT_MS afterwards. Each database has one `Operations`, which lists its operations, and
the server has another.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from datetime import datetime
from typing import Any, NamedTuple

from pynori import limits
from pynori.errors import InvalidArgument, OperationCanceled, OperationFailed, Overloaded, PynoriError
from pynori.parts.part import Part
from pynori.runtime.system.rand import Rand
from pynori.runtime.threadsafe.locking import OwningThread
from pynori.runtime.time.clock import Clock, wire_time

# The .NET client makes an object of the class that `$type` names. These are the classes of progress and of result, by
# the kind of operation; an operation of another kind names them itself.
BULK_RESULT = "Documents.Operations.BulkOperationResult"
CLIENT_CLASSES = {
    "BulkInsert": ("Documents.Operations.BulkInsertProgress", BULK_RESULT),
    "DeleteByQuery": ("Documents.Operations.DeterminateProgress", BULK_RESULT),
    "UpdateByQuery": ("Documents.Operations.DeterminateProgress", BULK_RESULT),
    "DatabaseRevert": ("Documents.Operations.Revisions.RevertResult",) * 2,
    "EnforceRevisionConfiguration": ("Documents.Operations.Revisions.EnforceConfigurationResult",) * 2,
    "ValidateSchema": (
        "Documents.Operations.SchemaValidation.ValidateSchemaProgress",
        "Documents.Operations.SchemaValidation.ValidateSchemaResult",
    ),
    "DatabaseBackup": ("Documents.Operations.Backups.BackupProgress", "Documents.Operations.Backups.BackupResult"),
    "DatabaseRestore": ("ServerWide.Operations.RestoreProgress", "ServerWide.Operations.RestoreResult"),
    "DatabaseCompact": ("", "ServerWide.Operations.CompactionResult"),
}

RANDOM_IDS_START = 2**50  # above all ids that follow the time, and exact in JavaScript

OnChange = Callable[["Operation"], None]


class Operation:
    """One operation. Whoever runs it sets `progress`, watches `killed`, and calls `complete` or `fail` at the end."""

    __slots__ = (
        "_clock",
        "_finished",
        "_on_change",
        "_progress",
        "_result",
        "_started",
        "classes",
        "description",
        "id",
        "killed",
        "kind",
        "on_end",
        "owner",
        "status",
    )

    def __init__(self, id: int, kind: str, description: str, clock: Clock, on_change: OnChange | None = None) -> None:
        self.id = id
        self.kind = kind
        self.classes = CLIENT_CLASSES.get(kind, ("", ""))
        self.description = description
        self.owner = ""  # The id of the caller who began it, or "" for the server itself and on an unsecured server.
        self.on_end: Callable[[BaseException | None], None] | None = None  # gets the error, if it has failed
        self._on_change = on_change
        self._progress: dict[str, Any] | None = None
        self.killed = asyncio.Event()
        self.status = "InProgress"
        self._clock = clock
        self._result: dict[str, Any] | None = None
        self._started = clock.now()
        self._finished: datetime | None = None

    @property
    def progress(self) -> dict[str, Any] | None:
        """How far it has come. Clients that watch hear of each assignment, which belongs on the event loop."""
        return self._progress

    @progress.setter
    def progress(self, progress: dict[str, Any] | None) -> None:
        self._progress = progress
        self._changed()

    def complete(self, result: dict[str, Any]) -> None:
        """End the operation with the result that the client reads. If it has ended already, nothing changes."""
        self._end("Completed", result)

    def fail(self, error: BaseException) -> None:
        """End the operation with an error. If it was killed, or the error is OperationCanceled, it is canceled."""
        wire_name = error.wire_name if isinstance(error, PynoriError) else "System.InvalidOperationException"
        status_code = error.status if isinstance(error, PynoriError) else 500
        message = str(error) or type(error).__name__
        result = {"Type": wire_name, "StatusCode": status_code, "Message": message, "Error": f"{wire_name}: {message}"}
        canceled = self.killed.is_set() or isinstance(error, OperationCanceled | asyncio.CancelledError)
        self._end("Canceled" if canceled else "Faulted", result, error)

    def check_killed(self) -> None:
        """Raise OperationCanceled if somebody has asked the operation to end."""
        if self.killed.is_set():
            raise OperationCanceled(f"operation {self.id} was killed on request, or because its database was closed")

    def _end(self, status: str, result: dict[str, Any], error: BaseException | None = None) -> None:
        if self.status == "InProgress":
            self.status = status
            self._result = result
            self._finished = self._clock.now()
            if self.on_end is not None:
                self.on_end(error)
            self._changed()
            self.on_end = self._on_change = None  # Drop the references, since the result may outlive the open database.

    def _changed(self) -> None:
        if self._on_change is not None:
            self._on_change(self)

    def state(self) -> dict[str, Any]:
        """Return the response of `/operations/state`."""
        progress_class, result_class = self.classes
        if self.status != "Completed":
            result_class = "Documents.Operations.OperationExceptionResult"
        return {
            "Status": self.status,
            "Result": _with_class(result_class, self._result),
            "Progress": _with_class(progress_class, self._progress),
        }

    def details(self) -> dict[str, Any]:
        """The entry of `/operations`: id, description and state."""
        return {
            "Id": self.id,
            "Description": {
                "TaskType": self.kind,
                "Description": self.description,
                "StartTime": wire_time(self._started),
                "EndTime": None if self._finished is None else wire_time(self._finished),
            },
            "Killable": self.status == "InProgress",
            "State": self.state(),
        }


class RememberedOperations(NamedTuple):
    last_id: int
    running: dict[int, Operation]
    ended: OrderedDict[int, tuple[float, Operation]]


class Operations(Part):
    """The operations of one database, or of the server."""

    def __init__(self, clock: Clock, on_change: OnChange | None = None, has_history: bool = False) -> None:
        """Create an empty list of operations.

        `has_history` says that a client may still ask for an operation from before a restart, and must not get the
        state of a new one. The ids then start from the current time in milliseconds, which needs no stored counter.
        """
        self._on_change = on_change
        self._clock = clock
        self._owner = OwningThread("the list of operations")
        self._last_id = int(clock.now().timestamp() * 1_000) if has_history else 0
        self._is_random = False
        self._running: dict[int, Operation] = {}
        # Ended ones, oldest first, with the moment of their end in milliseconds.
        self._ended: OrderedDict[int, tuple[float, Operation]] = OrderedDict()

    def start_at_random(self, rand: Rand) -> None:
        """Start the ids at a random number, so that they are unique among the shards of a database.

        A client may use an id from one shard on another.
        """
        self._last_id = RANDOM_IDS_START + int.from_bytes(rand.random_bytes(6), "little")
        self._is_random = True

    def next_id(self) -> int:
        """An id that no other operation here has."""
        self._owner.check()
        self._last_id += 1
        while self._find(self._last_id) is not None:
            self._last_id += 1
        return self._last_id

    def start(self, id: int, kind: str, description: str, owner: str = "") -> Operation:
        """Register an operation under an id that a client took before."""
        self._sweep()
        if id < 1 or id in self._running or id in self._ended:
            raise InvalidArgument(f"operation {id} already exists")
        if len(self._running) >= limits.OPERATIONS_RUNNING_MAX:
            raise Overloaded(f"OPERATIONS_RUNNING_MAX: {limits.OPERATIONS_RUNNING_MAX} operations are running")
        if id <= limits.OPERATION_ID_FOLLOWED_MAX and not self._is_random:
            self._last_id = max(self._last_id, id)
        operation = self._running[id] = Operation(id, kind, description, self._clock, self._on_change)
        operation.owner = owner
        return operation

    def state(self, id: int) -> dict[str, Any] | None:
        """The state of an operation; None when there is none of this id, or it ended too long ago."""
        self._sweep()
        operation = self._find(id)
        return None if operation is None else operation.state()

    def owner(self, id: int) -> str | None:
        """The `owner` of an operation; None when there is none of this id."""
        operation = self._find(id)
        return None if operation is None else operation.owner

    def kill(self, id: int) -> None:
        """Ask an operation to end, if it has not. Raises: OperationFailed when there is none of this id."""
        self._sweep()
        operation = self._find(id)
        if operation is None:
            raise OperationFailed(f"Operation {id} was not found")
        operation.killed.set()

    def details(self) -> list[dict[str, Any]]:
        """Details of all operations, running ones first."""
        self._sweep()
        running = [operation.details() for operation in self._running.values()]
        ended = [operation.details() for _, operation in reversed(self._ended.values())]
        return running + ended

    def running(self) -> int:
        self._sweep()
        return len(self._running)

    def is_busy(self) -> bool:
        return self.running() > 0

    def remember(self) -> RememberedOperations:
        """Keep the ids and results across an unload. Clients may hold an unused id, or still ask for a result."""
        self._sweep()
        return RememberedOperations(self._last_id, self._running, self._ended)

    def recall(self, remembered: RememberedOperations) -> None:
        self._last_id, self._running, self._ended = remembered

    async def close(self) -> None:
        """Ask every operation to end. Whoever runs it ends it, soon afterwards."""
        for operation in self._running.values():
            operation.killed.set()

    def _find(self, id: int) -> Operation | None:
        operation = self._running.get(id)
        if operation is None and id in self._ended:
            _, operation = self._ended[id]
        return operation

    def _sweep(self) -> None:
        """Move the operations that have ended; forget those that ended long ago, and the oldest when there are many."""
        self._owner.check()
        now_ms = self._clock.monotonic_ms()
        for id in [id for id, operation in self._running.items() if operation.status != "InProgress"]:
            self._ended[id] = (now_ms, self._running.pop(id))
        while self._ended:
            ended_ms, _ = next(iter(self._ended.values()))
            if len(self._ended) <= limits.OPERATIONS_KEPT_MAX and now_ms - ended_ms < limits.OPERATION_KEPT_MS:
                break
            self._ended.popitem(last=False)


def _with_class(name: str, value: dict[str, Any] | None) -> dict[str, Any] | None:
    """Add the `$type` from which the .NET client chooses the class of a result or progress."""
    return {"$type": f"Raven.Client.{name}, Raven.Client", **value} if name and value is not None else value
