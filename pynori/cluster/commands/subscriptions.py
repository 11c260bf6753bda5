"""Commands on the data subscriptions of a database. `pynori/subscriptions/PROTOCOL.md` describes their entries.

An *entry* holds a subscription's definition and its position, which is the change vector `Seen` and the `Etags` by
instance. Its `Version` changes whenever what workers have read so far becomes invalid.

Every command has the fields `database` and `group`, so that none reaches a later database of the same name. An embedded
database applies the same functions to a table of its own, with an empty `group`.

Each shard of a sharded database has an entry of its own for a subscription. Only `acknowledge` concerns a single one of
them. The other commands change all of them, whichever shard they name.
"""

from __future__ import annotations

import itertools
from typing import Any

from pynori import limits
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model import sharding
from pynori.cluster.model.lineage import entries_of as vector_entries
from pynori.cluster.model.records import group_id
from pynori.cluster.model.sharding import Shard, ShardMap, State
from pynori.cluster.model.vector_merge import merge_vectors
from pynori.errors import AlreadyExists, DatabaseDoesNotExist, LimitExceeded, RaftConcurrency, SubscriptionDoesNotExist
from pynori.letters import to_lower

TABLE = "subscriptions"
RECORD_FIELD = "Subscriptions"  # holds the entries in a backup, and in the configuration of a folder
# In a new entry or in changes, for a sharded database: by the id of each shard's group, its `Seen` and `Etags`.
STARTS = "Starts"
Entry = dict[str, Any]
# After a change of one of these, what workers have read does not count.
_VERSIONED = (
    "SubscriptionName",
    "Query",
    "IncludeDeletions",
    "ArchivedDataProcessingBehavior",
    "Seen",
    "Etags",
    "Consumers",
)


def key_of(database: str, name: str) -> str:
    return f"{to_lower(database)}/{to_lower(name)}"


def entries_of(view: View, database: str) -> list[Entry]:
    return [view.get(TABLE, key) for key in sorted(view.keys(TABLE, key_of(database, "")))]


def create(view: View, fields: Fields, index: int) -> Entry:
    """Create a subscription, and return its stored entry. fields: entry, whose id may be 0 and name may be empty."""
    created = [_create_in(view, shard, index) for shard in _for_each_shard(view, fields, "entry")]
    return created[0]


def _create_in(view: View, fields: Fields, raft_index: int) -> Entry:
    """Create the entry of one database or shard, with a free slot, and a free id if it has none."""
    entry = fields["entry"]
    others = [view.get(TABLE, key) for key in view.keys(TABLE, _key(view, fields, ""))]
    if len(others) >= limits.SUBSCRIPTIONS_MAX:
        raise LimitExceeded(f"a database can have at most {limits.SUBSCRIPTIONS_MAX} subscriptions (SUBSCRIPTIONS_MAX)")
    used_ids = {other["SubscriptionId"] for other in others}
    used_slots = {other["Slot"] for other in others}
    if entry["SubscriptionId"] in used_ids:
        raise AlreadyExists(f"a subscription with the id {entry['SubscriptionId']} already exists")
    id = entry["SubscriptionId"] or next(number for number in itertools.count(raft_index) if number not in used_ids)
    slot = next(number for number in itertools.count() if number not in used_slots)
    name = entry["SubscriptionName"] or str(id)
    return _put_new(
        view, fields, {**entry, "SubscriptionId": id, "SubscriptionName": name, "Slot": slot, "Version": raft_index}
    )


def update(view: View, fields: Fields, index: int) -> Entry:
    """Change a subscription, and return its new entry. fields: name, changes, is_once.

    With `is_once`, nothing changes if another command has already stored the query and the choice of deletions.
    """
    shards = _for_each_shard(view, fields, "changes")
    _, present = _find(view, shards[0])
    definition = {field: fields["changes"].get(field, present[field]) for field in ("Query", "IncludeDeletions")}
    if fields.get("is_once") and definition.items() <= present.items():
        return present
    is_new_version = any(_needs_new_version(view, shard) for shard in shards)
    updated = []
    for shard in shards:
        key, entry = _find(view, shard)
        version = index if is_new_version else entry["Version"]
        view.delete(TABLE, key)
        updated.append(_put_new(view, shard, {**entry, "Version": version, **shard["changes"]}))
    return updated[0]


def _needs_new_version(view: View, fields: Fields) -> bool:
    _, entry = _find(view, fields)
    return any(fields["changes"][field] != entry.get(field) for field in _VERSIONED if field in fields["changes"])


