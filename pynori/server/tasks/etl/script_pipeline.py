"""One script of an outgoing ETL task, as one instance of the database sees it.

On the responsible node it starts one `Run` after another. On every node it measures how far the script lags behind, and
keeps the tombstones that the script has not sent, since that node may have to take the task over.
"""

from __future__ import annotations

import asyncio
from contextlib import closing, suppress
from dataclasses import replace
from functools import cached_property, partial
from typing import Any, Final, NamedTuple

from pynori_core.documents import DocumentSnapshot, now_ticks

from pynori import limits
from pynori.documents.stream.follower import Follower
from pynori.errors import Conflict, DatabaseDoesNotExist, InvalidArgument, OperationCanceled, PynoriError, Unavailable
from pynori.etl.definitions import UNENCRYPTED, Definition, Transform
from pynori.etl.script import Entry, Failed
from pynori.etl.source import Backlog, Position, Source
from pynori.etl.targets.base import Neighbour, Setting, Target
from pynori.etl.targets.sql import SqlTarget
from pynori.letters import to_lower
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.jobs import Job
from pynori.runtime.scheduling.shielding import shield
from pynori.server.tasks.etl.connection import TargetConnection
from pynori.server.tasks.etl.outbox import Outbox
from pynori.server.tasks.etl.pipeline import OWNED, Pipeline, Progress, Site
from pynori.server.tasks.etl.run import Run

TICKS_PER_SECOND: Final = 10_000_000
EARLY_CHECK_S: Final = 2.0  # how long the definition of a task waits for a look at its target
SAMPLE_ITEMS: Final = 100  # the documents from which that look learns which columns a script fills


def check_channel(site: Site, target_class: type[Target], task: Definition, connection_string: Definition) -> None:
    """Raise InvalidArgument if an encrypted database would be sent in the clear, and the task does not allow that."""
    is_encryption_required = site.state.records.is_encrypted(site.database.name) and not task.get(UNENCRYPTED)
    if is_encryption_required and not target_class.is_encrypted(connection_string):
        raise InvalidArgument(
            f"the database is encrypted, but {target_class.address(connection_string)} is not reached by verified "
            "TLS. Require that in the connection string, as sslmode=verify-full does, or add --allow-unencrypted "
            f"to `pynori etl create`, `capture` or `update` ('{UNENCRYPTED}' over HTTP)."
        )


async def refuse_other_data(
    site: Site, target_class: type[Target], task: Definition, string: Definition, must_exist: bool
) -> None:
    """Raise Conflict at once if a task that is being defined could not claim its target, or would read its own output.

    Nothing depends on this, since the task checks again before it writes. So a target that is down or slow passes.

    must_exist: also refuse a target database that its server does not know.
    """
    for script in task["Transforms"] if target_class.replaces_data else ():
        setting = Setting(
            site.database,
            task,
            Transform.of(script),
            string,
            site.folders,
            site.state.tls,
            node_urls=_node_urls(site),
            read_owned=lambda: task.get(OWNED),
        )
        target = target_class(setting)
        entries: list[Entry] = []
        if target_class is SqlTarget and task.get(OWNED):
            with suppress(PynoriError):  # The running task reports the errors of its script.
                entries = await asyncio.to_thread(Job(site.database.id).step, partial(_first_entries, target))
        connection = TargetConnection(target, site.clock, Job(site.database.id))
        claims = asyncio.ensure_future(connection.claims(entries))
        try:
            await asyncio.wait_for(shield(claims), EARLY_CHECK_S)
        except Conflict:
            raise
        except (PynoriError, TimeoutError) as error:
            if must_exist and isinstance(error, DatabaseDoesNotExist):
                raise Conflict(
                    f"there is no database {target_class.address(string)}. Create it first, or add --allow-empty to "
                    "wait for it."
                ) from None
            return
        finally:
            claims.add_done_callback(lambda done: done.cancelled() or done.exception())
            connection.abandon(OperationCanceled("the check of the target has ended"))


