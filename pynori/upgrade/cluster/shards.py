"""Applies the entries of 0.3.0 and 0.4.0 about sharded databases, whose shards could be eventually consistent.

All shards of a database then had one consistency, which a resharding could change. `StrongEnd` was a shared field.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from pynori.cluster.commands import sharding, strong_groups
from pynori.cluster.commands.table import Command
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model import strong
from pynori.cluster.model.records import RESTORING_ON, Record
from pynori.cluster.model.sharding import ORIGINAL, SHARDED_DATABASE, ShardMap
from pynori.errors import RaftConcurrency

_BY_DEFAULT: Final = "IsStrongByDefault"  # marked a division whose switch gave the database the setting Strong


def has_eventual_setting(shard_map: ShardMap, record: Mapping[str, Any]) -> bool:
    """Return whether a database asks for eventually consistent shards. One that is being divided may keep asking."""
    is_divided = all(shard.number != ORIGINAL for shard in shard_map.shards)
    return is_divided and strong.setting_of(record) == strong.EVENTUAL and not record.get(RESTORING_ON)


def drop_eventual_setting(record: Record) -> None:
    """Change the record of a sharded database, or that in its backup, so that it does not ask for such shards."""
    if strong.setting_of(record) == strong.EVENTUAL:
        record["Settings"] = strong.with_setting(record["Settings"], strong.STRONG)


def _was_strong(shard_map: ShardMap) -> bool:
    return (shard_map.shards or shard_map.groups)[0].has_log


def _check_same_consistency(shard_map: ShardMap, groups: Sequence[Mapping[str, Any]]) -> None:
    if any(group.get("IsStrong", False) != _was_strong(shard_map) for group in groups):
        raise RaftConcurrency(f"the consistency of database '{shard_map.name}' has changed")


def _share_end(view: View, database: str, end: Any, index: int) -> None:
    if end is not None:
        for record in view.groups(database):
            view.put_record({**view.record(record["DatabaseName"]), strong.END: end}, index)


def begin_resharding(view: View, fields: Fields, index: int) -> list[int]:
    """Begin a resharding of a database that has its `Shard` field."""
    before = sharding.read_map(view, fields["database"])
    numbers = sharding.begin(view, fields, index)
    if len(fields["sources"]) < len(before.shards):
        _check_same_consistency(before, fields["targets"])
    record = view.record(before.record_name)
    if fields.get("is_strong_by_default"):
        settings = record[SHARDED_DATABASE]
        marked = {**settings, "Resharding": {**settings["Resharding"], _BY_DEFAULT: True}}
        view.put_record({**record, SHARDED_DATABASE: marked}, index)
    _share_end(view, before.name, record.get(strong.END), index)
    return numbers


def _add_shard(view: View, fields: Fields, index: int) -> int:
    before = sharding.read_map(view, fields["database"])
    number = sharding.add_shard(view, fields, index)
    _check_same_consistency(before, [fields["group"]])
    _share_end(view, before.name, view.record(before.record_name).get(strong.END), index)
    return number


def _adopt(view: View, fields: Fields, index: int) -> None:
    """Make restored shards strong before they serve. fields: database; sources, an instance's id by each group's."""
    shards = sharding.read_map(view, fields["database"]).shards
    for shard in shards:
        if shard.has_log or shard.group_id not in fields["sources"] or RESTORING_ON not in view.record(shard.name):
            raise RaftConcurrency(f"the restore of database '{fields['database']}' has ended")
    for shard in shards:
        strong_groups.begin_sequence(view, view.record(shard.name), [fields["sources"][shard.group_id]], index)


def _switch(view: View, fields: Fields, index: int) -> None:
    """Switch to the targets, and record what that meant for the database's consistency."""
    shard_map = sharding.read_resharding_map(view, fields)
    record = view.record(shard_map.record_name)
    mode = strong.setting_of(record)
    was_wanted = mode == strong.STRONG if mode else _BY_DEFAULT in (shard_map.resharding or {})
    has_changed = any(target.has_log != _was_strong(shard_map) for target in shard_map.targets)
    if has_changed and was_wanted == _was_strong(shard_map) and strong.CONVERSION not in record:
        raise RaftConcurrency(f"the conversion of database '{shard_map.name}' was cancelled")
    if was_wanted and not mode:
        view.put_record({**record, "Settings": strong.with_setting(record.get("Settings"), strong.STRONG)}, index)
    elif has_changed and _was_strong(shard_map):
        _share_end(view, shard_map.name, {"GroupId": "", "Epoch": 0, "LastNumber": 0, "Behind": []}, index)
    sharding.switch(view, fields, index)


COMMANDS: Final = (
    Command("sharding.add_shard", 1, _add_shard),
    Command("sharding.adopt", 1, _adopt),
    Command("sharding.switch", 1, _switch),
)