def acknowledge(view: View, fields: Fields, index: int) -> None:
    """Advance a subscription's position. fields: name, version, changes.

    Positions are merged and only grow, so a late one from a node that was responsible earlier does no harm.
    """
    key, entry = _find(view, fields)
    if entry["Version"] != fields["version"]:
        raise RaftConcurrency(f"the subscription '{fields['name']}' has been modified")
    changes = fields["changes"]
    etags = {id: max(etag, entry["Etags"].get(id, 0)) for id, etag in changes["Etags"].items()}
    position = {"Seen": merge_vectors(entry["Seen"], changes["Seen"]), "Etags": entry["Etags"] | etags}
    view.put(TABLE, key, {**entry, **changes, **position})
    if fields["group"] and sharding.state_of(record := view.record(fields["database"])) is State.RETIRED:
        _acknowledge_in_successors(view, Shard.of(record), view.get(TABLE, key))


def _acknowledge_in_successors(view: View, retired: Shard, entry: Entry) -> None:
    """Pass on a position that a shard has reached after its switch, so that the batch is not delivered again."""
    entries = vector_entries(entry["Seen"]).items()
    own_versions = ", ".join(f"{tag}:{etag}-{id}" for id, (tag, etag) in entries if id in entry["Etags"])
    for successor in ShardMap(view.groups(retired.name)).shards:
        key = key_of(successor.name, entry["SubscriptionName"])
        successor_entry = view.get(TABLE, key)
        shared_buckets = sharding.intersection(successor.buckets, retired.buckets)
        if shared_buckets and successor_entry is not None and successor_entry["Version"] == entry["Version"]:
            seen = entry["Seen"] if shared_buckets == successor.buckets else own_versions
            view.put(TABLE, key, {**successor_entry, "Seen": merge_vectors(successor_entry["Seen"], seen)})


def drop(view: View, fields: Fields, index: int) -> None:
    """Have the responsible node disconnect a worker. fields: name; worker, or "" for all workers."""
    for shard in _for_each_shard(view, fields):
        key, entry = _find(view, shard)
        view.put(TABLE, key, {**entry, "Dropped": {"Index": index, "WorkerId": fields["worker"]}})


def delete(view: View, fields: Fields, index: int) -> None:
    """Delete a subscription, if it exists. fields: name."""
    for shard in _for_each_shard(view, fields):
        view.delete(TABLE, _key(view, shard, fields["name"]))


def forget_database(view: View, database: str) -> None:
    for key in view.keys(TABLE, key_of(database, "")):
        view.delete(TABLE, key)


def _for_each_shard(view: View, fields: Fields, settings_field: str = "") -> list[Fields]:
    """Return the fields of a command once for each shard, or just once for an unsharded database.

    `settings_field` names the field that may hold a position, which then has to be given for each shard in STARTS. With
    `is_alone` in the fields, the command is for one shard only.
    """
    _key(view, fields, "")  # Only to raise if the command is for another database of this name.
    settings = fields.get(settings_field, {})
    is_sharded = bool(fields["group"]) and sharding.is_shard(view.record(fields["database"]))
    if (not is_sharded and STARTS not in settings) or fields.get("is_alone"):
        return [fields]
    shards = ShardMap(view.groups(fields["database"])).shards if is_sharded else ()
    addressed = [{**fields, "database": shard.name, "group": shard.group_id} for shard in shards]
    if STARTS not in settings and not settings.get("Seen"):
        return list(addressed)
    starts = settings.get(STARTS, {})
    if not shards or any(shard.group_id not in starts for shard in shards):
        raise RaftConcurrency(f"the shards of database '{sharding.plain_name(fields['database'])}' have changed")
    common = {field: value for field, value in settings.items() if field != STARTS}
    return [{**shard, settings_field: common | starts[shard["group"]]} for shard in addressed]


def _key(view: View, fields: Fields, name: str) -> str:
    """Return a subscription's key. Raise DatabaseDoesNotExist if the command is for another database of this name."""
    if fields["group"] and group_id(view.record(fields["database"])) != fields["group"]:
        raise DatabaseDoesNotExist(fields["database"])
    return key_of(fields["database"], name)


def _find(view: View, fields: Fields) -> tuple[str, Entry]:
    key = _key(view, fields, fields["name"])
    if (entry := view.get(TABLE, key)) is None:
        raise SubscriptionDoesNotExist(f"Subscription with name '{fields['name']}' was not found in server store")
    return key, entry


def _put_new(view: View, fields: Fields, entry: Entry) -> Entry:
    key = _key(view, fields, entry["SubscriptionName"])
    if view.get(TABLE, key) is not None:
        raise AlreadyExists(
            f"the name '{entry['SubscriptionName']}' is already in use in a subscription with different Id"
        )
    view.put(TABLE, key, entry)
    return entry
