"""Drops the replication slots of CDC sinks that are gone, alone or with their database. The leader does it.

A slot that is left behind fills the source's disk. So the cluster remembers it, through outages and restarts.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import closing, suppress
from typing import Any

from pynori import limits
from pynori.cluster.commands.cdc_slots import KEY
from pynori.cluster.commands.task_statuses import status_id
from pynori.cluster.consensus.store import Changed
from pynori.cluster.model.records import group_id
from pynori.cluster.state import ClusterState
from pynori.errors import InvalidArgument, PynoriError
from pynori.etl.folders import Folders
from pynori.runtime import log
from pynori.runtime.problems import Problem
from pynori.server.base.service import Service

Entry = Mapping[str, Any]


def registered_slots(state: ClusterState) -> Mapping[str, Entry]:
    found: Mapping[str, Entry] = state.tables["cluster"].get(KEY) or {}
    return found


def slot_key(group: str, task_id: int) -> str:
    return f"{group}/{task_id}"


class CdcSlots(Service):
    def __init__(self, state: ClusterState, folders: Folders) -> None:
        self._state, self._folders = state, folders
        self._wake = asyncio.Event()
        self._problems: dict[str, Problem] = {}
        state.listen(self._changed)

    async def run(self) -> None:
        retry_ms = 0
        while True:
            self._wake.clear()
            abandoned = self._abandoned()
            for key, entry in abandoned.items() if self._state.driver.is_leader else ():
                await self._drop(key, entry, is_retry=retry_ms > 0)
            self._problems = {key: each for key, each in self._problems.items() if key in self._abandoned()}
            retry_ms = min(max(2 * retry_ms, limits.TASK_RETRY_MS_MIN), limits.TASK_RETRY_MS_MAX) if abandoned else 0
            with suppress(TimeoutError):
                async with asyncio.timeout(retry_ms / 1_000 or None):
                    await self._wake.wait()

    def problems(self) -> list[Problem]:
        return [each for key, each in self._problems.items() if key in registered_slots(self._state)]

    def _changed(self, changed: Changed) -> None:
        if registered_slots(self._state) and any(table in ("records", "cluster") for table, _ in changed):
            self._wake.set()

    def _abandoned(self) -> dict[str, Entry]:
        return {key: entry for key, entry in registered_slots(self._state).items() if not self._has_task(key, entry)}

    def _has_task(self, key: str, entry: Entry) -> bool:
        if not self._state.records.has(entry["Database"]):
            return False
        record = self._state.records.shared(entry["Database"])
        return any(slot_key(group_id(record), status_id(task)) == key for task in record.get("CdcSinks") or ())

    async def forget(self, slot: str) -> None:
        """Give up dropping the slots of this name, and remove their connection strings. Raises: InvalidArgument."""
        await self._state.driver.read_barrier()
        abandoned = self._abandoned()
        if not (keys := [key for key, entry in abandoned.items() if entry["Slot"] == slot]):
            known = ", ".join(entry["Slot"] for entry in abandoned.values()) or "there is none"
            raise InvalidArgument(f"the slot must be that of a removed CDC sink ({known}), got '{slot[:100]}'")
        for key in keys:
            await self._state.driver.propose("cdc_slot.put", {"key": key, "entry": None})

    async def _drop(self, key: str, entry: Entry, *, is_retry: bool) -> None:
        living = [each for other, each in registered_slots(self._state).items() if self._has_task(other, each)]
        try:
            await asyncio.to_thread(_remove, entry, living, self._folders)
            await self._state.driver.propose("cdc_slot.put", {"key": key, "entry": None})
        except PynoriError as error:
            if not is_retry:  # its task may have yet to disconnect
                return
            text = f"the slot '{entry['Slot']}' of a removed CDC sink cannot be dropped, and holds WAL: {error}"
            advice = f"The server keeps trying. If the source is gone for good: pynori etl forget-slot {entry['Slot']}"
            if key not in self._problems:
                log.warn("cdc", text, db=entry["Database"])
            self._problems[key] = Problem(f"cdc-slot/{entry['Slot']}", text, advice)


def _remove(entry: Entry, living: list[Entry], folders: Folders) -> None:
    """A later task may have been given the same names."""
    from pynori.cdc.slots import Names, remove
    from pynori.sql.addresses import parse_address
    from pynori.sql.postgresql import Session

    address = parse_address(entry["ConnectionString"], entry["FactoryName"]).with_files(folders.allowed)
    near = [e for e in living if parse_address(e["ConnectionString"], e["FactoryName"]).database == address.database]
    unused = (
        "" if any(each[field] == entry[field] for each in near) else entry[field] for field in ("Slot", "Publication")
    )
    with closing(Session(address)) as session:
        remove(session, Names(*unused))
