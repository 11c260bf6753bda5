"""Ends the batches and cuts whose coordinators have failed, from the shard's own files. Every member does so.

Times only decide when it acts. To act too early aborts one that is still running, which then starts again.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from pynori_core.documents import Batch
from pynori_core.writer import write_agreed_note

from pynori import limits
from pynori.cluster.model.sharding import Shard, State
from pynori.documents.database import Database
from pynori.errors import PynoriError
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.tasks import Tasks
from pynori.sharding.shards import Instance, Shards, together
from pynori.sharding.strong import calls
from pynori.sharding.strong.coordinator import Coordinator
from pynori.sharding.strong.notes import (
    CUT,
    DECISIONS,
    INTENTS,
    LOCKS,
    AgreedNotes,
    Decision,
    Intent,
    erasure_of,
    holder_of_cut,
)
from pynori.sharding.strong.participant import Participant

DOUBT_S: Final = 1.0  # the age of a note at which the preferred member looks after it
OTHERS_DOUBT_S: Final = 2.5
PROBLEM_S: Final = 5.0  # the age at which a lock is reported

_NoteKey = tuple[str, bytes]


class Resolver:
    """Belongs to the database's event loop."""

    def __init__(
        self,
        database: Database,
        shards: Shards,
        notes: AgreedNotes,
        participant: Participant,
        coordinator: Coordinator,
        tasks: Tasks,
    ) -> None:
        self._database = database
        self._shards = shards
        self._participant = participant
        self._coordinator = coordinator
        self._tasks = tasks
        self._notes = notes
        self._loop = asyncio.get_running_loop()
        self._seen_at: dict[_NoteKey, float] = {}
        self._failures: dict[_NoteKey, str] = {}
        self._resolving: set[_NoteKey] = set()

    async def look(self, is_preferred: bool) -> None:
        """Begin to resolve the notes that are in doubt, and erase the decisions that are delivered."""
        now = self._loop.time()
        keys = [(id, name) for id in (INTENTS, DECISIONS) for name in self._notes.names(id)]
        keys += [(LOCKS, name) for name in self._notes.names(LOCKS, CUT)]
        self._seen_at = {key: self._seen_at.get(key, now) for key in keys}
        self._failures = {key: failure for key, failure in self._failures.items() if key in self._seen_at}
        doubt_s = DOUBT_S if is_preferred else OTHERS_DOUBT_S
        for key, seen_at in self._seen_at.items():
            id, name = key
            is_due = now - seen_at > doubt_s
            if is_due and key not in self._resolving and name not in self._coordinator.running:
                self._resolving.add(key)
                self._tasks.start(f"batch in doubt of {self._database.name}", self._resolve(id, name))
        await self.erase_delivered()

    async def erase_delivered(self) -> None:
        delivered = self._coordinator.delivered
        batch = Batch()
        while delivered and len(batch) < limits.BATCH_COMMANDS_MAX // 2:
            id = delivered.pop()
            write_agreed_note(batch, DECISIONS, id, b"")
            write_agreed_note(batch, INTENTS, id, b"")
        if len(batch):
            await self._database.submit_here(batch)

    def problems(self) -> list[Problem]:
        now = self._loop.time()
        old = [key for key, seen_at in self._seen_at.items() if key[0] == INTENTS and now - seen_at > PROBLEM_S]
        if not (failures := [self._failures[key] for key in old if key in self._failures]):
            return []
        text = f"documents are locked by {len(failures)} batches over several shards: {failures[0]}"
        return [Problem("shard-locks", text, "Start the nodes of that shard. The batches then end by themselves.")]

    async def _resolve(self, id: str, name: bytes) -> None:
        try:
            if id == INTENTS:
                await self._end_intent(name)
            elif id == DECISIONS:
                await self._deliver(name)
            elif not await self._is_running(self._coordinator.own._replace(node=holder_of_cut(name)), name):
                await self._notes.write(LOCKS, name, b"")
        except PynoriError as error:
            self._failures[id, name] = error.message
        finally:
            self._resolving.discard((id, name))

    async def _end_intent(self, id: bytes) -> None:
        intent = self._notes.decode(INTENTS, id, Intent)
        if intent is None or await self._is_running(intent.coordinator, id):
            return
        home = None if intent.part is None else await self._find_group(intent.coordinator)
        if home is not None and (timestamp := await calls.call_any_member(self._shards, home, calls.SETTLE, id)):
            await self._participant.apply(id, timestamp, is_late=True)
        else:
            await self._participant.drop(id)

    async def _is_running(self, coordinator: Instance, id: bytes) -> bool:
        with suppress(PynoriError, TimeoutError):
            async with asyncio.timeout(calls.PATIENCE_S):
                return bool(await self._shards.network.send(coordinator, calls.IS_RUNNING, (id,)))
        return False

    async def _deliver(self, id: bytes) -> None:
        if (decision := self._notes.decode(DECISIONS, id, Decision)) is None:
            return
        groups = filter(None, await together(map(self._find_group, decision.participants)))
        await together(
            calls.call_any_member(self._shards, group, calls.APPLY, id, decision.timestamp) for group in groups
        )
        await self._database.submit_here(erasure_of(id, DECISIONS, INTENTS))

    async def _find_group(self, named: Instance) -> Shard | None:
        """Return a group, or None if it is lost or replaced. One is replaced only without intents and decisions."""
        if self._shards.map.group(named.name) is None:
            await self._shards.network.catch_up()  # This node may not have heard of it yet.
        group = self._shards.map.group(named.name)
        return None if group is None or group.state is State.RETIRED else group
