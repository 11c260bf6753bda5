"""Runs requests that contain patches, with optimistic concurrency, and groups them into shared commits.

The engine's writer cannot run JavaScript. So a request is first *prepared*: its scripts run here, and turn it into
plain puts and deletes that expect the change vectors which were read (`requests.py`). If one of those documents has
changed by the time of the write, the writer refuses the whole request, and it is prepared again. The result is thus the
same as if the request had run inside the writer.

Requests that arrive while others are being written are prepared together as a *group*. Each sees the changes of those
before it (`view.py`), and all are written as one batch. A request that touches a document of the group being written
waits for that write. So any number of patches of one document can share a commit, without making each other fail. If a
group is refused, its requests are retried one by one, so that each gets its own result or error.

A request that is prepared again first locks the documents that it has read, because a steady writer would otherwise
change them every time. The simple patches that sessions send bypass this module, and are applied by the writer.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Sequence
from functools import partial
from typing import Final

from pynori_core.base import EngineError
from pynori_core.documents import Batch, CommandResult

from pynori.documents.kinds import ExtensionCommand
from pynori.documents.locks import Holder, Lock
from pynori.documents.other_shards import DeferredReads, ForeignConflict
from pynori.documents.patch import CheckCommand, DeleteCommand, DeletePrefixCommand, PatchCommand, PutCommand
from pynori.documents.receipts import Receipt
from pynori.documents.requests import (
    Command,
    Patcher,
    PatchRequest,
    Results,
    append,
    batch_of,
    write,
    write_prefix_deletion,
)
from pynori.documents.script_reads import read_checks
from pynori.documents.view import PreparedDatabase, PreparedView, key
from pynori.errors import (
    BadRequest,
    ConcurrencyError,
    Conflict,
    CounterMoved,
    DatabaseClosed,
    DocumentLocked,
    OperationFailed,
    Overloaded,
    PynoriError,
    ShardMoved,
    ShardUnavailable,
    WrongShard,
    from_engine,
)
from pynori.js.bridge import Load, load_nothing
from pynori.js.scripts import Scripts
from pynori.limits import (
    GIL_STEP_ITEMS,
    PREPARE_GROUP_COMMANDS_MAX,
    PREPARE_GROUP_MS,
    PREPARE_GROUP_SIZE_BYTES_MAX,
    PREPARE_REQUESTS_WAITING_MAX,
    PREPARE_TRIES_MAX,
    PREPARE_TURN_MS,
)
from pynori.runtime.scheduling import gil
from pynori.runtime.scheduling.fair_pool import work_for
from pynori.runtime.scheduling.jobs import Job
from pynori.runtime.time.clock import Clock

RETRY_TURN_MS: Final = 1_000  # How long the retries of one request may hold up the other patches.
NOTHING_WRITTEN: Final = (Conflict, BadRequest, OperationFailed, ShardMoved, ShardUnavailable, DocumentLocked)


class _OutdatedRead(ConcurrencyError):
    """A request has failed, but perhaps only because of what it has read."""

    code = "outdated_read"


class Preparer:
    """Prepares and writes the patch requests of one database. Belongs to its event loop."""

    def __init__(
        self, database: PreparedDatabase, scripts: Scripts, clock: Clock, value_of: Load = load_nothing
    ) -> None:
        """`value_of` returns the JSON of the compare-exchange value with a key."""
        self._database = database
        self._patcher = Patcher(database, scripts, value_of)
        self._clock = clock
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[PatchRequest] = deque()
        self._running: asyncio.Task[None] | None = None
        self._closed = False
        self._on_its_way: PreparedView | None = None  # The changes of the group that is being written.
        self.repeated = 0  # how many requests were prepared again because a document had changed

    @property
    def long(self) -> int:
        """How many scripts have run in a child process since the database was opened."""
        return self._patcher.long

    def submit(
        self, commands: Sequence[Command], job: Job | None = None, *, repeats: bool = True, separator: str = "/"
    ) -> asyncio.Future[Results]:
        """Prepare and write the commands as one transaction. The future gets their results, in order.

        job: cancelling it ends the scripts.
        repeats: if False, a request that loses a race fails with ConcurrencyError at once.
        separator: a put whose id ends in it gets a number, as with a slash. Scripts use the database's separator.
        """
        if self._closed:
            raise DatabaseClosed(f"the database '{self._database.name}' is closed")
        if len(self._waiting) >= PREPARE_REQUESTS_WAITING_MAX:
            raise Overloaded(
                f"more patches are waiting than PREPARE_REQUESTS_WAITING_MAX ({PREPARE_REQUESTS_WAITING_MAX})"
            )
        tries = PREPARE_TRIES_MAX if repeats else 0
        request = PatchRequest(commands, self._loop.create_future(), job=job, tries_left=tries, separator=separator)
        self._waiting.append(request)
        if self._running is None:
            self._running = self._loop.create_task(self._run(), name=f"patches of {self._database.name}")
        return request.future

    async def close(self) -> None:
        """Finish the requests that wait, and refuse new ones."""
        self._closed = True
        while self._running is not None:
            await asyncio.wait([self._running])

    async def _run(self) -> None:
        """Prepare one group while the one before it is being written."""
        writing: asyncio.Task[None] | None = None
        work_for(self._database.name)
        try:
            while self._waiting:
                view = PreparedView()
                group, batch = await self._prepare_group(view)
                if writing is not None:
                    await writing
                    writing, self._on_its_way = None, None
                if group:
                    self._on_its_way = view
                    writing = self._loop.create_task(self._write_group(group, batch))
                await asyncio.sleep(0)  # Yield to the event loop, since nothing above may have suspended.
                if writing is not None and not self._waiting:
                    await writing
                    writing, self._on_its_way = None, None
        finally:
            if writing is not None:
                await asyncio.wait([writing])
            self._running, self._on_its_way = None, None

    # ---- groups

    async def _write_group(self, group: list[PatchRequest], batch: Batch) -> None:
        try:
            results = await self._submit_group(batch) if len(batch) else []
        except PynoriError as error:
            if len(group) == 1 and not isinstance(error, ConcurrencyError):
                group[0].fail(error)
            elif isinstance(error, NOTHING_WRITTEN):
                await self._run_each(group, error)
            else:
                for request in group:
                    request.fail(error)
            return
        except BaseException as error:
            for request in group:
                request.fail(error)
            raise
        position = 0
        for request in group:
            await self._settle(request, results[position : position + request.batch_length])
            position += request.batch_length

    def _submit_group(self, batch: Batch) -> asyncio.Future[list[CommandResult]]:
        """A group that waits for a transaction holds up all later ones, which clients of a cluster would not bear."""
        if self._database.precedence.is_replicated:
            return self._database.admission.submit_with_precedence(batch)
        return self._database.submit(batch)

    async def _settle(self, request: PatchRequest, results: Sequence[CommandResult]) -> None:
        results = results[len(request.read_checks) :]
        if len(results) <= GIL_STEP_ITEMS:
            request.settle(results, self._database)
        else:
            request.resolve(await asyncio.to_thread(request.completed, results, self._database))

    async def _prepare_group(self, view: PreparedView) -> tuple[list[PatchRequest], Batch]:
        """Prepare waiting requests, each on top of the earlier ones, and return them with their combined batch.

        The group ends at its limits of time and size, or before a request that depends on an unwritten change.
        """
        group: list[PatchRequest] = []
        batch = Batch()
        size_bytes = 0
        began_ms = turn_ms = self._clock.monotonic_ms()
        while self._waiting:
            now_ms = self._clock.monotonic_ms()
            if group and now_ms > began_ms + PREPARE_GROUP_MS:
                break
            if now_ms > turn_ms + PREPARE_TURN_MS:
                await asyncio.sleep(0)
                turn_ms = self._clock.monotonic_ms()
            request = self._waiting[0]
            if group and len(batch) + len(request.commands) > PREPARE_GROUP_COMMANDS_MAX:
                break
            self._waiting.popleft()
            if request.future.done():  # The caller has given up.
                continue
            # A layer for this request, which is merged into the group's view only if the request joins the group.
            above = PreparedView(view)
            try:
                await self._prepare(request, above)
                await gil.run(request.is_large, partial(append, batch, request))
            except BaseException as error:
                depends = above.saw_unwritten or self._is_on_its_way(above) or isinstance(error, _OutdatedRead)
                if depends and isinstance(error, Exception):
                    # It may have failed because of changes that are never written, so it is tried again first in the
                    # next group.
                    request.clear()
                    self._waiting.appendleft(request)
                else:
                    request.fail(error)
                if len(batch) != sum(member.batch_length for member in group):
                    batch = batch_of(group)
                if not isinstance(error, Exception):
                    raise
                if depends:
                    break
                continue
            if self._is_on_its_way(above):
                batch = batch_of(group)
                request.clear()
                self._waiting.appendleft(request)
                break
            await gil.run(above.changed_count > GIL_STEP_ITEMS, partial(view.merge, above))
            group.append(request)
            if len(batch) > PREPARE_GROUP_COMMANDS_MAX:
                break
            size_bytes += request.size_bytes()
            if size_bytes > PREPARE_GROUP_SIZE_BYTES_MAX:
                break
        return group, batch

    def _is_on_its_way(self, view: PreparedView) -> bool:
        """Return whether a request has to wait for a pending write before it can be prepared correctly.

        That is so if its view touches a document of the group being written, or has read something that earlier
        requests of its own group change but that the view cannot show.
        """
        return view.missed_unwritten or (self._on_its_way is not None and self._on_its_way.meets(view))

    async def _run_each(self, group: list[PatchRequest], refusal: PynoriError) -> None:
        """Prepare and write the requests of a refused group one by one."""
        for request in group:
            await self._run_alone(request, refusal if len(group) == 1 else None)

    async def _run_alone(self, request: PatchRequest, refusal: PynoriError | None) -> None:
        """Prepare and write one request until it succeeds, or fails for a reason of its own.

        All other patches wait meanwhile, so a request that keeps being refused goes to the end of the queue.
        refusal: the error with which it was just refused, if there is one.
        """
        began_ms = self._clock.monotonic_ms()
        submit = self._database.admission.submit_with_precedence  # Waits for transactions would add up here.
        try:
            while request.tries_left > 0 or refusal is None:
                request.tries_left -= 1
                if refusal is not None:
                    if not self._is_lost_race(request, refusal):
                        raise refusal
                    self.repeated += 1
                    request.loss_count += 1
                    if self._clock.monotonic_ms() - began_ms > RETRY_TURN_MS:
                        request.clear()
                        self._waiting.append(request)
                        return
                try:
                    batch = await self._prepare_locked(request)
                except _OutdatedRead as error:
                    refusal = error
                    continue
                try:
                    # Nothing was awaited since the lock ended, so no write that waited for it comes first.
                    results = await submit(batch, skips_validation=True) if len(batch) else []
                    await self._settle(request, results)
                    return
                except PynoriError as error:
                    refusal = error
            if not self._is_lost_race(request, refusal):
                raise refusal
            raise ConcurrencyError(
                f"a document of the patch was changed by other writers PREPARE_TRIES_MAX ({PREPARE_TRIES_MAX}) times "
                "while it was being patched"
            )
        except BaseException as error:
            request.fail(error)
            if not isinstance(error, Exception):
                raise

    async def _prepare_locked(self, request: PatchRequest) -> Batch:
        """Prepare and validate a request while the documents that its last attempt read are locked.

        Return its batch.
        """
        database = self._database
        lock = Lock.of_keys(request.rested_on, Holder.PATCH)
        await database.locks.acquire(lock)
        try:
            await database.finish_writes()  # Let the writes finish that were submitted before the lock.
            if database.claim_turn is not None and request.loss_count > 1:  # The lock holds only on this member.
                await database.claim_turn(request.loss_count)
            request.clear()
            await self._prepare(request, PreparedView())
            batch = await gil.run(request.is_large, partial(batch_of, [request]))
            await database.admission.validate(batch)
            return batch
        finally:
            database.locks.release(lock)

    def _is_lost_race(self, request: PatchRequest, refusal: PynoriError) -> bool:
        """Return whether the writer has refused a request only because something that it read has changed."""
        return isinstance(refusal, CounterMoved | _OutdatedRead) or (
            isinstance(refusal, ConcurrencyError) and self._has_moved(request, refusal)
        )

    def _has_moved(self, request: PatchRequest, refusal: ConcurrencyError) -> bool:
        """Whether a document that the request has read has changed since."""
        neighbours = self._database.neighbours
        for id, change_vector in request.rested_on.values():
            if neighbours is not None and not neighbours.holds(id):
                if key(id) == key(refusal.document_id) and refusal.expected == change_vector:
                    return True
                continue
            head = self._database.head(id)
            if ("" if head is None else head.change_vector) != change_vector:
                return True
        return False

    # ---- one request

    async def _prepare(self, request: PatchRequest, view: PreparedView) -> None:
        """Turn the commands of a request into simple ones. Raises PynoriError."""
        try:
            if self._database.neighbours is not None:
                view.foreign = DeferredReads(self._database.neighbours)
                await view.foreign.fetch(_ids_to_read(request.commands))
            await self._prepare_commands(request, view)
            if view.foreign is not None and view.foreign.is_lacking:
                raise WrongShard("the batch needs a document of another shard that could not be read")
            if request.simple or self._confirms_all_reads:
                request.simple += view.take_checks()
                request.read_checks = read_checks(self._database, view)
        except EngineError as error:
            raise from_engine(error) from error
        except PynoriError:
            if self._confirms_all_reads and not view.saw_unwritten and request.tries_left > 0:
                await self._confirm_reads(request, view)
            raise
        finally:
            request.rested_on = view.rested_on

    @property
    def _confirms_all_reads(self) -> bool:
        """Whether that goes for requests without a write too. In a shard, they may have seen half of a batch."""
        return self._database.neighbours is not None

    async def _confirm_reads(self, request: PatchRequest, view: PreparedView) -> None:
        """Raise _OutdatedRead unless the documents that a failed request has read are unchanged and not locked."""
        assert self._database.neighbours is not None
        read_vectors = dict(view.rested_on.values())
        documents = await self._database.neighbours.fetch(list(read_vectors), has_json=False)
        for read_vector, document in zip(read_vectors.values(), documents, strict=True):
            if not isinstance(document, ForeignConflict) and read_vector != (
                document.change_vector if document else ""
            ):
                request.tries_left -= 1
                raise _OutdatedRead("a document has changed since the patch read it")

    async def _prepare_commands(self, request: PatchRequest, view: PreparedView) -> None:
        """Prepare each command of a request in turn.

        Each command that reads gets a new snapshot. With an older one, a long request would lose more races.
        """
        turn_ms = self._clock.monotonic_ms() + PREPARE_TURN_MS
        for command in request.commands:
            if self._clock.monotonic_ms() > turn_ms:
                await asyncio.sleep(0)
                turn_ms = self._clock.monotonic_ms() + PREPARE_TURN_MS
            if isinstance(command, PatchCommand):
                with view.reading(self._database.snapshot()):
                    request.results.append(await self._patcher.run(request, view, command))
            elif isinstance(command, ExtensionCommand) or (view.seen_counters and isinstance(command, DeleteCommand)):
                with view.reading(self._database.snapshot()):
                    request.results.append(write(request, view, command))
            elif isinstance(command, DeletePrefixCommand):
                with view.reading(self._database.snapshot()):
                    add_deletion = partial(write_prefix_deletion, request, view, command)
                    request.results.append(await gil.run(len(command.known_ids) > GIL_STEP_ITEMS, add_deletion))
            elif isinstance(command, CheckCommand):
                request.results.append(len(request.simple))
                request.simple.append(command)
            elif isinstance(command, Receipt):
                request.simple.append(command.after(len(request.simple), request.results, request.written))
            elif isinstance(command, PutCommand):
                put = PutCommand(command.id, command.body, command.expected_change_vector, request.separator)
                request.results.append(write(request, view, put))
            else:
                request.results.append(write(request, view, command))


def _ids_to_read(commands: Sequence[Command]) -> list[str]:
    """Return the ids of the documents that preparing reads whatever the scripts do."""
    return [command.id for command in commands if isinstance(command, PatchCommand | ExtensionCommand)]
