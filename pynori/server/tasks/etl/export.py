"""One script of an ETL task that writes to a target, on one instance: its runs, its lag, and its hold on tombstones."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Any

from pynori_core.documents import DocumentSnapshot, now_ticks

from pynori import limits
from pynori.documents.stream.follower import Follower
from pynori.errors import InvalidArgument, Unavailable
from pynori.etl.definitions import UNENCRYPTED, Definition, Transform
from pynori.etl.script import Entry, Failed
from pynori.etl.source import Backlog, Position, Source
from pynori.etl.targets.base import Setting, Target
from pynori.runtime.problems import Problem
from pynori.server.tasks.etl.pipeline import Pipeline, Progress, Site
from pynori.server.tasks.etl.run import Run


def check_channel(site: Site, target: type[Target], task: Definition, string: Definition) -> None:
    """Raises: InvalidArgument when an encrypted database would leave in the clear, and the task does not allow that."""
    if (
        site.state.records.is_encrypted(site.database.name)
        and not task[UNENCRYPTED]
        and not target.is_encrypted(string)
    ):
        raise InvalidArgument(
            f"the database is encrypted, but {target.address(string)} is not reached by TLS. "
            f"Require TLS in the connection string, or set '{UNENCRYPTED}'."
        )


class Export(Pipeline):
    def __init__(
        self, site: Site, task: Definition, script: Definition, string: Definition, target: type[Target]
    ) -> None:
        super().__init__(site, task, script["Name"], string)
        self.is_enabled = self.is_enabled and not script["Disabled"]
        transform, identity = Transform.of(script), f"{site.group_id}/{self.key}/{self.generation}"
        self._setting = Setting(site.database, task, transform, string, site.folders, site.state.tls, identity)
        self._make_target = target
        unopened = target(self._setting)
        self._takes_deletions = unopened.takes_deletions
        self._source = Source(site.database, transform.collections, unopened.extensions)
        self._run: Run | None = None
        self._last: tuple[Progress, Progress] | None = None  # what the last run has stored, and what it has reached
        self._standby: Follower | None = None  # holds the tombstones that the stored position needs
        self._tending = asyncio.Lock()
        self._backlog = Backlog()

    def begin(self) -> None:
        database = self.site.database
        etag = Position.of(self.stored().position, database).etag
        self._standby = Follower(database, self.key, etag, sees_deletions=self._takes_deletions, in_thread=True)

    def end(self, is_removed: bool) -> None:
        if self._standby is not None:
            self._standby.close()
        self._standby = None

    def progress_changed(self) -> None:
        if self._run is not None:
            self._run.look_at(self.stored())

    async def run(self) -> None:
        site, setting, self.is_working = self.site, self._setting, False
        self._make_target.admit(self.task, setting.string)
        check_channel(site, self._make_target, self.task, setting.string)
        progress = self.stored()
        if self._last is not None and self._last[0] == progress != self._last[1]:
            progress = self._last[1]  # so that its batch is not sent again and again
        while True:
            if progress != self.stored():
                await self.save(progress)
            _, first_url = min(site.state.node_urls(site.state.url).items())
            target = self._make_target(replace(setting, url=first_url, tls=site.state.tls))
            self._run = Run(self, self._source, target, progress)
            try:
                progress = await self._run.work()
            finally:
                run, self._run = self._run, None
                await run.close()
                self._last = run.stored, run.progress

    @property
    def setting(self) -> Setting:
        return self._setting

    @property
    def target_class(self) -> type[Target]:
        return self._make_target

    async def resend(self, entries: list[Entry], etags: dict[str, int]) -> list[Failed]:
        """Write a repair, as in `resends.py`. Raises: Unavailable."""
        if self._run is None:
            raise Unavailable("the task is not running")
        return await self._run.resends.ask(entries, etags)

    async def tend(self) -> None:
        async with self._tending:
            if (standby := self._standby) is None:
                return
            database, source = self.site.database, self._source
            stored = Position.of(self.stored().position, database)

            def read(snapshot: DocumentSnapshot, etag: int) -> tuple[Backlog | None, int]:
                last_etag = snapshot.counts()[2]
                done = source.done_until(snapshot, stored._replace(etag=max(etag, stored.etag)), now_ticks())
                is_moving = max(etag, stored.etag) < done < last_etag
                return None if is_moving else source.backlog(snapshot, stored._replace(etag=done)), done

            found = None
            async for found in standby.backlog(read):
                await standby.acknowledge()
                if found is not None:
                    break
            self._backlog = found or Backlog()

    def status(self) -> tuple[str, str | None]:
        stall = self._describe_stall()
        return ("Reconnect", stall) if stall else super().status()

    def problems(self) -> list[Problem]:
        stall = self._describe_stall()
        advice = "Look at the target for locks, a full queue or a full disk. The task goes on by itself."
        stalls = [Problem(f"etl-target/{self.first_id}/{self.name}", stall, advice)] if stall else []
        return stalls + super().problems()

    def _describe_stall(self) -> str | None:
        obstacle = None if self._run is None else self._run.obstacle()
        if obstacle is None:
            return None
        address = self._make_target.address(self._setting.string)
        return f"{self.title} has waited more than {limits.ETL_STALL_MS / 1_000:g} s for {address}: {obstacle}"

    def backlog(self) -> dict[str, Any]:
        found = self._backlog
        return {
            "LagDocuments": found.changes,
            "IsLagExact": found.is_complete,
            "LagSeconds": round(max(0, now_ticks() - found.first_ticks) / 1e7, 3) if found.changes else 0,
            "HeldTombstones": found.tombstones if self._takes_deletions else 0,
        }
