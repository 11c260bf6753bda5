"""Cleans up PostgreSQL after a CDC sink has been removed, alone or with its database. The cluster's leader does this.

A sink reads through a *replication slot*, which makes PostgreSQL keep its write-ahead log. A slot that is left behind
therefore fills the source's disk. The sink may also have made *alterations* to the source's tables and publication. The
cluster's state has an entry for each slot with these alterations, which survives outages and restarts.

An entry whose task no longer exists is *abandoned*. This service drops its slot and undoes its alterations, and retries
until that succeeds. An alteration that another sink still needs is not undone. It is passed on as a *bequest* to the
entry of that sink, the *heir*.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Mapping
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any

import msgspec

from pynori import limits
from pynori.cluster.commands.cdc_slots import KEY
from pynori.cluster.commands.task_statuses import status_id
from pynori.cluster.consensus.store import Changed
from pynori.cluster.model.records import values_id
from pynori.cluster.state import ClusterState
from pynori.errors import InvalidArgument, OperationFailed, PynoriError
from pynori.etl.folders import Folders
from pynori.runtime.reporting import log
from pynori.runtime.reporting.commands import format_command
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.time.backoff import Backoff
from pynori.server.base.service import Service

if TYPE_CHECKING:
    from pynori.cdc.setup import Alteration

Entry = Mapping[str, Any]


def registered_slots(state: ClusterState) -> Mapping[str, Entry]:
    """Return the entries of all slots in the cluster's state, by `slot_key`."""
    entries: Mapping[str, Entry] = state.tables["cluster"].get(KEY) or {}
    return entries


def slot_key(group: str, task_id: int) -> str:
    return f"{group}/{task_id}"


def alterations_of(entry: Entry | None) -> list[Alteration]:
    """Return what the task of an entry has changed in its source."""
    from pynori.cdc.setup import Alteration

    return msgspec.convert((entry or {}).get("Alterations", []), list[Alteration])


def with_alterations(entry: Entry, alterations: Iterable[Alteration]) -> dict[str, Any]:
    """Return an entry that has these alterations too."""
    from pynori.cdc.undo import merged

    encoded = msgspec.json.encode(merged(alterations_of(entry), alterations))
    return {**entry, "Alterations": msgspec.json.decode(encoded)}


