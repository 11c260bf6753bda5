"""Commands that convert a database to the consistency that it is to have (`server/strong/conversions.py`).

Each has the fields name, group and id, which is that of the conversion as its proposer has read it, or 0. It raises
RaftConcurrency if the conversion has another id by now, so a proposer that has been replaced can do no harm.
"""

from __future__ import annotations

from pynori.cluster.commands import databases, held_names, strong_groups, transactions
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model import database_topology, strong
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record, group_id, instances
from pynori.cluster.model.strong import Stage
from pynori.errors import RaftConcurrency


def set_stage(view: View, fields: Fields, index: int) -> None:
    """Enter a stage, or note what it waits for. A conversion that is no longer wanted ends, unless it is too late.

    fields: also stage and waits_for.
    """
    set_stage_towards(view, fields, index, strong.is_wanted(view.record(fields["name"])))


def set_stage_towards(view: View, fields: Fields, index: int, is_wanted: bool) -> None:
    """Apply `set_stage` to a database that is to have a log, or none."""
    record = _unchanged_record(view, fields)
    conversion = strong.conversion_of(record)
    stage = Stage.ENDING if conversion.stage is Stage.ENDING else Stage(fields["stage"])
    plain_record = {field: value for field, value in record.items() if field != strong.CONVERSION}
    if conversion.stage is not Stage.ENDING and is_wanted == strong.is_strong(record):
        view.put_record(plain_record, index)
        return
    id = conversion.id if stage is conversion.stage else index
    stored = {"Id": id, "Stage": stage.value, "WaitsFor": fields["waits_for"]}
    view.put_record({**record, strong.CONVERSION: stored}, index)


def make_strong(view: View, fields: Fields, index: int) -> None:
    """Begin the sequence of a fenced database, and add the instances that have waited for that.

    fields: also sealed, the tags of the instances that were compared; sources, the ids of the equal ones.
    """
    held_names.refuse_conversion(view, fields["name"])
    make_strong_if(view, fields, index, strong.is_wanted(view.record(fields["name"])))


def make_strong_if(view: View, fields: Fields, index: int, is_wanted: bool) -> None:
    """Apply `make_strong` to a database that is to have a log, or raise RaftConcurrency for one that is not."""
    record = _unchanged_record(view, fields)
    if not is_wanted or set(fields["sealed"]) != set(instances(record)):
        raise RaftConcurrency("the setting or the nodes of the database have changed")
    for tag in instances(record):  # All have applied the cluster-wide transactions, and no later copy may do so again.
        transactions.applied(view, {"database": fields["name"], "node": tag, "until": index}, index)
    strong_groups.begin_sequence(view, _without_mode(record), fields["sources"], index)
    begun = view.record(fields["name"])
    view.put_record({**begun, strong.FIELD: {**begun[strong.FIELD], "Seal": fields["id"]}}, index)
    databases.add_awaited(view, fields["name"], index)


def make_eventual(view: View, fields: Fields, index: int) -> None:
    """Give up a sequence that takes no more commits.

    fields: also epoch and last_number, of the sequence; complete, the tags of the instances that have all its commits.
    """
    record = _unchanged_record(view, fields)
    group = Topology.of_record(record)
    complete = [tag for tag in strong.staying_instances(group) if tag in fields["complete"]]
    if not complete or record[strong.FIELD]["Epoch"] != fields["epoch"]:
        raise RaftConcurrency("the sequence or the nodes of the database have changed")
    strong_groups.end_sequence(view, record)
    behind = [tag for tag in group.instances if tag not in fields["complete"]]
    end = {"GroupId": group.group_id, "Epoch": fields["epoch"], "LastNumber": fields["last_number"], "Behind": behind}
    for tag in complete:  # Only a Member feeds the others.
        group = database_topology.promote(group, tag) if set(complete).isdisjoint(group.members) else group
    for tag in behind:
        if tag in group.members:
            group = database_topology.demote(group, tag, "it has missed the conversion to eventual consistency")
    databases.put_topology(view, {**_without_mode(record), strong.END: end}, group, index)


def _unchanged_record(view: View, fields: Fields) -> Record:
    record = view.record(fields["name"])
    if group_id(record) != fields["group"] or strong.conversion_of(record).id != fields["id"]:
        raise RaftConcurrency("the conversion was cancelled, or another node has taken it over")
    return record


def _without_mode(record: Record) -> Record:
    return {field: value for field, value in record.items() if field not in strong.OWN_FIELDS}
