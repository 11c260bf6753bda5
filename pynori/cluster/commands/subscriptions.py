"""Commands on the subscriptions of a database. `pynori/subscriptions/PROTOCOL.md` describes an entry.

Each has the fields `database` and `group`, so that none reaches a later database of the same name. An embedded database
applies the same functions to a table of its own.
"""

from __future__ import annotations

import itertools
from typing import Any

from pynori_core.documents import merge_vectors

from pynori import limits
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model.records import group_id
from pynori.errors import AlreadyExists, DatabaseDoesNotExist, LimitExceeded, RaftConcurrency, SubscriptionDoesNotExist

TABLE = "subscriptions"
RECORD_FIELD = "Subscriptions"  # holds the entries in a backup, and in the configuration of a folder
Entry = dict[str, Any]
# After a change of one of these, what workers have read does not count.
_VERSIONED = ("SubscriptionName", "Query", "IncludeDeletions", "ArchivedDataProcessingBehavior", "Seen", "Etags")


def key_of(database: str, name: str) -> str:
    return f"{database.lower()}/{name.lower()}"


def create(view: View, fields: Fields, index: int) -> Entry:
    """fields: entry; its id may be 0 and its name empty. Returns it as it is stored."""
    entry = fields["entry"]
    others = [view.get(TABLE, key) for key in view.keys(TABLE, _key(view, fields, ""))]
    if len(others) >= limits.SUBSCRIPTIONS_MAX:
        raise LimitExceeded(f"a database can have at most {limits.SUBSCRIPTIONS_MAX} subscriptions (SUBSCRIPTIONS_MAX)")
    ids, slots = {each["SubscriptionId"] for each in others}, {each["Slot"] for each in others}
    if entry["SubscriptionId"] in ids:
        raise AlreadyExists(f"a subscription with the id {entry['SubscriptionId']} already exists")
    id = entry["SubscriptionId"] or next(each for each in itertools.count(index) if each not in ids)
    slot = next(each for each in itertools.count() if each not in slots)
    name = entry["SubscriptionName"] or str(id)
    return _put_new(
        view, fields, {**entry, "SubscriptionId": id, "SubscriptionName": name, "Slot": slot, "Version": index}
    )


def update(view: View, fields: Fields, index: int) -> Entry:
    """fields: name, changes. Returns the new entry."""
    key, entry = _find(view, fields)
    changed = {**entry, **fields["changes"]}
    if any(changed[field] != entry[field] for field in _VERSIONED):
        changed["Version"] = index
    view.delete(TABLE, key)
    return _put_new(view, fields, changed)


def acknowledge(view: View, fields: Fields, index: int) -> None:
    """fields: name, version, changes. A position only grows, so that of a node that was responsible earlier is safe."""
    key, entry = _find(view, fields)
    if entry["Version"] != fields["version"]:
        raise RaftConcurrency(f"the subscription '{fields['name']}' has been modified")
    changes = fields["changes"]
    etags = {id: max(etag, entry["Etags"].get(id, 0)) for id, etag in changes["Etags"].items()}
    position = {"Seen": merge_vectors(entry["Seen"], changes["Seen"]), "Etags": entry["Etags"] | etags}
    view.put(TABLE, key, {**entry, **changes, **position})


def drop(view: View, fields: Fields, index: int) -> None:
    """Have the responsible node disconnect workers. fields: name; worker, "": all."""
    key, entry = _find(view, fields)
    view.put(TABLE, key, {**entry, "Dropped": {"Index": index, "WorkerId": fields["worker"]}})


def delete(view: View, fields: Fields, index: int) -> None:
    """fields: name."""
    view.delete(TABLE, _key(view, fields, fields["name"]))


def forget_database(view: View, database: str) -> None:
    for key in view.keys(TABLE, key_of(database, "")):
        view.delete(TABLE, key)


def _key(view: View, fields: Fields, name: str) -> str:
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
