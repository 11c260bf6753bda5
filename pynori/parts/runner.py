"""Runs the background tasks for which this node is responsible: starts, replaces, pauses, retries and cancels them.

Whenever the database's record changes, each part lists its tasks by calling `assign`. Every node lists the same tasks,
and its `Host` says which of them this node should run. Failover is thus an ordinary change of the record: one runner
cancels the task, and another starts it. Until both have seen the change, two nodes may believe that a task is theirs.
So before each run, a node confirms with a majority of the cluster that its state is current.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime

from pynori import limits
from pynori.documents.database import StoredDocument
from pynori.errors import PynoriError
from pynori.parts.part import Part
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.time.backoff import Backoff
from pynori.runtime.time.clock import Clock
from pynori.runtime.time.clock_watch import ClockWatch

NO_MAJORITY = (
    "paused: this node cannot reach a majority of its cluster, so another node may have taken the task over; "
    "it resumes when there is a majority"
)


class Task:
    """One piece of background work. Creating one must have no effect, since the runner drops those it already has."""

    key = ""  # unique in its runner: "kind" or "kind/id"; also the key of its problem
    title = ""  # Names the task in messages, as in "<title> failed".
    # The id of a user-defined ongoing task, which has its own responsible node. With 0, the first member of the
    # database that is able to runs the task.
    id = 0
    preferred_node = ""  # For a task without an id: the member that runs it, while that one is able to.
    definition: object = None  # a task with another definition replaces this one
    interval_ms: float | None = None  # between the starts of two runs; None: it is done when `run` returns
    delay_ms: float = 0  # before the first run, also after a pause
    is_local = False  # every instance runs it for itself
    needs_majority = True  # it pauses without one
    needs_clock = False  # it acts on the time of day, and pauses while the clock is in doubt
    retry_ms_max: float = limits.TASK_RETRY_MS_MAX
    # For a `run` that never returns: whether it is making progress. With None, a run that has lasted for a while counts
    # as recovered from an earlier failure.
    is_working: bool | None = None

    def open(self) -> None:
        """Called when this node becomes responsible. Resources acquired here are kept through pauses and retries."""

    async def run(self) -> None:
        """Do the work.

        By default, wait until cancelled. After an error, a problem is reported and the run is retried.
        """
        await asyncio.Event().wait()

    def pause(self, reason: str) -> None:
        """Called after `open`, and whenever the reason to pause changes. "" means that the task may work.

        The runner cancels `run` itself, so this is needed only for other effects.
        """

    def status(self) -> tuple[str, str | None]:
        """The `TaskConnectionStatus` and the error of a task that is neither paused nor waiting for a retry."""
        return "Active", None

    def close(self) -> None:
        """Called when the task is removed, replaced or moved to another node. `run` is cancelled, but may still be
        ending.
        """


class Host:
    """The environment in which parts run. This base class is for a standalone process, and a server has a subclass."""

    catch_up_ms = 0  # how long after its start a node may lack what others have written

    def __init__(self, clock: Clock, clock_watch: ClockWatch) -> None:
        self.clock = clock
        self.clock_watch = clock_watch

    def is_responsible(self, task: Task) -> bool:
        return True

    def has_majority(self) -> bool:
        """Return whether this node can reach a majority of its cluster, as far as it has noticed."""
        return True

    def why_held(self) -> str:
        """Return why the tasks that users have defined must not work on this node, or "" if they may."""
        return ""

    async def confirm_majority(self) -> None:
        """Return when this node knows all that its cluster had agreed on before the call. Raises: PynoriError."""

    async def expired(self, documents: list[StoredDocument]) -> None:
        """Remove what is kept elsewhere for documents that expiration has deleted."""


@dataclass(slots=True)
class _Assigned:
    """A task that runs on this node, with its current state."""

    task: Task
    pause: str = ""  # why it must not work now
    failure: str = ""  # of its last run
    failed_since: datetime | None = None
    running: asyncio.Task[None] | None = None
    recovery: asyncio.TimerHandle | None = None

    def await_recovery(self) -> None:
        """Clear the failure once the new run has worked for a while. An endless run never returns to report success."""
        self.recovery = asyncio.get_running_loop().call_later(limits.TASK_RETRY_MS_MIN / 1_000, self._try_recovery)

    def _try_recovery(self) -> None:
        if self.task.is_working is False:
            self.await_recovery()
        else:
            self.recover()

    def recover(self) -> None:
        self.failure = ""
        self.failed_since = None

    def status(self) -> tuple[str, str | None]:
        if self.pause:
            return "NotActive", self.pause
        return ("Reconnect", self.failure) if self.failure else self.task.status()


class TaskRunner(Part):
    """The tasks of one database, or of one service. Belongs to one event loop."""

    def __init__(self, host: Host, database: str | None = None) -> None:
        self.host = host
        self._database = database
        self._assigned: dict[str, _Assigned] = {}
        self._keys: dict[object, set[str]] = {}  # by owner
        self._coroutines = Tasks()
        self._is_closed = False

    def assign(self, owner: object, tasks: Iterable[Task]) -> None:
        """Replace the tasks of `owner`.

        Pass all of them, and the runner picks those that this node is responsible for.
        """
        own_tasks = {task.key: task for task in tasks if self._is_mine(task)}
        for key in sorted(self._keys.get(owner, set()) - own_tasks.keys()):
            self._end(key)
        self._keys[owner] = set(own_tasks)
        for task in own_tasks.values():
            self.start(task)

    def start(self, task: Task) -> None:
        """Run a task here, unless one with its key and definition is running."""
        replaced = self._assigned.get(task.key)
        if self._is_closed or (replaced is not None and replaced.task.definition == task.definition):
            return
        self._end(task.key)
        task.open()
        self._assigned[task.key] = assigned = _Assigned(task, self._why_paused(task))
        assigned.running = None if replaced is None else replaced.running
        task.pause(assigned.pause)
        self._restart(assigned)

    def tasks(self) -> Sequence[Task]:
        """Return the tasks that this node currently has."""
        return [assigned.task for assigned in self._assigned.values()]

    def look(self) -> None:
        """Pause the tasks that must not work now, and resume the others."""
        for assigned in self._assigned.values():
            if self._note_pause(assigned):
                self._restart(assigned)

    def status(self, task_id: int) -> tuple[str, str | None] | None:
        """Return the `TaskConnectionStatus` and the error of an ongoing task, or None if it does not run here."""
        statuses = [assigned.status() for assigned in self._assigned.values() if assigned.task.id == task_id]
        # Of several, prefer one with an error.
        return max(statuses, key=lambda status: status[1] is not None, default=None)

    def status_of(self, key: str) -> tuple[str, str | None] | None:
        """As `status`, by a task's key."""
        return self._assigned[key].status() if key in self._assigned else None

    def problems(self) -> list[Problem]:
        failed = (assigned for assigned in self._assigned.values() if assigned.failure)
        return [Problem(assigned.task.key, assigned.failure, since=assigned.failed_since) for assigned in failed]

    async def close(self) -> None:
        self._is_closed = True
        for key in list(self._assigned):
            self._end(key)
        await self._coroutines.finish()

    def _is_mine(self, task: Task) -> bool:
        return task.is_local or self.host.is_responsible(task)

    def _why_paused(self, task: Task) -> str:
        """Return why a task must not work now, or "" if it may."""
        if task.id and (reason := self.host.why_held()):
            return reason
        if task.needs_majority and not self.host.has_majority():
            return NO_MAJORITY
        doubt = self.host.clock_watch.doubt() if task.needs_clock else ""
        return f"paused: {doubt}" if doubt else ""

    def _note_pause(self, assigned: _Assigned) -> bool:
        """Update the reason why a task is paused, and return whether that has paused or resumed it."""
        before = assigned.pause
        assigned.pause = self._why_paused(assigned.task)
        if assigned.pause != before:
            assigned.task.pause(assigned.pause)
        return bool(before) != bool(assigned.pause)

    def _end(self, key: str) -> None:
        if (assigned := self._assigned.pop(key, None)) is not None:
            if assigned.running is not None:
                assigned.running.cancel()
            assigned.task.close()

    def _restart(self, assigned: _Assigned) -> None:
        if (before := assigned.running) is not None:
            before.cancel()
        assigned.running = self._coroutines.start(assigned.task.title, self._keep_running(assigned, before))

    async def _keep_running(self, assigned: _Assigned, before: asyncio.Task[None] | None) -> None:
        """Run a task repeatedly: at its interval, or with backoff after a failure, until it is done or cancelled.

        `before` is the cancelled coroutine that this one replaces. It is awaited first, so that two never work at once.
        """
        task = assigned.task
        clock = self.host.clock
        backoff = Backoff(limits.TASK_RETRY_MS_MIN, task.retry_ms_max)
        if before is not None:
            try:
                await asyncio.wait([before])
            finally:
                # Wait even if cancelled, so that a successor of this coroutine waits for both.
                await asyncio.wait([before])
        if wait_ms := task.delay_ms:
            await asyncio.sleep(wait_ms / 1_000)
        while True:
            began_ms = clock.monotonic_ms()
            wait_ms_max = task.interval_ms or task.retry_ms_max
            if not await self._may_run(assigned):
                wait_ms = min(wait_ms_max, limits.TASK_RETRY_MS_MIN)
            elif not await self._run_once(assigned):
                if task.is_working:
                    backoff.reset()
                wait_ms = min(wait_ms_max, backoff.next_ms())
            elif task.interval_ms is not None:
                backoff.reset()
                wait_ms = task.interval_ms - (clock.monotonic_ms() - began_ms)
            else:
                assigned.running = None
                return self._end(task.key)
            await asyncio.sleep(max(0, wait_ms) / 1_000)

    async def _may_run(self, assigned: _Assigned) -> bool:
        """Return whether a task may run now, after confirming with the cluster that it is still this node's."""
        task = assigned.task
        try:
            if task.needs_majority and not task.is_local and self.host.has_majority():
                await self.host.confirm_majority()
            self._note_pause(assigned)
            return not assigned.pause and (not task.needs_majority or self._is_mine(task))
        except PynoriError:
            return False

    async def _run_once(self, assigned: _Assigned) -> bool:
        """Run a task once, record or clear its failure, and return whether it succeeded."""
        if assigned.failure and assigned.task.interval_ms is None:
            assigned.await_recovery()
        try:
            await assigned.task.run()
        except Exception as error:  # a busy queue, a full disk, or a mistake in this program
            failure = f"{assigned.task.title} failed: {error}"
            if failure != assigned.failure:
                trace = None if isinstance(error, PynoriError) else error
                log.error(assigned.task.key.partition("/")[0], failure, error=trace, db=self._database)
            assigned.failure = failure
            assigned.failed_since = assigned.failed_since or self.host.clock.now()
            return False
        finally:
            if assigned.recovery is not None:
                assigned.recovery.cancel()
        assigned.recover()
        return True
