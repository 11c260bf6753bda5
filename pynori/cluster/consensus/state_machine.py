"""Applies committed entries of the Raft log to the tables of the cluster's state.

This has two phases. `apply` runs the commands and collects their changes, while the tables stay as they are. Once the
driver has made those changes durable, `publish` puts them into the tables. So the tables never hold what is not
durable.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from pynori_core.base import EngineError

from pynori.cluster.commands.nodes import change_membership, check_membership
from pynori.cluster.commands.table import COMMANDS, is_known
from pynori.cluster.commands.view import View
from pynori.cluster.consensus.bound_requests import check_binding
from pynori.cluster.consensus.entries import Recent, decode_proposal
from pynori.cluster.consensus.proposals import Agreed
from pynori.cluster.consensus.store import Changed, Loaded, Store
from pynori.cluster.model.compare_exchange import EXPIRY, VALUES, group_of
from pynori.cluster.raft.membership import MembershipChange, decode_change
from pynori.cluster.raft.types import ChangeRefused, Entry, EntryKind, Membership, Superseded
from pynori.errors import OperationFailed, OutcomeNotKnown, PynoriError, StorageFailed
from pynori.protocol.hello import PROTOCOL
from pynori.runtime.reporting import log
from pynori.upgrade.cluster import levels
from pynori.upgrade.cluster.commands import stored_commands


@dataclass(slots=True)
class Applied:
    """The effects of applying some entries, before they are durable."""

    index: int  # of the last of them
    term: int  # of the last of them
    changes: dict[tuple[str, str], Any] = field(default_factory=dict)
    # The changes that listeners are told of. Of the compare-exchange values, only one per database is included, and
    # none of their expiry entries.
    noted: set[tuple[str, str]] = field(default_factory=set)
    membership: Membership | None = None  # None: it is the same
    results: list[tuple[int, Agreed | Exception]] = field(default_factory=list)  # of this process, by proposal


class StateMachine:
    """Holds the small tables in memory, and applies entries to them."""

    def __init__(
        self, loaded: Loaded, store: Store, process: int, change_raft: Callable[[MembershipChange, int], Membership]
    ) -> None:
        """Results are kept for the proposals of `process`. `change_raft` passes a membership change to the core."""
        self.tables = loaded.tables
        self._recent = Recent(loaded.recent)
        self._store = store
        self._process = process
        self._change_raft = change_raft

    def apply(self, entries: list[Entry]) -> Applied:
        """Apply entries in order, and return their effects. A command's own error becomes its result.

        An exception from here is a failure of this node alone, which must then stop taking part.
        """
        applied = Applied(entries[-1].index, entries[-1].term)
        for entry in entries:
            if entry.kind != EntryKind.NORMAL:
                self._apply_change(entry, applied)
            elif entry.data:
                self._apply_command(entry, applied)
        values = {group_of(key): (table, key) for table, key in applied.changes if table == VALUES}
        applied.noted = {place for place in applied.changes if place[0] not in (VALUES, EXPIRY)}.union(values.values())
        return applied

    def _apply_command(self, entry: Entry, applied: Applied) -> None:
        result: Agreed | Exception
        proposal = decode_proposal(entry.data)
        if proposal.since and self._recent.was_applied(proposal):
            return
        commands = COMMANDS if proposal.protocol == PROTOCOL else stored_commands(proposal.protocol)
        if not is_known(commands, proposal.name, proposal.version, proposal.fields):
            # Passing over it would leave this node with another state than those that know it.
            raise StorageFailed(
                f"entry {entry.index} is '{proposal.name}' {proposal.version}, which this version does not support"
            )
        self._recent.add(entry.index, proposal.proposer, proposal.number)
        view = View(self.tables, applied.changes, self._store, entry.term)
        try:
            if proposal.since and self._recent.is_too_old(proposal, entry.index):
                raise OutcomeNotKnown(f"it is too late to tell whether the cluster agreed on '{proposal.name}'")
            command = commands[(proposal.name, proposal.version)]
            result = entry.index, command.apply(view, check_binding(view, proposal.fields), entry.index)
        except (EngineError, OSError, MemoryError) as error:
            if not isinstance(error, PynoriError):
                raise  # A local failure. This node must not go on with a state that differs from the others'.
            result = error
        except Exception as error:  # All nodes get the same error, and the proposer handles it.
            if not isinstance(error, PynoriError):
                log.error("cluster", f"{proposal.name} failed: {error}", error=error)
            result = error
        else:
            applied.changes.update(view.changes)
        if proposal.proposer == self._process:
            applied.results.append((proposal.number, result))

    def _apply_change(self, entry: Entry, applied: Applied) -> None:
        """Apply a membership change to the core and to the topology, or skip it if it is refused."""
        change = decode_change(entry.kind, entry.data)
        view = View(self.tables, applied.changes, self._store, entry.term)
        try:
            levels.check_newcomer(view, change)
            check_membership(view, change)
            applied.membership = self._change_raft(change, entry.index)
        except Superseded:
            return  # A snapshot that includes this change is about to be installed.
        except (ChangeRefused, OperationFailed) as error:
            log.warn("cluster", f"a membership change was refused: {error}")
            return
        change_membership(view, change, entry.index)
        levels.note_change(view, change)
        applied.changes.update(view.changes)

    def publish(self, applied: Applied) -> None:
        """Bring changes that are durable into the tables."""
        for table, key in applied.noted:
            value = applied.changes[table, key]
            small = self.tables.get(table)
            if small is None:
                continue  # Large tables are not kept in memory.
            if value is None:
                small.pop(key, None)
            else:
                small[key] = value

    def replace(self, loaded: Loaded) -> Changed:
        """Replace the tables with those of a snapshot. Return every key that they had before or have now."""
        before = {(name, key) for name, table in self.tables.items() for key in table}
        for name, table in self.tables.items():
            table.clear()
            table.update(loaded.tables[name])
        self._recent = Recent(loaded.recent)
        return {(name, key) for name, table in self.tables.items() for key in table} | before
