"""Commands of the supervisor, which changes the topologies of databases when nodes fail or catch up.

A change is applied only in the term in which it was decided, and to the topology that it was made from. So a change
that a leader proposed before it was cut off is refused if it arrives later.
"""

from __future__ import annotations

from pynori import limits
from pynori.cluster.commands import databases, held_names, instance_files, kept_files
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record
from pynori.errors import OperationFailed, RaftConcurrency

SETTINGS = "supervisor"  # key of the table `cluster`
DECISIONS = "decisions"  # table: by raft index and number, for people


def change(view: View, fields: Fields, index: int) -> None:
    """Store a topology that the supervisor has decided on, and the reasons for it.

    fields: name; topology; expected_index, the stamp of the topology that it was made from; term; decisions, a list of
    {kind, tag, reason}; at; deleted, the instances whose files are to be removed, each with a change vector. The files
    stay if they hold anything beyond it. The files that a removal keeps are noted.

    Raises: RaftConcurrency, OperationFailed.
    """
    record = check_decision(view, fields)
    put_decision(view, fields, databases.with_delayed_copies(view, record, Topology(fields["topology"])), index)


def check_decision(view: View, fields: Fields) -> Record:
    """Return the record that a decision is about, or raise the error with which `change` is refused."""
    if view.term != fields["term"]:
        raise RaftConcurrency(f"the decision was made in term {fields['term']}, but the current term is {view.term}")
    if (view.get("cluster", SETTINGS) or {}).get("suspended"):
        raise OperationFailed("the supervisor is suspended")
    record = view.record(fields["name"])
    if Topology.of_record(record).stamp != fields["expected_index"]:
        raise RaftConcurrency(f"the topology of database '{fields['name']}' has changed since the decision")
    return record


def put_decision(view: View, fields: Fields, changed: Topology, index: int) -> None:
    record = view.record(fields["name"])
    databases.put_topology(view, record, changed, index)
    if fields["deleted"]:
        held_names.hold(view, record, fields["deleted"], index)
        instance_files.note_unremoved(view, record, fields["deleted"], index, fields["deleted"])
    leaving = Topology.of_record(record).leaving
    keepers = [tag for tag, terms in leaving.items() if terms.keeps_files and tag not in changed.instances]
    kept_files.note(view, record, keepers, index, is_partial=True)
    note_decisions(view, record["DatabaseName"], fields["decisions"], fields["at"], index)


def note_decisions(view: View, database: str, decisions: list[dict[str, str]], at: str, index: int) -> None:
    """Add decisions to the list that operators see, which keeps the last DECISIONS_KEPT."""
    for number, decision in enumerate(decisions):
        entry = {**decision, "database": database, "at": at, "term": view.term}
        view.put(DECISIONS, f"{index:016x}/{number:04x}", entry)
    kept = sorted(view.keys(DECISIONS))
    for key in kept[: max(0, len(kept) - limits.DECISIONS_KEPT)]:
        view.delete(DECISIONS, key)


def suspend(view: View, fields: Fields, index: int) -> None:
    """Suspend or resume the supervisor. fields: suspended."""
    view.put("cluster", SETTINGS, {"suspended": bool(fields["suspended"])})