class CdcSlots(Service):
    def __init__(self, state: ClusterState, folders: Folders) -> None:
        self._state, self._folders = state, folders
        self._wake = asyncio.Event()
        self._problems: dict[str, Problem] = {}
        state.listen(self._changed)

    async def run(self) -> None:
        backoff = Backoff(limits.TASK_RETRY_MS_MIN, limits.TASK_RETRY_MS_MAX)
        while True:
            self._wake.clear()
            abandoned = self._abandoned()
            if self._state.driver.is_leader and not self._state.recovery.copy_hold.is_active:
                for key in abandoned:
                    await self._drop(key, is_retry=backoff.last_ms > 0)
            self._problems = {key: problem for key, problem in self._problems.items() if key in self._abandoned()}
            if not abandoned:
                backoff.reset()
            with suppress(TimeoutError):
                async with asyncio.timeout(backoff.next_ms() / 1_000 if abandoned else None):
                    await self._wake.wait()

    def problems(self) -> list[Problem]:
        return [problem for key, problem in self._problems.items() if key in registered_slots(self._state)]

    def _changed(self, changed: Changed) -> None:
        if registered_slots(self._state) and any(table in ("records", "cluster") for table, _ in changed):
            self._wake.set()

    def _abandoned(self) -> dict[str, Entry]:
        return {key: entry for key, entry in registered_slots(self._state).items() if not self._has_task(key, entry)}

    def _has_task(self, key: str, entry: Entry) -> bool:
        """Return whether the CDC sink that an entry belongs to still exists."""
        name = self._state.sharded.record_name(entry["Database"])
        if not self._state.records.has(name):
            return False
        record = self._state.records.shared(name)
        return any(slot_key(values_id(record), status_id(task)) == key for task in record.get("CdcSinks") or ())

    async def forget(self, slot: str) -> None:
        """Give up dropping the slots of this name, and remove their connection strings. Raises: InvalidArgument."""
        await self._state.driver.read_barrier()
        abandoned = self._abandoned()
        if not (keys := [key for key, entry in abandoned.items() if entry["Slot"] == slot]):
            slot_names = ", ".join(entry["Slot"] for entry in abandoned.values()) or "there is none"
            raise InvalidArgument(f"the slot must be that of a removed CDC sink ({slot_names}), got '{slot[:100]}'")
        for key in keys:
            await self._state.driver.propose("cdc_slot.put", {"key": key, "entry": None})

    async def _drop(self, key: str, *, is_retry: bool) -> None:
        """Clean up the source of one abandoned entry, and remove the entry. A failure is reported only on a retry."""
        others = dict(registered_slots(self._state))
        if (entry := others.pop(key, None)) is None:
            return
        live_keys = {other for other in others if self._has_task(other, others[other])}
        try:
            bequests = await asyncio.to_thread(_clean_up_source, entry, others, live_keys, self._folders)
            for heir, alterations in bequests.items():
                if (heir_entry := registered_slots(self._state).get(heir)) is not None:
                    fields = {"key": heir, "entry": with_alterations(heir_entry, alterations)}
                    await self._state.driver.propose("cdc_slot.put", fields)
            await self._state.driver.propose("cdc_slot.put", {"key": key, "entry": None})
        except PynoriError as error:
            if not is_retry:  # its task may have yet to disconnect
                return
            text = f"the slot '{entry['Slot']}' of a removed CDC sink cannot be dropped, and holds WAL: {error}"
            if isinstance(error, _UndoFailed):
                text = f"the changes that a removed CDC sink has made in its source cannot be undone: {error}"
            forget = format_command("etl forget-slot", entry["Slot"])
            advice = f"The server keeps trying. If the source is gone for good: {forget}"
            if key not in self._problems:
                log.warn("cdc", text, db=entry["Database"])
            self._problems[key] = Problem(f"cdc-slot/{entry['Slot']}", text, advice)


class _UndoFailed(OperationFailed):
    """The slot is dropped, but something else is left."""

    code = "source_undo_failed"


def _clean_up_source(
    entry: Entry, others: Mapping[str, Entry], live_keys: Collection[str], folders: Folders
) -> dict[str, list[Alteration]]:
    """Drop an entry's slot and undo its alterations. Return, by key, the alterations that other entries inherit.

    `live_keys` has the keys of those `others` whose tasks still exist. A later task may have been given the same slot
    or publication, which is then kept. Blocks.
    """
    from pynori.cdc.slots import remove_slot
    from pynori.cdc.undo import undo_all
    from pynori.sql.addresses import parse_address
    from pynori.sql.postgresql import Session

    address = parse_address(entry["ConnectionString"], entry["FactoryName"]).with_files(folders.allowed)
    same_database = {
        key: other
        for key, other in others.items()
        if parse_address(other["ConnectionString"], other["FactoryName"]).database == address.database
    }
    # A task that is removed too takes over what its own publication needs, but keeps no publication alive.
    publications = {key: other["Publication"] for key, other in same_database.items()}
    heirs = {
        key: publication
        for key, publication in publications.items()
        if key in live_keys or publication != entry["Publication"]
    }
    with closing(Session(address)) as session:
        if not any(key in live_keys and other["Slot"] == entry["Slot"] for key, other in same_database.items()):
            remove_slot(session, entry["Slot"])
        try:
            bequests = undo_all(session, entry["Publication"], alterations_of(entry), set(heirs.values()))
        except OperationFailed as error:
            raise _UndoFailed(str(error)) from None
    inherited: dict[str, list[Alteration]] = {}
    for key, publication in heirs.items():
        if alterations := [bequest.alteration for bequest in bequests if bequest.publication == publication]:
            inherited[key] = alterations
    return inherited
