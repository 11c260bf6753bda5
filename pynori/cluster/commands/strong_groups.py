"""Gives the sequences of strong databases their Raft groups, and takes those back.

A group is *used* by a database, then *ended*, and *free* once a node has deleted its commits. A free group serves the
next sequence that has the same voters, so creating and deleting databases does not use up the numbers.
"""

from __future__ import annotations

from collections.abc import Sequence

from pynori.cluster.commands import levels
from pynori.cluster.commands.levels import Feature
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model import strong, topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record
from pynori.errors import LimitExceeded


def begin_sequence(view: View, record: Record, sources: Sequence[str], index: int) -> None:
    """Store a record with a new sequence, which starts on the files of the instances with the ids `sources`."""
    voters = strong.voter_ids(Topology.of_record(record), view.get(*topology.KEY))
    number = _take_group(view, voters)
    founders = (view.get("cluster", strong.group_key(number)) or {"founders": voters})["founders"]
    group = {"founders": founders, "voters": voters, "database": record["DatabaseName"].lower(), "epoch": index}
    view.put("cluster", strong.group_key(number), group)
    view.put_record({**record, strong.FIELD: {"Group": number, "Epoch": index, "Sources": list(sources)}}, index)
    levels.note_level(view, Feature.STRONG_DATABASES)


def _take_group(view: View, voters: list[int]) -> int:
    count: int = view.get("cluster", strong.GROUP_COUNT) or 0
    for number in range(count):
        group = view.get("cluster", strong.group_key(number))
        if group is not None and not group["epoch"] and set(group["voters"]) == set(voters):
            return number
    if count == strong.GROUPS_MAX:
        raise LimitExceeded(f"a cluster can have at most {strong.GROUPS_MAX} Raft groups for strong databases")
    view.put("cluster", strong.GROUP_COUNT, count + 1)
    return count


def end_sequence(view: View, record: Record) -> None:
    """Note that a database no longer uses its group, if it has one. The caller changes or deletes the record."""
    if (sequence := strong.sequence_of(record)) is None:
        return
    key = strong.group_key(sequence.group_number)
    voters = strong.voter_ids(Topology.of_record(record), view.get(*topology.KEY))
    view.put("cluster", key, {**view.get("cluster", key), "database": "", "voters": voters})


def free(view: View, fields: Fields, index: int) -> None:
    """Note that the commits of an ended sequence are deleted. fields: group, epoch."""
    key = strong.group_key(fields["group"])
    group = view.get("cluster", key)
    if group is not None and not group["database"] and group["epoch"] == fields["epoch"]:
        view.put("cluster", key, {**group, "epoch": 0})
