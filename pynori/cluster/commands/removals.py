"""The checks for removing an instance or a node: a complete copy must stay, and a majority must stay alive.

They run when the entry is applied, so they hold even for requests that were decided at the same time on different
nodes. `model/hand_over.py` describes the steps of a removal.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from pynori.cluster.commands import databases, held_names, instance_files, kept_files, supervisor
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model import database_topology, topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record, instances
from pynori.errors import OperationFailed, RaftConcurrency
from pynori.letters import to_lower


def remove_instance(view: View, fields: Fields, index: int) -> None:
    """Remove one instance from a group in which a complete copy stays.

    fields:

    - name and node: the instance.
    - keeper: the node of the copy that stays.
    - expected_index: the stamp of the topology under which the two were compared.
    - hard: whether the files are removed. If `covered` is a change vector, they are removed only if they hold nothing
      beyond it. Kept files that hold more have unsent writes.
    - is_forced, which may be missing: whether files that hold more are renamed, so that they block no new instance.
    - notes_kept_files, which may be missing: whether the state remembers files that are not removed.
    - shrinks: whether the replication factor is lowered.
    - reason and at: for the list of decisions that operators see.

    Raises: RaftConcurrency, OperationFailed.
    """
    record, tag, keeper = view.record(fields["name"]), fields["node"], fields["keeper"]
    known = Topology.of_record(record)
    if known.stamp != fields["expected_index"]:
        raise RaftConcurrency(f"the topology of database '{fields['name']}' has changed since the hand-over")
    changed = database_topology.hand_over(known, tag, keeper, fields["shrinks"])
    held_names.hold(view, record, [tag], index)
    databases.put_topology(view, record, changed, index)
    if fields["hard"]:
        covered = {} if fields["covered"] is None else {tag: fields["covered"]}
        instance_files.note_unremoved(view, record, [tag], index, covered, is_forced=bool(fields.get("is_forced")))
    elif fields.get("notes_kept_files"):
        kept_files.note(view, record, [tag], index, is_partial=True)
        kept_files.note_covered(view, record, tag, fields["covered"])
    decision = {"kind": "Remove", "tag": tag, "reason": fields["reason"]}
    supervisor.note_decisions(view, record["DatabaseName"], [decision], fields["at"], index)


def delete_database(view: View, fields: Fields, index: int) -> bool:
    """Delete a database because a request has named all its nodes, and return whether it existed.

    fields: as for `databases.delete`; expected_index, the stamp of the topology that had exactly those nodes. Raises
    RaftConcurrency if the topology has changed since.
    """
    record = view.get("records", to_lower(fields["name"]))
    if record is not None and Topology.of_record(record).stamp != fields["expected_index"]:
        raise RaftConcurrency(f"the topology of database '{fields['name']}' has changed since its nodes were read")
    return databases.delete(view, fields, index)


def check_majority(known: Mapping[str, Any], tag: str, live: Iterable[str]) -> None:
    """Raise OperationFailed unless the `live` nodes are a majority of the members that vote once `tag` does not."""
    voters = topology.urls(known, topology.MEMBER).keys()
    if tag not in voters:
        return
    staying = voters - {tag}
    if not staying:
        raise OperationFailed(f"node '{tag}' is the last voting member of the cluster")
    silent = sorted(staying - set(live))
    if len(staying) - len(silent) < topology.quorum(len(staying)):
        raise OperationFailed(
            f"without node {tag} the cluster would have no majority, because node {', '.join(silent)} does not "
            "respond or cannot vote. Start, repair, remove or replace that node first."
        )


def check_vacated(records: Iterable[Record], tag: str, given_up: Iterable[str]) -> None:
    """Raise OperationFailed if the node has an instance of a database that is not named as `given_up`."""
    held = {record["DatabaseName"] for record in records if tag in instances(record)}
    if names := sorted(held - set(given_up)):
        raise OperationFailed(f"node {tag} has got an instance of {', '.join(names)} meanwhile. Try again.")