def _node_urls(site: Site) -> tuple[str, ...]:
    """Return the URLs of the cluster's nodes, in the order of their tags."""
    return tuple(url for _, url in sorted(site.state.node_urls(site.state.url).items()))


def _first_entries(target: Target) -> list[Entry]:
    """Return what a target's script makes of the first documents that it reads. Blocks."""
    database = target.setting.database
    source = Source(database, target.setting.transform.collections)
    with closing(database.snapshot()) as snapshot:
        changes, _ = source.read(snapshot, Position(0, ""), SAMPLE_ITEMS, target.batch_size_bytes)
        database.widen(snapshot)
        entries, _ = target.script().run(snapshot, changes)
    return entries


class _EndOfRun(NamedTuple):
    """The progress with which a run has ended."""

    stored: Progress  # in the cluster
    reached: Progress  # in the target, which is further if the cluster could not store it


class ScriptPipeline(Pipeline):
    """The pipeline of one script. It outlives its runs, and holds what they share, such as the outbox."""

    def __init__(
        self,
        site: Site,
        task: Definition,
        script: Definition,
        connection_string: Definition,
        target_class: type[Target],
    ) -> None:
        super().__init__(site, task, script["Name"], connection_string)
        self.is_enabled = self.is_enabled and not script["Disabled"]
        self._script = script
        transform = Transform.of(script)
        identity = f"{site.group_id}/{self.key}/{self.generation}"
        self.setting = Setting(
            site.database,
            task,
            transform,
            connection_string,
            site.folders,
            site.state.tls,
            identity,
            read_owned=self.read_owned,
            database_id=site.database_id,
        )
        self.target_class = target_class
        unopened_target = target_class(self.setting)
        self._takes_deletions = unopened_target.takes_deletions
        self._source = Source(site.database, transform.collections, unopened_target.extensions)
        self._outbox = Outbox(self)
        self._run: Run | None = None
        self._end_of_last_run: _EndOfRun | None = None
        self._tombstone_holder: Follower | None = None  # follows the stored position
        self._measuring = asyncio.Lock()
        self._backlog = Backlog()

    def begin(self) -> None:
        database = self.site.database
        etag = Position.of(self.stored().position, database).etag
        self._tombstone_holder = Follower(
            database, self.key, etag, sees_deletions=self._takes_deletions, in_thread=True
        )

    def end(self, is_removed: bool) -> None:
        self._outbox.close()
        if self._tombstone_holder is not None:
            self._tombstone_holder.close()
        self._tombstone_holder = None

    def reads(self, collection: str) -> bool:
        return self._source.has(collection)

    def source_tables(self) -> set[tuple[str, str]]:
        if self.target_class is not SqlTarget:
            return set()
        address = SqlTarget.parse_address(self.setting.string, self.task)
        enabled = (other for other in self.site.pipelines.values() if other.is_enabled)
        return {table for other in enabled for table in other.captured_tables(address, self.reads)}

    def neighbours(self) -> list[Neighbour]:
        scripts = (other for other in self.site.pipelines.values() if isinstance(other, ScriptPipeline))
        others = (other for other in scripts if other.key != self.key and other.destination == self.destination)
        return [other._as_neighbour for other in others]

    @cached_property
    def destination(self) -> list[object]:
        """What identifies the target database, as far as the connection string tells."""
        connection_string = self.setting.string
        description = self.target_class.shape(connection_string)
        port = SqlTarget.port(connection_string) if self.target_class is SqlTarget else None
        return [self.target_class, port, *(description[name] for name in description if name.startswith("Destination"))]

    @cached_property
    def _as_neighbour(self) -> Neighbour:
        transform = self.setting.transform
        names = frozenset(map(to_lower, transform.loaded()))
        return Neighbour(self._source.has, names, transform.id_postfix)

    def progress_changed(self) -> None:
        self._outbox.check_again()
        if self._run is not None:
            self._run.note_stored_progress(self.stored())

    async def run(self) -> None:
        """Check the task, and work through one run after another until an error. Raises: PynoriError."""
        self.is_working = False
        self.target_class.admit({**self.task, "Transforms": [self._script]}, self.setting.string)
        check_channel(self.site, self.target_class, self.task, self.setting.string)
        progress = self.stored()
        if self._end_of_last_run is not None and self._end_of_last_run.stored == progress:
            progress = self._end_of_last_run.reached  # or its last batch would be sent again at each attempt
        while True:
            if progress != self.stored():
                await self.save(progress)
            run = Run(self, self._source, self._create_target(), self._outbox, progress)
            self._run = run
            try:
                progress = await run.work()
            finally:
                self._run = None
                await run.close()
                self._end_of_last_run = _EndOfRun(run.writer.stored, run.writer.progress)

    async def resend(self, entries: list[Entry], etags: dict[str, int], surrendered: frozenset[str]) -> list[Failed]:
        """Have the run write a repair, as `resends.py` describes. Raises: Unavailable."""
        if self._run is None:
            raise Unavailable("the task is not running")
        return await self._run.resends.ask(entries, etags, surrendered)

    async def measure_backlog(self) -> None:
        """Release the tombstones that have been sent, and count the changes that have not."""
        self._outbox.check_again()
        async with self._measuring:
            holder = self._tombstone_holder
            if holder is None:
                return
            stored = Position.of(self.stored().position, self.site.database)
            backlog = None
            async for backlog in holder.backlog(partial(self._skip_sent_changes, stored)):
                await holder.acknowledge()
                if backlog is not None:
                    break
            self._backlog = backlog or Backlog()

    def backlog(self) -> dict[str, Any]:
        backlog = self._backlog
        lag_ticks = max(0, now_ticks() - backlog.first_ticks)
        return {
            "LagDocuments": backlog.changes,
            "IsLagExact": backlog.is_complete,
            "LagSeconds": round(lag_ticks / TICKS_PER_SECOND, 3) if backlog.changes else 0,
            "HeldTombstones": backlog.tombstones if self._takes_deletions else 0,
        }

    def status(self) -> tuple[str, str | None]:
        stall = self._describe_stall()
        return ("Reconnect", stall) if stall else super().status()

    def problems(self) -> list[Problem]:
        stall = self._describe_stall()
        advice = "Look at the target for locks, a full queue or a full disk. The task goes on by itself."
        stalls = [Problem(f"etl-target/{self.first_id}/{self.name}", stall, advice)] if stall else []
        return stalls + self._outbox.problems() + super().problems()

    def _create_target(self) -> Target:
        urls = _node_urls(self.site)
        return self.target_class(replace(self.setting, url=urls[0], node_urls=urls, tls=self.site.state.tls))

    def _skip_sent_changes(
        self, stored: Position, snapshot: DocumentSnapshot, held_etag: int
    ) -> tuple[Backlog | None, int]:
        """Pass over some changes that have been sent, and return the backlog after them and the etag reached.

        The backlog is None while there may be more to pass over. This runs in a worker thread.
        """
        _, _, last_etag = snapshot.counts()
        start_etag = max(held_etag, stored.etag)
        sent_etag = self._source.done_until(snapshot, stored._replace(etag=start_etag), now_ticks())
        if start_etag < sent_etag < last_etag:
            return None, sent_etag
        return self._source.backlog(snapshot, stored._replace(etag=sent_etag)), sent_etag

    def _describe_stall(self) -> str | None:
        obstacle = None if self._run is None else self._run.obstacle()
        if obstacle is None:
            return None
        address = self.target_class.address(self.setting.string)
        return f"{self.title} has waited more than {limits.ETL_STALL_MS / 1_000:g} s for {address}: {obstacle}"
