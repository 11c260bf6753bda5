"""Applies the entries of releases up to 0.4.0 in which only its setting made a database strong.

A database that named no consistency was eventually consistent, and got its second copy at once. One that named
`Strong` had a log even with one copy.
"""

from __future__ import annotations

from typing import Final

from pynori.cluster.commands import conversions, databases, supervisor
from pynori.cluster.commands.table import Command
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model import strong
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record
from pynori.cluster.model.sharding import is_shard


def refuse_converting(record: Record) -> None:
    """Raise OperationFailed if an unsharded database had yet to reach the consistency of its setting."""
    if strong.CONVERSION in record or (strong.setting_of(record) == strong.STRONG) != strong.is_strong(record):
        raise strong.conversion_error(record)


def _was_wanted(view: View, fields: Fields) -> bool:
    return strong.setting_of(view.record(fields["name"])) == strong.STRONG


def _change_topology(view: View, fields: Fields, index: int) -> None:
    record = view.record(fields["name"])
    databases.put_topology(view, record, databases.check_topology(view, record, fields), index)


def _apply_decision(view: View, fields: Fields, index: int) -> None:
    supervisor.check_decision(view, fields)
    supervisor.put_decision(view, fields, Topology(fields["topology"]), index)


def _set_stage(view: View, fields: Fields, index: int) -> None:
    record = view.record(fields["name"])
    was_wanted = strong.is_strong(record) if is_shard(record) else _was_wanted(view, fields)  # A shard was replaced.
    conversions.set_stage_towards(view, fields, index, was_wanted)


def _make_strong(view: View, fields: Fields, index: int) -> None:
    conversions.make_strong_if(view, fields, index, _was_wanted(view, fields))


COMMANDS: Final = (
    Command("database.topology", 1, _change_topology),
    Command("strong.begin", 1, _make_strong),
    Command("strong.stage", 1, _set_stage),
    Command("supervisor.change", 1, _apply_decision),
)
